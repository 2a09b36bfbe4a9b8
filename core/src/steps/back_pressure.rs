//! Back-pressure by record count and bytes, and user pauses: decides which partitions are fetched.
//!
//! A partition is paused at its own limit in [`Buffers`], at the [high watermark](crate::parts::flow_control::watermarks), or by
//! the user. This file reacts to one partition's events, and [`review`] looks at all partitions together.
//! The [hole map](crate::state::partition::hole_map) is a second kind of back-pressure, which delays the start of records instead of their fetch.
//!
//! librdkafka has one queue for all partitions. Not polling it blocks them all, and pausing a partition discards its
//! prefetch. So the member stops polling only while the buffers turn over quickly. Otherwise it pauses all backlogs
//! together, which discards one prefetch and not one for each.

pub(crate) mod review;

use std::collections::VecDeque;
use std::time::Duration;

use self::review::Reviews;
use crate::base::{Action, Counters, Mutant, PartitionSlot, Timestamp, mutated};
use crate::parts::flow_control::buffers::Buffers;
use crate::parts::flow_control::watermarks::{Level, TURNOVER_TIME};
use crate::state::partition::fetch::Pause;
use crate::state::partition::{Partition, Phase};

/// In a refill, each partition that is served lets this many more be resumed, as in TCP's slow start. librdkafka prefers the
/// first partitions of its list, so resuming all at once would starve the last.
const TURNS_PER_SERVED: usize = 2;

/// A partition is paused when all records of a fetch are due later than this, until a quarter of it before they are.
const MAX_EARLY_FETCH: Duration = Duration::from_secs(10);

/// Handler that pauses and resumes the fetching of partitions.
pub(crate) struct BackPressure<'a, P> {
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) reviews: &'a mut Reviews,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) counters: &'a mut Counters,
    pub(crate) actions: &'a mut VecDeque<Action<P>>,
}

