//! Uses the additions of the release at commit `6c1cb27` for a running member: answers, troubles, interventions and settings.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway::metrics::{self, Text};
use keyway::{
    Answer, Builder, Engine, Exhausted, Intervention, InterventionError, NotReady, PartitionStatus,
    RecordId, Settings, Status, Trouble, TroubleKind,
};

/// The service's own configuration.
#[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
pub struct Config {
    pub keyway: Settings,
    pub log_keys: bool,
}

impl Config {
    pub fn apply(&self, builder: Builder) -> Builder {
        builder.settings(&self.keyway).log_keys(self.log_keys)
    }
}

/// The routes of the service's web server.
pub fn serve(engine: &Engine, method: &str, path: &str) -> (u16, &'static str, String) {
    let status = engine.status();
    let worst = status.troubles.first().and_then(record_of);
    let Answer {
        status,
        content_type,
        body,
        ..
    } = match (method, path, worst) {
        ("POST", "/give-up", Some(record)) => answer_to(engine.give_up(&record)),
        ("POST", "/retry", Some(record)) => answer_to(engine.retry_now(&record)),
        (_, "/index.html", _) => Answer::page(),
        (_, "/own-metrics", _) => Answer::metrics(own_metrics(&status)),
        (_, "/advice", _) => {
            let advice: Vec<&'static str> = engine
                .health()
                .not_ready
                .iter()
                .map(NotReady::runbook)
                .collect();
            Answer::json(serde_json::json!(advice).to_string())
        }
        _ => engine.answer(method, path),
    };
    (status, content_type, body)
}

pub fn answer_to(result: Result<Intervention, InterventionError>) -> Answer {
    let status = match result {
        Ok(Intervention::Skipped) => 200,
        Ok(Intervention::DeadLetter | Intervention::AfterAttempt | Intervention::Retried) => 202,
        Err(InterventionError::NotAssigned) => 404,
        Err(InterventionError::NotFailing) => 409,
        Err(InterventionError::Ended | InterventionError::TimedOut) => 503,
        _ => 500,
    };
    match result.map_err(Box::<dyn std::error::Error + Send + Sync>::from) {
        Ok(done) => Answer::text(status, done.to_string()),
        Err(error) => Answer::text(status, error.to_string()),
    }
}

pub fn record_of(trouble: &Trouble) -> Option<RecordId> {
    let place = trouble.partition()?;
    Some(RecordId {
        topic: place.topic.to_string(),
        partition: place.partition,
        offset: trouble.offset?,
    })
}

/// A trouble as the pager gets it.
#[derive(Debug, PartialEq)]
pub struct Ticket {
    pub urgent: bool,
    pub lasting: Duration,
    pub place: (Option<Arc<str>>, Vec<i32>),
    pub key: Option<Arc<str>>,
    pub error: Option<String>,
    pub behind: (Option<u64>, Option<f64>),
    pub attempt: Option<(u32, u32)>,
    pub next: Option<Duration>,
    pub then: Option<(Exhausted, Duration)>,
}

impl From<Trouble> for Ticket {
    fn from(trouble: Trouble) -> Self {
        Self {
            urgent: trouble.is_bad(),
            lasting: trouble.lasting,
            place: (trouble.topic, trouble.partitions),
            key: trouble.key,
            error: trouble.error,
            behind: (trouble.behind, trouble.growth),
            attempt: trouble.attempt.zip(trouble.attempts),
            next: trouble.next_attempt,
            then: trouble.then.zip(trouble.then_in),
        }
    }
}

/// A partition on the service's own dashboard.
#[derive(Debug)]
pub struct Row {
    pub committed: Option<i64>,
    pub kafkas_lag: Option<u64>,
    pub late: Option<Duration>,
    pub failing_for: Option<Duration>,
    /// Calls, keys that fail, and records behind these.
    pub counts: [usize; 3],
    pub incomplete: Vec<Range<i64>>,
    pub cells: String,
}

