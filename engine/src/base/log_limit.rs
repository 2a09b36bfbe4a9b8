//! Rate-limits log lines that any record, attempt or connection retry may write, and that could come by the thousand
//! per second. For each kind and topic the first few are logged at their own level, then a summary every 10 s:
//!
//! ```text
//!   WARN an attempt has failed partition=orders-0 .. error="connection refused"      the first ten; from then on each at DEBUG
//!   WARN attempts fail: 48211 more, logged at DEBUG .. latest="connection refused"   every 10 s, for each error
//! ```
//!
//! The limit resets after 10 s without a line of that kind and topic.

use std::collections::HashMap;
use std::mem;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keyway_core::Timestamp;

use crate::base::clock::Clock;
use crate::base::error_text::logged_error;
use crate::base::runbook;

/// Logs at the given level if the rate limit allows it, else at DEBUG.
macro_rules! log {
    ($should_log:expr, $level:ident, $($line:tt)+) => {
        if $should_log {
                tracing::$level!($($line)+)
                } else {
                tracing::debug!($($line)+)
                }
    };
}
pub(crate) use log;

/// Lines logged before the rate limit applies: enough to see whether one record fails or many, and for one reason or
/// several.
const BURST_LINES: u32 = 10;

/// The interval between summaries and between identical librdkafka lines, and the quiet time that resets the limit. It
/// keeps the log readable, and still shows that the problem persists.
pub(crate) const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum distinct errors of failed attempts with a summary of their own. Errors that name their record are all
/// distinct.
const MAX_DISTINCT_ERRORS: usize = 5;

/// The kind of a log line. Each kind has its own rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LineKind {
    /// An attempt failed.
    Failed,
    /// A record was dead-lettered.
    DeadLetter,
    /// A record was skipped after its last attempt.
    Skipped,
    /// A record was put on hold.
    OnHold,
    /// An output could not be sent, and the writer retries it.
    Unsent,
    /// An output was rejected, which fails its record's attempt.
    OutputRejected,
    /// A dead letter could not be written.
    DeadLetterRejected,
    /// A handler call has not returned in time.
    Stuck,
    /// A worker's thread could not be spawned.
    NoThread,
    ObserverPanicked,
    /// A Kafka client error. It is keyed by the error's name instead of a topic.
    Client,
}

impl LineKind {
    fn summary(self) -> &'static str {
        match self {
            LineKind::Failed => "attempts fail",
            LineKind::DeadLetter => "records become dead letters",
            LineKind::Skipped => "records are skipped after their last attempt",
            LineKind::OnHold => "records are on hold, and their keys wait",
            LineKind::Unsent => "outputs can't be sent at the moment",
            LineKind::OutputRejected => "attempts fail since their outputs can't be sent",
            LineKind::DeadLetterRejected => "dead letters can't be written",
            LineKind::Stuck => "handler calls are stuck",
            LineKind::NoThread => "worker threads can't be spawned",
            LineKind::ObserverPanicked => "observers or log subscribers panic",
            LineKind::Client => "the Kafka client keeps reporting an error",
        }
    }

    fn runbook(self) -> &'static str {
        match self {
            LineKind::Failed => runbook::A_KEY_FAILS,
            LineKind::DeadLetter => runbook::DEAD_LETTERS,
            LineKind::Skipped => runbook::PASSED_OVER,
            LineKind::OnHold => runbook::ON_HOLD,
            LineKind::Unsent | LineKind::OutputRejected => runbook::OUTPUTS_REFUSED,
            LineKind::DeadLetterRejected => runbook::DEAD_LETTERS_BLOCKED,
            LineKind::Stuck => runbook::A_CALL_HANGS,
            LineKind::NoThread => runbook::THREADS,
            LineKind::ObserverPanicked => runbook::A_DEFECT,
            LineKind::Client => runbook::CLIENT_ERRORS,
        }
    }

    /// Returns how many lines are logged before the rate limit applies.
    fn burst(self) -> u32 {
        match self {
            // While a broker is down the client repeats the same error twenty times a second.
            LineKind::Client => 1,
            _ => BURST_LINES,
        }
    }
}

/// The rate limit state for one kind of line and one topic.
#[derive(Debug, Default)]
struct LimitState {
    lines_logged: u32,
    /// The lines suppressed since the last summary, grouped by error.
    suppressed: Vec<SuppressedGroup>,
    suppressed_since: Timestamp,
    latest_at: Timestamp,
}

