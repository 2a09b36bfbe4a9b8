//! Problems that need an operator's attention.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Exhausted;

use crate::base::runbook;
use crate::kafka::TopicPartition;

/// How long a key must keep failing before its severity rises from `warn` to `bad`. Most failures recover within their
/// first few retries.
const BAD_SEVERITY_AFTER: Duration = Duration::from_secs(60);

/// A problem that needs attention, in [`Status::troubles`](crate::Status::troubles). Fields that do not apply to its
/// kind are empty.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[doc(alias = "Problem")]
pub struct Trouble {
    /// The kind of problem.
    pub kind: TroubleKind,
    /// How long the problem has lasted.
    pub lasting: Duration,
    /// The affected topic: that of the records or the route, or the one that rejects outputs.
    pub topic: Option<Arc<str>>,
    /// The affected partitions of that topic: one for a record, possibly more for growing lag.
    pub partitions: Vec<i32>,
    /// The offset of the affected record.
    pub offset: Option<i64>,
    /// The key of a record that has failed, or the name of a tenant, only with [`Builder::log_keys`](crate::Builder::log_keys).
    pub key: Option<Arc<str>>,
    /// The latest error.
    pub error: Option<String>,
    /// The number of records that are blocked by the problem.
    pub behind: Option<u64>,
    /// The number of the attempt that failed last.
    pub attempt: Option<u32>,
    /// The maximum number of attempts, if there is a limit.
    pub attempts: Option<u32>,
    /// The time until the next attempt or probe is due; `None` while one runs.
    pub next_attempt: Option<Duration>,
    /// What happens to the record after its last attempt, if attempts are limited.
    pub then: Option<Exhausted>,
    /// The total backoff remaining until the last attempt.
    pub then_in: Option<Duration>,
    /// The growth of consumer lag, in offsets per second.
    pub growth: Option<f64>,
    /// For a key that is failing or on hold, the number of keys with the same kind and error, including this one and
    /// those that are not listed.
    pub similar: Option<usize>,
    /// True for rejected outputs with which a partition's first failing key fails.
    pub(crate) is_output_of_failing_key: bool,
}

