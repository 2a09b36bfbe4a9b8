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
//! An endless chain is different: it has a link for every few records, and falls behind at the pace of ordinary steps. So any
//! lag above that of a few steps counts.
//!
//! The lag is measured in rounds: each takes the log end, and lasts until the head has reached it. That needs no record
//! timestamps, which can be event times.

use std::collections::HashMap;
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};
use keyway_offsets::Offset;

/// The min time lag at which live traffic becomes a backlog. Bursts of slow calls make lags of many seconds in a group
/// that keeps up.
const MIN_LAG_THRESHOLD: Duration = Duration::from_secs(60);

/// The time lag from which an endless chain is a backlog: that of three ordinary steps.
const CHAIN_LAG_THRESHOLD: Duration = Duration::from_millis(500);

/// A lag that remains after a backlog may come from slow handlers. The next backlog needs this many times as much.
const LAG_THRESHOLD_FACTOR: u32 = 2;

/// A raised threshold is halved after this time. Irregular slow calls would pass one that fell with each short round again and again.
const THRESHOLD_HALF_LIFE: Duration = Duration::from_secs(600);

/// The backlogs of a member's partitions.
#[derive(Default)]
pub(super) struct Backlogs {
    partitions: HashMap<PartitionSlot, Backlog>,
    threshold: LagThreshold,
}

struct Backlog {
    /// The records below this offset belong to the backlog.
    end: Offset,
    /// The lowest waiting offset at the last check.
    head: Option<Offset>,
    round: Round,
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

/// The time lag at which a backlog begins. Slow calls occur in any partition, so all partitions share it: otherwise each
/// would take its first one for a backlog.
struct LagThreshold {
    lag: Duration,
    set_at: Timestamp,
    /// The longest lag of the rounds that have ended since then.
    max_recent_lag: Duration,
}

impl Default for LagThreshold {
    fn default() -> Self {
        Self::new(MIN_LAG_THRESHOLD, Timestamp::ZERO)
    }
}

impl LagThreshold {
    fn new(lag: Duration, set_at: Timestamp) -> Self {
        Self {
            lag,
            set_at,
            max_recent_lag: Duration::ZERO,
        }
    }

    fn on_round_ended(&mut self, lag: Duration, was_backlog: bool, now: Timestamp) {
        self.max_recent_lag = self.max_recent_lag.max(lag);
        // A threshold that rose with any lag would never be reached by a partition that falls behind slowly.
        if was_backlog && lag * LAG_THRESHOLD_FACTOR > self.lag {
            *self = Self::new(lag * LAG_THRESHOLD_FACTOR, now);
        } else if now.since(self.set_at) >= THRESHOLD_HALF_LIFE {
            let halved = (self.lag / 2).max(self.max_recent_lag * LAG_THRESHOLD_FACTOR);
            *self = Self::new(halved.clamp(MIN_LAG_THRESHOLD, self.lag), now);
        }
    }
}

impl Backlogs {
    pub(super) fn on_assigned(&mut self, slot: PartitionSlot, log_end: Offset, now: Timestamp) {
        let backlog = Backlog {
            end: log_end,
            head: None,
            round: Round::new(log_end, now),
        };
        self.partitions.insert(slot, backlog);
    }

    /// Takes the lowest waiting offset of each partition. Returns true if one has advanced within a backlog since the
    /// last call. `is_chain` is true if the records are part of an endless chain.
    pub(super) fn check(
        &mut self,
        heads: impl Iterator<Item = (PartitionSlot, Offset)>,
        log_end: impl Fn(PartitionSlot) -> Offset,
        is_chain: bool,
        now: Timestamp,
    ) -> bool {
        let mut has_advanced = false;
        for (slot, head) in heads {
            if let Some(backlog) = self.partitions.get_mut(&slot) {
                let is_behind = is_chain && backlog.round.lag >= CHAIN_LAG_THRESHOLD;
                let has_moved = backlog.check(head, || log_end(slot), &mut self.threshold, now);
                has_advanced |= has_moved && (is_behind || head < backlog.end);
            }
        }
        has_advanced
    }
}

impl Backlog {
    /// Returns true if the head has advanced.
    fn check(
        &mut self,
        head: Offset,
        log_end: impl Fn() -> Offset,
        threshold: &mut LagThreshold,
        now: Timestamp,
    ) -> bool {
        if head >= self.round.log_end {
            let ended = std::mem::replace(&mut self.round, Round::new(log_end(), now));
            threshold.on_round_ended(ended.lag, ended.log_end <= self.end, now);
        }
        self.round.lag = now.since(self.round.started_at);
        if self.round.lag >= threshold.lag {
            self.end = log_end();
        }
        self.head.replace(head).is_some_and(|last| last < head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITIONS: u32 = 8;

    /// Each partition gets a record a second, which waits for a second. `slow_cause` gives, for a second, the partition whose head
    /// then waits for 70 s. Returns the seconds in which a backlog advanced.
    fn advances(seconds: i64, slow_cause: impl Fn(i64) -> Option<u32>) -> Vec<i64> {
        let offset = |it| Offset::new(it).expect("not negative");
        let time = |it| Timestamp::ZERO.after(Duration::from_secs(it as u64));
        let mut backlogs = Backlogs::default();
        for partition in 0..PARTITIONS {
            backlogs.on_assigned(PartitionSlot(partition), offset(0), time(0));
        }
        let advances = |&now: &i64| {
            let heads = (0..PARTITIONS).map(|partition| {
                let stuck = (now - 70..now).find(|&it| slow_cause(it) == Some(partition));
                // The records behind it start in two steps.
                let is_draining = slow_cause(now - 71) == Some(partition);
                let head = stuck.unwrap_or(if is_draining { now - 30 } else { now });
                (PartitionSlot(partition), offset(head))
            });
            backlogs.check(heads, |_| offset(now + 1), false, time(now))
        };
        (0..seconds).filter(advances).collect()
    }

    #[test]
    fn slow_causes_in_many_partitions_make_one_backlog() {
        let slow_cause =
            |at: i64| (at > 0 && at % 100 == 0).then_some(at as u32 / 100 % PARTITIONS);
        assert_eq!(advances(3_600, slow_cause), [171]);
    }

    #[test]
    fn threshold_falls_without_slow_causes() {
        let slow_cause = |at: i64| [100, 2_000].contains(&at).then_some(0);
        assert_eq!(advances(2_100, slow_cause), [171, 2_071]);
    }
}
