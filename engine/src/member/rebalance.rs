//! Rebalances: events of the cluster that are worked through one after the other, while everything else goes on.
//!
//! ```text
//!   Assign --> restore (restores.rs) ------------------------------------> begin_assignment --> Cluster::assign
//!   Revoke --> start nothing more --> wait for what runs --> last commit --> end_assignments --> Cluster::unassign
//!   Lost   ----------------------------------------------------------------> end_assignments --> Cluster::unassign
//! ```
//!
//! Until its event is answered, librdkafka delivers nothing of the partitions that it names, and tells of no other rebalance.

use std::collections::VecDeque;
use std::time::Duration;

use keyway_core::{CommitReason, Timestamp};

use super::assignments::{Named, names};
use super::{Member, log_refusal};
use crate::cluster::Cluster;
use crate::kafka::{SourceEvent, TopicPartition};
use crate::metrics;
use crate::panics::guarded;
use crate::runbook;

/// The rebalance under way, and those behind it.
#[derive(Default)]
pub(super) struct Rebalancing {
    waiting: VecDeque<SourceEvent>,
    revoking: Option<Revoking>,
    settled: bool,
}

/// Partitions that are about to leave this member.
struct Revoking {
    partitions: Vec<Named>,
    since: Timestamp,
    /// The end of the wait for running handlers. The commit that follows has as long again.
    deadline: Timestamp,
}

impl Rebalancing {
    /// Returns the moments at which a revoke stops waiting: for what runs, and for the commit behind it.
    pub(super) fn deadlines(&self, revoke_wait: Duration) -> impl Iterator<Item = Timestamp> {
        let deadlines = move |revoking: &Revoking| {
            let deadline = revoking.deadline;
            [deadline, deadline.after(revoke_wait)]
        };
        self.revoking.iter().flat_map(deadlines)
    }

    /// Notes that the group has given this member all that it is to have.
    pub(super) fn settle(&mut self) {
        self.settled = true;
    }

    /// Returns true if the group has given this member all that it is to have, which may be nothing.
    pub(super) fn is_settled(&self) -> bool {
        self.settled
    }
}

impl<C: Cluster> Member<C> {
    /// Returns true while partitions are on their way to this member, or from it.
    pub(crate) fn is_rebalancing(&self) -> bool {
        let rebalancing = &self.state.rebalancing;
        rebalancing.revoking.is_some()
            || !rebalancing.waiting.is_empty()
            || !self.state.restores.is_empty()
    }

    pub(super) fn take_rebalance(&mut self, event: SourceEvent, now: Timestamp) {
        if matches!(event, SourceEvent::Lost(_)) {
            // The rebalance under way belongs to a membership that is over.
            self.break_off();
        }
        self.state.rebalancing.waiting.push_back(event);
        self.progress_rebalance(now);
    }

    fn break_off(&mut self) {
        self.state.restores.cancel_assigning();
        if let Some(revoking) = self.state.rebalancing.revoking.take() {
            self.end_assignments(&revoking.partitions);
        }
    }

    /// Goes on with rebalances, as far as nothing has to be waited for.
    pub(super) fn progress_rebalance(&mut self, now: Timestamp) {
        while !self.state.restores.is_assigning() {
            if let Some(revoking) = self.state.rebalancing.revoking.take() {
                if !self.revoke_is_over(&revoking, now) {
                    self.state.rebalancing.revoking = Some(revoking);
                    return;
                }
                self.finish_revoke(&revoking.partitions, now);
                let took = now.since(revoking.since);
                metrics::sample(metrics::REVOKE_DURATION, took.as_secs_f64());
            } else if let Some(event) = self.state.rebalancing.waiting.pop_front() {
                self.begin_rebalance(event, now);
            } else {
                return;
            }
        }
    }

    fn begin_rebalance(&mut self, event: SourceEvent, now: Timestamp) {
        match event {
            SourceEvent::Assign(partitions) if self.is_stopping() => {
                tracing::debug!(
                    ?partitions,
                    "partitions assigned while stopping are not taken"
                );
                log_refusal(self.cluster.assign(&[]));
            }
            SourceEvent::Assign(partitions) => self.begin_assign(&partitions, now),
            SourceEvent::Revoke(partitions) => self.begin_revoke(&partitions, now),
            SourceEvent::Lost(partitions) => self.lose(&partitions, now),
            _ => {}
        }
    }

