//! Assigned partitions that wait for where they start, which the restorer finds out (`jobs/restore/`).
//!
//! ```text
//!   an assignment --> ask --> answers --> begin_assignment --> Cluster::assign
//!                                |
//!                                '-- none yet for some: assigned all the same, but paused
//!                                      |
//!   restore_anew --> end, pause -------+--> late --> ask, answer --> begin_assignment --> Cluster::seek, resume
//! ```

use std::collections::HashMap;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway_core::{PartitionSlot, PlanId, Timestamp};

use super::assignments::{Named, names};
use super::{Member, log_refusal};
use crate::cluster::Cluster;
use crate::jobs::restore::{self, FIRST_LOOK, Found, RestoreAnswer, RestoreJob};
use crate::kafka::{ClientError, Start, TopicPartition};
use crate::runbook;

/// All partitions whose start is not known yet.
#[derive(Default)]
pub(super) struct Restores {
    /// The partitions of an assignment that the cluster waits to have answered.
    assigning: Option<Restore>,
    /// Partitions that are assigned, and paused until their start is known.
    late: Vec<Restore>,
    last_job: u64,
}

/// Partitions that the restorer is asked for together.
struct Restore {
    /// The id of the question; `None` before it is asked.
    job: Option<u64>,
    /// The commit that has to be answered before the question.
    behind: Option<PlanId>,
    /// The offset from which the log of a partition was replaced, for some.
    cuts: HashMap<TopicPartition, i64>,
    cancelled: Arc<AtomicBool>,
    partitions: Vec<Named>,
    since: Timestamp,
    /// The reason why the latest question had no answer.
    failure: Option<ClientError>,
}

impl Restore {
    fn of(partitions: Vec<Named>, now: Timestamp) -> Self {
        Self {
            job: None,
            behind: None,
            cuts: HashMap::new(),
            cancelled: Arc::default(),
            partitions,
            since: now,
            failure: None,
        }
    }

    fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }
}

impl Restores {
    fn all(&self) -> impl Iterator<Item = &Restore> {
        self.assigning.iter().chain(&self.late)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    /// Returns true while the cluster waits for the answer to an assignment.
    pub(super) fn is_assigning(&self) -> bool {
        self.assigning.is_some()
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        let restores = self.all();
        restores
            .flat_map(|restore| names(&restore.partitions))
            .collect()
    }

    /// Returns how long the first of them has waited.
    pub(super) fn lasting(&self, now: Timestamp) -> Option<Duration> {
        let since = self.all().map(|restore| restore.since).min();
        since.map(|since| now.since(since))
    }

    /// Returns why the latest question about one of them had no answer.
    pub(super) fn failure(&self) -> Option<&ClientError> {
        self.all().find_map(|restore| restore.failure.as_ref())
    }

    fn note_failure(&mut self, job: u64, failure: Option<ClientError>) {
        let mut restores = self.assigning.iter_mut().chain(&mut self.late);
        if let Some(restore) = restores.find(|restore| restore.job == Some(job)) {
            restore.failure = failure;
        }
    }

    /// Takes a late partition out, which this job was to answer.
    fn take_late(&mut self, job: u64, slot: PartitionSlot) -> Option<TopicPartition> {
        let late = self.late.iter().find(|late| late.job == Some(job))?;
        let (_, name) = late.partitions.iter().find(|(its, _)| *its == slot)?;
        let name = name.clone();
        self.forget(slot);
        Some(name)
    }

    /// Forgets a late partition.
    pub(super) fn forget(&mut self, slot: PartitionSlot) {
        for late in &mut self.late {
            late.partitions.retain(|(waiting, _)| *waiting != slot);
            if late.partitions.is_empty() {
                late.cancel();
            }
        }
        self.late.retain(|late| !late.partitions.is_empty());
    }

    /// Breaks off the restore of the assignment under way.
    pub(super) fn cancel_assigning(&mut self) {
        if let Some(restore) = self.assigning.take() {
            restore.cancel();
        }
    }

    pub(super) fn cancel_late(&mut self) {
        for late in std::mem::take(&mut self.late) {
            late.cancel();
        }
    }
}

impl<C: Cluster> Member<C> {
    /// Finds out where newly assigned partitions start. [`Cluster::assign`] follows.
    pub(super) fn restore(&mut self, partitions: Vec<Named>, now: Timestamp) {
        // A commit of the former membership is not waited for here. The coordinator refuses it, unless librdkafka has kept it
        // back until now; for that one the restorer waits.
        let mut restore = Restore::of(partitions, now);
        self.ask_restorer(&mut restore);
        self.state.restores.assigning = Some(restore);
    }

    fn ask_restorer(&mut self, restore: &mut Restore) {
        self.state.restores.last_job += 1;
        let id = self.state.restores.last_job;
        restore.job = Some(id);
        let job = restore::Assigned {
            id,
            partitions: restore.partitions.clone(),
            cuts: restore.cuts.clone(),
            cancelled: Arc::clone(&restore.cancelled),
        };
        self.cluster.restore(RestoreJob::Place(job));
        self.want_group(id);
    }

