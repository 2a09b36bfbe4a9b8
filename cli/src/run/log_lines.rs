//! The lines that a run logs when all is well: one at the start, and one each minute.

use std::time::{Duration, Instant};

use keyway::Status;

use super::Options;
use crate::cluster::table::grouped;

/// The time between two lines.
const EVERY: Duration = Duration::from_secs(60);

/// Logs what is going to run, and within which limits.
pub(super) fn announce(options: &Options, group: Option<&str>, topics: &[String]) {
    let Options { args, guard, .. } = options;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        group,
        topics = topics.join(", "),
        handler = args.handler.to_string(),
        concurrency = args.handler.calls(args.concurrency),
        rate = args.rate.map(|rate| rate.to_string()),
        circuit = guard.circuit_text(args),
        dead_letter = args.dead_letter,
        max_dead_letters = args.dead_letter.as_ref().map(|_| guard.letters_text(args)),
        grace = ?options.ending.grace,
        file = options.file.as_ref().map(|path| path.display().to_string()),
        "the run starts"
    );
}

/// The time of the last periodic log line, and the counts at that time.
pub(super) struct Minutes {
    at: Instant,
    completed: u64,
    dead_letters: u64,
}

impl Minutes {
    pub(super) fn new(at: Instant) -> Self {
        Self {
            at,
            completed: 0,
            dead_letters: 0,
        }
    }

    /// Logs the line about the last minute, if it is time.
    pub(super) fn look(&mut self, status: &Status) {
        if let Some(line) = self.line(status, Instant::now()) {
            tracing::info!("{line}");
        }
    }

    fn line(&mut self, status: &Status, now: Instant) -> Option<String> {
        let time = now.duration_since(self.at);
        if time < EVERY {
            return None;
        }
        let done = status.completed.saturating_sub(self.completed);
        let letters = status.dead_letters.saturating_sub(self.dead_letters);
        (self.at, self.completed, self.dead_letters) = (now, status.completed, status.dead_letters);
        let keys = status.keys_failing() as u64;
        Some(format!(
            "done {} ({:.0}/s), {} left, {:.1} s late, {} {}, {} dead {}",
            grouped(done),
            done as f64 / time.as_secs_f64(),
            grouped(status.lag()),
            status.late().unwrap_or_default().as_secs_f64(),
            grouped(keys),
            if keys == 1 { "key fails" } else { "keys fail" },
            grouped(letters),
            if letters == 1 { "letter" } else { "letters" },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_minute_has_a_line_with_its_own_counts() {
        let begin = Instant::now();
        let (mut minutes, mut status) = (Minutes::new(begin), Status::default());
        let mut line = |seconds, completed| {
            (status.completed, status.dead_letters) = (completed, 1);
            minutes.line(&status, begin + Duration::from_secs(seconds))
        };
        assert_eq!(line(59, 17_000), None);
        let first = "done 18,000 (300/s), 0 left, 0.0 s late, 0 keys fail, 1 dead letter";
        assert_eq!(line(60, 18_000).as_deref(), Some(first));
        assert_eq!(line(61, 18_001), None);
        let second = "done 60 (1/s), 0 left, 0.0 s late, 0 keys fail, 0 dead letters";
        assert_eq!(line(120, 18_060).as_deref(), Some(second));
    }
}
