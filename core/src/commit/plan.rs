//! One plan: which partitions are in it, and what it carries of each.
//!
//! ```text
//!   may it be made now? -> how far may the stage go? -> for each partition: its turn -> its cover -> its part -> command
//! ```

use keyway_offsets::HoleMap;
use keyway_rider::most_bytes;

use crate::command::{Command, CommitPlan, CommitReason, PartitionPlan};
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{PartitionSlot, PlanId, Timestamp};
use crate::mutant::{Mutant, mutated};
use crate::rider::PlannedRider;
use crate::stage::{Cover, StageOrder, Staged, Transaction, beside_rider};

/// The purpose of a plan.
struct Wanted<'s> {
    reason: CommitReason,
    /// The partitions to commit; `None` for all.
    slots: Option<&'s [PartitionSlot]>,
    /// True if partitions with nothing to commit are included, since their riders may have changed.
    refreshes: bool,
}

/// The part that a partition has in a plan.
enum Turn {
    Now {
        /// True if all but the rider is committed.
        rider_only: bool,
    },
    /// Left out, with something to commit.
    Later,
    /// Left out, with nothing to commit.
    Never,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the time until which a commit of everything waits, since the broker has refused a part of it.
    fn cut_waits_until(&self, now: Timestamp) -> Option<Timestamp> {
        let waits = self.slots().filter(|slot| self.has_to_commit(*slot));
        let waits = waits.map(|slot| self.partitions[slot.index()].committed.not_before());
        waits.filter(|until| *until > now).max()
    }

    pub(crate) fn plan_if_due(&mut self, now: Timestamp) {
        if now >= self.commits.deadline() {
            let next = match self.plan(CommitReason::Periodic, None, now) {
                Some(_) => None,
                // What is dirty has to wait, and there is nothing to look at before the first has waited.
                None => self.first_retry(now),
            };
            let interval = self.config.commit.interval;
            self.commits.wait_until(next.unwrap_or(now.after(interval)));
        }
    }

    fn first_retry(&self, now: Timestamp) -> Option<Timestamp> {
        if self.gate.keeps_cut() {
            return self.cut_waits_until(now);
        }
        let dirty = self.slots().filter(|slot| self.has_to_commit(*slot));
        dirty
            .map(|slot| self.partitions[slot.index()].committed.not_before())
            .min()
    }

    /// Plans a commit at once, of all partitions or of `slots`. Returns the plan's number, or `None` if there is nothing to
    /// commit or another plan is under way.
    pub fn commit_now(
        &mut self,
        reason: CommitReason,
        slots: Option<&[PartitionSlot]>,
        now: Timestamp,
    ) -> Option<PlanId> {
        if self.commits.in_flight().is_some() {
            return None;
        }
        self.plan(reason, slots, now)
    }

    fn plan(
        &mut self,
        reason: CommitReason,
        slots: Option<&[PartitionSlot]>,
        now: Timestamp,
    ) -> Option<PlanId> {
        let refreshes = slots.is_none() && self.take_refresh(now);
        let keeps_cut = self.gate.keeps_cut() && !mutated(Mutant::SplitCut);
        if keeps_cut && self.cut_waits_until(now).is_some() {
            self.commits.note_change();
            return None;
        }
        if !self.gate.riders_fit(most_bytes(self.commits.limits())) {
            return None;
        }
        let wanted = Wanted {
            reason,
            // What completed before must not be left out, wherever it is.
            slots: slots.filter(|_| !keeps_cut),
            refreshes,
        };
        let quick = self.quick_bound(wanted.slots);
        let bound = match self.config.commit.transactional && keeps_cut {
            true => self.closed_bound(quick),
            false => quick,
        };
        let (mut partitions, mut staged) = (Vec::new(), Vec::new());
        let (mut left_dirty, mut stays_staged) = (false, false);
        for slot in self.slots() {
            let rider_only = match self.turn_of(slot, &wanted, now) {
                Turn::Now { rider_only } => rider_only,
                Turn::Later => {
                    left_dirty = true;
                    continue;
                }
                Turn::Never => continue,
            };
            let cover = self.cover(slot, bound, now);
            stays_staged |= !self.partitions[slot.index()].committed.covers_all();
            let Some(Cover {
                map, staged: own, ..
            }) = cover
            else {
                left_dirty = true;
                continue;
            };
            partitions.push(self.plan_part(slot, map, &own, rider_only, now));
            staged.push(own);
        }
        if stays_staged && self.staging.has_returns() && staged.iter().all(Vec::is_empty) {
            // All waits behind a record that came back. A revoke or a stop would repeat this plan as fast as it is answered.
            let retry_at = now.after(self.config.commit.backoff);
            for part in &partitions {
                self.partitions[part.slot.index()]
                    .committed
                    .wait_until(retry_at);
            }
        }
        self.commits.note_rest(left_dirty);
        // What stays since there would be too much to write goes with one of the next transactions.
        if stays_staged && (quick == StageOrder::END || partitions.is_empty()) {
            self.make_room_on_stage(now);
        }
        (!partitions.is_empty()).then(|| self.send_plan(reason, partitions, staged, now))
    }

