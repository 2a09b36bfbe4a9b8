//! Every metric: its name, kind, labels and help text. `docs/metrics.md` is held against this list.

use keyway_core::Durations;

/// The kind of a metric.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Counter,
    Gauge,
    /// A histogram with these upper bounds.
    Histogram(&'static [f64]),
}

const AGES: &[f64] = &Durations::BOUNDS;
/// The same without the hour.
const SECONDS: &[f64] = AGES.split_at(AGES.len() - 1).0;
const BYTES: &[f64] = &[16.0, 64.0, 256.0, 1024.0, 4096.0];
const DENSITIES: &[f64] = &[0.001, 0.01, 0.125, 1.0, 10.0];
const SHARES: &[f64] = &[0.1, 0.25, 0.5, 0.75, 0.9, 1.0];

impl Kind {
    /// Returns Prometheus's word for it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram(_) => "histogram",
        }
    }

    /// Returns the upper bounds of the buckets, which only a histogram has.
    pub(super) fn bounds(self) -> &'static [f64] {
        match self {
            Self::Histogram(bounds) => bounds,
            Self::Counter | Self::Gauge => &[],
        }
    }
}

#[derive(Debug)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) help: &'static str,
    pub(super) labels: &'static [&'static str],
    /// All values of the last label, if they are known before.
    pub(super) values: &'static [&'static str],
}

/// Returns the metric of this name.
pub(super) fn metric(name: &str) -> &'static Metric {
    let found = ALL.iter().find(|metric| metric.name == name);
    found.expect("the constants and the list are made together")
}

