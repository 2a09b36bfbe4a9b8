//! Assigned partitions that wait for their start offsets. A background thread, the restorer, resolves the start offsets
//! from the committed offsets.
//!
//! ```text
//!   assignment --> request --> response --> begin_assignment --> Cluster::assign
//!                                |
//!                                '-- some unresolved: assigned anyway, but paused
//!                                      |
//!   restart --> end, pause ------------+--> deferred --> request, response --> begin_assignment --> Cluster::seek, resume
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway_core::{PartitionSlot, PlanId, Timestamp};

use super::Partitions;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::restore;
use crate::cluster::jobs::restore::{ResolvedStart, RestoreJob, RestoreResponse};
use crate::kafka::{ClientError, Start, TopicPartition};
use crate::member::context::{Context, warn_on_error};
use crate::member::gate::EngineCore;
use crate::member::slots::{SlottedPartition, without_slots};

/// All partitions whose start offset is still unknown.
#[derive(Default)]
pub(super) struct Restores {
    /// The partitions of an assign event that has not been acknowledged yet.
    pending_assign: Option<Restore>,
    /// Partitions that are assigned, and paused until their start offset is known.
    deferred: Vec<Restore>,
    last_job_id: u64,
}

/// The state of a request for start offsets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    /// Not sent yet. The commit, if any, was in flight and has to finish first.
    After(Option<PlanId>),
    /// Sent with this id.
    Sent(u64),
    /// Never sent: the partitions may have another owner, and wait to be revoked.
    Contested,
}

/// Partitions whose start offsets are requested together.
pub(crate) struct Restore {
    request: Request,
    /// For partitions whose log was truncated, the offset from which it diverges.
    truncations: HashMap<TopicPartition, i64>,
    cancelled: Arc<AtomicBool>,
    partitions: Vec<SlottedPartition>,
    since: Timestamp,
    /// The error of the latest request, if it failed.
    last_error: Option<ClientError>,
}

impl Restore {
    fn new(partitions: Vec<SlottedPartition>, now: Timestamp) -> Self {
        Self {
            request: Request::After(None),
            truncations: HashMap::new(),
            cancelled: Arc::default(),
            partitions,
            since: now,
            last_error: None,
        }
    }

    pub(crate) fn partitions(&self) -> &[SlottedPartition] {
        &self.partitions
    }

    /// Removes the partitions that are in `resolved`, and returns each with its start state.
    pub(crate) fn take_resolved<'a>(
        &mut self,
        resolved: &'a [(PartitionSlot, ResolvedStart)],
    ) -> Vec<(PartitionSlot, TopicPartition, &'a ResolvedStart)> {
        let mut ready = Vec::with_capacity(resolved.len());
        for (slot, partition) in std::mem::take(&mut self.partitions) {
            match resolved.iter().find(|(other, _)| *other == slot) {
                Some((_, found)) => ready.push((slot, partition, found)),
                None => self.partitions.push((slot, partition)),
            }
        }
        ready
    }

    /// Sends the request with the next id, and returns that.
    fn send(&mut self, cluster: &mut impl Cluster, last_id: &mut u64) -> u64 {
        *last_id += 1;
        self.request = Request::Sent(*last_id);
        cluster.restore(RestoreJob::ResolveStarts(restore::Assigned {
            id: *last_id,
            partitions: self.partitions.clone(),
            truncations: self.truncations.clone(),
            cancelled: Arc::clone(&self.cancelled),
        }));
        *last_id
    }

    fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }
}

impl Restores {
    fn all_restores(&self) -> impl Iterator<Item = &Restore> {
        self.pending_assign.iter().chain(&self.deferred)
    }

    /// Removes a partition from the deferred restores, and cancels a restore that becomes empty.
    pub(super) fn remove_deferred(&mut self, slot: PartitionSlot) {
        for restore in &mut self.deferred {
            restore.partitions.retain(|(other, _)| *other != slot);
            if restore.partitions.is_empty() {
                restore.cancel();
            }
        }
        self.deferred
            .retain(|restore| !restore.partitions.is_empty());
    }
}