/// The kind of a [`Trouble`]. Within a level, kinds are ordered, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TroubleKind {
    /// An ACL, a credential or a topic is missing, or commits are rejected.
    Denied,
    /// A partition's owners keep crashing, so records start in waves or alone. See
    /// [`Builder::remember_failures`](crate::Builder::remember_failures).
    CrashLoop,
    /// A route's circuit breaker is open, so only probes run.
    CircuitOpen,
    /// At least ten, and half, of a topic's records became dead letters in the last 10 s. In a quiet topic, of its last 20
    /// within 10 min.
    DeadLettering,
    /// Records wait for a dependency that is [unavailable](crate::Failure::unavailable).
    DependencyUnavailable,
    /// A group has remaining records, and completes none. Only `keyway group serve` reports it.
    NoProgress,
    /// The next records of a partition can't be read.
    Unreadable,
    /// Partitions of this member's topics have no owner in the group.
    Unowned,
    /// No leader has served these partitions for 30 s, so it is unknown whether they have new records.
    NotFetched,
    /// A producer's transaction has hidden the later records of these partitions for 75 s.
    OpenTransaction,
    /// Dead letters can't be written, or their topic is missing.
    DeadLettersBlocked,
    /// A topic rejects outputs.
    OutputsRefused,
    /// A record stays incomplete after its last attempt.
    OnHold,
    /// Records were deleted within the last hour, before they were processed.
    RecordsDeleted,
    /// Within the last hour, a [rider state](crate::Builder::rider_state) restarted from a dropped or unreadable rider,
    /// or from one whose hole map was discarded or whose log was truncated.
    RiderStateLost,
    /// Within the last hour, a fold continued from an offset that another tool may have moved without its state.
    FoldOffsetReset,
    /// The database of `keyway-receipts` has failed over or was restored, so it may have lost writes.
    DatabaseRestored,
    /// A record that is stuck or falls behind has used half of its topic's retention, or exists only in memory.
    RetentionAtRisk,
    /// The broker drops the metadata of commits, so hole maps are lost.
    MetadataNotStored,
    /// A record of an [ordered stream](crate::Builder::ordered_stream) has not been acknowledged for twice
    /// [`stuck_after`](crate::Route::stuck_after). The oldest one of each partition is listed.
    AckOverdue,
    /// Records wait because the hole map is too long.
    MapFull,
    /// Within the last hour, a causal commit was too large for one request, and lost its hole maps and riders.
    CommitTooLarge,
    /// The records of deferred keys can't be read.
    CatchUpFails,
    /// Two outages of a dependency began while this record was in flight, so it runs apart from other such records. Up to ten are listed.
    CrashSuspect,
    /// The circuit breaker of one [tenant](crate::Tenants) is open, so it runs only probes.
    TenantOutage,
    /// At least half of a topic's latest records [expired](crate::Route::expire_after).
    Expiring,
    /// Within the last hour, records of one key had different values of the header that [orders](crate::Route::order_by) them.
    OrderConflict,
    /// Within the last hour, two topics of a [co-partitioned](crate::Causal::copartitioned) group had different
    /// partitioners, so effects could start before their causes.
    PartitionerMismatch,
    /// A running member of this causal group has other topics, or no causal delivery, so effects can start before their causes.
    MembersDiffer,
    /// This causal member has received records of several topics, and none had a stamp, so nothing orders them.
    NoStamps,
    /// Records wait for a cause that fails or hangs in this member, or has not completed for 10 s beyond the commit interval.
    /// The trouble's topic, partition and offset are those of the cause.
    WaitsForCause,
    /// A stage's merge has waited for 10 s for one of its sources, which is the trouble's topic: an upstream stage makes no
    /// progress, or a partition delivers nothing although it has records.
    WaitsForSource,
    /// These partitions have been behind for 30 s while a broker enforces a quota.
    FetchThrottled,
    /// The consumer lag of some partitions is growing.
    #[doc(alias = "LagGrowing")]
    FallsBehind,
    /// A call has lasted longer than [`Route::stuck_after`](crate::Route::stuck_after).
    CallHangs,
    /// The first record of a key has failed, and is being retried.
    KeyFails,
    /// A committed offset does not advance. Only `keyway group serve` reports it.
    CommitStands,
    /// A route's circuit breaker has opened three times, and has not stayed closed for 90 s.
    CircuitFlaps,
    /// `keyway-receipts` has failed to prune a partition for a minute, so its receipts accumulate.
    PruningFails,
}

impl TroubleKind {
    /// The kinds that a member reports.
    pub(crate) const OF_MEMBERS: [Self; 37] = [
        Self::Denied,
        Self::CrashLoop,
        Self::CircuitOpen,
        Self::DeadLettering,
        Self::DependencyUnavailable,
        Self::Unreadable,
        Self::Unowned,
        Self::NotFetched,
        Self::OpenTransaction,
        Self::DeadLettersBlocked,
        Self::OutputsRefused,
        Self::OnHold,
        Self::RecordsDeleted,
        Self::RiderStateLost,
        Self::FoldOffsetReset,
        Self::DatabaseRestored,
        Self::RetentionAtRisk,
        Self::MetadataNotStored,
        Self::AckOverdue,
        Self::MapFull,
        Self::CommitTooLarge,
        Self::CatchUpFails,
        Self::CrashSuspect,
        Self::TenantOutage,
        Self::Expiring,
        Self::OrderConflict,
        Self::PartitionerMismatch,
        Self::MembersDiffer,
        Self::NoStamps,
        Self::WaitsForCause,
        Self::WaitsForSource,
        Self::FetchThrottled,
        Self::FallsBehind,
        Self::CallHangs,
        Self::KeyFails,
        Self::CircuitFlaps,
        Self::PruningFails,
    ];

