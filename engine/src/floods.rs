//! A limit for log lines that every record, every attempt or every try to reach a broker may write, and that could come by the
//! thousand in a second. Of each kind and topic the first few are written as they are, then a summary every 10 s:
//!
//! ```text
//!   WARN an attempt has failed partition=orders-0 .. error="connection refused"      the first ten; from then on each at DEBUG
//!   WARN attempts fail: 48211 more, logged at DEBUG .. latest="connection refused"   every 10 s, for each error
//! ```
//!
//! After 10 s without such a line the next ones are written as they are again.

use std::collections::HashMap;
use std::mem;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keyway_core::Timestamp;

use crate::clock::Clock;
use crate::runbook;

/// Writes a line at its level if it is news, else at DEBUG.
macro_rules! log {
    ($is_news:expr, $level:ident, $($line:tt)+) => {
        match $is_news {
            true => tracing::$level!($($line)+),
            false => tracing::debug!($($line)+),
        }
    };
}
pub(crate) use log;

/// The number of lines that are written as they are: enough to see whether one record fails or many, and for one reason or
/// several.
const FIRST: u32 = 10;

/// The time between two summaries, between two equal lines of librdkafka, and without a line until the count starts again. It
/// keeps the log readable, and still shows that the trouble goes on.
pub(crate) const EVERY: Duration = Duration::from_secs(10);

/// The most errors of failed attempts that have a summary of their own. Errors that name their record all differ.
const MOST_ERRORS: usize = 5;

/// The subject of a line. Each has a limit of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Line {
    Failed,
    DeadLetter,
    PassedOver,
    OnHold,
    Unsent,
    Refused,
    LetterRefused,
    Stuck,
    Dropped,
    ObserverPanicked,
    /// An error of the client. Its name takes the place of the topic.
    Client,
}

impl Line {
    fn summary(self) -> &'static str {
        match self {
            Line::Failed => "attempts fail",
            Line::DeadLetter => "records become dead letters",
            Line::PassedOver => "records are passed over after their last attempt",
            Line::OnHold => "records are on hold, and their keys wait",
            Line::Unsent => "outputs can't be sent at the moment",
            Line::Refused => "attempts fail since their outputs can't be sent",
            Line::LetterRefused => "dead letters can't be written",
            Line::Stuck => "handlers do not return",
            Line::Dropped => "the tokio runtime drops handlers before they return",
            Line::ObserverPanicked => "observers or log subscribers panic",
            Line::Client => "the Kafka client reports an error again and again",
        }
    }

    fn runbook(self) -> &'static str {
        match self {
            Line::Failed => runbook::A_KEY_FAILS,
            Line::DeadLetter => runbook::DEAD_LETTERS,
            Line::PassedOver => runbook::PASSED_OVER,
            Line::OnHold => runbook::ON_HOLD,
            Line::Unsent | Line::Refused => runbook::OUTPUTS_REFUSED,
            Line::LetterRefused => runbook::DEAD_LETTERS_BLOCKED,
            Line::Stuck => runbook::A_CALL_HANGS,
            Line::Dropped => runbook::THREADS,
            Line::ObserverPanicked => runbook::A_DEFECT,
            Line::Client => runbook::CLIENT_ERRORS,
        }
    }

    /// The number of lines that are written as they are.
    fn first(self) -> u32 {
        match self {
            // While a broker is away the client repeats the same error twenty times a second.
            Line::Client => 1,
            _ => FIRST,
        }
    }
}

/// Lines of one kind about one topic.
#[derive(Debug, Default)]
struct Flood {
    told: u32,
    /// The lines left out since the last summary, by their error.
    left_out: Vec<Equal>,
    left_out_since: Timestamp,
    latest_at: Timestamp,
}

/// Lines that share a summary.
#[derive(Debug, Default)]
struct Equal {
    more: u64,
    latest: String,
    /// The partition and offset of the latest.
    place: Option<(i32, i64)>,
}

