//! The invariants checked in every run, one per file. They treat the core as a black box, and use only the records that
//! workers get, the commits that the broker stores, the reference model in `assignment` and the ground truth in
//! `history`.

pub(crate) mod base;
pub(crate) mod buffers;
pub(crate) mod clean;
pub(crate) mod deadlines;
pub(crate) mod dispatch;
pub(crate) mod exactly_once;
pub(crate) mod expiry;
pub(crate) mod fits;
pub(crate) mod late;
pub(crate) mod liveness;
pub(crate) mod loss;
pub(crate) mod merge;
pub(crate) mod order;
pub(crate) mod plans;
pub(crate) mod recall;
pub(crate) mod replay;
pub(crate) mod sequence;
pub(crate) mod slots;
pub(crate) mod snapshot;
pub(crate) mod window;

pub(crate) use crate::driver::{Check, Violation, ensure};
