//! Tells a backlog that advances with other members' commits from live traffic, and from records behind a stuck cause.
//!
//! ```text
//!   offsets:  done | head: waits for its causes ........ | backlog end ....... | log end
//! ```
//!
//! The length of a wait says little, since slow handlers and retries make long waits in a group that keeps up. So a
//! backlog is what the log had at the assignment, or has once the partition lags by several seconds.

use std::collections::HashMap;
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};
use keyway_offsets::Offset;

/// The time lag from which live traffic becomes a backlog.
const MIN_TIME_LAG: Duration = Duration::from_secs(5);

/// Slow handlers reach any time lag, but then about as many records run as wait. So a backlog also needs this many
/// waiting records for each running one.
const MIN_WAITING_PER_RUNNING: usize = 100;

/// The backlogs of a member's partitions.
#[derive(Default)]
pub(super) struct Backlogs(HashMap<PartitionSlot, Backlog>);

struct Backlog {
    /// The records below this offset belong to the backlog.
    end: Offset,
    /// The lowest waiting offset at the last check.
    head: Option<Offset>,
    /// An earlier log end that the head has not reached, and since when it is known.
    sample: (Offset, Timestamp),
}

/// The numbers of a member's records.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) waiting: usize,
    pub(super) running: usize,
}

impl Backlogs {
    pub(super) fn on_assigned(&mut self, slot: PartitionSlot, log_end: Offset, now: Timestamp) {
        let backlog = Backlog {
            end: log_end,
            head: None,
            sample: (log_end, now),
        };
        self.0.insert(slot, backlog);
    }

    /// Takes the lowest waiting offset of each partition. Returns true if one has advanced within a backlog since the
    /// last call.
    pub(super) fn check(
        &mut self,
        heads: impl Iterator<Item = (PartitionSlot, Offset)>,
        load: Load,
        log_end: impl Fn(PartitionSlot) -> Offset,
        now: Timestamp,
    ) -> bool {
        let is_queue_long = load.waiting >= load.running * MIN_WAITING_PER_RUNNING;
        let mut has_advanced = false;
        for (slot, head) in heads {
            let Some(backlog) = self.0.get_mut(&slot) else {
                continue;
            };
            let (sampled_end, sampled_at) = backlog.sample;
            if head >= sampled_end {
                backlog.sample = (log_end(slot), now);
            } else if is_queue_long && now.since(sampled_at) >= MIN_TIME_LAG {
                backlog.end = log_end(slot);
                backlog.sample = (backlog.end, now);
            }
            let has_moved = backlog.head.replace(head).is_some_and(|last| last < head);
            has_advanced |= has_moved && head < backlog.end;
        }
        has_advanced
    }
}
