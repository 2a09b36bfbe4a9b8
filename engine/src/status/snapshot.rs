//! The status of a running engine, for operators.

mod deferred;
mod history;
mod info;
mod progress;
mod shared;
mod tenant;
mod trouble;
mod window;

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{BatchLimit, LimitReason, PartitionSlot, RouteId, Timestamp};

pub use self::deferred::DeferredStatus;
pub(crate) use self::history::{Event, History, SAMPLE_INTERVAL, Sample};
pub(crate) use self::info::MemberInfo;
pub(crate) use self::progress::{FetchState, Ownership};
pub(crate) use self::shared::SharedStatus;
pub(crate) use self::tenant::TenantStatus;
pub use self::trouble::{Trouble, TroubleKind};
pub use self::window::Window;
use crate::api::causal_status::CausalStatus;
use crate::api::hooks::Preparing;
use crate::config::circuit_breaker::CircuitStatus;
use crate::kafka::{ClientError, TopicPartition};
use crate::status::health::{Health, Stuck};
use crate::status::lag_trend::Trend;
use crate::status::waits::Waiting;

/// A snapshot of the engine, at most a quarter of a second old.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// Assigned partitions.
    pub partitions: Vec<PartitionStatus>,
    /// The routes. The default route, for topics without one of their own, comes first if there is one.
    pub routes: Vec<RouteStatus>,
    /// Assigned partitions whose committed offsets are not known yet.
    pub restoring: Vec<TopicPartition>,
    /// The longest time that a partition in `restoring` has waited.
    pub restoring_for: Option<Duration>,
    /// Assigned partitions that wait for [`Builder::prepare`](crate::Builder::prepare).
    pub preparing: Vec<Preparing>,
    /// True while the engine is stopping.
    pub stopping: bool,
    /// True if records are being delayed by the rate limit of [`Builder::rate`](crate::Builder::rate).
    #[doc(alias = "rate_limited")]
    pub paced: bool,
    /// True if the buffers are full, so that nothing more is fetched.
    pub full: bool,
    /// True while the buffers drain from their high watermark: backlogs are paused, and the other partitions are still fetched.
    pub reserve_open: bool,
    /// Records that were received and are not complete.
    pub buffered: usize,
    /// The size of the buffered records in bytes, as counted against the buffer limit.
    pub buffered_bytes: usize,
    /// Records dispatched to workers, without those that are queued ahead for an async or CPU-bound handler.
    pub running: usize,
    /// The number of non-empty lanes. A lane is the queue of one key.
    pub lanes: usize,
    /// Keys whose next record waits for another attempt.
    pub retries: usize,
    /// Keys whose next record waits for [`Route::delay`](crate::Route::delay), or was postponed by its handler.
    pub delayed: usize,
    /// Records whose retry is due and waits for a free worker.
    pub retries_due: usize,
    /// Calls that have lasted longer than [`Route::stuck_after`](crate::Route::stuck_after).
    pub stuck: usize,
    /// How many of the stuck calls have been replaced by an extra call.
    pub replaced: usize,
    /// The time for which the oldest call has been running.
    pub oldest_running: Option<Duration>,
    /// Records completed since the start.
    pub completed: u64,
    /// Attempts that failed since the start.
    pub failed: u64,
    /// Times since the start that a record's call was rejected as overloaded.
    pub overloaded: u64,
    /// Records that were shed since the start because of [`Route::expire_after`](crate::Route::expire_after).
    pub expired: u64,
    /// Records that were shed since the start because of [`Route::latest_wins`](crate::Route::latest_wins).
    pub superseded: u64,
    /// Records that the command's filter has completed since the start.
    #[cfg_attr(not(feature = "serde"), allow(dead_code))]
    pub(crate) filtered: u64,
    /// This member's share of [`Builder::group_rate`](crate::Builder::group_rate), from 0 to 1. Until the group's partitions
    /// have been counted it is 0, and no record starts.
    pub group_share: Option<f64>,
    /// Records completed since the start by the acknowledgement of their outputs.
    pub sent: u64,
    /// The number of times that outputs of a record could not be sent.
    pub sends_failed: u64,
    /// Records whose outputs are being sent.
    pub sending: usize,
    /// Finished records that wait for the transaction that completes them, including the one in flight.
    pub staged: usize,
    /// The size in bytes of outputs that are being sent or wait for a transaction, including 256 bytes of overhead for
    /// each.
    pub output_bytes: usize,
    /// True if no record starts until some outputs are acknowledged: they take more than a sixteenth of the memory
    /// budget.
    pub outputs_full: bool,
    /// The last error of sending outputs to a topic. Cleared when the topic accepts outputs again, the affected records
    /// are complete or revoked, or nothing was sent there for 5 minutes.
    pub send_error: Option<ClientError>,
    /// Records completed by a dead letter since the start.
    pub dead_letters: u64,
    /// Records whose dead letter is being written.
    pub dead_letters_being_written: usize,
    /// Records whose dead letter could not be written and waits for a retry.
    pub dead_letters_waiting: usize,
    /// The error of the last failed dead-letter write. Cleared when a dead letter is written, or none is waiting.
    pub dead_letter_error: Option<ClientError>,
    /// The last error of the Kafka client, at most 30 s old: why no broker can be reached, or the group does not accept
    /// this member.
    pub client_error: Option<ClientError>,
    /// Commits acknowledged since the start.
    pub commits: u64,
    /// The broker's limit on offset metadata in characters, as far as known.
    pub metadata_limit: usize,
    /// How long the engine has been idle: no record is buffered, running or waiting for a retry or a transaction, and every partition is
    /// [caught up](PartitionStatus::caught_up) or paused. `None` before the first assignment, while the engine is
    /// busy, and while a partition of its topics may be without an owner.
    pub idle_for: Option<Duration>,
    /// The status of causal delivery, if it is enabled.
    pub causal: Option<CausalStatus>,
    /// The health at the time of the snapshot. Use [`Engine::health`](crate::Engine::health) to also detect a stalled
    /// engine thread.
    pub health: Health,
    /// Problems that need attention, the worst first; at most 100.
    #[doc(alias = "problems")]
    pub troubles: Vec<Trouble>,
    /// The number of further problems that are not listed.
    pub more_troubles: usize,
    /// The longest lanes whose first record has not failed: hot or slow keys.
    pub(crate) longest_lanes: Vec<LongLane>,
    /// The tenants in trouble, the worst first, and then the largest of the others.
    pub(crate) tenants: Vec<TenantStatus>,
    /// The number of partitions of all subscribed topics, once it is known.
    pub(crate) group_partitions: Option<usize>,
    pub(crate) ownership: Ownership,
    pub(crate) trend: Option<Trend>,
    pub(crate) waiting: Waiting,
    pub(crate) oldest_call: Option<Stuck>,
    /// True if an async handler blocks the threads of its runtime.
    pub(crate) is_runtime_blocked: bool,
    pub(crate) fetch_max_bytes: u64,
    /// True if the member lags, and mostly waits for fetches that their size limit cuts off.
    pub(crate) is_fetch_limited: bool,
    /// True if the outputs of transactions use their whole share of the memory budget.
    pub(crate) are_transactions_full: bool,
    /// True if the member has been ready at some time.
    pub(crate) was_ready: bool,
    pub(crate) started: Timestamp,
    /// The time of the snapshot in milliseconds since the Unix epoch.
    pub(crate) at_millis: i64,
    pub(crate) history: History,
    pub(crate) member_info: Arc<MemberInfo>,
}