    /// Returns the JSON name, the runbook anchor and the description.
    fn labels(self) -> [&'static str; 3] {
        use runbook::*;
        match self {
            Self::Denied => ["denied", DENIED, "access is denied"],
            Self::CrashLoop => ["crash_loop", CRASH_LOOP, "the process keeps crashing"],
            Self::CrashSuspect => [
                "crash_suspect",
                CRASH_SUSPECT,
                "a record may crash the dependency",
            ],
            Self::CircuitOpen => ["circuit_open", CIRCUIT_OPEN, "a circuit breaker is open"],
            Self::CircuitFlaps => [
                "circuit_flaps",
                CIRCUIT_OPEN,
                "a circuit breaker keeps opening",
            ],
            Self::DeadLettering => [
                "dead_lettering",
                DEAD_LETTERS,
                "most records become dead letters",
            ],
            Self::DependencyUnavailable => [
                "dependency_unavailable",
                DEPENDENCY_UNAVAILABLE,
                "a dependency is unavailable",
            ],
            Self::NoProgress => ["no_progress", NO_PROGRESS, "nothing is being processed"],
            Self::CommitStands => [
                "commit_stands",
                A_KEY_FAILS,
                "a committed offset is not advancing",
            ],
            Self::Unreadable => ["unreadable", UNREADABLE, "records can't be read"],
            Self::Unowned => ["unowned", UNOWNED, "partitions have no owner"],
            Self::NotFetched => ["not_fetched", NOT_FETCHED, "partitions can't be fetched"],
            Self::OpenTransaction => [
                "open_transaction",
                OPEN_TRANSACTION,
                "a producer's transaction hangs",
            ],
            Self::FetchThrottled => [
                "fetch_throttled",
                FETCH_THROTTLED,
                "a quota throttles fetches",
            ],
            Self::DeadLettersBlocked => [
                "dead_letters_blocked",
                DEAD_LETTERS_BLOCKED,
                "dead letters are blocked",
            ],
            Self::OutputsRefused => ["outputs_refused", OUTPUTS_REFUSED, "outputs are rejected"],
            Self::RiderStateLost => [
                "rider_state_lost",
                RIDER_STATE_LOST,
                "a rider state was lost",
            ],
            Self::FoldOffsetReset => [
                "fold_offset_reset",
                FOLD_OFFSET_RESET,
                "a fold's offset may have been reset",
            ],
            Self::CommitTooLarge => [
                "commit_too_large",
                COMMIT_TOO_LARGE,
                "a commit lost its hole maps and riders",
            ],
            Self::DatabaseRestored => [
                "database_restored",
                DATABASE_RESTORED,
                "the database may have lost writes",
            ],
            Self::PruningFails => ["pruning_fails", PRUNING_FAILS, "receipts can't be pruned"],
            Self::MembersDiffer => [
                "members_differ",
                MEMBERS_DIFFER,
                "the members of a causal group differ",
            ],
            Self::NoStamps => ["no_stamps", NO_STAMPS, "no record has a stamp"],
            Self::OnHold => ["on_hold", ON_HOLD, "a record is on hold"],
            Self::MetadataNotStored => [
                "metadata_not_stored",
                METADATA_NOT_STORED,
                "the broker does not store commit metadata",
            ],
            Self::RetentionAtRisk => [
                "retention_at_risk",
                RETENTION_AT_RISK,
                "retention may delete unprocessed records",
            ],
            Self::CatchUpFails => [
                "catch_up_fails",
                CATCH_UP_FAILS,
                "the records of deferred keys can't be read",
            ],
            Self::RecordsDeleted => [
                "records_deleted",
                RECORDS_DELETED,
                "unprocessed records were deleted",
            ],
            Self::TenantOutage => [
                "tenant_outage",
                TENANT_OUTAGE,
                "a tenant's circuit breaker is open",
            ],
            Self::Expiring => ["expiring", EXPIRING, "most records expire"],
            Self::OrderConflict => [
                "order_conflict",
                ORDER_CONFLICT,
                "a key's records may run out of order",
            ],
            Self::PartitionerMismatch => [
                "partitioner_mismatch",
                PARTITIONER_MISMATCH,
                "co-partitioned topics have different partitioners",
            ],
            Self::WaitsForCause => [
                "waits_for_cause",
                WAITS_FOR_CAUSE,
                "records wait for a cause",
            ],
            Self::WaitsForSource => ["waits_for_source", STAGES, "a merge waits for a source"],
            Self::AckOverdue => [
                "ack_overdue",
                ACK_OVERDUE,
                "a record's acknowledgement is overdue",
            ],
            Self::MapFull => ["map_full", MAP_FULL, "a hole map is full"],
            Self::FallsBehind => ["falls_behind", FALLS_BEHIND, "consumer lag is growing"],
            Self::CallHangs => ["call_hangs", A_CALL_HANGS, "a handler call is stuck"],
            Self::KeyFails => ["key_fails", A_KEY_FAILS, "a key is failing"],
        }
    }