    /// Decides whether a partition belongs in a plan that is made now.
    fn turn_of(&self, slot: PartitionSlot, wanted: &Wanted<'_>, now: Timestamp) -> Turn {
        let partition = &self.partitions[slot.index()];
        let rider_only = !partition.is_dirty();
        let owes_rider = self.owes_rider(slot);
        if rider_only && !owes_rider && !(wanted.refreshes && partition.wants_refresh()) {
            return Turn::Never;
        }
        if !rider_only && wanted.reason == CommitReason::Refresh {
            // Its commit comes at its own time.
            return Turn::Later;
        }
        let is_left_out = wanted.slots.is_some_and(|slots| !slots.contains(&slot));
        match is_left_out || partition.committed.not_before() > now {
            false => Turn::Now { rider_only },
            true if !rider_only || owes_rider => Turn::Later,
            true => Turn::Never,
        }
    }

    /// Returns the map and the staged records of a partition for a plan, up to `bound` of the stage. `None` if the map has
    /// no room: the partition waits until more is complete.
    fn cover(
        &mut self,
        slot: PartitionSlot,
        bound: StageOrder,
        now: Timestamp,
    ) -> Option<Cover<P>> {
        let partition = &mut self.partitions[slot.index()];
        let cover = match self.config.commit.transactional {
            true => {
                let limits = beside_rider(*self.commits.limits(), self.gate.rider_chars(slot));
                partition.stage.cover(&partition.tracker, &limits, bound)
            }
            false => Some(Cover {
                map: partition.tracker.snapshot(),
                staged: Vec::new(),
                is_all: true,
            }),
        };
        // What is left of it is never covered.
        let is_mute = self.staging.is_mute();
        let cover = cover.filter(|cover| !is_mute || cover.is_all || !cover.staged.is_empty());
        let covers_all = cover.as_ref().map(|cover| cover.is_all);
        let retry_at = now.after(self.config.commit.backoff);
        partition.committed.note_cover(covers_all, retry_at);
        cover
    }

    /// Returns the partition's part of the plan, and notes that it is under way.
    fn plan_part(
        &mut self,
        slot: PartitionSlot,
        mut map: HoleMap,
        staged: &[Staged<P>],
        rider_only: bool,
        now: Timestamp,
    ) -> PartitionPlan {
        let partition = &mut self.partitions[slot.index()];
        if let Err((offset, fault)) = partition.rider.begin_transaction(staged) {
            self.commands.push_back(Command::StateLost {
                slot,
                offset,
                fault,
            });
        }
        // The version is read with the snapshot: offset, map and version are one moment.
        if let (true, Some(hole)) = (mutated(Mutant::BaseFromLater), map.holes().first()) {
            map = map.clip_below(hole.last.next());
        }
        let version = partition.tracker.version();
        partition.committed.begin_plan(version, map.base(), now);
        let rider = match self.gate.rider(slot) {
            Some(shard) => PlannedRider::Gate(shard),
            None => partition.rider.planned(self.config.riders),
        };
        PartitionPlan {
            rider,
            rider_only,
            slot,
            epoch: partition.epoch,
            leader_epoch: partition.leader_epochs.newest(),
            map,
        }
    }

    fn send_plan(
        &mut self,
        reason: CommitReason,
        partitions: Vec<PartitionPlan>,
        staged: Vec<Vec<Staged<P>>>,
        now: Timestamp,
    ) -> PlanId {
        let slots = partitions.iter().map(|part| part.slot);
        let id = self.commits.begin(slots, now);
        self.counters.plans += 1;
        let plan = CommitPlan {
            id,
            reason,
            limits: *self.commits.limits(),
            partitions,
        };
        self.commands
            .push_back(match self.config.commit.transactional {
                true => Command::Transact(Transaction { plan, staged }),
                false => Command::Commit(plan),
            });
        id
    }
}