/// A lane with many records.
#[derive(Clone, Debug)]
pub(crate) struct LongLane {
    pub(crate) partition: TopicPartition,
    /// The offset of its next record, and that record's key if keys are shown.
    pub(crate) offset: Option<i64>,
    pub(crate) key: Option<Arc<str>>,
    pub(crate) records: usize,
}

/// The status of one route.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RouteStatus {
    /// The route's topic; `None` for the default route.
    pub topic: Option<String>,
    /// The configured concurrency limit.
    pub concurrency: u32,
    /// The concurrency limit in force, which overload control may have lowered. Below 1, it is the fraction of the time in
    /// which a call runs.
    pub limit: f64,
    /// What sets `limit`.
    pub limit_reason: LimitReason,
    /// The limit by latency, if [`Route::adaptive`](crate::Route::adaptive) observes or enforces it.
    pub latency_limit: Option<u32>,
    /// The state of the route's circuit breaker, if it has one. Open also while every call is rejected as overloaded.
    pub circuit: Option<CircuitStatus>,
    /// The number of running handler calls above the concurrency limit, after the limit was lowered.
    pub leaving: usize,
    /// Handler calls in flight.
    #[doc(alias = "in_flight")]
    pub calls: usize,
    /// True if `circuit` is open only because every call is rejected as overloaded.
    pub(crate) is_fully_rejected: bool,
    /// True if records repeat their last attempt, because nothing has succeeded since they first failed.
    pub(crate) is_rationing: bool,
    /// Keys that are rejected or fail slowly, and wait for their share of the workers.
    pub(crate) suspects: usize,
    /// The number of tenants for which state is kept, if the route has tenants.
    pub(crate) tenants_in_trouble: Option<usize>,
    /// What cuts most batches short, and the number of records in the last one.
    pub(crate) batch_limit: Option<(BatchLimit, usize)>,
}

/// The names of [`LimitReason`], in the status and the metrics.
pub(crate) const LIMIT_REASONS: [&str; 4] = ["configured", "rejections", "latency", "timeouts"];

