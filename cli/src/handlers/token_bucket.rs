//! Limits how often connections are replaced, since in an outage all of them look broken.

use std::time::{Duration, Instant};

/// A token bucket that starts full. Each call gives the size, which follows the concurrency.
#[derive(Debug, Default)]
pub(super) struct TokenBucket {
    full_at: Option<Instant>,
}

impl TokenBucket {
    /// Takes a token, if there is one. An empty bucket regains its `size` tokens in one `period`.
    pub(super) fn take(&mut self, size: u32, period: Duration, now: Instant) -> bool {
        let full_at = self.full_at.map_or(now, |at| at.max(now)) + period / size.max(1);
        let has_token = full_at <= now + period;
        if has_token {
            self.full_at = Some(full_at);
        }
        has_token
    }
}