impl From<&PartitionStatus> for Row {
    fn from(partition: &PartitionStatus) -> Self {
        Self {
            committed: partition.committed,
            kafkas_lag: partition.committed_lag(),
            late: partition.late,
            failing_for: partition.failing_for,
            counts: [
                partition.calls,
                partition.keys_failing,
                partition.behind_failures,
            ],
            incomplete: partition.window.incomplete().collect(),
            cells: partition.window.cells(),
        }
    }
}

pub fn own_metrics(status: &Status) -> String {
    let mut text = Text::default();
    text.gauge("billing_open", "Things that are not finished.");
    let counts: [(&str, usize); 4] = [
        ("keys", status.keys_failing()),
        ("calls", status.calls()),
        (
            "route_calls",
            status.routes.iter().map(|route| route.calls).sum(),
        ),
        ("troubles", status.troubles.len() + status.more_troubles),
    ];
    for (what, count) in counts {
        text.sample(&[("what", what)], count as f64);
    }
    text.gauge("billing_late_seconds", "The age of the oldest order.");
    text.sample(&[], status.late().unwrap_or_default().as_secs_f64());
    text.counter("billing_starts_total", "Starts of this process.");
    text.sample(&[], 1.0);
    text.finish()
}

/// Each kind with its name and its place in the runbook, as the pager's rules have them.
pub const KINDS: [(TroubleKind, &str, &str); 10] = [
    (TroubleKind::Denied, "denied", "denied"),
    (TroubleKind::CircuitOpen, "circuit_open", "circuit-open"),
    (TroubleKind::Unreadable, "unreadable", "unreadable"),
    (
        TroubleKind::DeadLettersBlocked,
        "dead_letters_blocked",
        "dead-letters-blocked",
    ),
    (
        TroubleKind::OutputsRefused,
        "outputs_refused",
        "outputs-refused",
    ),
    (TroubleKind::OnHold, "on_hold", "on-hold"),
    (TroubleKind::MapFull, "map_full", "map-full"),
    (TroubleKind::FallsBehind, "falls_behind", "falls-behind"),
    (TroubleKind::CallHangs, "call_hangs", "a-call-hangs"),
    (TroubleKind::KeyFails, "key_fails", "a-key-fails"),
];

/// The metrics that came after the first release, as the dashboards name them.
pub const METRICS: &[(&str, &str)] = &[
    (metrics::ATTEMPT_DURATION, "keyway_attempt_duration_seconds"),
    (metrics::RECORD_AGE, "keyway_record_age_seconds"),
    (metrics::ATTEMPTS, "keyway_attempts_total"),
    (metrics::RECORDS_FINISHED, "keyway_records_finished_total"),
    (metrics::KEYS_FAILING, "keyway_keys_failing"),
    (metrics::OLDEST_FAILURE, "keyway_oldest_failure_seconds"),
    (
        metrics::RECORDS_BEHIND_FAILURES,
        "keyway_records_behind_failures",
    ),
    (metrics::LAG_SECONDS, "keyway_lag_seconds"),
    (metrics::COMMITTED_LAG, "keyway_committed_lag_offsets"),
    (metrics::CALLS_RUNNING, "keyway_calls_running"),
    (metrics::CALLS_LIMIT, "keyway_calls_limit"),
    (metrics::CIRCUIT_OPEN, "keyway_circuit_open"),
    (metrics::BUFFER_LIMIT, "keyway_buffer_limit_bytes"),
    (metrics::COMMIT_DURATION, "keyway_commit_duration_seconds"),
    (metrics::METADATA_USED, "keyway_metadata_used_ratio"),
    (metrics::REBALANCES, "keyway_rebalances_total"),
    (metrics::REVOKE_DURATION, "keyway_revoke_duration_seconds"),
    (
        metrics::CLIENT_THROTTLED,
        "keyway_client_throttled_seconds_total",
    ),
    (
        metrics::CLIENT_ROUND_TRIP,
        "keyway_client_round_trip_seconds",
    ),
    (metrics::FETCHED_BYTES, "keyway_fetched_bytes_total"),
    (metrics::MEMBER_INFO, "keyway_member_info"),
];
