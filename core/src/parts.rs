//! Self-contained pieces of state, such as buffers and rate limits. None knows a lane, partition or route.

pub(crate) mod backlog;
pub(crate) mod buffers;
pub(crate) mod catch_up;
pub(crate) mod commit_overflow;
pub(crate) mod commit_schedule;
pub(crate) mod commit_state;
pub(crate) mod crash_guard;
pub(crate) mod deferred_keys;
pub(crate) mod in_flight;
pub(crate) mod keep_alive;
pub(crate) mod ledger;
pub(crate) mod ordering;
pub(crate) mod outputs;
pub(crate) mod rate_limit;
pub(crate) mod rider;
pub(crate) mod service_time;
pub(crate) mod staged_records;
pub(crate) mod staging;
pub(crate) mod start_limit;
pub(crate) mod stats;
pub(crate) mod task_vectors;
pub(crate) mod timers;
