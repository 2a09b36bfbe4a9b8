//! The verdict: one level and one cause for a member or a group.
//!
//! The status pages, `keyway top`, the log and the severity metrics all show this result, and decide nothing themselves.
//!
//! ```text
//!   a member's status --.
//!                       +--> Observation --> Verdict
//!   a group's commits --'
//! ```
//!
//! `good` needs evidence: nothing waits, or records complete and the oldest due one is recent. So an incident that no rule knows
//! is still not green, and [`waiting`] names what holds its records.

mod remedy;
mod waiting;
mod wording;

use std::time::Duration;

use serde_json::{Value, json};

pub(super) use self::remedy::remedy;
pub use self::wording::number;
use self::wording::{count, time, trend_sentence};
use crate::status::health::{Health, NotReady};
use crate::status::lag_trend::{MIN_BACKLOG, Trend};
use crate::status::snapshot::{Status, Trouble, TroubleKind};

/// A backlog is reported if it is more work than this, and its time lag is longer.
pub(crate) const REPORTED_BACKLOG: Duration = Duration::from_secs(60);

/// For this long, a completion is evidence of progress. It covers two commits at Kafka's default interval.
pub(crate) const EVIDENCE_GRACE: Duration = Duration::from_secs(10);

/// Without evidence the level is `unknown` for this long, and then `warn`.
pub(crate) const MAX_UNKNOWN: Duration = Duration::from_secs(30);

/// The min number of offsets in a reported backlog. Fewer are the records in flight of a slow handler.
const MIN_REPORTED_OFFSETS: u64 = 20;

/// A backlog is no warning if it is no more work than this, and does not grow.
const TOLERATED_BACKLOG: Duration = Duration::from_secs(600);

/// How urgent a verdict is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Nothing needs attention.
    Good,
    /// There are too few samples to tell.
    Unknown,
    /// Something may resolve by itself.
    Warn,
    /// Something needs an operator.
    Bad,
}

impl Level {
    /// Returns its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Unknown => "unknown",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }

    /// Returns its value in the severity metrics.
    pub fn severity(self) -> Option<u8> {
        match self {
            Self::Good => Some(0),
            Self::Unknown => None,
            Self::Warn => Some(1),
            Self::Bad => Some(2),
        }
    }

    /// Returns the level of a problem.
    pub fn of(trouble: &Trouble) -> Self {
        if trouble.is_bad() {
            Self::Bad
        } else {
            Self::Warn
        }
    }
}

/// The result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// How urgent it is.
    pub level: Level,
    /// A kind of problem, a readiness reason, or one of the other causes in `docs/status.md`.
    pub cause: &'static str,
    /// A few words.
    pub headline: String,
    /// A few sentences, with the affected topic and the error.
    pub explanation: String,
    /// The reason for which most due records of a member wait, unless the level is `good`.
    pub reason: Option<&'static str>,
    /// True if the level is `bad` only because of one key that fails or is on hold.
    pub is_one_key: bool,
}

/// What is known about a member or a group.
#[derive(Debug)]
pub struct Observation<'a> {
    /// What only a member or only a group has.
    pub subject: Subject<'a>,
    /// The problems, the worst first.
    pub troubles: &'a [Trouble],
    /// The number of problems, including those that are not listed.
    pub trouble_count: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// Incomplete offsets.
    pub remaining: u64,
    /// The trend of the lag, once it is known.
    pub trend: Option<Trend>,
}

/// Who is observed.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// A member, by its own status.
    Member(&'a Status, &'a Health),
    /// A group, by its commits.
    Group {
        /// The number of members.
        members: usize,
        /// Consumer lag as Kafka's tools report it.
        committed_lag: u64,
        /// Why the group or one of its partitions can't be read.
        error: Option<&'a str>,
        /// For how long due records have remained while none completed.
        stalled_for: Duration,
    },
}

impl Verdict {
    fn new(
        level: Level,
        cause: &'static str,
        headline: impl Into<String>,
        explanation: impl Into<String>,
    ) -> Self {
        Self {
            level,
            cause,
            headline: headline.into(),
            explanation: explanation.into(),
            reason: None,
            is_one_key: false,
        }
    }

    /// Returns the verdict of a member.
    pub fn of_member(status: &Status, health: &Health) -> Self {
        Self::of(&Observation {
            subject: Subject::Member(status, health),
            troubles: &status.troubles,
            trouble_count: status.troubles.len() + status.more_troubles,
            partitions: status.partitions.len(),
            remaining: status.lag(),
            trend: status.trend,
        })
    }

    /// Returns the verdict of the first rule that applies.
    pub fn of(seen: &Observation<'_>) -> Self {
        let rules = [
            not_running,
            worst_trouble,
            paused,
            failing_keys,
            no_evidence,
            backlog,
        ];
        let verdict = rules
            .iter()
            .find_map(|rule| rule(seen))
            .unwrap_or_else(|| healthy(seen));
        match seen.subject {
            Subject::Member(status, health) if health.alive && verdict.level != Level::Good => {
                waiting::explain(verdict, status)
            }
            _ => verdict,
        }
    }

