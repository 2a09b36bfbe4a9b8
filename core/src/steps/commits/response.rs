//! Applies a commit's response, partition by partition.
//!
//! A large commit is split into requests that can fail separately, and an ACL or the metadata limit can reject single
//! partitions.

use super::CommitHandler;
use crate::base::{
    Action, CommitAnswer, CommitFinished, Gate, PartitionAnswer, StopCause, Timestamp,
};
use crate::state::partition::Phase;

impl<P, G: Gate<P>> CommitHandler<'_, P, G> {
    /// Applies the response for one partition. Returns false if it belongs to an assignment that has ended.
    pub(crate) fn apply_response(&mut self, response: &PartitionAnswer, now: Timestamp) -> bool {
        let partition = &mut self.partitions[response.slot.index()];
        if partition.phase == Phase::Vacant || partition.epoch != response.epoch {
            return false;
        }
        let latest = partition.version();
        let state = &mut partition.committed;
        state.apply_response(response.answer, latest, self.config, now);
        let is_final = state.is_stored_commit_known();
        partition.ledger.apply_response(response.answer, is_final);
        partition.rider.apply_response(response.answer);
        self.record_stored(response);
        let is_stored = response.answer == CommitAnswer::Stored;
        if is_stored && response.stripped {
            self.counters.maps_stripped += 1;
        }
        let is_too_large = response.answer == CommitAnswer::TooLarge;
        let cap_learned = is_too_large && self.commits.lower_metadata_limit(response);
        self.counters.caps_learned += u64::from(cap_learned);
        self.schedule_next(response, now);
        true
    }

    /// Records which offset and rider the broker now has, and informs the gate.
    fn record_stored(&mut self, response: &PartitionAnswer) {
        let is_stored = response.answer == CommitAnswer::Stored;
        let has_rider = is_stored || response.answer == CommitAnswer::Unchanged;
        self.gate.rider_answered(response.slot, has_rider);
        if is_stored {
            let partition = &mut self.partitions[response.slot.index()];
            let base = partition.committed.planned_base();
            partition.committed_offset = Some(base);
            let planned_at = partition.committed.planned_at();
            partition.keep_alive_state.record_stored(planned_at);
            self.gate.committed(response.slot, base);
        }
        if has_rider {
            self.commits.clear_pending_commit(response.slot);
        }
    }

    /// Schedules the next commit if the partition still has something to commit.
    fn schedule_next(&mut self, response: &PartitionAnswer, now: Timestamp) {
        if !self.needs_commit(response.slot) {
            return;
        }
        let partition = &self.partitions[response.slot.index()];
        let awaited_at = partition
            .ledger
            .is_awaited()
            .then_some(partition.committed.not_before());
        match partition
            .committed
            .retry_commit_at(response.answer)
            .or(awaited_at)
        {
            Some(at) => self.commits.schedule_commit_at(at.max(now)),
            None => self.commits.mark_changed(),
        }
    }

    /// Repairs a partially stored commit, which may contain an effect without its cause, by resending the rest at once.
    /// If the rest would be rejected again, the member stops.
    pub(crate) fn repair_partial_commit(&mut self, finished: &CommitFinished, now: Timestamp) {
        for response in &finished.partitions {
            let partition = &mut self.partitions[response.slot.index()];
            if !partition.is_current(response.epoch) {
                continue;
            }
            match response.answer {
                CommitAnswer::Stored | CommitAnswer::Unchanged => {}
                CommitAnswer::Repeat | CommitAnswer::TooLarge | CommitAnswer::Unknown => {
                    partition.committed.wait_until(now);
                    self.commits.schedule_commit_at(now);
                }
                CommitAnswer::Superseded | CommitAnswer::MemberLost | CommitAnswer::Denied => {
                    let slot = response.slot;
                    self.actions
                        .push_back(Action::Stop(StopCause::CutTorn { slot }));
                }
            }
        }
    }
}
