//! Every metric: its name, kind, labels and help text. A test generates `docs/metrics.md` from this list.

use keyway_core::Durations;

/// The kind of a metric.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    /// A histogram with these upper bounds.
    Histogram(&'static [f64]),
}

const AGE_BUCKETS: &[f64] = &Durations::BOUNDS;
/// The record age buckets without their last bound of one hour.
const DURATION_BUCKETS: &[f64] = AGE_BUCKETS.split_at(AGE_BUCKETS.len() - 1).0;
const SIZE_BUCKETS: &[f64] = &[16.0, 64.0, 256.0, 1024.0, 4096.0];
const DENSITY_BUCKETS: &[f64] = &[0.001, 0.01, 0.125, 1.0, 10.0];
const RATIO_BUCKETS: &[f64] = &[0.1, 0.25, 0.5, 0.75, 0.9, 1.0];

impl Kind {
    /// Returns the Prometheus type name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram(_) => "histogram",
        }
    }

    /// Returns the upper bounds of the buckets, which only a histogram has.
    pub(crate) fn bounds(self) -> &'static [f64] {
        match self {
            Self::Histogram(bounds) => bounds,
            Self::Counter | Self::Gauge => &[],
        }
    }
}

#[derive(Debug)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) help: &'static str,
    pub(crate) labels: &'static [&'static str],
    /// All values of the last label, if they are known in advance.
    pub(crate) values: &'static [&'static str],
}

/// Returns the metric of this name.
pub(crate) fn metric(name: &str) -> &'static Metric {
    let found = ALL.iter().find(|metric| metric.name == name);
    found.expect("one macro generates the constants and the list")
}

/// Defines a constant for each metric name, and the list of all metrics. Each doc comment is the metric's help text.
macro_rules! metrics {
    ($(
        $(#[doc = $help:literal])+
        $constant:ident = $name:literal, $kind:ident $(($bounds:ident))? $([$($label:ident),+ $(: $($value:ident)+)?])?;
    )+) => {
        $(
            $(#[doc = $help])+
            #[doc = ""]
            #[doc = concat!(
                stringify!($kind),
                $(" by", $(" `", stringify!($label), "`",)+ $(":", $(" `", stringify!($value), "`",)+)?)? "."
            )]
            pub const $constant: &str = $name;
        )+

        pub(crate) static ALL: &[Metric] = &[$(Metric {
            name: $name,
            kind: Kind::$kind $(($bounds))?,
            help: concat!($($help),+).trim_ascii(),
            labels: &[$($(stringify!($label)),+)?],
            values: &[$($($(stringify!($value)),+)?)?],
        }),+];
    };
}

