//! The partitions that this member owns, shared with the threads that commit and write.

mod overdue;
mod sent;
mod supplied;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyway_causal::sections_of;
use keyway_core::{Epoch, PartitionPlan, PartitionSlot, TaskRef, Timestamp};
use keyway_rider::Rider;
use keyway_rider::descriptor::StateDescriptor;

use self::overdue::OverdueWarningLogged;
use self::sent::SentCommits;
use self::supplied::SuppliedRider;
use crate::api::errors::stop::StopReason;
use crate::api::rider::RiderContext;
use crate::kafka::{ClientError, CommitOffset, TopicPartition};

/// One assignment of one partition.
pub(crate) type AssignmentId = (PartitionSlot, Epoch);

/// A committed offset with its leader epoch and metadata, exactly as the broker stores them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredCommit {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) metadata: String,
}

/// The assignments for which this member may commit and write. An assignment stays here until just before its partition
/// is unassigned, which is after its records stop being dispatched.
#[derive(Debug, Default)]
pub(crate) struct OwnedPartitions {
    assignments: Mutex<HashMap<PartitionSlot, Assignment>>,
    warned: OverdueWarningLogged,
    /// When the latest commit that the coordinator accepted was sent, in nanoseconds; 0 before the first.
    proved_at: AtomicU64,
    /// True if the broker returns other metadata than was committed.
    alters_metadata: AtomicBool,
    write_cancellations: AtomicU64,
    /// The bytes of the largest application's rider that was restored or offered to a commit.
    largest_rider: AtomicUsize,
    /// Why a rider state could not be encoded, until the member takes it with that commit's response.
    encode_error: Mutex<Option<StopReason>>,
    /// The commits that were stored without their hole map and rider, until the member takes them with their response.
    omissions: Mutex<Vec<(TopicPartition, i64)>>,
}

#[derive(Debug)]
struct Assignment {
    epoch: Epoch,
    /// False once its outputs and dead letters are cancelled. Transactions ignore this, since the coordinator fences them.
    may_write: bool,
    /// The rider stored with the committed offset.
    rider: Rider,
    supplied: SuppliedRider,
    /// What the rider state adds to the rider, until the member takes that with the commit's response.
    state_bytes: Option<usize>,
    /// The context with which the rider state was encoded, for as long.
    state_context: Option<RiderContext>,
    /// `None` until the group has a commit for this log.
    stored: Option<StoredCommit>,
    sent: SentCommits,
    /// The error of the latest commit, if it was not stored.
    commit_error: Option<ClientError>,
}

