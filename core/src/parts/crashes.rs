//! The search for records that crash the member's process.

pub(crate) mod guard;
pub(crate) mod ledger;
pub(crate) mod time_slices;