/// Returns the name of the setting that raises a limit on batches.
pub(crate) fn batch_setting(limit: BatchLimit) -> &'static str {
    match limit {
        BatchLimit::Bytes => "batch_bytes",
        BatchLimit::OnePerLane => "batch_same_lane",
        BatchLimit::Memory => "memory_budget",
        BatchLimit::PartitionRecords => "partition_buffer",
        BatchLimit::HoleMap => "metadata_limit",
    }
}

impl RouteStatus {
    pub(crate) fn limit_reason_name(&self) -> &'static str {
        let [configured, rejections, latency, timeouts] = LIMIT_REASONS;
        match self.limit_reason {
            LimitReason::Rejections => rejections,
            LimitReason::Latency => latency,
            LimitReason::Timeouts => timeouts,
            _ => configured,
        }
    }

    /// Returns true if the route's circuit breaker is not closed.
    pub(crate) fn is_circuit_open(&self) -> bool {
        self.circuit.is_some_and(|circuit| circuit.holds())
    }
}

/// The reasons why a partition is paused: labels of the metric `keyway_partitions_paused`.
pub(crate) const PAUSE_REASONS: [&str; 5] =
    ["user", "partition_buffer", "total_buffer", "map", "delay"];

/// The status of one assigned partition.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionStatus {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset that a commit would carry: the lowest incomplete one, or one past the highest received.
    pub base: i64,
    /// The highest complete offset, at least `base - 1`.
    pub highest_complete: i64,
    /// Incomplete offsets between `base` and `highest_complete`. With deferred keys, it is an estimate.
    pub holes: u64,
    /// The log end offset, as of the last fetch. While nothing is fetched, it is requested every 5 s. `None` before the
    /// first response.
    pub log_end: Option<i64>,
    /// True if fetching has reached the end of the log, which is the last stable offset while a transaction is open.
    /// False while the partition is paused, and once its leader has not responded for 30 s. The records that were fetched may still be incomplete.
    #[doc(alias = "eof")]
    pub caught_up: bool,
    /// True if the topic's id is known, so that a deleted and recreated topic is detected. Older brokers do not report
    /// it.
    pub identified: bool,
    /// The topic id of this assignment, which its records have as [`Record::topic_id`](crate::Record::topic_id).
    pub topic_id: Option<keyway_causal::TopicId>,
    /// Records received and not complete.
    pub buffered: usize,
    /// Records dispatched to workers, without those that are queued ahead for an async or CPU-bound handler.
    pub running: usize,
    /// Records on hold: their last attempt has failed, and they stay incomplete until the next assignment
    /// ([`Exhausted::Hold`](crate::Exhausted::Hold)).
    pub on_hold: usize,
    /// Records whose outputs are being sent. Their keys wait.
    pub sending: usize,
    /// Records whose dead letter is in flight or waiting for a retry. Their keys wait.
    pub dead_letters: usize,
    /// True if fetching is paused because the buffers are full, the partition's backlog waits for its turn, or the next records are not due yet.
    pub paused: bool,
    /// True if the user has paused it with [`Engine::pause`](crate::Engine::pause).
    pub paused_by_user: bool,
    /// True if the partition's records are being delayed by its topic's rate limit.
    #[doc(alias = "rate_limited")]
    pub paced: bool,
    /// Keys whose next record is delayed by the per-key rate limit.
    pub lanes_paced: usize,
    /// True if the partition is being revoked.
    pub revoking: bool,
    /// True if records above the highest complete one wait because the hole map is too long.
    pub blocked_by_map: bool,
    /// Keys whose next record is held back because completing it might push the hole map over its size limit.
    pub lanes_behind_map: usize,
    /// The length of the hole map's text, in characters.
    pub map_chars: usize,
    /// True if some completed records are not committed yet.
    pub uncommitted: bool,
    /// The time for which the oldest complete record has waited for its commit.
    pub uncommitted_for: Option<Duration>,
    /// True if commits of the partition fail with an authorization error.
    pub commit_denied: bool,
    /// Lanes that wait for the end of an attempt which began under an earlier assignment.
    pub stale_lanes: usize,
    /// The committed offset; `None` before the first commit.
    pub committed: Option<i64>,
    /// The time lag: the age, by its timestamp, of the first record that is not done; zero without one. Keys that are
    /// failing or stuck do not count. `None` if the record has no timestamp.
    #[doc(alias = "time_lag")]
    pub late: Option<Duration>,
    /// Handler calls in flight. A batch counts for the partition of its first record.
    #[doc(alias = "in_flight")]
    pub calls: usize,
    /// Keys whose first record has failed and is not complete, also while its next attempt runs.
    pub keys_failing: usize,
    /// How long the longest-failing key has been failing.
    pub failing_for: Option<Duration>,
    /// Buffered records that wait behind a failing record of their key.
    pub behind_failures: usize,
    /// The partition's deferred keys, if it has any.
    pub deferred: Option<DeferredStatus>,
    /// The completion state of the partition's offsets.
    pub window: Window,
    pub(crate) fetch: FetchState,
    /// The time since a fetch or a probe has confirmed `fetch`.
    pub(crate) fetch_confirmed: Duration,
    /// The log end offset as of the last fetch.
    pub(crate) fetched_end: Option<i64>,
    /// The log start offset as of the last fetch.
    pub(crate) log_start: Option<i64>,
    /// The offset from which this assignment has read.
    pub(crate) start: i64,
    pub(crate) paused_by_delay: bool,
    /// True if it is paused only until the buffers are next refilled.
    pub(crate) awaits_refill: bool,
    /// The lowest offset that has failed, and blocks its key.
    pub(crate) first_failing: Option<i64>,
    /// The number of its records that are not due yet.
    pub(crate) delayed: u64,
    /// How much of the retention the oldest incomplete record has used, if that record is stuck or loses ground.
    pub(crate) retention_used: Option<f64>,
    /// Why no key is deferred although the partition is blocked.
    pub(crate) not_deferred: Option<String>,
    pub(crate) slot: PartitionSlot,
    pub(crate) route: RouteId,
}

