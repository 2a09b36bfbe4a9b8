//! The core's settings, each with its unit and the reason for its default.

use std::time::Duration;

use keyway_offsets::KeySelector;

use super::circuit::{CircuitPolicy, LetterBound};
use super::overload::OverloadPolicy;
use super::retry::RetryPolicy;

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
#[derive(Clone, Debug)]
pub struct RouteSettings {
    /// How records are dispatched to workers.
    pub shape: Shape,
    /// True if a pool takes its work from a `ReadyQueue`, staffed up to `Core::concurrency`. A dispatch may then have
    /// more runs than there are free workers.
    pub has_ready_queue: bool,
    /// The batch settings for a batch handler; `None` for a handler of single records.
    pub batch: Option<BatchConfig>,
    /// Set if lanes are those of `LaneNames::hashed` for the ordering keys that this selector gives. A route without
    /// it must have no ordering to be assigned key offsets.
    pub keys: Option<(KeySelector, KeyDeferral)>,
    /// True if each partition's records start one after the other, lowest ready offset first. It has no effect without
    /// transactions, on a pool, or with batches.
    pub is_sequential: bool,
    /// Set to merge the partitions of a sequential route by timestamp.
    pub merge: Option<MergeSettings>,
    /// The latency limit, delay and shedding.
    pub overload: OverloadPolicy,
    /// The policy for failed attempts.
    pub retry: RetryPolicy,
    /// The circuit breaker's policy; `None` for no breaker.
    pub circuit: Option<CircuitPolicy>,
    /// True if an open breaker also probes lanes between its scheduled probes.
    pub has_early_probes: bool,
    /// True if the route has a dead-letter topic. Without one, records are put on hold instead.
    pub dead_letters: bool,
    /// The rate of dead letters above which the circuit breaker opens.
    pub dead_letter_rate: Option<LetterBound>,
    /// The same for dead letters without a success between them.
    pub dead_letter_streak: Option<u32>,
    /// How long other records wait for a call that may crash the dependency, and so must run apart from them.
    pub max_call_time: Duration,
    /// True if all calls go to the same host.
    pub has_one_host: bool,
    /// True if the run must end soon, even by giving up records in an outage.
    pub is_finite: bool,
    /// True if each error of a call for one record uses an attempt. A circuit breaker then only pauses the calls.
    pub is_strict: bool,
}

impl Default for RouteSettings {
    /// Returns a route with one call at a time and a retry each second. The rest is as in the engine.
    fn default() -> Self {
        Self {
            shape: Shape::Pool { concurrency: 1 },
            has_ready_queue: false,
            batch: None,
            keys: None,
            is_sequential: false,
            merge: None,
            overload: OverloadPolicy::default(),
            retry: RetryPolicy::fixed(Duration::from_secs(1)),
            circuit: None,
            has_early_probes: true,
            dead_letters: false,
            dead_letter_rate: None,
            dead_letter_streak: None,
            max_call_time: Duration::from_secs(300),
            has_one_host: false,
            is_finite: false,
            is_strict: false,
        }
    }
}

/// When a route defers keys. One whose batches have several records of a lane must defer none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyDeferral {
    /// Never, but it resumes from key offsets.
    Never,
    /// Whenever other keys gain.
    IfUseful,
    /// If they fail or are overloaded, and block their partition. Each assignment needs `Core::permit_deferral`.
    IfBlocked,
    /// Like `IfUseful`, for [tenants' lanes](KeySelector::TenantLanes). Not with a sequence or latest-wins.
    Tenants {
        /// Without a circuit breaker of its own, a tenant that is down uses up its attempts.
        has_breakers: bool,
    },
}

/// The settings of a merge by timestamp.
#[derive(Clone, Debug)]
pub struct MergeSettings {
    /// The number of merged topics.
    pub topics: usize,
    /// How long a record waits for idle partitions.
    pub idle_wait: Duration,
    /// The topics that upstream stages write, by index. Their log end alone does not make them idle.
    pub with_upstream: Vec<usize>,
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
    /// The bytes that transactions may use beyond these limits, for staged records and their outputs. They are borrowed from
    /// large records, which may exceed `total_bytes` by as much again.
    pub loan_bytes: usize,
}

impl Default for BufferConfig {
    fn default() -> Self {
        Self {
            partition_records: 100_000,
            partition_bytes: 64 << 20,
            total_records: 500_000,
            total_bytes: 128 << 20,
            output_bytes: 16 << 20,
            loan_bytes: 0,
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
