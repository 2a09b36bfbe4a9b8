//! Status snapshots and counters for operators.

use keyway_offsets::{HoleMap, Limits, Offset};

use super::circuit::CircuitState;
use super::ids::{PartitionSlot, RouteId, Timestamp};
use super::overload::LimitReason;

/// Counters since the core was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Records received, without those that were complete already.
    pub received: u64,
    /// Records that were redelivered and did not run, since the restored hole map marks them as complete.
    pub skipped_complete: u64,
    /// Records that arrived twice under one assignment.
    pub repeated: u64,
    /// Records completed.
    pub completed: u64,
    /// Completed records that the handler or a retry policy skipped.
    pub skipped: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Calls that were rejected as overloaded, counted by record.
    pub overloaded: u64,
    /// Times that a handler postponed a record.
    pub postponed: u64,
    /// Records that were shed because of their age.
    pub expired: u64,
    /// Records that were shed because a newer one of their key was waiting.
    pub superseded: u64,
    /// Records that a filter has excluded.
    pub filtered: u64,
    /// Records whose last attempt failed.
    pub exhausted: u64,
    /// Times that a circuit breaker opened.
    pub circuits_opened: u64,
    /// Records completed by the acknowledgement of their outputs.
    pub sent: u64,
    /// Times that outputs of a record could not be sent.
    pub sends_failed: u64,
    /// Records completed by a dead letter.
    pub dead_letters: u64,
    /// Times that a dead letter could not be written.
    pub dead_letters_failed: u64,
    /// Results that came after their assignment had ended.
    pub late_results: u64,
    /// Records taken back from a worker that was busy with another.
    pub taken_back: u64,
    /// Commit plans made.
    pub plans: u64,
    /// Commits that the broker acknowledged for at least one partition.
    pub commits: u64,
    /// Hole maps that did not fit into the offset metadata and were left out of a commit.
    pub maps_stripped: u64,
    /// Times that the offset metadata limit was lowered after the broker rejected a commit as too large.
    pub caps_learned: u64,
    /// Times that a partition was paused.
    pub pauses: u64,
}

/// The status of one assigned partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionStatus {
    /// The partition.
    pub slot: PartitionSlot,
    /// The partition's route.
    pub route: RouteId,
    /// The committed offset; `None` before the first commit.
    pub committed: Option<Offset>,
    /// The partition's hole map: base offset, highest complete offset and holes. It ends at the first record of a
    /// deferred key.
    pub map: HoleMap,
    /// The deferred keys, if there are any.
    pub deferred: Option<DeferredStatus>,
    /// One past the highest offset received.
    pub next: i64,
    /// Records received and not complete.
    pub buffered: usize,
    /// The bytes of the buffered records.
    pub buffered_bytes: usize,
    /// The number of records dispatched to workers.
    pub running: usize,
    /// Records on hold: their last attempt has failed, and they are not tried again under this assignment.
    pub on_hold: usize,
    /// Records whose outputs are being sent.
    #[doc(alias = "outputs in flight")]
    pub sends_out: usize,
    /// Dead letters that are being written.
    #[doc(alias = "dead letters in flight")]
    pub letters_out: usize,
    /// Dead letters that could not be written and wait for another try.
    pub letters_waiting: usize,
    /// True if fetching is paused.
    pub paused: bool,
    /// True if fetching is paused only until the buffers are next refilled.
    pub awaits_refill: bool,
    /// True if fetching is paused because the next records are delayed.
    pub paused_by_delay: bool,
    /// True if the user paused the partition: nothing is fetched, and nothing starts.
    pub paused_by_user: bool,
    /// Lanes whose next record is delayed by the rate limiter.
    #[doc(alias = "rate limited")]
    pub lanes_paced: usize,
    /// True if the rate limiter delays the whole partition.
    pub paced: bool,
    /// True if the partition is being revoked.
    pub revoking: bool,
    /// True if the hole map is too long, so that records above the highest complete one wait.
    pub blocked_by_map: bool,
    /// Lanes that wait because the hole map might exceed the limit if they ran.
    pub lanes_behind_map: usize,
    /// The hole map's encoded length in characters, when it was last measured.
    pub map_chars: usize,
    /// True if the partition has uncommitted completions.
    pub dirty: bool,
    /// A lower bound on the time of the oldest uncommitted completion; `None` if there is none.
    pub uncommitted_since: Option<Timestamp>,
    /// True if the broker denies commits.
    pub commit_denied: bool,
    /// Lanes that are blocked until an attempt from a previous assignment returns.
    pub stale_lanes: usize,
}

/// The status of one route.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RouteStatus {
    /// The route.
    pub route: RouteId,
    /// The current max number of records per worker.
    pub depth: u32,
    /// The max number of concurrent calls.
    pub concurrency: u32,
    /// The concurrency limit in force. Below 1, it is the fraction of the time in which a call runs.
    pub limit: f64,
    /// What sets `limit`.
    pub limit_reason: LimitReason,
    /// The limit by latency, if it is observed or enforced.
    pub latency_limit: Option<u32>,
    /// The state of the route's circuit breaker, if it has one. Open also while every call is rejected as overloaded.
    pub circuit: Option<CircuitState>,
    /// The number of workers that are retired but still have records.
    pub leaving: usize,
    /// True if `circuit` is open only because every call is rejected as overloaded.
    pub is_fully_rejected: bool,
    /// True if records repeat their last attempt, because nothing has succeeded since they first failed.
    pub is_rationing: bool,
    /// The number of degraded lanes that wait for the bulkhead.
    pub suspects: usize,
    /// The number of tenants for which state is kept, if the route has tenants.
    pub tenants_in_trouble: Option<usize>,
}

// The limit is never NaN.
impl Eq for RouteStatus {}

/// A snapshot of the core's state.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// Assigned partitions, by slot.
    pub partitions: Vec<PartitionStatus>,
    /// The routes.
    pub routes: Vec<RouteStatus>,
    /// The number of buffered records, including those dispatched to workers.
    pub records: usize,
    /// The bytes of the buffered records.
    pub bytes: usize,
    /// The number of records dispatched to workers.
    pub running: usize,
    /// Lanes in use.
    pub lanes: usize,
    /// Lanes that wait for another attempt.
    pub retries: usize,
    /// Lanes whose first record is delayed or postponed.
    pub delayed: usize,
    /// True if the rate limiter delays all records.
    pub paced: bool,
    /// Records whose next attempt is due and waits for a worker.
    pub retries_due: usize,
    /// True if the buffers are full.
    pub full: bool,
    /// True while the buffers drain from their high watermark, and the reserve is open to partitions with few records.
    pub reserve_open: bool,
    /// The bytes of outputs that are in flight or wait for their transaction.
    pub output_bytes: usize,
    /// Finished records that wait for their transaction, including those in the transaction in flight.
    pub staged: usize,
    /// True if no record starts until outputs are acknowledged.
    pub outputs_full: bool,
    /// The limits of the offset metadata, lowered to what the broker is known to accept.
    pub limits: Limits,
    /// Counters since the core was created.
    pub counters: Counters,
}

/// The deferred keys of a partition, for status reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeferredStatus {
    /// The number of deferred keys.
    pub keys: usize,
    /// The max number of deferred keys.
    pub max_keys: usize,
    /// The number of their unfinished records in memory.
    pub buffered: usize,
    /// An estimate of their records that are left in the log.
    pub unread: u64,
    /// The timestamp of their oldest record in milliseconds since 1970, if it is known.
    pub oldest_timestamp: Option<i64>,
    /// The hole map of all other keys.
    pub map: HoleMap,
}
