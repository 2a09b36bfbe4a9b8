//! Scheduling: which record runs next, and on which worker.
//!
//! ```text
//!   record --(backlog)-> lane --LaneQueue::enqueue--> ready lanes --Dispatcher--> worker of a route
//!                         ^            |                                               |
//!                         |            '--> blocked: retry delay, causal gate,         |
//!                         |                 hole map, start limit, rate limit          |
//!                         '--------------------- all its records have returned --------'
//! ```
//!
//! | module | decides |
//! |---|---|
//! | [`ordering`], [`lanes`] | which records run sequentially |
//! | [`backlog`] | when a record joins its lane, so that old records run first |
//! | [`queue`] | where a lane waits, and the order in which ready lanes are served |
//! | [`dispatch`], [`batches`] | when the first ready lane starts, and with how many records |
//! | [`sequence`], [`merge`] | the order of starts, on a route that runs one record of a partition at a time |
//! | [`pool`] | how many records a pool gets ahead of its workers, and their recall |
//! | [`rate_limit`] | whether a ready record is delayed |
//! | [`route`], [`service_time`], [`in_flight`] | which worker gets a lane, and how many records may queue there |

pub(crate) mod admission;
pub(crate) mod backlog;
pub(crate) mod batches;
pub(crate) mod dispatch;
pub(crate) mod in_flight;
pub(crate) mod lanes;
pub(crate) mod ordering;
pub(crate) mod picker;
pub(crate) mod pool;
pub(crate) mod queue;
pub(crate) mod rate_limit;
pub(crate) mod route;
pub(crate) mod sequence;
pub(crate) mod service_time;
pub(crate) mod start_limit;
