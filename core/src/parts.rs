//! Self-contained pieces of state, such as buffers and rate limits. None knows a lane, partition or route.

pub(crate) mod backlog;
pub(crate) mod batch_writes;
pub(crate) mod catch_up;
pub(crate) mod commits;
pub(crate) mod crashes;
pub(crate) mod deferred_keys;
pub(crate) mod flow_control;
pub(crate) mod in_flight;
pub(crate) mod ordering;
pub(crate) mod run_length;
pub(crate) mod service_time;
pub(crate) mod staged_records;
pub(crate) mod stats;
pub(crate) mod task_vectors;
pub(crate) mod timers;
