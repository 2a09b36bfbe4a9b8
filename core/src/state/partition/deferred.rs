//! A partition's progress, which its tracker and its deferred keys hold together.

use keyway_offsets::{Offset, Progress};

use super::Partition;
use crate::base::{DeferredStatus, LaneId, Mutant, TaskRef, mutated};
use crate::parts::deferred_keys::key::DeferredKey;
use crate::state::lanes::Lane;
use crate::state::lanes::failures::Failure;

impl<P> Partition<P> {
    /// Returns the hole map and the key offsets of all finished records, committed or not.
    pub(crate) fn progress(&self) -> Progress {
        let (map, position) = (self.tracker.snapshot(), self.tracker.next());
        self.deferred.progress(map, position, std::iter::empty())
    }

    /// Returns true if a lane's record is complete or staged.
    pub(crate) fn is_finished(&self, lane: LaneId, offset: Offset) -> bool {
        match self.deferred.get(lane).filter(|key| key.owns(offset)) {
            Some(key) => !key.is_unfinished(offset),
            None => self.tracker.is_complete(offset),
        }
    }

    /// Returns the failure of the lane's first record that has one and is not complete.
    pub(crate) fn first_failure<'l>(&self, lane: &'l Lane<P>) -> Option<&'l Failure> {
        let mut failures = lane.failures.iter();
        failures.find(|failure| !self.is_finished(lane.id, failure.offset))
    }

    /// Marks a record as complete or staged, in its deferred key or else in the tracker.
    #[inline]
    pub(crate) fn finish(&mut self, lane: &Lane<P>, at: &TaskRef, is_staged: bool) {
        let Some(key) = self
            .deferred
            .get_mut(lane.id)
            .filter(|key| key.owns(at.offset))
        else {
            self.tracker.complete(at.offset);
            return;
        };
        // A record that is skipped or dead-lettered after a failure does not show that its key has recovered.
        let mut failures = lane.failures.iter();
        let has_failed =
            failures.any(|failure| (failure.offset, failure.attempt) == (at.offset, at.attempt));
        key.finish(at.offset, is_staged, !has_failed);
        self.deferred.version += 1;
        self.deferred.reads.may_be_due = true;
        if !mutated(Mutant::CompletionDoesNotExtendMap) {
            self.tracker.extend_to(at.offset);
        }
    }

    /// Returns true once the group consumer has passed every offset that the restored commit covers.
    pub(crate) fn has_passed_restored_map(&self) -> bool {
        self.tracker.next().get() >= self.deferred.restored.end
    }

    /// Returns the status of the deferred keys, if there are any.
    pub(crate) fn deferred_status(&self, max_keys: usize) -> Option<DeferredStatus> {
        let keys = &self.deferred;
        (!keys.is_empty()).then(|| DeferredStatus {
            keys: keys.len(),
            max_keys,
            buffered: keys.iter().map(|key| key.load().records).sum(),
            unread: keys.iter().map(DeferredKey::unread_records).sum(),
            oldest_timestamp: keys.timestamps().min(),
            map: self.tracker.snapshot(),
        })
    }
}