/// Makes a constant for each name, and the list of all metrics. The comment is the help text.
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

        pub(super) static ALL: &[Metric] = &[$(Metric {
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

    /// Seconds that a call of the handler took. A batch is one call.
    ATTEMPT_DURATION = "keyway_attempt_duration_seconds", Histogram(SECONDS) [topic];
    /// Seconds from a record's timestamp until it was complete, to within one percent.
    RECORD_AGE = "keyway_record_age_seconds", Histogram(AGES) [topic];
    /// Attempts that ended. `done` counts when the record is complete. `forgiven`: failed while the circuit was open.
    ATTEMPTS = "keyway_attempts_total", Counter [topic, outcome: done failed timed_out panicked forgiven];
    /// Records completed, by the way in which they were.
    RECORDS_FINISHED = "keyway_records_finished_total", Counter [topic, how: handled sent dead_letter skipped];
    /// Keys whose first record has failed and is not complete, also while its next attempt runs.
    KEYS_FAILING = "keyway_keys_failing", Gauge [topic];
    /// Seconds since the first failure of the record that has failed longest; 0 without one.
    OLDEST_FAILURE = "keyway_oldest_failure_seconds", Gauge [topic];
    /// Buffered records that wait behind a failed record of their key.
    RECORDS_BEHIND_FAILURES = "keyway_records_behind_failures", Gauge [topic];
    /// Records received, without those that the restored hole map says are complete.
    RECORDS_RECEIVED = "keyway_records_received_total", Counter;
    /// Records completed.
    RECORDS_COMPLETED = "keyway_records_completed_total", Counter;
    /// Records not run again, since the restored hole map says that they are complete.
    RECORDS_SKIPPED_COMPLETE = "keyway_records_skipped_complete_total", Counter;
    /// Failed attempts.
    ATTEMPTS_FAILED = "keyway_attempts_failed_total", Counter;
    /// Records whose last attempt failed.
    RECORDS_EXHAUSTED = "keyway_records_exhausted_total", Counter;
    /// Results of handlers that came after their partition had left the member, and had no effect.
    LATE_RESULTS = "keyway_late_results_total", Counter;
    /// Records that wait for another attempt, those on hold included.
    RETRIES_WAITING = "keyway_retries_waiting", Gauge;
    /// Records whose next attempt is due and waits for a free call.
    RETRIES_DUE = "keyway_retries_due", Gauge;

    // Lag

    /// Age in seconds of the first record that is not done, without keys that fail or hang; 0 without one.
    LAG_SECONDS = "keyway_lag_seconds", Gauge [topic, partition];
    /// The end of the log minus the committed offset, which Kafka's tools call lag.
    COMMITTED_LAG = "keyway_committed_lag_offsets", Gauge [topic, partition];
    /// Offsets of a partition that are not complete, up to the end of its log at the last fetch.
    LAG = "keyway_lag_offsets", Gauge [topic, partition];
    /// Offsets of all assigned partitions that are not complete.
    LAG_TOTAL = "keyway_lag_total_offsets", Gauge;

    // Calls and circuits

    /// Calls of the handler that have not returned.
    CALLS_RUNNING = "keyway_calls_running", Gauge [topic];
    /// The most calls at once of the topic's route. Topics of one route share them.
    CALLS_LIMIT = "keyway_calls_limit", Gauge [topic];
    /// 1 while the circuit of the topic's route stops its records, else 0.
    CIRCUIT_OPEN = "keyway_circuit_open", Gauge [topic];
    /// Times that a circuit opened because attempts failed.
    CIRCUITS_OPENED = "keyway_circuits_opened_total", Counter;
    /// Routes stopped by their circuit at the moment, those with a running probe included.
    ROUTES_HELD = "keyway_routes_held", Gauge;
    /// Records handed to workers.
    RECORDS_RUNNING = "keyway_records_running", Gauge;
    /// Seconds for which the oldest call of a handler has been running; 0 without one.
    OLDEST_RUNNING = "keyway_oldest_running_seconds", Gauge;
    /// Calls of handlers that have lasted longer than `Route::stuck_after`.
    CALLS_STUCK = "keyway_calls_stuck", Gauge;
    /// Stuck calls that are replaced by others; see `Route::replace_stuck`.
    CALLS_REPLACED = "keyway_calls_replaced", Gauge;

    // Buffers, pauses and rates

    /// The most bytes of buffered records. From three fifths on, only partitions with few records are fetched.
    BUFFER_LIMIT = "keyway_buffer_limit_bytes", Gauge;
    /// Times that a partition was paused by back-pressure.
    PAUSES = "keyway_pauses_total", Counter;
    /// Keys whose next record is delayed by the rate of a key.
    LANES_PACED = "keyway_lanes_paced", Gauge;
    /// Partitions whose records are delayed by the rate of their topic.
    PARTITIONS_PACED = "keyway_partitions_paced", Gauge;
    /// Records received and not complete.
    RECORDS_BUFFERED = "keyway_records_buffered", Gauge;
    /// Bytes of the records received and not complete.
    BYTES_BUFFERED = "keyway_bytes_buffered", Gauge;
    /// Partitions that are paused, or blocked by the map. One partition may count for several reasons.
    PARTITIONS_PAUSED = "keyway_partitions_paused", Gauge [reason: user partition_buffer total_buffer map];

    // Outputs and dead letters

    /// Records completed by the acknowledgement of their outputs.
    RECORDS_SENT = "keyway_records_sent_total", Counter;
    /// Times that outputs of a record could not be sent. Each is a failed attempt.
    SEND_FAILURES = "keyway_send_failures_total", Counter;
    /// Records completed by a dead letter.
    DEAD_LETTERS = "keyway_dead_letters_total", Counter;
    /// Times that a dead letter could not be written. It is tried again.
    DEAD_LETTER_FAILURES = "keyway_dead_letter_failures_total", Counter;
    /// Records whose outputs are being sent.
    RECORDS_SENDING = "keyway_records_sending", Gauge;
    /// Records that are done and wait for the transaction that completes them.
    RECORDS_STAGED = "keyway_records_staged", Gauge;
    /// Bytes of outputs that are being sent, or wait for their transaction. Each counts 256 more than its own.
    OUTPUT_BYTES = "keyway_output_bytes", Gauge;
    /// Records whose dead letter is being written, or waits for another try.
    DEAD_LETTERS_OPEN = "keyway_dead_letters_open", Gauge;

    // Commits, hole maps and riders

    /// Seconds that a commit or a transaction took.
    COMMIT_DURATION = "keyway_commit_duration_seconds", Histogram(SECONDS);
    /// Length of the longest hole map as a share of what the broker takes, from 0 to 1.
    METADATA_USED = "keyway_metadata_used_ratio", Gauge;
    /// Commit requests acknowledged for at least one partition.
    COMMITS = "keyway_commits_total", Counter;
    /// Transactions that ended.
    TRANSACTIONS = "keyway_transactions_total", Counter [outcome: committed aborted];
    /// Commits of a partition that the broker refused or did not answer.
    COMMIT_REFUSALS = "keyway_commit_refusals_total", Counter [answer: repeat other superseded member_lost too_large denied
        no_answer not_sent outputs];
    /// Committed metadata that was not used.
    METADATA_DISCARDED = "keyway_metadata_discarded_total", Counter [reason: bad_text unknown_magic kafka_streams truncated
        trailing bad_length bad_run bad_zstd too_large not_canonical bad_check nested_envelope bad_envelope past_log_end
        no_leader_epoch];
    /// Hole maps left out of a commit because they did not fit.
    METADATA_STRIPPED = "keyway_metadata_stripped_total", Counter;
    /// Bytes of each rider in an acknowledged commit.
    RIDER_BYTES = "keyway_rider_bytes", Histogram(BYTES);
    /// Acknowledged commits of a partition without its rider. `map_stripped`: a state without its map would count records
    /// twice. `not_asked`: other partitions had used up the time.
    RIDER_DROPPED = "keyway_rider_dropped_total", Counter [reason: no_room map_stripped no_supplier state_lost not_asked
        panicked timed_out busy empty oversized];
    /// Failures of the application's rider supplier or state. `busy`: an earlier call has not returned. `wrong_update`,
    /// `state_panicked`: a handler's update could not be applied.
    RIDER_SUPPLIER_FAILURES = "keyway_rider_supplier_failures_total", Counter [reason: panicked timed_out busy empty
        oversized wrong_update state_panicked];
    /// Bytes of the hole map for each offset that it covers. Not recorded for a commit without holes.
    METADATA_DENSITY = "keyway_metadata_density", Histogram(DENSITIES);
    /// Length of the metadata as a share of what the broker takes, from 0 to 1. Not recorded for a commit without holes.
    METADATA_HEADROOM = "keyway_metadata_headroom", Histogram(SHARES);
    /// Times that the broker was found to take less metadata than configured.
    METADATA_CAP_LEARNED = "keyway_metadata_cap_learned_total", Counter;
    /// Partitions blocked by the map: their records above the highest complete one wait until the hole map is shorter.
    PARTITIONS_BLOCKED_BY_MAP = "keyway_partitions_blocked_by_map", Gauge;
    /// Seconds for which the oldest completed record has waited for its commit; 0 when all are committed.
    COMMIT_AGE = "keyway_commit_age_seconds", Gauge;

    // The member and its client

    /// Times that the group assigned partitions to this member or took them away.
    REBALANCES = "keyway_rebalances_total", Counter [event: assigned revoked lost];
    /// Seconds from a revoke until the partitions were given back.
    REVOKE_DURATION = "keyway_revoke_duration_seconds", Histogram(SECONDS);
    /// Seconds for which a broker's quota delayed the consumer. Needs `statistics.interval.ms`.
    CLIENT_THROTTLED = "keyway_client_throttled_seconds_total", Counter [broker];
    /// Mean seconds from a request to its answer, with a fetch's wait for records. Needs `statistics.interval.ms`.
    CLIENT_ROUND_TRIP = "keyway_client_round_trip_seconds", Gauge [broker];
    /// Bytes of fetched keys and values, uncompressed.
    FETCHED_BYTES = "keyway_fetched_bytes_total", Counter;
    /// Always 1. Its labels describe the member.
    MEMBER_INFO = "keyway_member_info", Gauge [version, group, client_id, protocol];
    /// Errors of the Kafka client.
    CLIENT_ERRORS = "keyway_client_errors_total", Counter [kind: transient denied fatal];
    /// Seconds for which assigned partitions have waited for the group's committed offsets; 0 when none waits.
    RESTORING = "keyway_restoring_seconds", Gauge;
    /// 1 while the member is ready, else 0.
    READY = "keyway_ready", Gauge;
    /// 1 for each reason why the member is not ready, 0 for the others. The reasons are those of `NotReady::name`.
    NOT_READY = "keyway_not_ready", Gauge [reason];
    /// Assigned partitions.
    PARTITIONS_ASSIGNED = "keyway_partitions_assigned", Gauge;

    // Causal delivery

    /// Records that wait for their causes.
    CAUSAL_HELD = "keyway_causal_held", Gauge;
    /// Seconds for which a record has waited for its causes, at most; 0 when none waits.
    CAUSAL_LONGEST_HOLD = "keyway_causal_longest_hold_seconds", Gauge;
    /// Channels that a stamp names.
    CAUSAL_FRONTIER_CHANNELS = "keyway_causal_frontier_channels", Gauge;
    /// Bytes of a stamp, the header `parsley.causes` of each sent record.
    CAUSAL_STAMP_BYTES = "keyway_causal_stamp_bytes", Gauge;
    /// Bytes of the largest causal shard beside an offset.
    CAUSAL_SHARD_BYTES = "keyway_causal_shard_bytes", Gauge;
    /// 1 while no record may be sent, since causes that the group has seen may be lost; else 0.
    CAUSAL_SENDS_REFUSED = "keyway_causal_sends_refused", Gauge;
}
