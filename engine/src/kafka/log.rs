//! librdkafka's log lines as `tracing` events with the target `librdkafka`.
//!
//! While no broker can be reached, librdkafka tries again twenty times a second and logs each failure
//! (`metadata.recovery.strategy=rebootstrap`, its default). So a repeated error or warning is logged only once in a while.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use tracing::{Level, debug, error, info, warn};

use crate::floods::EVERY;
use crate::runbook;

/// The target of these events, for an application's filters.
const TARGET: &str = "librdkafka";

/// The number of different complaints to remember: a few for each broker that a client talks to at once.
const MOST_KNOWN: usize = 64;

/// The log of one client.
#[derive(Debug, Default)]
pub(super) struct Log {
    complaints: Mutex<Vec<Complaint>>,
}

#[derive(Debug)]
struct Complaint {
    text: Box<str>,
    said_at: Instant,
    /// The number of times that the complaint was repeated since then.
    unsaid: u64,
}

impl Log {
    /// Logs a line. librdkafka's levels are syslog's: 0 to 3 are errors, 4 warnings, 5 and 6 information, 7 debugging.
    pub(super) fn take(&self, level: i32, facility: &str, text: &str) {
        match level {
            ..=4 => match self.repeats(text, Instant::now()) {
                None => {}
                Some(0) => emit(level, facility, text),
                Some(unsaid) => {
                    let text =
                        format!("{text} (repeated {unsaid} times since this was last logged)");
                    emit(level, facility, &text);
                }
            },
            _ => emit(level, facility, text),
        }
    }

    /// Returns how many repetitions were left out before this line; `None` if this one is left out too.
    fn repeats(&self, text: &str, now: Instant) -> Option<u64> {
        // Repeated lines differ only in the brackets at their end, with a duration and a state.
        let same = text.rsplit_once(" (").map_or(text, |(same, _)| same);
        let mut complaints = self
            .complaints
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = complaints.iter_mut().find(|known| &*known.text == same) {
            if now.saturating_duration_since(known.said_at) < EVERY {
                known.unsaid += 1;
                return None;
            }
            known.said_at = now;
            return Some(std::mem::take(&mut known.unsaid));
        }
        if complaints.len() == MOST_KNOWN {
            let oldest = (0..MOST_KNOWN).min_by_key(|&index| complaints[index].said_at);
            complaints.swap_remove(oldest.unwrap_or_default());
        }
        complaints.push(Complaint {
            text: same.into(),
            said_at: now,
            unsaid: 0,
        });
        Some(0)
    }
}

/// Logs a line at once, even before there is a client.
pub(super) fn emit(level: i32, facility: &str, text: &str) {
    match level {
        ..=3 => error!(target: TARGET, facility, runbook = runbook::CLIENT_ERRORS, "{text}"),
        // Each fresh cluster says so once, and librdkafka asks again.
        4 if facility == "GETPID" && text.contains("Coordinator load in progress") => {
            emit(6, facility, text);
        }
        4 => warn!(target: TARGET, facility, runbook = runbook::CLIENT_ERRORS, "{text}"),
        5 | 6 => info!(target: TARGET, facility, "{text}"),
        _ => debug!(target: TARGET, facility, "{text}"),
    }
}

/// Returns the log level for librdkafka: the application's, or the one that `tracing` lets through if that is more detailed.
pub(super) fn native_level(configured: i32) -> i32 {
    let heard = if tracing::enabled!(target: TARGET, Level::DEBUG) {
        7
    } else if tracing::enabled!(target: TARGET, Level::INFO) {
        6
    } else if tracing::enabled!(target: TARGET, Level::WARN) {
        4
    } else {
        3
    };
    heard.max(configured)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_complaint_is_said_once_in_a_while_and_that_of_another_broker_at_once() {
        let refused = |broker: &str, took: u32| {
            format!(
                "{broker}: Connect to {broker} failed: refused (after {took}ms in state CONNECT)"
            )
        };
        let log = Log::default();
        let begun = Instant::now();
        let said = |text: &str, seconds| log.repeats(text, begun + Duration::from_secs(seconds));
        assert_eq!(said(&refused("kafka-1:9092", 0), 0), Some(0));
        assert_eq!(said(&refused("kafka-2:9092", 0), 0), Some(0));
        assert_eq!(said(&refused("kafka-1:9092", 3), 1), None);
        assert_eq!(said(&refused("kafka-1:9092", 4), 9), None);
        assert_eq!(said(&refused("kafka-1:9092", 0), 10), Some(2));
        assert_eq!(said(&refused("kafka-2:9092", 0), 11), Some(0));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let log = Log::default();
        let now = Instant::now();
        for number in 0..2 * MOST_KNOWN {
            assert_eq!(log.repeats(&format!("complaint {number}"), now), Some(0));
        }
        let complaints = log.complaints.lock().expect("nobody panics here");
        assert_eq!(complaints.len(), MOST_KNOWN);
    }
}
