//! A token bucket that tells whether a partition's records arrive within its fair share of the workers.

use std::time::Duration;

use crate::base::Timestamp;

/// The burst size, as the time in which the share runs it. Producers and fetches deliver live records in bursts.
const BURST_TIME: Duration = Duration::from_secs(2);

/// The min burst size and the max debt, in records. Random arrivals at 80 % of the share seldom exceed it.
const MIN_BURST: f64 = 16.0;

/// The tokens of a new assignment, in records. They are few, so that a short backlog does not pass for live.
const INITIAL_TOKENS: f64 = 4.0;

#[derive(Debug, Default)]
pub(crate) struct FairShare {
    /// The tokens after the last arrival, and its time.
    last: Option<(f64, Timestamp)>,
}

impl FairShare {
    /// Charges arriving records, and returns true if they are within a share of `rate` records a second. Those above it are
    /// charged too, so a partition that keeps exceeding its share stays in debt.
    pub(crate) fn charge(&mut self, records: usize, rate: f64, now: Timestamp) -> bool {
        let (tokens, since) = self.last.unwrap_or((INITIAL_TOKENS, now));
        let burst = MIN_BURST.max(rate * BURST_TIME.as_secs_f64());
        let tokens = burst.min(tokens + rate * now.since(since).as_secs_f64()) - records as f64;
        self.last = Some((tokens.max(-MIN_BURST), now));
        tokens >= 0.0
    }
}