    fn begin_assign(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        tracing::info!(?partitions, "partitions are assigned");
        self.note_rebalance("assigned", partitions);
        self.topics.assigned(now);
        // Commands and counts may name a slot that is to be freed.
        self.carry_out(now);
        self.gather_counts(now);
        let restoring = self.state.restores.partitions();
        self.slots.free_unassigned(&mut self.core, &restoring);
        let mut named = Vec::with_capacity(partitions.len());
        for name in partitions {
            match self.slots.slot_of(&mut self.core, name) {
                Ok(slot) => named.push((slot, name.clone())),
                Err(reason) => {
                    self.stop_because(reason, now);
                    log_refusal(self.cluster.assign(&[]));
                    return;
                }
            }
        }
        self.state.denials.assigned(partitions);
        if named.is_empty() {
            log_refusal(self.cluster.assign(&[]));
            self.state.rebalancing.settle();
            self.state.progress.assigned(now);
            return;
        }
        self.restore(named, now);
    }

    fn begin_revoke(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        tracing::info!(?partitions, "partitions are revoked");
        self.note_rebalance("revoked", partitions);
        let partitions = self.known(partitions);
        for (slot, name) in &partitions {
            self.state.restores.forget(*slot);
            self.core.revoking(*slot);
            if let Some(observer) = &self.observer {
                guarded(|| observer.revoked(name));
            }
        }
        self.take_all_back(now);
        self.state.rebalancing.revoking = Some(Revoking {
            partitions,
            since: now,
            deadline: now.after(self.revoke_wait),
        });
    }

    /// Returns true when a revoke has waited enough: for what runs, and for the commit behind it.
    fn revoke_is_over(&mut self, revoking: &Revoking, now: Timestamp) -> bool {
        let slots: Vec<_> = revoking.partitions.iter().map(|(slot, _)| *slot).collect();
        let is_quiet = slots.iter().all(|slot| self.core.is_quiet(*slot));
        if now < revoking.deadline && !is_quiet {
            return false;
        }
        // A partition whose commits are denied, as those of a deleted topic, does not delay the others.
        if slots.iter().all(|slot| self.core.is_settled(*slot)) {
            return true;
        }
        if now >= revoking.deadline.after(self.revoke_wait) {
            tracing::warn!(
                runbook = runbook::LAST_COMMIT,
                "no answer in time to the last commit before a revoke: its records may run again"
            );
            return true;
        }
        self.core
            .commit_now(CommitReason::Revoke, Some(&slots), now);
        false
    }

    fn finish_revoke(&mut self, partitions: &[Named], now: Timestamp) {
        let is_clean = self.end_assignments(partitions);
        log_refusal(self.cluster.unassign(&names(partitions)));
        let is_eager = self.cluster.is_eager();
        if !is_clean && !is_eager {
            self.demote_rest(now);
        }
        // An eager protocol takes everything and assigns anew; otherwise what remains is what the member is to have.
        self.state.rebalancing.settled &= !is_eager;
    }

    fn lose(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        tracing::warn!(
            ?partitions,
            runbook = runbook::PARTITIONS_LOST,
            "partitions are lost: what is not committed runs again elsewhere"
        );
        self.note_rebalance("lost", partitions);
        let partitions = self.known(partitions);
        // First, so that nothing more of them starts while an observer takes its time.
        self.end_assignments(&partitions);
        for (_, name) in &partitions {
            if let Some(observer) = &self.observer {
                guarded(|| observer.lost(name));
            }
        }
        self.take_all_back(now);
        log_refusal(self.cluster.unassign(&names(&partitions)));
        self.state.rebalancing.settled = false;
    }

    /// Breaks off all rebalances, for the end.
    pub(super) fn end_rebalancing(&mut self) {
        self.break_off();
        self.state.restores.cancel_late();
        self.state.rebalancing.waiting.clear();
    }
}