impl Partitions {
    /// Cancels all restores. Returns the partitions that were assigned and paused meanwhile.
    pub(crate) fn cancel_restores(&mut self) -> Vec<TopicPartition> {
        self.restores.all_restores().for_each(Restore::cancel);
        self.restores.pending_assign = None;
        let deferred = self.restores.deferred.drain(..);
        deferred
            .flat_map(|restore| without_slots(&restore.partitions))
            .collect()
    }

    /// Takes the partitions of the unacknowledged assign event.
    pub(crate) fn take_any_pending_assign(&mut self) -> Option<Restore> {
        self.restores.pending_assign.take()
    }

    /// Stops waiting for the start offsets of these partitions.
    pub(crate) fn cancel_deferred(&mut self, partitions: &[SlottedPartition]) {
        for (slot, _) in partitions {
            self.restores.remove_deferred(*slot);
        }
    }

    pub(crate) fn has_contested(&self) -> bool {
        self.restores
            .deferred
            .iter()
            .any(|restore| restore.request == Request::Contested)
    }

    /// Returns true while the start offset of an assigned partition is unknown.
    pub(crate) fn is_restoring(&self) -> bool {
        self.restores.all_restores().next().is_some()
    }

    /// Returns the assigned partitions whose start offset is unknown.
    pub(crate) fn restoring(&self) -> Vec<TopicPartition> {
        let restores = self.restores.all_restores();
        restores
            .flat_map(|restore| without_slots(&restore.partitions))
            .collect()
    }

    /// Returns the longest time that an assigned partition has waited for its start offset.
    pub(crate) fn restoring_for(&self, now: Timestamp) -> Option<Duration> {
        let since = self.restores.all_restores().map(|it| it.since).min()?;
        Some(now.since(since))
    }

    /// Returns the error of a restore whose latest request failed.
    pub(crate) fn restore_error(&self) -> Option<&ClientError> {
        let mut restores = self.restores.all_restores();
        restores.find_map(|restore| restore.last_error.as_ref())
    }

    /// Requests the start offsets of newly assigned partitions. Returns the request's id.
    pub(crate) fn begin_assign(
        &mut self,
        cluster: &mut impl Cluster,
        partitions: Vec<SlottedPartition>,
        now: Timestamp,
    ) -> u64 {
        // There is no need to wait for an in-flight commit from the previous group membership. Either the coordinator
        // rejects that commit, or librdkafka has not sent it yet, in which case the restorer waits for it.
        let restore = self
            .restores
            .pending_assign
            .insert(Restore::new(partitions, now));
        restore.send(cluster, &mut self.restores.last_job_id)
    }

    /// Sends the next due request for the start offsets of paused partitions, and returns its id. Each request waits for the
    /// commit that was in flight when the partitions' previous assignment ended.
    pub(crate) fn request_deferred_restore(
        &mut self,
        core: &EngineCore,
        cluster: &mut impl Cluster,
    ) -> Option<u64> {
        let in_flight = core.commit_in_flight();
        let is_due = |restore: &&mut Restore| matches!(restore.request, Request::After(commit) if commit.is_none() || commit != in_flight);
        let restore = self.restores.deferred.iter_mut().find(is_due)?;
        Some(restore.send(cluster, &mut self.restores.last_job_id))
    }

    /// Records whether the latest attempt of a request has failed.
    pub(crate) fn record_restore_error(&mut self, response: &RestoreResponse) {
        let mut restores = self
            .restores
            .pending_assign
            .iter_mut()
            .chain(&mut self.restores.deferred);
        if let Some(restore) =
            restores.find(|restore| restore.request == Request::Sent(response.id))
        {
            restore.last_error.clone_from(&response.failure);
        }
    }

    /// Takes the partitions of the unacknowledged assign event, if `job` is the id of their start offset request.
    pub(crate) fn take_pending_assign(&mut self, job: u64) -> Option<Restore> {
        self.restores
            .pending_assign
            .take_if(|restore| restore.request == Request::Sent(job))
    }

