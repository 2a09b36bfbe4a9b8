//! The log lines of a healthy run: one at startup, and one per minute.

use std::time::{Duration, Instant};

use keyway::__private::Verdict;
use keyway::Status;

use crate::options::Options;
use crate::output::table::with_separators;

/// The interval between statistics lines.
const STATS_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Logs the effective configuration and limits.
pub(super) fn log_startup(options: &Options, group: Option<&str>, topics: &[String]) {
    let Options { args, guard, .. } = options;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        group,
        topics = topics.join(", "),
        handler = args.handler.to_string(),
        concurrency = args.handler.effective_concurrency(args.concurrency),
        rate = args.rate.map(|rate| rate.to_string()),
        circuit = guard.circuit_text(args),
        dead_letter = args.dead_letter,
        max_dead_letters = args.dead_letter.as_ref().map(|_| guard.dead_letter_limit_text(args)),
        grace = ?options.shutdown.grace,
        file = options.file.as_ref().map(|path| path.display().to_string()),
        "the run starts"
    );
}

/// The time of the last periodic log line, and the counts at that time.
pub(super) struct PeriodicLog {
    at: Instant,
    completed: u64,
    dead_letters: u64,
}

impl PeriodicLog {
    pub(super) fn new(at: Instant) -> Self {
        Self {
            at,
            completed: 0,
            dead_letters: 0,
        }
    }

    /// Logs the statistics of the last minute, if the interval has elapsed.
    pub(super) fn poll(&mut self, status: &Status) {
        if let Some(line) = self.line(status, Instant::now()) {
            let verdict = Verdict::of_member(status, &status.health);
            tracing::info!(
                verdict = verdict.level.name(),
                cause = verdict.cause,
                waits_for = verdict.reason,
                explanation = verdict.reason.map(|_| verdict.explanation),
                "{line}"
            );
        }
    }

    fn line(&mut self, status: &Status, now: Instant) -> Option<String> {
        let time = now.duration_since(self.at);
        if time < STATS_LOG_INTERVAL {
            return None;
        }
        let done = status.completed.saturating_sub(self.completed);
        let dead_letters = status.dead_letters.saturating_sub(self.dead_letters);
        (self.at, self.completed, self.dead_letters) = (now, status.completed, status.dead_letters);
        let keys = status.keys_failing() as u64;
        Some(format!(
            "done {} ({:.0}/s), {} remaining, time lag {:.1} s, {} {}, {} dead {}",
            with_separators(done),
            done as f64 / time.as_secs_f64(),
            with_separators(status.lag()),
            status.late().unwrap_or_default().as_secs_f64(),
            with_separators(keys),
            if keys == 1 {
                "failing key"
            } else {
                "failing keys"
            },
            with_separators(dead_letters),
            if dead_letters == 1 {
                "letter"
            } else {
                "letters"
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_per_minute_counts() {
        let begin = Instant::now();
        let (mut periodic_log, mut status) = (PeriodicLog::new(begin), Status::default());
        let mut line = |seconds, completed| {
            (status.completed, status.dead_letters) = (completed, 1);
            periodic_log.line(&status, begin + Duration::from_secs(seconds))
        };
        assert_eq!(line(59, 17_000), None);
        let first =
            "done 18,000 (300/s), 0 remaining, time lag 0.0 s, 0 failing keys, 1 dead letter";
        assert_eq!(line(60, 18_000).as_deref(), Some(first));
        assert_eq!(line(61, 18_001), None);
        let second = "done 60 (1/s), 0 remaining, time lag 0.0 s, 0 failing keys, 0 dead letters";
        assert_eq!(line(120, 18_060).as_deref(), Some(second));
    }
}
