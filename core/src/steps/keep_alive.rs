//! Plans [keep-alive commits](crate::parts::commits::keep_alive) and applies their results.

use std::collections::VecDeque;

use crate::base::{Action, CommitAnswer, KeepAlive, Mutant, PartitionSlot, Timestamp, mutated};
use crate::parts::commits::keep_alive::{KeepAliveState, KeepAlives};
use crate::parts::commits::schedule::Commits;
use crate::state::partition::{Partition, Phase};

/// A failed keep-alive is retried after the interval divided by this number. Ordinary commits can be sent between the
/// retries.
const RETRIES_PER_INTERVAL: u32 = 10;

impl<P> Partition<P> {
    /// Returns true if the partition's last commit is known to be stored on the broker, so that this member may send it
    /// again.
    fn can_keep_alive(&self) -> bool {
        let is_stored_commit_known =
            self.committed.is_stored_commit_known() || mutated(Mutant::KeepAliveWhileAmbiguous);
        // The outputs of a call that ends late in a long revoke need the lease too. An ordered stream's unacknowledged records
        // count as outputs in flight.
        let is_awaited = self.in_flight > 0 || self.outputs_in_flight > 0;
        let is_running =
            self.phase == Phase::Assigned || (self.phase == Phase::Revoking && is_awaited);
        is_running
            && self.committed_offset.is_some()
            && is_stored_commit_known
            && !self.committed.is_denied()
    }
}

/// Handler that plans keep-alive commits and applies their results.
pub(crate) struct KeepAliveHandler<'a, P> {
    pub(crate) keep_alives: &'a mut KeepAlives,
    pub(crate) commits: &'a mut Commits,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) actions: &'a mut VecDeque<Action<P>>,
}

impl<P> KeepAliveHandler<'_, P> {
    /// Plans a keep-alive commit of the partitions that are due, or of any single partition if the membership lease
    /// needs renewal.
    pub(crate) fn plan_due_keep_alive(&mut self, renewal_due_at: Timestamp, now: Timestamp) {
        let Some(interval) = self.keep_alives.interval else {
            return;
        };
        let due_at =
            |(_, keep_alive_state): &(_, KeepAliveState)| keep_alive_state.due_at(interval);
        let candidates = self.keep_alive_candidates();
        let first = candidates.iter().map(due_at).min();
        let chosen: Vec<_> = if first.is_some_and(|first| first <= now) {
            // Include the partitions that are due soon, so that they stay batched instead of needing one request each.
            let soon = now.after(interval / 2);
            let due = candidates
                .into_iter()
                .filter(|candidate| due_at(candidate) <= soon);
            due.collect()
        } else if now >= renewal_due_at {
            // A commit of any one partition proves the membership. Rotate through the partitions, in case the broker
            // rejects one of them.
            let identified = candidates
                .into_iter()
                .filter(|(_, state)| state.has_topic_id);
            identified.min_by_key(due_at).into_iter().collect()
        } else {
            Vec::new()
        };
        // A partition may become eligible for keep-alives without any event, so check all partitions at least once per
        // interval.
        self.keep_alives.next_at = first.unwrap_or(Timestamp::NEVER).min(now.after(interval));
        self.keep_alives.not_before = now.after(interval / RETRIES_PER_INTERVAL);
        self.plan_keep_alive(&chosen, now);
    }

    /// Plans the final keep-alive at shutdown, at most once.
    pub(crate) fn plan_final_keep_alive(&mut self, now: Timestamp) {
        let Some(interval) = self.keep_alives.interval else {
            return;
        };
        if self.commits.in_flight().is_some() || self.keep_alives.is_final_planned {
            return;
        }
        self.keep_alives.is_final_planned = true;
        let just_now = now.before(interval / RETRIES_PER_INTERVAL);
        let mut stale = self.keep_alive_candidates();
        stale.retain(|(_, state)| state.has_topic_id && state.refreshed_at < Some(just_now));
        self.plan_keep_alive(&stale, now);
    }

    /// Applies the results of a keep-alive. Returns false if it is not the plan in flight.
    pub(crate) fn finish(
        &mut self,
        keep_alive: &KeepAlive,
        results: &[CommitAnswer],
        now: Timestamp,
    ) -> bool {
        if !self.commits.end(keep_alive.id) {
            return false;
        }
        for (&(slot, epoch), &result) in keep_alive.partitions.iter().zip(results) {
            let partition = &mut self.partitions[slot.index()];
            if partition.phase == Phase::Vacant || partition.epoch != epoch {
                continue;
            }
            partition.committed.record_keep_alive(result);
            let keep_alive_state = &mut partition.keep_alive_state;
            keep_alive_state.is_in_flight = false;
            // An error that only an operator can fix is retried at the regular interval, not after the short backoff.
            let is_final = matches!(
                result,
                CommitAnswer::Stored | CommitAnswer::Denied | CommitAnswer::TooLarge
            );
            if is_final || !keep_alive_state.has_topic_id {
                keep_alive_state.refreshed_at = Some(self.keep_alives.planned_at);
            }
        }
        let interval = self.keep_alives.interval.unwrap_or_default();
        self.keep_alives.not_before = now.after(interval / RETRIES_PER_INTERVAL);
        true
    }

    fn keep_alive_candidates(&self) -> Vec<(PartitionSlot, KeepAliveState)> {
        let partitions = PartitionSlot::range(self.partitions.len()).zip(&*self.partitions);
        let candidates = partitions.filter(|(_, partition)| partition.can_keep_alive());
        candidates
            .map(|(slot, partition)| (slot, partition.keep_alive_state))
            .collect()
    }

    fn plan_keep_alive(&mut self, chosen: &[(PartitionSlot, KeepAliveState)], now: Timestamp) {
        if chosen.is_empty() {
            return;
        }
        let id = self.commits.begin(chosen.iter().map(|(slot, _)| *slot));
        let begin = |(slot, _): &(PartitionSlot, _)| {
            let partition = &mut self.partitions[slot.index()];
            partition.keep_alive_state.is_in_flight = true;
            (*slot, partition.epoch)
        };
        let partitions = chosen.iter().map(begin).collect();
        self.keep_alives.planned_at = now;
        self.actions
            .push_back(Action::KeepAlive(KeepAlive { id, partitions }));
    }
}