    /// Removes and returns a paused partition that was waiting for the start offset request `job`.
    pub(crate) fn take_deferred(
        &mut self,
        job: u64,
        slot: PartitionSlot,
    ) -> Option<TopicPartition> {
        let mut deferred = self.restores.deferred.iter();
        let restore = deferred.find(|restore| restore.request == Request::Sent(job))?;
        let (_, partition) = restore
            .partitions
            .iter()
            .find(|(other, _)| *other == slot)?;
        let partition = partition.clone();
        self.restores.remove_deferred(slot);
        Some(partition)
    }

    /// Acknowledges the assign event with all its partitions, because an eager protocol takes a single list. `starts` has the
    /// resolved partitions. Those left in `restore` are deferred.
    pub(crate) fn finish_assign(
        &mut self,
        cluster: &mut impl Cluster,
        restore: Restore,
        mut starts: Vec<Start>,
        is_stopping: bool,
    ) {
        if is_stopping {
            // No record of these partitions has started, so they can be released without a commit.
            restore.cancel();
        }
        // Unresolved partitions get a dummy offset, and are paused before any record is delivered. Even a delivered
        // record would be dropped, since they have no assignment epoch yet.
        let deferred = without_slots(&restore.partitions);
        starts.extend(deferred.iter().map(|partition| Start {
            tp: partition.clone(),
            offset: 0,
            epoch_bound: None,
        }));
        warn_on_error(cluster.assign(&starts));
        if !deferred.is_empty() {
            tracing::warn!(
                partitions = ?deferred,
                runbook = runbook::RESTORING,
                "the committed offsets of these partitions are not known yet: the partitions stay paused until then"
            );
            warn_on_error(cluster.pause(&deferred));
            self.restores.deferred.push(restore);
        }
        if is_stopping {
            let assigned: Vec<_> = starts.into_iter().map(|start| start.tp).collect();
            warn_on_error(cluster.pause(&assigned));
        }
    }

    /// Prepares the restart of those `partitions` that are being consumed; `None` if there are none. The caller ends
    /// their assignments, and then calls [`Partitions::begin_restart`].
    pub(crate) fn plan_restart(
        &self,
        cluster: &mut impl Cluster,
        cx: &Context,
        partitions: &[TopicPartition],
        is_recreated: bool,
        now: Timestamp,
    ) -> Option<Restore> {
        let mut truncations = HashMap::new();
        for partition in partitions {
            let offset = cluster.take_truncation(partition);
            let offset = if is_recreated { Some(0) } else { offset };
            truncations.extend(offset.map(|offset| (partition.clone(), offset)));
        }
        let restoring = self.restoring();
        let mut running = cx.slots.with_slots(partitions);
        running.retain(|(slot, partition)| {
            !restoring.contains(partition) && cx.slots.epoch(*slot).is_some()
        });
        (!running.is_empty()).then(|| Restore {
            truncations,
            ..Restore::new(running, now)
        })
    }

    /// Pauses partitions that another client commits to, until they are revoked. Their assignments have ended.
    pub(crate) fn pause_contested(
        &mut self,
        cluster: &mut impl Cluster,
        partitions: Vec<SlottedPartition>,
        now: Timestamp,
    ) {
        warn_on_error(cluster.pause(&without_slots(&partitions)));
        self.restores.deferred.push(Restore {
            request: Request::Contested,
            last_error: Some(ClientError::foreign_commit()),
            ..Restore::new(partitions, now)
        });
    }

    /// Pauses partitions whose assignments have ended for a restart, until their start offsets are known.
    pub(crate) fn begin_restart(
        &mut self,
        core: &EngineCore,
        cluster: &mut impl Cluster,
        mut restore: Restore,
    ) {
        warn_on_error(cluster.pause(&without_slots(&restore.partitions)));
        // The commit in flight may include these partitions and be stored after their offsets are read. They would then start
        // from the previous commit, and their next commit would move the offset backwards.
        restore.request = Request::After(core.commit_in_flight());
        self.restores.deferred.push(restore);
    }
}