    /// Asks for late partitions, once the commit is answered that was under way when their assignment ended.
    pub(super) fn ask_for_late(&mut self) {
        let under_way = self.core.commit_in_flight();
        let is_due = |late: &&mut Restore| {
            late.job.is_none() && (late.behind.is_none() || late.behind != under_way)
        };
        let mut late = std::mem::take(&mut self.state.restores.late);
        for restore in late.iter_mut().filter(is_due) {
            self.ask_restorer(restore);
        }
        self.state.restores.late = late;
    }

    /// Takes an answer of the restorer. It may name only some of the partitions that were asked for.
    pub(super) fn take_restored(&mut self, answer: RestoreAnswer, now: Timestamp) {
        if answer.id == FIRST_LOOK {
            return self.take_first_look(answer.failure, now);
        }
        let failure = answer.failure.clone();
        self.state.restores.note_failure(answer.id, failure);
        if answer.restored.is_empty() {
            return;
        }
        let Some(answer) = self.withhold(answer) else {
            return;
        };
        let mut found = Vec::with_capacity(answer.restored.len());
        for (slot, restored) in answer.restored {
            match restored {
                Ok(restored) => found.push((slot, restored)),
                Err(reason) => self.stop_because(reason, now),
            }
        }
        let is_its = |restore: &mut Restore| restore.job == Some(answer.id);
        match self.state.restores.assigning.take_if(is_its) {
            Some(restore) => self.finish_assigning(restore, &found, now),
            None => self.finish_late(answer.id, &found, now),
        }
    }

    /// Answers the assignment under way: with all its partitions, since an eager protocol takes one list.
    fn finish_assigning(
        &mut self,
        mut restore: Restore,
        found: &[(PartitionSlot, Found)],
        now: Timestamp,
    ) {
        let mut starts = Vec::with_capacity(restore.partitions.len());
        for (slot, name) in std::mem::take(&mut restore.partitions) {
            match found.iter().find(|(restored, _)| *restored == slot) {
                Some((_, found)) => starts.push(self.begin_assignment(slot, &name, found, now)),
                None => restore.partitions.push((slot, name)),
            }
        }
        if self.is_stopping() {
            // Nothing of these partitions was started, so they can be given back as they are.
            restore.cancel();
        }
        // Paused before anything of them is delivered. If it were, it would be dropped: they have no epoch.
        let late = names(&restore.partitions);
        starts.extend(late.iter().map(|name| Start {
            tp: name.clone(),
            offset: 0,
            claim: None,
        }));
        log_refusal(self.cluster.assign(&starts));
        self.state.rebalancing.settle();
        self.state.progress.assigned(now);
        if !late.is_empty() {
            tracing::warn!(
                partitions = ?late,
                runbook = runbook::RESTORING,
                "the committed offsets of these partitions are not known yet: they start when they are"
            );
            log_refusal(self.cluster.pause(&late));
            self.state.restores.late.push(restore);
        }
        if self.is_stopping() {
            let all: Vec<_> = starts.into_iter().map(|start| start.tp).collect();
            log_refusal(self.cluster.pause(&all));
        }
    }

    fn finish_late(&mut self, job: u64, found: &[(PartitionSlot, Found)], now: Timestamp) {
        for (slot, found) in found {
            let Some(name) = self.state.restores.take_late(job, *slot) else {
                continue;
            };
            let start = self.begin_assignment(*slot, &name, found, now);
            log_refusal(self.cluster.seek(slice::from_ref(&start)));
            if !self.is_stopping() {
                log_refusal(self.cluster.resume(&[name]));
            }
        }
    }

    /// Ends assignments and begins them anew from the group's commits, while the partitions stay with this member.
    /// Complete records without a commit run again.
    ///
    /// The reason may be a position that is not in the log, a log that was cut off, a topic that was made anew
    /// (`new_life`), or causal delivery.
    pub(super) fn restore_anew(
        &mut self,
        partitions: &[TopicPartition],
        new_life: bool,
        now: Timestamp,
    ) {
        if self.is_stopping() {
            return;
        }
        let mut cuts = HashMap::new();
        for name in partitions {
            let cut = self.cluster.take_cut(name);
            let cut = if new_life { Some(0) } else { cut };
            cuts.extend(cut.map(|cut| (name.clone(), cut)));
        }
        let restoring = self.state.restores.partitions();
        let mut partitions = self.known(partitions);
        partitions
            .retain(|(slot, name)| !restoring.contains(name) && self.slots.epoch(*slot).is_some());
        if partitions.is_empty() {
            return;
        }
        let is_clean = self.end_assignments(&partitions);
        log_refusal(self.cluster.pause(&names(&partitions)));
        self.state.restores.late.push(Restore {
            // It may name these partitions and be stored only after the question. They would begin from the commit before it,
            // and their next commit would go back behind it.
            behind: self.core.commit_in_flight(),
            cuts,
            ..Restore::of(partitions, now)
        });
        self.ask_for_late();
        if !is_clean {
            self.demote_rest(now);
        }
    }
}
