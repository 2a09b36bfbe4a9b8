//! The beginning and the end of assignments.

use keyway_core::{CommitReason, PartitionSlot, Restored};
use keyway_offsets::HoleMap;

use super::Event;
use super::crashes::rider_of;
use super::member::{Assignment, Member};
use super::scenario::Kind;
use super::world::{Partition, World};
use crate::driver::Check;
use crate::steps::fetch::offset_of;

impl World {
    /// Begins an assignment from the stored commit, as the engine's restorer does.
    pub(super) fn assign(&mut self, slot: PartitionSlot) {
        let Partition {
            log, stored, judge, ..
        } = &mut self.partitions[slot.index()];
        let stored = stored.as_ref();
        judge.begin_assignment(stored, log);
        let leader_epoch = stored.and_then(|commit| commit.leader_epoch);
        let log_start = offset_of(log.start);
        let whole = stored.map_or(HoleMap::caught_up(log_start).into(), |commit| {
            commit.progress.clone()
        });
        let progress = whole.clip_above(offset_of(log.epoch_end(leader_epoch)));
        if !progress.key_offsets().is_empty() {
            self.coverage.hit(Event::Restored);
            self.coverage
                .hit_many(Event::RestoredWithHoles, progress.map().hole_count().min(1));
            self.coverage.hit_many(
                Event::RestoredUnordered,
                u64::from(self.member.kind == Kind::Unordered),
            );
            self.coverage
                .hit_many(Event::Truncated, u64::from(progress != whole));
        }
        let restored = Restored {
            committed: stored.map(|_| whole.committed()),
            start: progress.committed().max(log_start),
            progress: Some(progress.clone()),
            leader_epoch,
            rider: rider_of(stored.and_then(|commit| commit.ledger.as_ref())),
        };
        self.trace(|_| format!("       {:?} starts from {progress:?}", self.member.kind));
        self.restore_attempts(slot);
        let core = &mut self.member.core;
        let epoch = core.assigned(slot, &restored, None, None, self.now);
        core.permit_deferral(slot, true);
        let end = progress.map().highest() + 1;
        self.member.assignments[slot.index()] = Assignment {
            epoch: epoch.0,
            position: core.position(slot).get(),
            // The commit says nothing about a log that starts above it.
            leader_epoch: leader_epoch
                .filter(|_| end > log_start.get() || progress.committed() == restored.start),
            restored_end: end,
            ..Assignment::default()
        };
    }

    /// Ends the assignment at once and begins another. Its commit in flight is fenced.
    pub(super) fn restart(&mut self, slot: PartitionSlot) -> Check {
        self.execute_actions()?;
        self.member.core.revoked(slot);
        self.fence_commit(slot);
        self.execute_actions()?;
        self.assign(slot);
        Ok(())
    }

    /// Commits, or ends the revoke if everything is committed or its wait is over.
    pub(super) fn advance_revoke(&mut self, slot: PartitionSlot) -> Check {
        let core = &mut self.member.core;
        if (core.is_quiet(slot) && core.is_settled(slot)) || self.rng.chance(200) {
            self.check_closed(slot)?;
            return self.restart(slot);
        }
        core.commit_now(CommitReason::Revoke, Some(&[slot]), self.now);
        self.member.assignment(slot).is_closing = true;
        Ok(())
    }

    pub(super) fn crash(&mut self, successor: Kind) {
        self.partitions
            .iter_mut()
            .for_each(|partition| partition.judge.crashed());
        self.count_crash();
        self.member = Member::start(&self.scenario, successor, self.rng.number());
        self.scenario.slots().for_each(|slot| self.assign(slot));
    }
}
