//! When an ordered stream requests a flush: while the member waits for rows that are in none.
//!
//! A flush in progress may be all that a key, a partition or the buffers need. So they ask for another only if more of their rows
//! are gathered than being written. Otherwise each row that trickles in during an upload would get a flush of its own.

use keyway_core::{LaneIndex, PartitionSlot};

use super::OrderedStream;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

/// Why the member hands partitions over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handover {
    Revoke,
    Shutdown,
}

/// Where an unacknowledged row is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// In the stream or with the application, and in no flush.
    Gathered,
    /// The same after a failure. It waits for the application's timer, or keys that keep failing would cut everyone's flushes short.
    Retry,
    Flushing,
}

/// The unacknowledged rows of a lane or a partition, without retries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rows {
    gathered: isize,
    flushing: isize,
}

impl Rows {
    pub(super) fn add(&mut self, stage: Stage, rows: isize) {
        match stage {
            Stage::Gathered => self.gathered += rows,
            Stage::Flushing => self.flushing += rows,
            Stage::Retry => {}
        }
    }

    fn excess(self) -> isize {
        self.gathered - self.flushing
    }
}

impl OrderedStream {
    pub(super) fn needs_flush(
        &self,
        core: &EngineCore,
        cx: &Context,
        handover: Option<Handover>,
    ) -> bool {
        // Records at the worker are about to be yielded, and should be in the same flush.
        let is_settled = core.load().1 == 0;
        if self.uses_flushes {
            handover.is_some_and(|it| self.delays(it, cx)) || (is_settled && self.blocks(core, cx))
        } else {
            handover.is_some() || (is_settled && self.may_block(core, cx))
        }
    }

    fn delays(&self, handover: Handover, cx: &Context) -> bool {
        self.unacked.iter().any(|(_, row)| {
            let at = &row.sending.at;
            row.stage != Stage::Flushing
                && (handover == Handover::Shutdown
                    || cx.shared.is_assignment_over(at.slot, at.epoch))
        })
    }

    /// Returns true if gathered rows keep a key from catching up, or fill a hole map or a buffer.
    fn blocks(&self, core: &EngineCore, cx: &Context) -> bool {
        let is_due = |lane: LaneIndex| self.lanes.get(&lane).is_some_and(|it| it.rows.excess() > 0);
        let mut windows = self.full_windows.iter().copied();
        if windows.any(|lane| is_due(lane) && core.awaits_acks(lane)) {
            return true;
        }
        let slots = (0..).map(PartitionSlot).zip(&self.partitions);
        let mut due = slots.filter_map(|(slot, rows)| (rows.excess() > 0).then_some(slot));
        if !self.has_timed_lanes && due.clone().any(|slot| core.is_behind_map(slot)) {
            return true;
        }
        let excess = || self.partitions.iter().map(|it| it.excess()).sum::<isize>();
        !self.is_filled_by_throttling(core)
            && ((core.is_full() && excess() > 0)
                || due.any(|slot| self.paused.get(&slot) == Some(&cx.slots.epoch(slot)))
                || core.full_deferred_lanes().any(is_due))
    }

    /// Like [`Self::blocks`] for a pipeline without flushes, any of whose rows may be gathered.
    fn may_block(&self, core: &EngineCore, cx: &Context) -> bool {
        if !self.full_windows.is_empty() && core.load().0 > self.unacked.len() {
            return true;
        }
        let mut paused = self.paused.iter();
        !self.is_filled_by_throttling(core)
            && (core.is_full()
                || paused.any(|(&slot, &epoch)| {
                    cx.slots.epoch(slot) == epoch && core.has_writes_in_flight(slot)
                }))
    }

    fn is_filled_by_throttling(&self, core: &EngineCore) -> bool {
        self.is_throttled && 2 * self.unacked.len() < core.load().0
    }
}
