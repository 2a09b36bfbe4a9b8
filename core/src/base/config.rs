//! The core's settings, each with its unit and the reason for its default.

use std::time::Duration;

use keyway_offsets::Limits;

use super::circuit::CircuitPolicy;
use super::retry::RetryPolicy;
use super::rider::RiderSource;

/// A route's execution model: how its records are dispatched to workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "execution model")]
pub enum Shape {
    /// Each worker has a queue, and a lane stays on the worker that has its in-flight records. For handlers that block
    /// a thread.
    Pinned {
        /// The number of workers, each running at most one call at a time.
        workers: u32,
    },
    /// A pool with a concurrency limit. Each concurrent task (a *run*) processes records of one lane. For async
    /// handlers, and for pools that balance their own load.
    Pool {
        /// The max number of concurrent runs, and so of handler calls.
        concurrency: u32,
    },
}

/// The size limits and linger time of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchConfig {
    /// The max number of records in one call.
    pub max_records: usize,
    /// The max bytes in one call, as the buffers count them. A larger record is dispatched alone.
    pub max_bytes: usize,
    /// The max time that a record waits for its batch to fill (linger time).
    pub wait: Duration,
    /// True if one call may have several records of one lane.
    pub same_lane: bool,
}

impl Default for BatchConfig {
    fn default() -> Self {
        Self {
            max_records: 100,
            max_bytes: 1 << 20,
            wait: Duration::ZERO,
            same_lane: false,
        }
    }
}

/// How the records of one route are processed.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteConfig {
    /// How records are dispatched to workers.
    pub shape: Shape,
    /// The batch settings for a batch handler; `None` for a handler of single records.
    pub batch: Option<BatchConfig>,
    /// The policy for failed attempts.
    pub retry: RetryPolicy,
    /// The circuit breaker's policy; `None` for no breaker.
    pub circuit: Option<CircuitPolicy>,
    /// True if the route has a dead-letter topic. Without that topic, records that would be dead-lettered are put on
    /// hold.
    pub dead_letters: bool,
}

/// Limits on the records that are fetched but not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferConfig {
    /// The max records of one partition, which is paused at this limit. 100,000 is twenty librdkafka prefetches, so a
    /// pause discards little compared with what was processed.
    pub partition_records: usize,
    /// The max bytes of one partition.
    pub partition_bytes: usize,
    /// The max records of all partitions. Fetching pauses at three fifths. The rest is a reserve for partitions with
    /// few records while others are stalled.
    pub total_records: usize,
    /// The max bytes of all partitions. As with `total_records`, fetching pauses at three fifths and the rest is a
    /// reserve.
    pub total_bytes: usize,
    /// The max bytes of outputs: those in flight, those waiting for their transaction, and an estimate for the records
    /// at workers. At this limit no record starts until some are acknowledged. 16 MiB is more than brokers accept at
    /// once.
    pub output_bytes: usize,
}

impl Default for BufferConfig {
    fn default() -> Self {
        Self {
            partition_records: 100_000,
            partition_bytes: 64 << 20,
            total_records: 500_000,
            total_bytes: 128 << 20,
            output_bytes: 16 << 20,
        }
    }
}

/// Settings for the timing and mode of commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitConfig {
    /// The time between two commits. With zero, a commit starts whenever something has changed and none is in flight.
    pub interval: Duration,
    /// The delay before a commit is retried after a retriable error.
    pub backoff: Duration,
    /// True if outputs and offsets are committed together, in one transaction at each interval.
    pub transactional: bool,
}

impl Default for CommitConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            backoff: Duration::from_millis(100),
            transactional: false,
        }
    }
}

/// The configuration of a [`Core`](crate::Core).
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The routes; a [`RouteId`](crate::RouteId) is an index into them.
    pub routes: Vec<RouteConfig>,
    /// Limits of the offset metadata and of the hole map's window.
    pub limits: Limits,
    /// The buffer limits.
    pub buffers: BufferConfig,
    /// When to commit.
    pub commit: CommitConfig,
    /// Where the riders of commits come from.
    pub riders: RiderSource,
}