impl OwnedPartitions {
    fn lock(&self) -> MutexGuard<'_, HashMap<PartitionSlot, Assignment>> {
        match self.assignments.lock() {
            Ok(assignments) => assignments,
            Err(poisoned) => poisoned.into_inner(),
        }
    }

    pub(crate) fn encode_error(&self) -> MutexGuard<'_, Option<StopReason>> {
        self.encode_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record_omission(&self, commit: &CommitOffset<'_>) {
        let mut omissions = self
            .omissions
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        omissions.push((commit.tp.clone(), commit.offset));
    }

    pub(crate) fn take_omissions(&self) -> Vec<(TopicPartition, i64)> {
        std::mem::take(
            &mut self
                .omissions
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    pub(crate) fn add(
        &self,
        slot: PartitionSlot,
        epoch: Epoch,
        rider: Rider,
        stored: Option<StoredCommit>,
    ) {
        let application = sections_of(&rider).application;
        self.record_rider_size(application.bytes());
        let assignment = Assignment {
            epoch,
            may_write: true,
            supplied: SuppliedRider::restored(application),
            state_bytes: None,
            state_context: None,
            rider,
            sent: SentCommits::restored(stored.as_ref()),
            stored,
            commit_error: None,
        };
        self.lock().insert(slot, assignment);
    }

    pub(crate) fn record_rider_size(&self, rider: Option<&[u8]>) {
        let bytes = rider.map_or(0, <[u8]>::len);
        self.largest_rider.fetch_max(bytes, Ordering::Relaxed);
    }

    pub(crate) fn largest_rider(&self) -> usize {
        self.largest_rider.load(Ordering::Relaxed)
    }

    /// Returns true if this member still has the assignment in which the record was received.
    pub(crate) fn holds(&self, at: &TaskRef) -> bool {
        holds(&self.lock(), at.slot, at.epoch)
    }

    /// Returns true if the record's outputs or dead letter may still be produced.
    pub(crate) fn may_write(&self, at: &TaskRef) -> bool {
        self.with_assignment((at.slot, at.epoch), |it| it.may_write) == Some(true)
    }

    /// Makes the writer drop the partition's outputs and dead letters for the rest of its assignment.
    pub(crate) fn cancel_writes(&self, slot: PartitionSlot) {
        if let Some(assignment) = self.lock().get_mut(&slot).filter(|it| it.may_write) {
            assignment.may_write = false;
            // Relaxed: the writer takes the lock after it has seen the new number.
            self.write_cancellations.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of assignments whose writes were cancelled so far.
    pub(crate) fn write_cancellations(&self) -> u64 {
        self.write_cancellations.load(Ordering::Relaxed)
    }

    pub(crate) fn remove(&self, slot: PartitionSlot) {
        self.cancel_writes(slot);
        self.lock().remove(&slot);
    }

    pub(crate) fn owns_all<'a>(&self, partitions: impl Iterator<Item = &'a PartitionPlan>) -> bool {
        self.owns_each(partitions.map(|part| (part.slot, part.epoch)))
    }

    /// Returns true if this member still has each of these assignments.
    pub(crate) fn owns_each(&self, wanted: impl IntoIterator<Item = AssignmentId>) -> bool {
        let assignments = self.lock();
        let mut wanted = wanted.into_iter();
        wanted.all(|(slot, epoch)| holds(&assignments, slot, epoch))
    }

    /// Returns the partition's latest acknowledged commit, or the one that it was restored from.
    pub(crate) fn stored(&self, slot: PartitionSlot, epoch: Epoch) -> Option<StoredCommit> {
        self.with_assignment((slot, epoch), |it| it.stored.clone())?
    }

    /// Calls `visit` with an assignment, unless it has ended.
    fn with_assignment<T>(
        &self,
        (slot, epoch): AssignmentId,
        visit: impl FnOnce(&mut Assignment) -> T,
    ) -> Option<T> {
        let mut assignments = self.lock();
        assignments
            .get_mut(&slot)
            .filter(|it| it.epoch == epoch)
            .map(visit)
    }

    /// Records that the coordinator itself has accepted offsets which this member sent at `sent_at`.
    pub(crate) fn prove_membership(&self, sent_at: Timestamp) {
        // Relaxed: the member reads this after the commit's result has passed through its inbox.
        self.proved_at
            .fetch_max(sent_at.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn membership_proved_at(&self) -> Option<Timestamp> {
        let nanos = self.proved_at.load(Ordering::Relaxed);
        (nanos > 0).then(|| Timestamp::from_nanos(nanos))
    }

    /// Returns the partition's last committed rider.
    pub(crate) fn rider(&self, slot: PartitionSlot, epoch: Epoch) -> Option<Rider> {
        self.with_assignment((slot, epoch), |it| it.rider.clone())
    }

    pub(crate) fn record_state_bytes(&self, assignment: AssignmentId, bytes: usize) {
        self.with_assignment(assignment, |it| it.state_bytes = Some(bytes));
    }

    pub(crate) fn take_state_bytes(&self, assignment: AssignmentId) -> Option<usize> {
        self.with_assignment(assignment, |it| it.state_bytes.take())?
    }

    pub(crate) fn record_state_context(&self, assignment: AssignmentId, context: RiderContext) {
        self.with_assignment(assignment, |it| it.state_context = Some(context));
    }

    pub(crate) fn take_state_context(&self, assignment: AssignmentId) -> Option<RiderContext> {
        self.with_assignment(assignment, |it| it.state_context.take())?
    }

    /// Returns true if the partition's last committed descriptor lists the group's topics.
    pub(crate) fn has_topic_list(&self, slot: PartitionSlot) -> bool {
        let assignments = self.lock();
        let assignment = assignments.get(&slot);
        assignment.is_some_and(|it| StateDescriptor::of(&it.rider).has_topic_list())
    }

    /// Returns the length of the partition's last committed offset metadata.
    pub(crate) fn metadata_chars(&self, slot: PartitionSlot) -> usize {
        let assignments = self.lock();
        let stored = assignments.get(&slot).and_then(|it| it.stored.as_ref());
        stored.map_or(0, |it| it.metadata.chars().count())
    }

    /// Like [`Self::metadata_chars`], in bytes.
    pub(crate) fn metadata_bytes(&self, slot: PartitionSlot) -> usize {
        let assignments = self.lock();
        let stored = assignments.get(&slot).and_then(|it| it.stored.as_ref());
        stored.map_or(0, |it| it.metadata.len())
    }

    /// Records a commit that is about to be sent.
    pub(crate) fn record_sent(&self, part: &PartitionPlan, metadata: &str) {
        self.with_assignment((part.slot, part.epoch), |it| {
            it.sent.on_sent(part.progress.committed().get(), metadata);
        });
    }

    /// From now on, only offsets tell whether a commit is another client's.
    pub(crate) fn distrust_metadata(&self) {
        self.alters_metadata.store(true, Ordering::Relaxed);
    }

    /// Returns true if this commit of the group is another client's, and newer than the assignment's own.
    pub(crate) fn is_foreign(
        &self,
        (slot, epoch): AssignmentId,
        offset: i64,
        metadata: &[u8],
    ) -> bool {
        let metadata = if self.alters_metadata.load(Ordering::Relaxed) {
            &[]
        } else {
            metadata
        };
        match self.lock().get(&slot).filter(|it| it.epoch == epoch) {
            Some(Assignment {
                stored: Some(stored),
                sent,
                ..
            }) => sent.is_foreign(stored, offset, metadata),
            _ => false,
        }
    }

    pub(crate) fn record_stored(
        &self,
        part: &PartitionPlan,
        rider: &Rider,
        commit: &CommitOffset<'_>,
    ) {
        self.with_assignment((part.slot, part.epoch), |assignment| {
            assignment.commit_error = None;
            assignment.sent.on_acknowledged();
            assignment.stored = Some(StoredCommit {
                offset: commit.offset,
                leader_epoch: commit.leader_epoch,
                metadata: commit.metadata.to_owned(),
            });
            if assignment.rider != *rider {
                assignment.rider = rider.clone();
            }
        });
    }

    /// Records the error of a commit that was not stored, if known.
    pub(crate) fn record_commit_error(
        &self,
        slot: PartitionSlot,
        epoch: Epoch,
        error: Option<ClientError>,
    ) {
        if error.is_some() {
            self.with_assignment((slot, epoch), |it| it.commit_error = error);
        }
    }

    /// Returns the latest commit error of any partition.
    pub(crate) fn any_commit_error(&self) -> Option<ClientError> {
        let assignments = self.lock();
        let failed = assignments
            .iter()
            .filter(|(_, it)| it.commit_error.is_some());
        failed
            .min_by_key(|(slot, _)| **slot)?
            .1
            .commit_error
            .clone()
    }

    /// Returns the error of the partition's latest commit, if it was not stored.
    fn commit_error(&self, slot: PartitionSlot) -> Option<ClientError> {
        self.lock().get(&slot)?.commit_error.clone()
    }
}

fn holds(
    assignments: &HashMap<PartitionSlot, Assignment>,
    slot: PartitionSlot,
    epoch: Epoch,
) -> bool {
    let its = assignments.get(&slot);
    its.is_some_and(|assignment| assignment.epoch == epoch)
}
