//! The handlers, which change several kinds of state in one step. Each borrows only what it needs.
//!
//! ```text
//!   record --(backlog)--> lane --queue--> ready lanes --picker--> dispatch --> worker of a route
//!                          ^        |                     |                          |
//!                          |        '-- admission: blocked, to a wait list or timer  |
//!                          '---------------- all its records have returned ----------'
//! ```

pub(crate) mod admission;
pub(crate) mod back_pressure;
pub(crate) mod breaker;
pub(crate) mod commits;
pub(crate) mod crash_guard;
pub(crate) mod deferral;
pub(crate) mod dispatch;
pub(crate) mod failures;
pub(crate) mod keep_alive;
pub(crate) mod lane_scan;
pub(crate) mod lane_snapshot;
pub(crate) mod picker;
pub(crate) mod queue;
pub(crate) mod staging;
pub(crate) mod status;
pub(crate) mod tenant_snapshot;
pub(crate) mod wait_snapshot;
pub(crate) mod writes;
