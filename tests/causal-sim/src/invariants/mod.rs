//! The invariants checked in every run. What caused what is known from the oracle, never from headers or offset metadata.

pub(crate) mod cut;
pub(crate) mod join;
pub(crate) mod liveness;
pub(crate) mod lost;
pub(crate) mod memory;
pub(crate) mod order;
pub(crate) mod stamp;
pub(crate) mod torn;

pub(crate) use keyway_sim::driver::{Check, Violation, ensure};
