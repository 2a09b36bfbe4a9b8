//! An assignment of a partition: one beginning and one end for everything that belongs to it.
//!
//! | belongs to an assignment | is kept by |
//! |---|---|
//! | the fence, and the lease that workers check before each record | [`Shared`](crate::context::Shared) |
//! | the epoch, which tells its records and results from those of other assignments | the core, and `slots.rs` |
//! | the right to commit, and the rider that the broker has | [`Owned`] |
//! | the wait for the application | `preparations.rs` |
//! | the id of its topic | `identities.rs` |
//!
//! [`Member::begin_assignment`] and [`Member::end_assignments`] are the only ones that begin and end them. A revoke ends the
//! lease earlier, so that nothing more starts while it waits.

use std::sync::Arc;

use keyway_core::{PartitionSlot, Restored, Timestamp};

use super::Member;
use crate::cluster::Cluster;
use crate::context::Fence;
use crate::health::NotReady;
use crate::jobs::restore::Found;
use crate::kafka::{Start, TopicPartition};
use crate::owned::Owned;
use crate::panics::guarded;
use crate::riders::{Assigned, RiderSettings};

/// A partition with its slot.
pub(super) type Named = (PartitionSlot, TopicPartition);

/// The parts of an assignment that all assignments of this member share.
pub(crate) struct Assignments {
    owned: Arc<Owned>,
    riders: RiderSettings,
    /// True if assignments have fences. False for a static member: its restart leaves the group's generation as it is,
    /// so the number would not grow.
    has_fences: bool,
}

impl Assignments {
    pub(super) fn new(owned: Arc<Owned>, riders: RiderSettings, has_fences: bool) -> Self {
        Self {
            owned,
            riders,
            has_fences,
        }
    }
}

impl<C: Cluster> Member<C> {
    /// Begins the assignment of a partition whose start is known: its records run and it is committed from here on.
    /// Returns where the cluster has to deliver from.
    pub(super) fn begin_assignment(
        &mut self,
        slot: PartitionSlot,
        name: &TopicPartition,
        found: &Found,
        now: Timestamp,
    ) -> Start {
        let restored = self.core.gate().behind_effects(slot, name, &found.restored);
        self.refuse_discarded(name, &restored, now);
        // Before the lease, which the core grants: `Shared::admit` says why.
        self.shared.set_fence(slot, self.fence());
        let epoch = self.core.assigned(slot, &restored, now);
        self.slots.set_epoch(slot, Some(epoch));
        self.assignments
            .owned
            .add(slot, epoch, restored.rider.clone());
        self.state
            .identities
            .restored(name, restored.committed, found.skips, now);
        let assigned = Assigned {
            partition: name.clone(),
            offset: restored.committed.unwrap_or(restored.start).get(),
            rider: restored.rider.clone(),
            map_discarded: found.map_discarded,
        };
        if let Some(state) = self.assignments.riders.hand_over(&assigned) {
            self.core.attach_state(slot, state);
        }
        if self.state.pauses.contains(name) {
            self.core.pause_by_user(slot);
        }
        self.tell_of_assignment(slot, name, &restored);
        let committed = restored.committed.map(|offset| offset.get());
        self.prepare((slot, epoch), &assigned, committed, now);
        let start = Start {
            tp: name.clone(),
            offset: self.core.base(slot).get(),
            claim: None,
        };
        match found.claim {
            Some((leader_epoch, end)) => start.claiming(leader_epoch, end),
            None => start,
        }
    }

    /// Returns the fence of an assignment that begins now: the group's generation.
    fn fence(&self) -> Option<Fence> {
        let member = self
            .cluster
            .member()
            .filter(|_| self.assignments.has_fences)?;
        Fence::new(u64::try_from(member.generation).ok()?)
    }

    fn tell_of_assignment(&self, slot: PartitionSlot, name: &TopicPartition, restored: &Restored) {
        let committed = restored.committed.map(|offset| offset.get());
        if let Some(observer) = &self.observer {
            guarded(|| observer.restored(name, committed));
            guarded(|| observer.assigned(name));
        }
        tracing::debug!(partition = %name, committed, from = %self.core.base(slot), "the partition starts");
    }

    /// Ends the assignments of these partitions. Results and records that still come for them have no effect. Returns
    /// true if all their complete records are known to be committed.
    pub(super) fn end_assignments(&mut self, partitions: &[Named]) -> bool {
        let is_clean = partitions.iter().all(|(slot, _)| self.core.is_clean(*slot));
        let mut left = Vec::new();
        for (slot, name) in partitions {
            left.extend(self.slots.epoch(*slot).map(|_| name));
            self.state.preparations.remove(slot);
            self.state.identities.left(name, self.core.base(*slot));
            self.state.denials.left(name);
            // The core forgets this with the assignment.
            let is_committed = self.core.is_committed(*slot);
            self.state.ending.note_left(is_committed);
            self.state.restores.forget(*slot);
            self.assignments.owned.remove(*slot);
            self.slots.set_epoch(*slot, None);
            self.core.revoked(*slot);
        }
        if let Some(observer) = &self.observer {
            for name in left {
                guarded(|| observer.left(name));
            }
        }
        is_clean
    }

    /// Returns those of these partitions that have a slot, with it.
    pub(super) fn known(&self, partitions: &[TopicPartition]) -> Vec<Named> {
        partitions
            .iter()
            .filter_map(|name| Some((self.slots.find(name)?, name.clone())))
            .collect()
    }

    /// Returns the assigned partitions whose start is known, with their slots.
    pub(super) fn assigned(&self) -> Vec<Named> {
        let assigned = self.slots.assigned();
        assigned.map(|(slot, name)| (slot, name.clone())).collect()
    }

    /// Returns the reason for not being ready while commits of assigned partitions have been due for too long.
    pub(super) fn overdue_commits(&self, now: Timestamp) -> Option<NotReady> {
        let name = |slot| self.slots.partition(slot).clone();
        let due = self.core.due_commits();
        self.assignments.owned.overdue(due, name, now)
    }
}

/// Returns the names alone.
pub(super) fn names(partitions: &[Named]) -> Vec<TopicPartition> {
    partitions.iter().map(|(_, name)| name.clone()).collect()
}