impl PartitionStatus {
    /// Returns how many offsets of the log are not complete: those above the highest complete one, and the holes below
    /// it. Offsets without a record (markers, compaction) count until the reading has passed them. `None` before the
    /// first fetch.
    pub fn lag(&self) -> Option<u64> {
        let above = self
            .log_end?
            .saturating_sub(self.highest_complete.saturating_add(1));
        let lag = u64::try_from(above).unwrap_or(0) + self.holes;
        // Of the offsets that were read, only buffered records are incomplete. Deferred ones are not buffered.
        let unread = u64::try_from(self.log_end?.saturating_sub(self.window.next)).unwrap_or(0);
        Some(match self.deferred {
            None => lag.min(unread + self.buffered as u64),
            Some(_) => lag,
        })
    }

    /// Returns the log end offset minus the committed offset: consumer lag as Kafka's tools report it. One stuck record
    /// makes it grow without bound.
    #[doc(alias = "consumer_lag")]
    pub fn committed_lag(&self) -> Option<u64> {
        Some(u64::try_from(self.log_end?.saturating_sub(self.committed?)).unwrap_or(0))
    }

    /// Returns true if the partition can't advance until its hole map shrinks.
    pub(crate) fn is_map_full(&self) -> bool {
        self.blocked_by_map || (self.lanes_behind_map > 0 && self.running == 0)
    }

    /// Returns the [`PAUSE_REASONS`] that apply: why the partition is not fetched, or why no record above its highest
    /// complete offset starts.
    pub(crate) fn pause_reasons(&self, reserve_open: bool) -> impl Iterator<Item = &'static str> {
        let [user, partition_buffer, total_buffer, map, delay] = PAUSE_REASONS;
        let by_buffers = match reserve_open || self.awaits_refill {
            _ if self.paused_by_delay => delay,
            true => total_buffer,
            false => partition_buffer,
        };
        [
            (self.paused_by_user, user),
            (self.paused, by_buffers),
            (self.is_map_full(), map),
        ]
        .into_iter()
        .filter_map(|(holds, reason)| holds.then_some(reason))
    }
}

impl Status {
    /// Returns the sum of [`PartitionStatus::lag`] over all partitions whose lag is known.
    pub fn lag(&self) -> u64 {
        self.partitions
            .iter()
            .filter_map(PartitionStatus::lag)
            .sum()
    }

    /// Returns the longest [`PartitionStatus::late`] of all partitions.
    #[doc(alias = "time_lag")]
    pub fn late(&self) -> Option<Duration> {
        self.partitions.iter().filter_map(|part| part.late).max()
    }

    /// Returns the sum of [`PartitionStatus::keys_failing`] over all partitions.
    pub fn keys_failing(&self) -> usize {
        self.partitions.iter().map(|part| part.keys_failing).sum()
    }

    /// Returns the number of calls of all handlers that have not returned.
    #[doc(alias = "in_flight")]
    pub fn calls(&self) -> usize {
        self.routes.iter().map(|route| route.calls).sum()
    }

    /// Returns the length of the longest hole map, in characters.
    pub(crate) fn max_map_chars(&self) -> usize {
        let lengths = self.partitions.iter().map(|part| part.map_chars);
        lengths.max().unwrap_or(0)
    }

    /// Returns how long the oldest complete record of all partitions has waited for its commit.
    pub fn commit_age(&self) -> Option<Duration> {
        let ages = self
            .partitions
            .iter()
            .filter_map(|part| part.uncommitted_for);
        ages.max()
    }
}
