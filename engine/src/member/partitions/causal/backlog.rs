//! Tells a backlog that advances with other members' commits from live traffic, and from records behind a stuck cause.
//!
//! ```text
//!   offsets:  done | head: waits for its causes ........ | backlog end ....... | log end
//! ```
//!
//! The length of a wait says little, since slow handlers and retries make long waits in a group that keeps up. But that
//! group's time lag stays in its range. So a backlog is what the log has at the assignment, or while the lag is far above that of the
//! last backlog.
//!
//! The lag is measured in rounds: each takes the log end, and lasts until the head has reached it. That needs no record
//! timestamps, which can be event times.

use std::collections::HashMap;
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};
use keyway_offsets::Offset;

/// The min time lag at which live traffic becomes a backlog. Bursts of slow calls make lags of many seconds in a group
/// that keeps up, and each partition would take its first such lag for a backlog.
const MIN_LAG_THRESHOLD: Duration = Duration::from_secs(60);

/// A lag that remains after a backlog may come from slow handlers. The next backlog needs this many times as much.
const LAG_THRESHOLD_FACTOR: u32 = 2;

/// A raised threshold is halved after this time. Irregular slow calls would pass one that fell with each short round again and again.
const THRESHOLD_HALF_LIFE: Duration = Duration::from_secs(600);

/// The backlogs of a member's partitions.
#[derive(Default)]
pub(super) struct Backlogs(HashMap<PartitionSlot, Backlog>);

struct Backlog {
    /// The records below this offset belong to the backlog.
    end: Offset,
    /// The lowest waiting offset at the last check.
    head: Option<Offset>,
    round: Round,
    /// The time lag at which a backlog begins.
    lag_threshold: Duration,
    threshold_set_at: Timestamp,
}

struct Round {
    log_end: Offset,
    started_at: Timestamp,
    /// For how long the head was seen below that log end.
    lag: Duration,
}

impl Round {
    fn new(log_end: Offset, started_at: Timestamp) -> Self {
        Self {
            log_end,
            started_at,
            lag: Duration::ZERO,
        }
    }
}

impl Backlogs {
    pub(super) fn on_assigned(&mut self, slot: PartitionSlot, log_end: Offset, now: Timestamp) {
        let backlog = Backlog {
            end: log_end,
            head: None,
            round: Round::new(log_end, now),
            lag_threshold: MIN_LAG_THRESHOLD,
            threshold_set_at: now,
        };
        self.0.insert(slot, backlog);
    }

    /// Takes the lowest waiting offset of each partition. Returns true if one has advanced within a backlog since the
    /// last call.
    pub(super) fn check(
        &mut self,
        heads: impl Iterator<Item = (PartitionSlot, Offset)>,
        log_end: impl Fn(PartitionSlot) -> Offset,
        now: Timestamp,
    ) -> bool {
        let mut has_advanced = false;
        for (slot, head) in heads {
            if let Some(backlog) = self.0.get_mut(&slot) {
                has_advanced |= backlog.check(head, || log_end(slot), now);
            }
        }
        has_advanced
    }
}

impl Backlog {
    fn check(&mut self, head: Offset, log_end: impl Fn() -> Offset, now: Timestamp) -> bool {
        if head >= self.round.log_end {
            self.start_round(log_end(), now);
        }
        self.round.lag = now.since(self.round.started_at);
        if self.round.lag >= self.lag_threshold {
            self.end = log_end();
        }
        let has_moved = self.head.replace(head).is_some_and(|last| last < head);
        has_moved && head < self.end
    }

    fn start_round(&mut self, log_end: Offset, now: Timestamp) {
        let ended = std::mem::replace(&mut self.round, Round::new(log_end, now));
        let was_backlog = ended.log_end <= self.end;
        let threshold = ended.lag * LAG_THRESHOLD_FACTOR;
        // A threshold that rose with any lag would never be reached by a partition that falls behind slowly.
        if was_backlog && threshold > self.lag_threshold {
            (self.lag_threshold, self.threshold_set_at) = (threshold, now);
        } else if now.since(self.threshold_set_at) >= THRESHOLD_HALF_LIFE {
            let halved = (self.lag_threshold / 2).max(threshold);
            self.lag_threshold = halved.clamp(MIN_LAG_THRESHOLD, self.lag_threshold);
            self.threshold_set_at = now;
        }
    }
}
