//! When a commit is due, and what is known about it.

pub(crate) mod keep_alive;
pub(crate) mod map_budget;
pub(crate) mod overflow;
pub(crate) mod rider;
pub(crate) mod rollbacks;
pub(crate) mod schedule;
pub(crate) mod staging;
pub(crate) mod state;
pub(crate) mod state_size;
