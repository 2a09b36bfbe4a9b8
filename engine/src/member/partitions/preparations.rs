//! Assigned partitions that wait for the application's `prepare` hook. The core treats them as paused, so none of their
//! records is fetched or started.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};

use keyway_core::{Epoch, PartitionSlot, Timestamp};

use crate::api::hooks::{
    Completeness, FoldCheck, Hooks, Preparation, Prepared, Preparers, Preparing, Progress, Seek,
    not_prepared,
};
use crate::api::rider::Assigned;
use crate::base::panics::{PANICKED, caught};
use crate::base::replies::Replies;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::member::gate::EngineCore;
use crate::member::slots::Slots;

/// The calls of the `prepare` hook that are in progress.
pub(crate) struct Preparations {
    hooks: Hooks,
    replies: Replies<Prepared>,
    pending: BTreeMap<PartitionSlot, PendingPreparation>,
}

/// A preparation in progress. Dropping this cancels it.
struct PendingPreparation {
    since: Timestamp,
    progress: Arc<Progress>,
    /// With external offsets, the start from the group's commit. It applies, and is checked, only if there is no seek.
    unchecked: Option<ResolvedStart>,
}

impl Drop for PendingPreparation {
    fn drop(&mut self) {
        self.progress.is_cancelled.store(true, Ordering::Relaxed);
    }
}

impl Preparations {
    pub(super) fn new(hooks: Hooks, replies: Replies<Prepared>) -> Self {
        Self {
            hooks,
            replies,
            pending: BTreeMap::new(),
        }
    }

    /// Passes a new assignment to the `prepare` hook, if there is one. If the hook panics, returns the failed result.
    pub(crate) fn start(
        &mut self,
        core: &mut EngineCore,
        preparers: &Arc<dyn Preparers>,
        assignment @ (slot, _): (PartitionSlot, Epoch),
        assigned: &Assigned,
        (found, fold): (&ResolvedStart, Option<FoldCheck>),
        now: Timestamp,
    ) -> Option<Prepared> {
        let prepare = self.hooks.prepare.as_ref()?;
        core.pause_by_user(slot);
        let unchecked = self.has_external_offsets().then(|| found.clone());
        if unchecked.is_some() {
            // A new group would commit the log end before the store is read.
            core.withhold_commits(slot);
        }
        let progress = Arc::<Progress>::default();
        let preparation = Preparation {
            partition: assigned.partition.clone(),
            assignment,
            committed: found.restored.committed.map(|offset| offset.get()),
            topic_id: found.topic_id,
            seek: unchecked
                .as_ref()
                .map(|found| Seek::new(found.restored.start, found.log_end)),
            fold,
            checked_fold: OnceLock::new(),
            records: Completeness(core.progress(slot)),
            progress: Arc::clone(&progress),
            preparers: Arc::clone(preparers),
            logs: Mutex::default(),
            replies: Some(self.replies.clone()),
        };
        let since = now;
        self.pending.insert(
            slot,
            PendingPreparation {
                since,
                progress,
                unchecked,
            },
        );
        let panic = caught(|| prepare(assigned, preparation)).err()?;
        let result = Err(not_prepared(
            &assigned.partition,
            format!("{PANICKED}{panic}").into(),
        ));
        Some(Prepared {
            assignment,
            result,
            seek_to: None,
        })
    }

    /// Removes the preparation of a partition, which cancels it. Returns its start time.
    pub(super) fn remove(&mut self, slot: PartitionSlot) -> Option<Timestamp> {
        self.pending.remove(&slot).map(|pending| pending.since)
    }

    pub(super) fn has_external_offsets(&self) -> bool {
        self.hooks.has_external_offsets
    }

    /// With external offsets, takes the start that the group's commit gives a partition that is being prepared.
    pub(crate) fn take_unchecked(&mut self, slot: PartitionSlot) -> Option<ResolvedStart> {
        self.pending.get_mut(&slot)?.unchecked.take()
    }

    pub(super) fn contains(&self, slot: PartitionSlot) -> bool {
        self.pending.contains_key(&slot)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn progress(&self, slots: &Slots, now: Timestamp) -> Vec<Preparing> {
        let progress = self.pending.iter().map(|(slot, pending)| Preparing {
            partition: slots.partition(*slot).clone(),
            done: pending.progress.done.load(Ordering::Relaxed),
            total: pending.progress.total.load(Ordering::Relaxed),
            lasting: now.since(pending.since),
        });
        progress.collect()
    }
}