/// Suppressed lines that share a summary.
#[derive(Debug, Default)]
struct SuppressedGroup {
    /// The number of suppressed lines.
    more: u64,
    /// The error text of the latest line.
    latest: String,
    /// Partition and offset of the latest line's record.
    position: Option<(i32, i64)>,
}

impl LimitState {
    fn suppress(&mut self, line: LineKind, latest: &str, position: Option<(i32, i64)>) {
        let max_groups = if line == LineKind::Failed {
            MAX_DISTINCT_ERRORS
        } else {
            0
        };
        let mut distinct = self.suppressed.iter().take(max_groups);
        let index = distinct.position(|group| group.latest == latest);
        let index = index.unwrap_or(self.suppressed.len().min(max_groups));
        if index == self.suppressed.len() {
            self.suppressed.push(SuppressedGroup::default());
        }
        let group = &mut self.suppressed[index];
        group.more += 1;
        group.position = position;
        latest.clone_into(&mut group.latest);
    }
}

/// A log line that summarises suppressed lines.
#[derive(Debug)]
struct Summary {
    line: LineKind,
    topic: String,
    within: Duration,
    group: SuppressedGroup,
    /// True if the suppressed lines have different errors.
    is_mixed: bool,
}

/// The log rate limiter of one member.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter(Mutex<HashMap<LineKind, HashMap<String, LimitState>>>);

impl LogLimiter {
    /// No application code runs under this lock: neither the formatting of an error nor a log subscriber.
    fn lock(&self) -> MutexGuard<'_, HashMap<LineKind, HashMap<String, LimitState>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a line that is about to be written. Returns true if it is written at its own level, false if at DEBUG.
    pub(crate) fn should_log(
        &self,
        line: LineKind,
        topic: &str,
        latest: &str,
        now: Timestamp,
    ) -> bool {
        self.should_log_record(line, topic, None, latest, now)
    }

    /// Like `should_log`, for a line about the record at this partition and offset, which a summary may cite as an
    /// example.
    pub(crate) fn should_log_record(
        &self,
        line: LineKind,
        topic: &str,
        position: Option<(i32, i64)>,
        latest: &str,
        now: Timestamp,
    ) -> bool {
        let mut log_limiter = self.lock();
        let topics = log_limiter.entry(line).or_default();
        if !topics.contains_key(topic) {
            topics.insert(topic.to_owned(), LimitState::default());
        }
        let Some(state) = topics.get_mut(topic) else {
            return true;
        };
        state.latest_at = now;
        if state.lines_logged < line.burst() {
            state.lines_logged += 1;
            return true;
        }
        if state.suppressed.is_empty() {
            state.suppressed_since = now;
        }
        state.suppress(line, latest, position);
        false
    }

    fn take_due(&self, is_due: impl Fn(&LimitState) -> bool, now: Timestamp) -> Vec<Summary> {
        let mut due = Vec::new();
        for (line, topics) in &mut *self.lock() {
            topics.retain(|topic, state| {
                if is_due(state) {
                    let groups = mem::take(&mut state.suppressed).into_iter().enumerate();
                    due.extend(groups.map(|(index, group)| Summary {
                        line: *line,
                        topic: topic.clone(),
                        within: now.since(state.suppressed_since),
                        group,
                        is_mixed: index == MAX_DISTINCT_ERRORS,
                    }));
                }
                !state.suppressed.is_empty() || now.since(state.latest_at) < SUMMARY_INTERVAL
            });
        }
        due
    }

    /// Writes the summaries that are due.
    pub(crate) fn log_due_summaries(&self, now: Timestamp) {
        let is_due = |state: &LimitState| now.since(state.suppressed_since) >= SUMMARY_INTERVAL;
        write_summaries(self.take_due(is_due, now));
    }

    /// Writes all summaries, due or not, at shutdown.
    pub(crate) fn flush_all(&self, now: Timestamp) {
        write_summaries(self.take_due(|_| true, now));
    }
}

fn write_summaries(summaries: Vec<Summary>) {
    for Summary {
        line,
        topic,
        within,
        group:
            SuppressedGroup {
                more,
                latest,
                position,
            },
        is_mixed,
    } in summaries
    {
        let what = line.summary();
        let others = if is_mixed { " with other errors" } else { "" };
        let example = position.map(|(partition, offset)| format!("{topic}/{partition}/{offset}"));
        let has_topic = !matches!(line, LineKind::ObserverPanicked | LineKind::Client);
        tracing::warn!(
            topic = has_topic.then_some(topic),
            more,
            ?within,
            latest,
            example,
            runbook = line.runbook(),
            "{what}: {more} more{others}, logged at DEBUG"
        );
    }
}