    /// Returns its name in the status's JSON, such as `key_fails`.
    pub fn name(self) -> &'static str {
        self.labels()[0]
    }

    /// Returns the anchor in `docs/runbook.md` that says what to do.
    pub fn runbook(self) -> &'static str {
        self.labels()[1]
    }
}

impl fmt::Display for TroubleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.labels()[2])
    }
}

impl Trouble {
    /// The max number of partitions that a text names.
    pub(crate) const MAX_LISTED_PARTITIONS: usize = 10;

    pub(crate) fn new(kind: TroubleKind, lasting: Duration) -> Self {
        Self {
            kind,
            lasting,
            topic: None,
            partitions: Vec::new(),
            offset: None,
            key: None,
            error: None,
            behind: None,
            attempt: None,
            attempts: None,
            next_attempt: None,
            then: None,
            then_in: None,
            growth: None,
            similar: None,
            is_output_of_failing_key: false,
        }
    }

    /// Sets the affected record.
    pub(crate) fn at(self, partition: &TopicPartition, offset: i64) -> Self {
        Self {
            topic: Some(Arc::clone(&partition.topic)),
            partitions: vec![partition.partition],
            offset: Some(offset),
            ..self
        }
    }

    /// Names the affected partitions, as in "partitions 0, 3".
    pub(crate) fn listed_partitions(&self) -> String {
        let first = self.partitions.iter().take(Self::MAX_LISTED_PARTITIONS);
        let listed = Vec::from_iter(first.map(i32::to_string)).join(", ");
        match self.partitions.len() {
            1 => format!("partition {listed}"),
            ..=Self::MAX_LISTED_PARTITIONS => format!("partitions {listed}"),
            all => format!(
                "partitions {listed} and {} more",
                all - Self::MAX_LISTED_PARTITIONS
            ),
        }
    }

    /// Sets the error.
    pub(crate) fn with_error(self, error: impl fmt::Display) -> Self {
        let error = Some(error.to_string());
        Self { error, ..self }
    }

    /// Returns true if the record's key continues after the last attempt, without an operator.
    pub(crate) fn ends_by_itself(&self) -> bool {
        matches!(self.then, Some(Exhausted::DeadLetter | Exhausted::Skip))
    }

    /// Returns the affected partition, if there is exactly one.
    pub fn partition(&self) -> Option<TopicPartition> {
        match self.partitions[..] {
            [only] => Some(TopicPartition::new(self.topic.clone()?, only)),
            _ => None,
        }
    }

    /// Returns true if the problem is unlikely to resolve by itself: level `bad` in the JSON, where the others are
    /// `warn`.
    pub fn is_bad(&self) -> bool {
        match self.kind {
            TroubleKind::KeyFails
            | TroubleKind::WaitsForCause
            | TroubleKind::WaitsForSource
            | TroubleKind::TenantOutage => self.lasting >= BAD_SEVERITY_AFTER,
            TroubleKind::CircuitFlaps => true,
            kind => kind <= TroubleKind::MetadataNotStored,
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)?;
        match (&self.topic, &self.partitions[..], self.offset) {
            (Some(topic), [partition], Some(offset)) => write!(f, ": {topic}/{partition}/{offset}"),
            (Some(topic), ..) => write!(f, ": {topic}"),
            (None, ..) => Ok(()),
        }
    }
}