impl Flood {
    fn leave_out(&mut self, line: Line, latest: &str, place: Option<(i32, i64)>) {
        let most = if line == Line::Failed { MOST_ERRORS } else { 0 };
        let mut apart = self.left_out.iter().take(most);
        let index = apart.position(|equal| equal.latest == latest);
        let index = index.unwrap_or(self.left_out.len().min(most));
        if index == self.left_out.len() {
            self.left_out.push(Equal::default());
        }
        let equal = &mut self.left_out[index];
        equal.more += 1;
        equal.place = place;
        latest.clone_into(&mut equal.latest);
    }
}

/// The line that stands for some that were left out.
#[derive(Debug)]
struct Summary {
    line: Line,
    topic: String,
    within: Duration,
    equal: Equal,
    /// True if their errors differ.
    is_mixed: bool,
}

/// Counts the lines of one member.
#[derive(Debug, Default)]
pub(crate) struct Floods(Mutex<HashMap<Line, HashMap<String, Flood>>>);

impl Floods {
    /// Locks the counts. No code of the application runs under the lock: neither the formatting of an error, nor a
    /// subscriber of the log.
    fn lock(&self) -> MutexGuard<'_, HashMap<Line, HashMap<String, Flood>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a line that is about to be written. Returns true if it is written at its own level, false if at DEBUG.
    pub(crate) fn is_news(&self, line: Line, topic: &str, latest: &str, now: Timestamp) -> bool {
        self.is_news_of(line, topic, None, latest, now)
    }

    /// Does the same for a line about the record at this partition and offset, which a summary may name as an example.
    pub(crate) fn is_news_of(
        &self,
        line: Line,
        topic: &str,
        place: Option<(i32, i64)>,
        latest: &str,
        now: Timestamp,
    ) -> bool {
        let mut floods = self.lock();
        let topics = floods.entry(line).or_default();
        if !topics.contains_key(topic) {
            topics.insert(topic.to_owned(), Flood::default());
        }
        let Some(flood) = topics.get_mut(topic) else {
            return true;
        };
        flood.latest_at = now;
        if flood.told < line.first() {
            flood.told += 1;
            return true;
        }
        if flood.left_out.is_empty() {
            flood.left_out_since = now;
        }
        flood.leave_out(line, latest, place);
        false
    }

    fn take_due(&self, is_due: impl Fn(&Flood) -> bool, now: Timestamp) -> Vec<Summary> {
        let mut due = Vec::new();
        for (line, topics) in &mut *self.lock() {
            topics.retain(|topic, flood| {
                if is_due(flood) {
                    let equals = mem::take(&mut flood.left_out).into_iter().enumerate();
                    due.extend(equals.map(|(index, equal)| Summary {
                        line: *line,
                        topic: topic.clone(),
                        within: now.since(flood.left_out_since),
                        equal,
                        is_mixed: index == MOST_ERRORS,
                    }));
                }
                !flood.left_out.is_empty() || now.since(flood.latest_at) < EVERY
            });
        }
        due
    }

    /// Writes the summaries that are due.
    pub(crate) fn tell(&self, now: Timestamp) {
        let is_due = |flood: &Flood| now.since(flood.left_out_since) >= EVERY;
        write(self.take_due(is_due, now));
    }

    /// Writes all summaries, due or not: for the end of the member.
    pub(crate) fn tell_all(&self, now: Timestamp) {
        write(self.take_due(|_| true, now));
    }
}