/// The process-wide limiter for observer panics, which belong to no member, with its clock.
static OBSERVER_PANICS: LazyLock<(LogLimiter, Clock)> =
    LazyLock::new(|| (LogLimiter::default(), Clock::new()));

/// Logs the panic of an observer or a log subscriber. Every record may cause one.
pub(crate) fn observer_panicked(panic: &str) {
    let (log_limiter, clock) = &*OBSERVER_PANICS;
    let (now, panic) = (clock.now(), logged_error(panic));
    let should_log = log_limiter.should_log(LineKind::ObserverPanicked, "", &panic, now);
    log!(
        should_log,
        error,
        panic,
        runbook = runbook::A_DEFECT,
        "an observer or a log subscriber panicked"
    );
    // This limiter belongs to no member loop, so its summaries are written here.
    log_limiter.log_due_summaries(now);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO.after(Duration::from_secs(100 + seconds))
    }

    fn count_logged(log_limiter: &LogLimiter, topic: &str, lines: u32, now: Timestamp) -> usize {
        let is_logged = |number: &u32| {
            log_limiter.should_log(LineKind::OnHold, topic, &number.to_string(), now)
        };
        (0..lines).filter(is_logged).count()
    }

    fn due_summaries(log_limiter: &LogLimiter, now: Timestamp) -> Vec<(String, u64, String)> {
        let is_due = |state: &LimitState| now.since(state.suppressed_since) >= SUMMARY_INTERVAL;
        let due = log_limiter.take_due(is_due, now).into_iter();
        due.map(|summary| (summary.topic, summary.group.more, summary.group.latest))
            .collect()
    }

    #[test]
    fn logs_the_first_lines_then_a_summary() {
        let log_limiter = LogLimiter::default();
        assert_eq!(count_logged(&log_limiter, "t", 1_000, at(0)), 10);
        assert_eq!(
            count_logged(&log_limiter, "u", 3, at(0)),
            3,
            "each topic has its own limit"
        );
        assert_eq!(due_summaries(&log_limiter, at(9)), []);
        assert_eq!(count_logged(&log_limiter, "t", 5, at(9)), 0);
        assert_eq!(
            due_summaries(&log_limiter, at(10)),
            [("t".to_owned(), 995, "4".to_owned())]
        );
        assert_eq!(
            count_logged(&log_limiter, "t", 5, at(11)),
            0,
            "still rate-limited"
        );
        assert_eq!(
            due_summaries(&log_limiter, at(21)),
            [("t".to_owned(), 5, "4".to_owned())]
        );
    }

    #[test]
    fn summaries_per_error_are_capped() {
        let log_limiter = LogLimiter::default();
        let group = (0..30).map(|number| ["503", "422"][number % 2].to_owned());
        for error in group.chain((0..100).map(|number| format!("record {number}"))) {
            log_limiter.should_log(LineKind::Failed, "t", &error, at(0));
        }
        let counts: Vec<_> = due_summaries(&log_limiter, at(10))
            .iter()
            .map(|(_, more, _)| *more)
            .collect();
        assert_eq!(counts, [10, 10, 1, 1, 1, 97]);
    }

    /// Regression test: if lines were keyed only by the error code, a rejected output would suppress the line about a
    /// rejected dead letter.
    #[test]
    fn kinds_and_client_errors_are_limited_apart() {
        let log_limiter = LogLimiter::default();
        let logged = |line: LineKind, about: &str| {
            let should_log = |_: &u32| log_limiter.should_log(line, about, "refused", at(0));
            (0..100).filter(should_log).count()
        };
        assert_eq!(logged(LineKind::OutputRejected, "out"), 10);
        assert_eq!(logged(LineKind::OutputRejected, "other"), 10);
        assert_eq!(logged(LineKind::DeadLetterRejected, "out"), 10);
        assert_eq!(logged(LineKind::Client, "_ALL_BROKERS_DOWN"), 1);
        assert_eq!(logged(LineKind::Client, "_RESOLVE"), 1);
    }

    #[test]
    fn limit_resets_after_a_quiet_period() {
        let log_limiter = LogLimiter::default();
        count_logged(&log_limiter, "t", 11, at(0));
        assert_eq!(due_summaries(&log_limiter, at(10)).len(), 1);
        assert!(log_limiter.lock().values().all(HashMap::is_empty));
        assert_eq!(count_logged(&log_limiter, "t", 11, at(11)), 10);
    }
}
