//! Assigned partitions that wait for the application. For the core they are paused, so nothing of them is fetched or started.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use keyway_core::{Epoch, PartitionSlot, Timestamp};

use super::Member;
use crate::cluster::Cluster;
use crate::health::NotReady;
use crate::hooks::{Preparation, Prepared, Preparing, Progress};
use crate::panics::{PANICKED, caught};
use crate::riders::Assigned;
use crate::stop::StopReason;

pub(super) type Preparations = BTreeMap<PartitionSlot, Awaited>;

/// A preparation without an answer. Dropping this cancels it.
pub(super) struct Awaited {
    since: Timestamp,
    progress: Arc<Progress>,
}

impl Drop for Awaited {
    fn drop(&mut self) {
        self.progress.is_cancelled.store(true, Ordering::Relaxed);
    }
}

impl<C: Cluster> Member<C> {
    /// Gives a new assignment to the application's `prepare`, if there is one.
    pub(super) fn prepare(
        &mut self,
        assignment @ (slot, _): (PartitionSlot, Epoch),
        assigned: &Assigned,
        committed: Option<i64>,
        now: Timestamp,
    ) {
        let Some(prepare) = self.hooks.prepare.clone() else {
            return;
        };
        self.core.pause_by_user(slot);
        let progress = Arc::<Progress>::default();
        let preparation = Preparation {
            partition: assigned.partition.clone(),
            assignment,
            committed,
            map: self.core.map(slot),
            progress: Arc::clone(&progress),
            preparers: self.cluster.preparers(),
            logs: Mutex::default(),
            inbox: Some(self.inbox.sender().clone()),
        };
        let since = now;
        self.state
            .preparations
            .insert(slot, Awaited { since, progress });
        if let Err(panic) = caught(|| prepare(assigned, preparation)) {
            let result = Err(format!("{PANICKED}{panic}").into());
            self.take_prepared(Prepared { assignment, result }, now);
        }
    }

    pub(super) fn take_prepared(&mut self, prepared: Prepared, now: Timestamp) {
        let (slot, epoch) = prepared.assignment;
        if self.slots.epoch(slot) != Some(epoch) {
            return;
        }
        let partition = self.slots.partition(slot).clone();
        if let Err(reason) = prepared.result {
            let reason = reason.into();
            return self.stop_because(StopReason::NotPrepared { partition, reason }, now);
        }
        if let Some(awaited) = self.state.preparations.remove(&slot) {
            tracing::info!(%partition, took = ?now.since(awaited.since), "the partition is prepared");
        }
        if !self.state.pauses.contains(&partition) {
            self.core.resume_by_user(slot, now);
        }
    }

    pub(super) fn preparing(&self, now: Timestamp) -> Vec<Preparing> {
        let awaited = self.state.preparations.iter();
        let preparing = awaited.map(|(slot, awaited)| Preparing {
            partition: self.slots.partition(*slot).clone(),
            done: awaited.progress.done.load(Ordering::Relaxed),
            total: awaited.progress.total.load(Ordering::Relaxed),
            lasting: now.since(awaited.since),
        });
        preparing.collect()
    }

    /// Returns the reason for not being ready while partitions are prepared.
    pub(super) fn unprepared(&self, now: Timestamp) -> Option<NotReady> {
        let all = self.preparing(now);
        let sum = |of: fn(&Preparing) -> u64| all.iter().map(of).fold(0, u64::saturating_add);
        Some(NotReady::Preparing {
            lasting: all.iter().map(|one| one.lasting).max()?,
            done: sum(|one| one.done),
            total: sum(|one| one.total),
            partitions: all.into_iter().map(|one| one.partition).collect(),
        })
    }
}
