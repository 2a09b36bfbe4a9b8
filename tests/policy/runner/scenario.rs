//! What the runner reads and writes: a scenario, and its results. Times are in seconds on the test clock.

use serde::{Deserialize, Serialize};

/// Records, a service with faults, and the member that calls it.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    pub(crate) traffic: Traffic,
    pub(crate) service: Service,
    pub(crate) member: Member,
    pub(crate) interruptions: Option<Interruptions>,
    /// The run ends at this time, unless all healthy records are complete before.
    pub(crate) seconds: f64,
    /// True to wait for the bad records too, and to fill [`Results::calls`].
    pub(crate) lists_calls: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Traffic {
    pub(crate) records: usize,
    /// The time between two records; 0 for a backlog.
    pub(crate) gap: f64,
    pub(crate) keys: usize,
    pub(crate) tenants: usize,
    pub(crate) partitions: usize,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Service {
    /// The mean duration of a successful call.
    pub(crate) latency: f64,
    /// The share of the calls that fail at random, and how.
    pub(crate) noise: Option<(f64, Response)>,
    pub(crate) bad_records: Option<BadRecords>,
    pub(crate) outages: Option<Outages>,
}

/// How a call fails.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Response {
    pub(crate) error: Error,
    pub(crate) delay: Delay,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Error {
    Plain,
    BadGateway,
    Bare503,
    ConnectionLost,
    Refused,
    GiveUp,
    DeadLetter,
    Unavailable,
    Overloaded,
    /// The handler has seen its cancellation.
    Cancelled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Delay {
    None,
    /// As long as a successful call.
    Usual,
    /// The call hangs until the member's timeout.
    Timeout,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct BadRecords {
    pub(crate) pattern: Pattern,
    pub(crate) response: Response,
    /// For how long each call with such a record takes the service down, and how other calls fail meanwhile.
    pub(crate) crash: Option<(f64, Error)>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum Pattern {
    Share(f64),
    Run {
        first: usize,
        length: usize,
    },
    /// Like `Run`, counted among the records of the first tenant.
    RunOfTenant {
        first: usize,
        length: usize,
    },
}

/// The service is down `count` times.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Outages {
    pub(crate) first_at: f64,
    pub(crate) length: f64,
    pub(crate) length_of_last: f64,
    pub(crate) every: f64,
    pub(crate) count: u32,
    /// The time before each outage in which a growing share of the calls fails.
    pub(crate) ramp: f64,
    /// True if only the first tenant's calls fail.
    pub(crate) is_of_tenant: bool,
    pub(crate) response: Response,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Member {
    pub(crate) concurrency: u32,
    pub(crate) timeout: f64,
    pub(crate) backoff: f64,
    /// True if the backoff neither doubles nor has jitter, so that records which fail together are retried together.
    pub(crate) is_backoff_fixed: bool,
    /// After the last attempt, a record becomes a dead letter.
    pub(crate) attempts: Option<u32>,
    pub(crate) is_strict: bool,
    pub(crate) breaker: Option<Breaker>,
    /// True for the command's limits: 100 dead letters a minute, and 20 in a row.
    pub(crate) limits_dead_letters: bool,
    pub(crate) has_tenants: bool,
    pub(crate) has_transactions: bool,
    pub(crate) batches: Option<Batches>,
    pub(crate) remembers_failures: bool,
    /// True if the handler returns an error once its record is cancelled.
    pub(crate) obeys_cancellation: bool,
}

/// Whose default the circuit breaker is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Breaker {
    Library,
    Command,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Batches {
    OnePerKey,
    SameLane,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Interruptions {
    pub(crate) kind: Interruption,
    pub(crate) every: f64,
    pub(crate) count: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Interruption {
    Restart,
    /// One partition is revoked, and assigned again.
    Rebalance,
    /// All partitions are revoked, and assigned again.
    EagerRebalance,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct Results {
    pub(crate) healthy_dead_letters: usize,
    /// The records that are incomplete at the end.
    pub(crate) healthy_left: usize,
    pub(crate) bad_left: usize,
    /// When the last healthy record was complete, or else the end.
    pub(crate) healthy_until: f64,
    /// The mean time from a healthy record's arrival to its success, or to the end. Dead letters don't count.
    pub(crate) mean_delay: f64,
    /// Records that succeeded before an earlier one of their key, and outputs or dead letters that a transaction wrote twice.
    pub(crate) violations: usize,
    pub(crate) dead_letters: Vec<usize>,
    pub(crate) calls: Vec<Call>,
}

/// One record's part in a call.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct Call {
    pub(crate) record: usize,
    pub(crate) began: f64,
    pub(crate) attempt: u32,
    /// The number of records in the call.
    pub(crate) size: usize,
    /// How often the record's partition had been assigned again.
    pub(crate) assignment: u32,
    /// True if a stop or a revoke was in progress when it ended.
    pub(crate) was_interrupted: bool,
    /// A timeout is a plain error.
    pub(crate) error: Option<Error>,
}