metrics! {
    // Records and attempts

    /// Duration of a handler call. A batch is one call.
    ATTEMPT_DURATION = "keyway_attempt_duration_seconds", Histogram(DURATION_BUCKETS) [topic];
    /// Latency from a record's timestamp to its completion, to within one percent.
    RECORD_AGE = "keyway_record_age_seconds", Histogram(AGE_BUCKETS) [topic];
    /// Successful and failed attempts. `done` counts when the record is complete.
    /// `forgiven`: attributed to an outage, so it used no attempt.
    ATTEMPTS = "keyway_attempts_total", Counter [topic, outcome: done failed timed_out panicked forgiven];
    /// Records completed, by how.
    RECORDS_FINISHED = "keyway_records_finished_total", Counter [topic, how: handled sent dead_letter skipped];
    /// Keys whose first record has failed and is incomplete, even during a retry.
    KEYS_FAILING = "keyway_keys_failing", Gauge [topic];
    /// Time since the first failure of the longest-failing record, or 0.
    OLDEST_FAILURE = "keyway_oldest_failure_seconds", Gauge [topic];
    /// Records, buffered or deferred, that wait behind a failed record of their key.
    RECORDS_BEHIND_FAILURES = "keyway_records_behind_failures", Gauge [topic];
    /// Records received, excluding those that the restored hole map marks complete.
    RECORDS_RECEIVED = "keyway_records_received_total", Counter;
    /// Records completed.
    RECORDS_COMPLETED = "keyway_records_completed_total", Counter;
    /// Fetched records skipped because the hole map marks them complete.
    RECORDS_SKIPPED_COMPLETE = "keyway_records_skipped_complete_total", Counter;
    /// Incomplete offsets skipped because they were deleted from the log, as by retention. Estimated for deferred keys.
    OFFSETS_DELETED = "keyway_offsets_deleted_total", Counter;
    /// Records without the header that orders their route. They are ordered by their key.
    RECORDS_WITHOUT_ORDER_HEADER = "keyway_records_without_order_header_total", Counter;
    /// Failed attempts.
    ATTEMPTS_FAILED = "keyway_attempts_failed_total", Counter;
    /// Times that a record's last attempt failed, or its handler gave up on it.
    RECORDS_EXHAUSTED = "keyway_records_exhausted_total", Counter;
    /// Results and dispatched records discarded because their partition was already revoked or lost.
    LATE_RESULTS = "keyway_late_results_total", Counter;
    /// Records waiting for a retry, including those on hold.
    RETRIES_WAITING = "keyway_retries_waiting", Gauge;
    /// Records that have used an attempt, and whose retry is due but has not started.
    RETRIES_DUE = "keyway_retries_due", Gauge;

    // Lag

    /// Time lag: age of the first unfinished record after any delay, excluding failing, stuck or postponed keys, or 0.
    LAG_SECONDS = "keyway_lag_seconds", Gauge [topic, partition];
    /// Log end offset minus committed offset: consumer lag as Kafka's tools report it.
    COMMITTED_LAG = "keyway_committed_lag_offsets", Gauge [topic, partition];
    /// Incomplete offsets of a partition, up to the log end offset.
    LAG = "keyway_lag_offsets", Gauge [topic, partition];
    /// Incomplete offsets of all assigned partitions.
    LAG_TOTAL = "keyway_lag_total_offsets", Gauge;
    /// Estimated fraction of the topic's retention that its oldest incomplete record has used if that is stuck or
    /// falls behind, or 0.
    RETENTION_USED = "keyway_retention_used_ratio", Gauge [topic];

    // Key isolation
    /// Keys whose backlog is left in the log.
    KEYS_DEFERRED = "keyway_keys_deferred", Gauge [topic];
    /// Estimated incomplete records of deferred keys.
    RECORDS_DEFERRED = "keyway_records_deferred", Gauge [topic];
    /// Estimated age of the oldest incomplete record of a deferred key, or 0.
    OLDEST_DEFERRED = "keyway_oldest_deferred_seconds", Gauge [topic];
    /// Estimated fraction of the topic's retention that the oldest record of a deferred key has used, or 0.
    DEFERRED_RETENTION_USED = "keyway_deferred_retention_used_ratio", Gauge [topic];
    /// Bytes of keys and values that the catch-up consumer fetched, uncompressed.
    CATCH_UP_BYTES = "keyway_catch_up_bytes_total", Counter;

    // Concurrency and circuit breakers

    /// Handler calls in flight.
    CALLS_RUNNING = "keyway_calls_running", Gauge [topic];
    /// Concurrency limit of the topic's route, shared by its topics.
    CALLS_LIMIT = "keyway_calls_limit", Gauge [topic];
    /// 1 while the circuit breaker of the topic's route is open or half-open, else 0.
    CIRCUIT_OPEN = "keyway_circuit_open", Gauge [topic];
    /// Times that a route's circuit breaker went from closed to open, except because every call was rejected as overloaded.
    CIRCUITS_OPENED = "keyway_circuits_opened_total", Counter;
    /// Routes whose circuit breaker is open or half-open.
    ROUTES_HELD = "keyway_routes_held", Gauge;
    /// Records dispatched to workers, except those queued for an async or CPU-bound handler.
    RECORDS_RUNNING = "keyway_records_running", Gauge;
    /// Age of the oldest in-flight handler call, or 0.
    OLDEST_RUNNING = "keyway_oldest_running_seconds", Gauge;
    /// Handler calls that have exceeded `Route::stuck_after`.
    CALLS_STUCK = "keyway_calls_stuck", Gauge;
    /// Stuck calls replaced by extra workers; see `Route::replace_stuck`.
    CALLS_REPLACED = "keyway_calls_replaced", Gauge;

    // Buffers, back-pressure and rate limits

    /// Buffer capacity. Back-pressure limits fetching from 60 % of it, or from about half with one partition.
    BUFFER_LIMIT = "keyway_buffer_limit_bytes", Gauge;
    /// Times that a partition was paused by back-pressure or a delay.
    PAUSES = "keyway_pauses_total", Counter;
    /// Keys delayed by a per-key or per-tenant rate limit.
    LANES_PACED = "keyway_lanes_paced", Gauge;
    /// Partitions delayed by their topic's rate limit.
    PARTITIONS_PACED = "keyway_partitions_paced", Gauge;
    /// Incomplete records in memory.
    RECORDS_BUFFERED = "keyway_records_buffered", Gauge;
    /// Bytes of the incomplete records in memory, including 512 bytes of overhead per record.
    BYTES_BUFFERED = "keyway_bytes_buffered", Gauge;
    /// Partitions that are paused, or blocked by a full hole map. One may count for several reasons.
    PARTITIONS_PAUSED = "keyway_partitions_paused", Gauge [reason: user partition_buffer total_buffer map delay];

    // Overload control

    /// Concurrency limit in force on the topic's route.
    CALLS_EFFECTIVE_LIMIT = "keyway_calls_effective_limit", Gauge [topic];
    /// Limit by latency, whether observed or enforced. Without `adaptive`, the configured limit.
    CALLS_LATENCY_LIMIT = "keyway_calls_latency_limit", Gauge [topic];
    /// Routes, by what sets their concurrency limit.
    ROUTES_LIMITED = "keyway_routes_limited", Gauge [reason: configured rejections latency timeouts];
    /// Times that a record's call was rejected as overloaded.
    CALLS_OVERLOADED = "keyway_calls_overloaded_total", Counter;
    /// Times that a handler postponed a record, or a dependency was unavailable.
    CALLS_POSTPONED = "keyway_calls_postponed_total", Counter;
    /// Keys whose next record is delayed or postponed.
    KEYS_DELAYED = "keyway_keys_delayed", Gauge;
    /// Records shed because of their age.
    RECORDS_EXPIRED = "keyway_records_expired_total", Counter;
    /// Records shed because a newer one of their key was waiting.
    RECORDS_SUPERSEDED = "keyway_records_superseded_total", Counter;
    /// Records that `--skip-tombstones` or `--only-header` completed without a call.
    RECORDS_FILTERED = "keyway_records_filtered_total", Counter;
    /// This member's share of the group's rate limit, or 0.
    GROUP_SHARE = "keyway_group_share_ratio", Gauge;

    // Outputs and dead letters

    /// Records completed by the acknowledgement of their outputs.
    RECORDS_SENT = "keyway_records_sent_total", Counter;
    /// Times that outputs of a record could not be sent. Each is a failed attempt, unless an earlier record of its key reruns too.
    SEND_FAILURES = "keyway_send_failures_total", Counter;
    /// Records completed by a dead letter.
    DEAD_LETTERS = "keyway_dead_letters_total", Counter;
    /// Failed dead-letter writes. They are retried.
    DEAD_LETTER_FAILURES = "keyway_dead_letter_failures_total", Counter;
    /// Records whose outputs are in flight, and pipelined records that wait for them to complete.
    RECORDS_SENDING = "keyway_records_sending", Gauge;
    /// Records that are done and wait for the transaction that completes them.
    RECORDS_STAGED = "keyway_records_staged", Gauge;
    /// Bytes of outputs in flight or staged for a transaction, plus 256 each.
    OUTPUT_BYTES = "keyway_output_bytes", Gauge;
    /// Records whose dead letter is in flight or waiting for a retry.
    DEAD_LETTERS_OPEN = "keyway_dead_letters_open", Gauge;

    // Commits, hole maps and riders

    /// Duration of a commit or a transaction.
    COMMIT_DURATION = "keyway_commit_duration_seconds", Histogram(DURATION_BUCKETS);
    /// Size of the largest hole map as a fraction of the broker's metadata limit.
    METADATA_USED = "keyway_metadata_used_ratio", Gauge;
    /// Commits acknowledged for at least one partition. One that is split into several requests counts once.
    COMMITS = "keyway_commits_total", Counter;
    /// Transactional commits with something to store. `aborted`: any that is not known to have stored it.
    TRANSACTIONS = "keyway_transactions_total", Counter [outcome: committed aborted];
    /// Commit errors: one per rejected partition, or one per request or transaction that fails as a whole.
    COMMIT_REFUSALS = "keyway_commit_refusals_total", Counter [answer: repeat other superseded member_lost too_large denied
        no_answer not_sent outputs];
    /// Committed metadata that was discarded.
    METADATA_DISCARDED = "keyway_metadata_discarded_total", Counter [reason: bad_text unknown_magic kafka_streams truncated
        trailing bad_length bad_run bad_zstd too_large not_canonical bad_check unknown_selector nested_envelope bad_envelope past_log_end
        no_leader_epoch];
    /// Riders and hole maps that were lost, by partition. A series exists from its first loss on.
    METADATA_LOSSES = "keyway_metadata_losses_total", Counter [topic, partition, kind: rider_dropped supplier_failed map_stripped
        map_discarded];
    /// Hole maps omitted from a commit because they did not fit.
    METADATA_STRIPPED = "keyway_metadata_stripped_total", Counter;
    /// Bytes of each rider in an acknowledged commit.
    RIDER_BYTES = "keyway_rider_bytes", Histogram(SIZE_BUCKETS);
    /// Acknowledged partition commits without their rider. `not_asked`: other partitions had used up the timeout.
    RIDER_DROPPED = "keyway_rider_dropped_total", Counter [reason: no_room no_supplier not_asked
        panicked timed_out busy empty oversized];
    /// Failures of the application's rider supplier or state. `busy`: an earlier call has not returned. `wrong_update`,
    /// `state_panicked`: a handler's update could not be applied. `failed`: a state could not be restored or serialized.
    RIDER_SUPPLIER_FAILURES = "keyway_rider_supplier_failures_total", Counter [reason: panicked timed_out busy empty
        oversized wrong_update state_panicked failed];
    /// Hole map bytes per covered offset. Not recorded for a commit without holes.
    METADATA_DENSITY = "keyway_metadata_density", Histogram(DENSITY_BUCKETS);
    /// Metadata size as a fraction of the broker's limit. Not recorded for a commit without holes.
    METADATA_HEADROOM = "keyway_metadata_headroom", Histogram(RATIO_BUCKETS);
    /// Times that the broker's metadata limit proved lower than configured.
    METADATA_CAP_LEARNED = "keyway_metadata_cap_learned_total", Counter;
    /// Partitions with a full hole map: records above the highest complete one wait until it shrinks.
    PARTITIONS_BLOCKED_BY_MAP = "keyway_partitions_blocked_by_map", Gauge;
    /// Time that the oldest completed record has waited for its commit, or 0.
    COMMIT_AGE = "keyway_commit_age_seconds", Gauge;

    // The member and its client

    /// Assignments, revocations and losses. Each counts once, however many partitions it has.
    REBALANCES = "keyway_rebalances_total", Counter [event: assigned revoked lost];
    /// Time from a revoke until the partitions were released.
    REVOKE_DURATION = "keyway_revoke_duration_seconds", Histogram(DURATION_BUCKETS);
    /// Time that a broker's quota throttled the consumer or the producer. The consumer's part needs
    /// `statistics.interval.ms`.
    CLIENT_THROTTLED = "keyway_client_throttled_seconds_total", Counter [broker];
    /// Batches of outputs that librdkafka has split. After a rejection, a part of one can pass an earlier output.
    OUTPUT_BATCHES_SPLIT = "keyway_output_batches_split_total", Counter;
    /// Mean request latency, including a fetch's wait for records. Needs `statistics.interval.ms`.
    CLIENT_ROUND_TRIP = "keyway_client_round_trip_seconds", Gauge [broker];
    /// Bytes of fetched keys and values, uncompressed.
    FETCHED_BYTES = "keyway_fetched_bytes_total", Counter;
    /// Always 1. Its labels describe the member.
    MEMBER_INFO = "keyway_member_info", Gauge [version, group, client_id, protocol];
    /// Errors of the Kafka consumer. Failed writes and commits have their own counters.
    CLIENT_ERRORS = "keyway_client_errors_total", Counter [kind: transient denied fatal];
    /// Time that assigned partitions have waited for their committed offsets, or that the queries before joining have
    /// been failing, or 0.
    RESTORING = "keyway_restoring_seconds", Gauge;
    /// The level of the status page's verdict: 0 good or not yet known, 1 warn, 2 bad.
    SEVERITY = "keyway_severity", Gauge;
    /// 1 while the verdict is bad only because of one key that fails or is on hold.
    ONE_KEY_STUCK = "keyway_one_key_stuck", Gauge;
    /// Estimated incomplete records that are not in a call, fetched or not, by what they wait for.
    RECORDS_WAITING = "keyway_records_waiting", Gauge [reason];
    /// When the member started, in seconds since 1970.
    START_TIME = "keyway_start_time_seconds", Gauge;
    /// 1 for each kind of problem that the status lists, 0 for the others.
    TROUBLE = "keyway_trouble", Gauge [kind];
    /// 1 while no readiness reason applies, even one that `/ready` ignores, else 0.
    READY = "keyway_ready", Gauge;
    /// 1 for each reason why the member is not ready, 0 for the others. The reasons are those of `NotReady::name`.
    NOT_READY = "keyway_not_ready", Gauge [reason];
    /// Assigned partitions, except those still being restored.
    PARTITIONS_ASSIGNED = "keyway_partitions_assigned", Gauge;

    // Causal delivery

    /// Records that wait for their causes.
    CAUSAL_HELD = "keyway_causal_held", Gauge;
    /// Longest current wait of a record for its causes, since it became its partition's first waiting record, or 0.
    CAUSAL_LONGEST_HOLD = "keyway_causal_longest_hold_seconds", Gauge;
    /// Channels in the causal frontier.
    CAUSAL_FRONTIER_CHANNELS = "keyway_causal_frontier_channels", Gauge;
    /// Bytes of a stamp, the header `parsley.causes` of each sent record.
    CAUSAL_STAMP_BYTES = "keyway_causal_stamp_bytes", Gauge;
    /// Bytes of the largest causal shard beside an offset.
    CAUSAL_SHARD_BYTES = "keyway_causal_shard_bytes", Gauge;
    /// 1 while sends are rejected because the causal frontier is not yet read or may be lost, else 0.
    CAUSAL_SENDS_REFUSED = "keyway_causal_sends_refused", Gauge;
    /// Records that arrived without a stamp, and so waited for no cause.
    CAUSAL_UNSTAMPED = "keyway_causal_unstamped_total", Counter [topic];
    /// Records that waited for their whole stamp instead of their ancestors.
    CAUSAL_LINEAGE_FALLBACKS = "keyway_causal_lineage_fallbacks_total", Counter [reason];
}