    /// Returns it as the field `verdict` of `/status`.
    pub fn to_json(&self) -> Value {
        json!({"level": self.level.name(), "cause": self.cause, "headline": self.headline, "explanation": self.explanation, "reason": self.reason})
    }
}

fn not_running(seen: &Observation<'_>) -> Option<Verdict> {
    let (status, health) = match seen.subject {
        Subject::Member(status, health) => (status, health),
        Subject::Group {
            error: Some(error), ..
        } => {
            return Some(Verdict::new(
                Level::Bad,
                "unreadable",
                "The group can't be read completely",
                error,
            ));
        }
        Subject::Group { members: 0, .. } if !seen.troubles.is_empty() => {
            let explanation = format!(
                "No record has completed for {}. {}",
                time(seen.troubles[0].lasting),
                remaining(seen)
            );
            return Some(Verdict::new(
                Level::Bad,
                "stopped",
                "The group has no members",
                explanation,
            ));
        }
        Subject::Group { members: 0, .. } => {
            let level = if seen.remaining > 0 {
                Level::Warn
            } else {
                Level::Good
            };
            return Some(Verdict::new(
                level,
                "stopped",
                "The group is stopped",
                remaining(seen),
            ));
        }
        Subject::Group { .. } => return None,
    };
    let reason = health.not_ready.first();
    if let Some(why) = health.restart {
        return Some(Verdict::new(
            Level::Bad,
            "ended",
            "This member needs a restart",
            why.to_string(),
        ));
    }
    if !health.alive {
        let why = reason.map_or(
            "Its thread is stalled. Restart this member.".to_owned(),
            NotReady::to_string,
        );
        return Some(Verdict::new(
            Level::Bad,
            "ended",
            "The engine is not running",
            why,
        ));
    }
    if status.stopping {
        let next = "It finishes running records, commits, and leaves the group.";
        return Some(Verdict::new(
            Level::Warn,
            "stopping",
            "This member is stopping",
            next,
        ));
    }
    // A problem that makes the member not ready has more to say than the reason.
    let reason =
        reason.filter(|_| !worst_beside_failing_keys(seen).is_some_and(Trouble::is_bad))?;
    let level = match reason {
        NotReady::Unassigned | NotReady::Restoring { .. } | NotReady::Preparing { .. } => {
            Level::Warn
        }
        _ => Level::Bad,
    };
    let explanation = match (reason, status.ownership.error()) {
        (NotReady::Unassigned | NotReady::LeaseExpired { .. }, Some(error)) => {
            format!("{reason}: {error}")
        }
        _ => reason.to_string(),
    };
    Some(Verdict::new(
        level,
        reason.name(),
        "This member is not ready",
        explanation,
    ))
}

fn worst_beside_failing_keys<'a>(seen: &Observation<'a>) -> Option<&'a Trouble> {
    seen.troubles
        .iter()
        .find(|trouble| trouble.kind != TroubleKind::KeyFails)
}

fn worst_trouble(seen: &Observation<'_>) -> Option<Verdict> {
    let worst = worst_beside_failing_keys(seen)?;
    let mut explanation = match worst.kind {
        TroubleKind::FallsBehind => explain_lag(seen),
        TroubleKind::NoProgress => format!(
            "No record has completed for {}. {}",
            time(worst.lasting),
            remaining(seen)
        ),
        TroubleKind::WaitsForCause => format!(
            "{} Waiting for this cause: {}.",
            wording::cause(worst),
            count(worst.behind.unwrap_or(0), "record")
        ),
        TroubleKind::AckOverdue => format!(
            "{} Find the flush that holds its `Ack`, and give it a timeout. A restart delivers the record again.",
            wording::cause(worst)
        ),
        _ => wording::cause(worst),
    };
    let others = seen
        .trouble_count
        .saturating_sub(worst.similar.unwrap_or(1));
    if others > 0 {
        explanation += &format!(
            " There {} {}.",
            if others == 1 { "is" } else { "are" },
            count(others as u64, "more problem")
        );
    }
    Some(Verdict::new(
        Level::of(&seen.troubles[0]),
        worst.kind.name(),
        wording::headline(worst),
        explanation,
    ))
}

fn paused(seen: &Observation<'_>) -> Option<Verdict> {
    let Subject::Member(status, _) = seen.subject else {
        return None;
    };
    let paused = status
        .partitions
        .iter()
        .filter(|part| part.paused_by_user)
        .count();
    (paused > 0).then(|| {
        let headline = format!("Paused on request: {}", count(paused as u64, "partition"));
        let explanation = format!(
            "No record starts there until they are resumed. {}",
            remaining(seen)
        );
        Verdict::new(Level::Warn, "paused", headline, explanation)
    })
}