fn write(summaries: Vec<Summary>) {
    for Summary {
        line,
        topic,
        within,
        equal: Equal {
            more,
            latest,
            place,
        },
        is_mixed,
    } in summaries
    {
        let what = line.summary();
        let others = if is_mixed { " with other errors" } else { "" };
        let example = place.map(|(partition, offset)| format!("{topic}/{partition}/{offset}"));
        let has_topic = !matches!(line, Line::ObserverPanicked | Line::Client);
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

/// The lines about observers, which no member owns, with a clock for them.
static OF_OBSERVERS: LazyLock<(Floods, Clock)> =
    LazyLock::new(|| (Floods::default(), Clock::new()));

/// Logs the panic of an observer or a log subscriber. Every record may cause one.
pub(crate) fn observer_panicked(panic: &str) {
    let (floods, clock) = &*OF_OBSERVERS;
    let now = clock.now();
    let is_news = floods.is_news(Line::ObserverPanicked, "", panic, now);
    log!(
        is_news,
        error,
        panic,
        runbook = runbook::A_DEFECT,
        "an observer or a log subscriber panicked"
    );
    // No thread of a member writes these summaries.
    floods.tell(now);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO.after(Duration::from_secs(100 + seconds))
    }

    fn news(floods: &Floods, topic: &str, lines: u32, now: Timestamp) -> usize {
        let note = |number: &u32| floods.is_news(Line::OnHold, topic, &number.to_string(), now);
        (0..lines).filter(note).count()
    }

    fn due(floods: &Floods, now: Timestamp) -> Vec<(String, u64, String)> {
        let is_due = |flood: &Flood| now.since(flood.left_out_since) >= EVERY;
        let due = floods.take_due(is_due, now).into_iter();
        due.map(|summary| (summary.topic, summary.equal.more, summary.equal.latest))
            .collect()
    }

    #[test]
    fn the_first_are_told_and_then_their_number() {
        let floods = Floods::default();
        assert_eq!(news(&floods, "t", 1_000, at(0)), 10);
        assert_eq!(news(&floods, "u", 3, at(0)), 3, "each topic has its own");
        assert_eq!(due(&floods, at(9)), []);
        assert_eq!(news(&floods, "t", 5, at(9)), 0);
        assert_eq!(
            due(&floods, at(10)),
            [("t".to_owned(), 995, "4".to_owned())]
        );
        assert_eq!(news(&floods, "t", 5, at(11)), 0, "it goes on");
        assert_eq!(due(&floods, at(21)), [("t".to_owned(), 5, "4".to_owned())]);
    }

    #[test]
    fn each_error_has_its_summary_up_to_a_limit() {
        let floods = Floods::default();
        let equal = (0..30).map(|number| ["503", "422"][number % 2].to_owned());
        for error in equal.chain((0..100).map(|number| format!("record {number}"))) {
            floods.is_news(Line::Failed, "t", &error, at(0));
        }
        let counts: Vec<_> = due(&floods, at(10))
            .iter()
            .map(|(_, more, _)| *more)
            .collect();
        assert_eq!(counts, [10, 10, 1, 1, 1, 97]);
    }

    /// Fails if lines are told apart only by the number of the error: a refused output then silences the line of a dead
    /// letter.
    #[test]
    fn each_kind_of_line_and_each_error_of_the_client_is_told_for_itself() {
        let floods = Floods::default();
        let told = |line: Line, about: &str| {
            let is_news = |_: &u32| floods.is_news(line, about, "refused", at(0));
            (0..100).filter(is_news).count()
        };
        assert_eq!(told(Line::Refused, "out"), 10);
        assert_eq!(told(Line::Refused, "other"), 10);
        assert_eq!(told(Line::LetterRefused, "out"), 10);
        assert_eq!(told(Line::Client, "_ALL_BROKERS_DOWN"), 1);
        assert_eq!(told(Line::Client, "_RESOLVE"), 1);
    }

    #[test]
    fn after_a_quiet_time_it_begins_anew_and_nothing_is_kept() {
        let floods = Floods::default();
        news(&floods, "t", 11, at(0));
        assert_eq!(due(&floods, at(10)).len(), 1);
        assert!(floods.lock().values().all(HashMap::is_empty));
        assert_eq!(news(&floods, "t", 11, at(11)), 10);
    }
}