impl<P> BackPressure<'_, P> {
    /// Pauses the partition if new records have brought it to its limit, or to its share while the buffers drain.
    pub(crate) fn on_records(&mut self, slot: PartitionSlot, now: Timestamp) {
        let partition = &mut self.partitions[slot.index()];
        let (own, level) = (partition.buffered, self.buffers.level(partition.buffered));
        if own.records() > 0 {
            partition.fetch.record_level = Some(self.buffers.level_per_record(own));
        }
        let has_share = level - partition.fetch.level_at_resume > self.reviews.share;
        if self.buffers.must_pause(own) {
            self.pause(slot, Pause::Full);
        } else if has_share && self.buffers.state.is_draining() {
            self.pause(slot, Pause::AwaitsRefill);
        }
        self.on_served(slot, now);
    }

    /// Handles new records of which none is due before `due`.
    pub(crate) fn on_delayed(&mut self, slot: PartitionSlot, due: Timestamp, now: Timestamp) {
        if due.since(now) > MAX_EARLY_FETCH {
            self.pause(slot, Pause::Delayed(due.before(MAX_EARLY_FETCH / 4)));
        } else {
            self.partitions[slot.index()].fetch.due_at = due;
        }
    }

    /// Records that the partition has delivered records, or its log end.
    pub(crate) fn on_served(&mut self, slot: PartitionSlot, now: Timestamp) {
        let fetch = &mut self.partitions[slot.index()].fetch;
        (fetch.served_at, fetch.unserved_since) = (now, None);
        if std::mem::take(&mut fetch.has_turn) && !self.buffers.are_at_pause_threshold() {
            self.give_turns(TURNS_PER_SERVED);
        }
    }

    #[inline]
    pub(crate) fn on_completed(&mut self, slot: PartitionSlot, now: Timestamp) {
        (
            self.partitions[slot.index()].fetch.completed_at,
            self.reviews.completed_at,
        ) = (now, now);
        self.resume_if_due(slot, now);
    }

    /// Pauses a partition. A delay overrides the other reasons, and a full buffer the wait for a refill.
    fn pause(&mut self, slot: PartitionSlot, reason: Pause) {
        let partition = &mut self.partitions[slot.index()];
        match (partition.fetch.pause, reason) {
            _ if partition.phase != Phase::Assigned => return,
            (None, _) => {
                self.reviews.any_paused = true;
                self.counters.pauses += 1;
                if !partition.paused_by_user {
                    self.actions.push_back(Action::Pause(slot));
                }
            }
            (Some(Pause::AwaitsRefill), _) | (_, Pause::Delayed(_)) => {}
            _ => return,
        }
        let fetch = &mut partition.fetch;
        (fetch.pause, fetch.has_turn, fetch.was_caught_up) = (Some(reason), false, false);
    }

    /// Resumes a paused partition that is well below its limits, unless it has to wait for its turn in a refill.
    #[inline]
    pub(crate) fn resume_if_due(&mut self, slot: PartitionSlot, now: Timestamp) {
        let partition = &self.partitions[slot.index()];
        if !self.may_resume(partition) {
            return;
        }
        let is_urgent =
            self.reviews.is_short_of_work(partition.route) || !self.is_behind(partition);
        let is_due = if self.buffers.state.is_draining() {
            is_urgent && !self.is_supplied(partition, now)
        } else {
            is_urgent || partition.is_paused_as_full()
        };
        if is_due {
            self.resume(slot);
        } else {
            self.partitions[slot.index()].fetch.pause = Some(Pause::AwaitsRefill);
        }
    }

    /// Resumes the partitions that have waited longest for a refill.
    fn give_turns(&mut self, count: usize) {
        for _ in 0..count {
            let all = PartitionSlot::range(self.partitions.len()).zip(&*self.partitions);
            let waiting = all
                .filter(|(_, partition)| !partition.paused_by_user && self.may_resume(partition));
            let Some((slot, _)) = waiting
                .min_by_key(|(_, partition)| (partition.fetch.served_at, partition.unfetched()))
            else {
                return;
            };
            self.resume(slot);
            self.partitions[slot.index()].fetch.has_turn = true;
        }
    }

    /// Returns true if the partition is paused, but neither by a delay nor by its own limit any more.
    #[inline]
    fn may_resume(&self, partition: &Partition<P>) -> bool {
        matches!(
            partition.fetch.pause,
            Some(Pause::Full | Pause::AwaitsRefill)
        ) && partition.phase == Phase::Assigned
            && self
                .buffers
                .may_resume(partition.buffered, partition.deferred.load())
            && !mutated(Mutant::NeverResumed)
    }

    /// Returns true while the partition works through more than a quarter of its share. Resumed now, it would soon be paused again.
    /// The records of deferred keys are replenished, so a partition with such keys never gets that low.
    fn is_supplied(&self, partition: &Partition<P>, now: Timestamp) -> bool {
        let is_moving =
            partition.awaits_worker() || now.since(partition.fetch.completed_at) < TURNOVER_TIME;
        is_moving
            && partition.deferred.is_empty()
            && 4.0 * self.buffers.level(partition.buffered) > self.reviews.share
    }

    /// Returns true if the partition has a backlog: more records than its share of the buffers.
    fn is_behind(&self, partition: &Partition<P>) -> bool {
        self.demand(partition) > self.reviews.share
    }

    /// Returns the level of a partition's buffered and unfetched records.
    fn demand(&self, partition: &Partition<P>) -> Level {
        let mean = || self.buffers.level_per_record(self.buffers.totals());
        let unfetched = partition.unfetched().unwrap_or(0) as Level;
        self.buffers.level(partition.buffered)
            + unfetched * partition.fetch.record_level.unwrap_or_else(mean)
    }

    fn resume(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        (partition.fetch.pause, partition.fetch.unserved_since) = (None, None);
        partition.fetch.level_at_resume = self.buffers.level(partition.buffered);
        if !partition.paused_by_user {
            self.actions.push_back(Action::Resume(slot));
        }
    }

    /// Pauses a partition for the user.
    pub(crate) fn pause_by_user(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase == Phase::Assigned && !partition.paused_by_user {
            partition.paused_by_user = true;
            if !partition.is_paused() {
                self.actions.push_back(Action::Pause(slot));
            }
        }
    }

    /// Ends a pause by the user. Returns false if there was none.
    pub(crate) fn resume_by_user(&mut self, slot: PartitionSlot) -> bool {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase != Phase::Assigned || !partition.paused_by_user {
            return false;
        }
        partition.paused_by_user = false;
        partition.forget_log_end();
        if !partition.is_paused() {
            self.actions.push_back(Action::Resume(slot));
        }
        true
    }
}