fn failing_keys(seen: &Observation<'_>) -> Option<Verdict> {
    let (Subject::Member(status, _), Some(first)) = (seen.subject, seen.troubles.first()) else {
        return None;
    };
    // A healthy service always has some keys between two attempts.
    let is_recent = |trouble: &&Trouble| trouble.lasting < EVIDENCE_GRACE;
    if is_recent(&first) {
        return None;
    }
    // The oldest are listed, so after a recent one all unlisted ones are recent too.
    let keys = seen.troubles.iter().position(|it| is_recent(&it));
    let (keys, cause) = (keys.unwrap_or(status.keys_failing()), wording::cause(first));
    let others = match status.history.throughput() > 0.0 {
        true => "The others continue",
        false if waiting::is_one_key(status) => "The others continue",
        false => "No other records complete",
    };
    if keys > 1 {
        let headline = format!("{} are stuck. {others}", count(keys as u64, "key"));
        return Some(Verdict::new(
            Level::of(first),
            first.kind.name(),
            headline,
            cause,
        ));
    }
    let (level, urgency) = if first.ends_by_itself() {
        (Level::Warn, "Its key continues after the last attempt.")
    } else {
        (Level::of(first), "It needs you unless an attempt succeeds.")
    };
    let headline = format!("One key is stuck. {others}");
    Some(Verdict::new(
        level,
        first.kind.name(),
        headline,
        format!("{cause} {urgency}"),
    ))
}

fn no_evidence(seen: &Observation<'_>) -> Option<Verdict> {
    let (stalled_for, unproven_for) = match seen.subject {
        Subject::Member(status, _) => (status.waiting.stalled_for, status.waiting.unproven_for?),
        Subject::Group { stalled_for, .. } if stalled_for >= EVIDENCE_GRACE => {
            (stalled_for, stalled_for)
        }
        Subject::Group { .. } => return None,
    };
    let level = if unproven_for < MAX_UNKNOWN {
        Level::Unknown
    } else {
        Level::Warn
    };
    Some(if stalled_for >= EVIDENCE_GRACE {
        let explanation = format!(
            "No record has completed for {}. {}",
            time(stalled_for),
            remaining(seen)
        );
        Verdict::new(level, "stalled", "No record completes", explanation)
    } else {
        Verdict::new(level, "backlog", "Working on a backlog", explain_lag(seen))
    })
}

fn backlog(seen: &Observation<'_>) -> Option<Verdict> {
    let time_lag = match seen.subject {
        Subject::Member(status, _) if status.waiting.records.due() == 0 => return None,
        Subject::Member(status, _) => status.late(),
        Subject::Group { .. } => None,
    };
    if seen.remaining < MIN_REPORTED_OFFSETS
        || time_lag.is_some_and(|time_lag| time_lag <= REPORTED_BACKLOG)
    {
        return None;
    }
    let explanation = explain_lag(seen);
    let Some(trend) = seen.trend else {
        return (seen.remaining >= MIN_BACKLOG).then(|| {
            Verdict::new(
                Level::Unknown,
                "backlog",
                "Measuring the trend of the lag",
                explanation,
            )
        });
    };
    let can_do = |within: Duration| trend.backlog as f64 <= trend.throughput * within.as_secs_f64();
    if trend.backlog < MIN_REPORTED_OFFSETS || can_do(REPORTED_BACKLOG) {
        return None;
    }
    let level = if can_do(TOLERATED_BACKLOG) {
        Level::Good
    } else {
        Level::Warn
    };
    Some(Verdict::new(
        level,
        "backlog",
        "Working on a backlog",
        explanation,
    ))
}

fn healthy(seen: &Observation<'_>) -> Verdict {
    let partitions = count(seen.partitions as u64, "partition");
    let (headline, explanation) = match seen.subject {
        Subject::Group { .. } => ("Nothing is stuck", remaining(seen)),
        Subject::Member(..) if seen.partitions == 0 => (
            "This member has no partitions",
            "It is on standby until the group assigns it some.".to_owned(),
        ),
        Subject::Member(status, _) => {
            let evidence = match status.waiting.records.due() {
                0 => "No due record waits",
                _ => "No record has waited for long",
            };
            match status.group_partitions.filter(|all| *all > seen.partitions) {
                Some(all) => (
                    "All is well on this member",
                    format!(
                        "It has {} of the group's {}. {evidence}.",
                        seen.partitions,
                        count(all as u64, "partition")
                    ),
                ),
                None => ("All is well", format!("{evidence} in {partitions}.")),
            }
        }
    };
    Verdict::new(Level::Good, "healthy", headline, explanation)
}

fn explain_lag(seen: &Observation<'_>) -> String {
    let lag = format!("{} {}", remaining(seen), trend_sentence(seen.trend));
    match seen.subject {
        Subject::Member(status, _) if status.is_fetch_limited => format!(
            "{lag} The member mostly waits for fetches of at most {} bytes: raise `fetch.max.bytes` and \
             `max.partition.fetch.bytes`. If they are not set, a restart samples the backlog, and may choose more.",
            number(status.fetch_max_bytes)
        ),
        _ => lag,
    }
}

fn remaining(seen: &Observation<'_>) -> String {
    let remaining = count(seen.remaining, "record");
    match seen.subject {
        Subject::Member(..) => format!("Remaining: {remaining}."),
        Subject::Group { committed_lag, .. } => format!(
            "Remaining: {remaining}. Committed lag: {}.",
            number(committed_lag)
        ),
    }
}
