//! Assigned partitions of topics outside the subscription.
//!
//! A static member that restarts gets the assignment of its previous process, even if its topics have changed. The member
//! responds to the assignment without the stale partitions, so they are neither fetched nor committed. Under the consumer
//! protocol the broker then revokes them. A classic coordinator does not, so the member rejoins.

use keyway_core::Timestamp;

use super::Membership;
use crate::api::subscription::Subscription;
use crate::base::runbook;
use crate::kafka::TopicPartition;

impl Membership {
    /// Returns the subscribed partitions of an assignment. Reports the others, and schedules a rejoin if they need one.
    pub(crate) fn reject_stale(
        &mut self,
        subscription: &Subscription,
        assigned: &[TopicPartition],
        now: Timestamp,
    ) -> Vec<TopicPartition> {
        let is_subscribed = |partition: &TopicPartition| subscription.reads(&partition.topic);
        let (subscribed, stale): (Vec<_>, Vec<_>) =
            assigned.iter().cloned().partition(is_subscribed);
        if stale.is_empty() {
            return subscribed;
        }
        tracing::warn!(
            partitions = ?stale,
            runbook = runbook::STALE_ASSIGNMENT,
            "the assignment has partitions outside the subscription: they are not read, and return to the group"
        );
        if !self.has_consumer_protocol {
            self.stale.extend(stale);
            self.rejoins.schedule(now);
        }
        subscribed
    }

    /// Forgets the stale partitions among those that were revoked or lost.
    pub(super) fn release_stale(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.stale.remove(partition);
        }
    }

    /// Forgets all stale partitions, since an eager rebalance replaces the whole assignment.
    pub(crate) fn release_all_stale(&mut self) {
        self.stale.clear();
    }
}
