//! Detects a partition whose commits can't fit into the offset metadata, however long it waits.
//!
//! Back-pressure keeps a map within the limit, unless the limit was lowered or a rider state has outgrown its space. The map
//! then fits again only once many of its holes are closed. Those records may be stuck, or too many for one transaction.

use std::time::Duration;

use crate::base::Timestamp;

/// How long a partition may complete nothing while its staged records don't fit.
const MAX_STALL: Duration = Duration::from_secs(60);

/// How often the staged records may be rolled back and run again before one of them is committed.
const MAX_ROLLBACKS: u32 = 3;

/// What has happened since a partition's staged records last fit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OverflowWatch {
    /// The partition's version, and since when it has been idle at that version.
    stalled: Option<(u64, Timestamp)>,
    rollbacks: u32,
    /// True if the latest plan found no lower record to wait for.
    is_overflowing: bool,
}

impl OverflowWatch {
    /// Records a plan that commits no staged record. Returns true if it is time to give up.
    pub(crate) fn record_plan(
        &mut self,
        is_overflowing: bool,
        is_active: bool,
        version: u64,
        now: Timestamp,
    ) -> bool {
        self.is_overflowing = is_overflowing;
        let unchanged = self.stalled.filter(|(at, _)| *at == version);
        let (_, since) = *self.stalled.insert(unchanged.unwrap_or((version, now)));
        let has_stalled = !is_active && now.since(since) >= MAX_STALL;
        is_overflowing && (has_stalled || self.rollbacks >= MAX_ROLLBACKS)
    }

    pub(crate) fn record_rollback(&mut self) {
        if self.is_overflowing {
            self.rollbacks += 1;
        }
    }
}
