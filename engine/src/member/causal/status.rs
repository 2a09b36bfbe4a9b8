//! The status of causal delivery, and a warning before its bounds.

use std::time::Duration;

use keyway_causal::{Blocker, CausalGate};
use keyway_core::Timestamp;

use crate::causal::{CausalStatus, Cause, HeldHead};
use crate::cluster::Cluster;
use crate::kafka::TopicPartition;
use crate::member::Member;
use crate::runbook;

/// The shortest time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(30);

impl<C: Cluster> Member<C> {
    /// Returns the status of causal delivery.
    pub(in crate::member) fn causal_status(&mut self, now: Timestamp) -> Option<CausalStatus> {
        let gate = self.core.gate().as_causal()?;
        let status = gate.status();
        let since = &mut self.state.causal.since;
        since.retain(|head, _| {
            status
                .heads
                .iter()
                .any(|held| (held.slot, held.offset) == *head)
        });
        let mut heads = Vec::with_capacity(status.heads.len());
        for head in &status.heads {
            let since = *since.entry((head.slot, head.offset)).or_insert(now);
            heads.push(HeldHead {
                partition: self.slots.partition(head.slot).clone(),
                offset: head.offset.get(),
                waits_for: now.since(since),
                blockers: head
                    .blockers
                    .iter()
                    .map(|blocker| cause(gate, blocker))
                    .collect(),
            });
        }
        let status = CausalStatus {
            held: status.held,
            longest_hold: heads.iter().map(|head| head.waits_for).max(),
            heads,
            held_total: status.counters.held,
            frontier_channels: status.frontier_channels,
            stamp_bytes: status.stamp_bytes,
            causes_budget: gate.config().causes_budget,
            shard_bytes: status.shard_bytes,
            shard_budget: gate.config().shard_budget,
            stamps: status.counters.stamps,
            sends_refused: status.sends_refused.map(|why| why.to_string()),
            demotions: self.state.causal.demotions,
            rebuilding: self.state.causal.scanned,
            failure: self.state.causal.failure.clone(),
        };
        self.warn_of_bounds(&status, now);
        Some(status)
    }

    /// Warns when stamps or shards come near their bounds, at which the engine stops.
    fn warn_of_bounds(&mut self, status: &CausalStatus, now: Timestamp) {
        let near = |bytes: usize, budget: usize| bytes / 4 >= budget / 5;
        let is_near = near(status.stamp_bytes, status.causes_budget)
            || near(status.shard_bytes, status.shard_budget);
        let is_due = |at: Timestamp| now.since(at) >= WARN_EVERY;
        if is_near && self.state.causal.warned_at.is_none_or(is_due) {
            self.state.causal.warned_at = Some(now);
            tracing::warn!(
                channels = status.frontier_channels,
                stamp_bytes = status.stamp_bytes,
                causes_budget = status.causes_budget,
                shard_bytes = status.shard_bytes,
                shard_budget = status.shard_budget,
                runbook = runbook::CAUSAL_DELIVERY,
                "the causes to be named come near their bound, at which the engine stops: raise `causes_budget` for stamps or `metadata_limit` for shards, or read fewer topics"
            );
        }
    }
}

fn cause(gate: &CausalGate, blocker: &Blocker) -> Cause {
    let channel = blocker.channel;
    // The gate knows the names of all channels that it waits for.
    let topic = gate.topic_name(channel.topic()).unwrap_or_default();
    let partition = i32::try_from(channel.partition()).unwrap_or(i32::MAX);
    Cause {
        partition: TopicPartition::new(topic, partition),
        needed: blocker.needed_below.get() - 1,
        settled: blocker.settled_below.get() - 1,
        whose: blocker.whose.name(),
    }
}
