//! The status of causal delivery, and a warning when it nears its size budgets.

use std::collections::HashMap;
use std::time::Duration;

use keyway_causal::{Blocker, CausalGate};
use keyway_core::{PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use super::Causal;
use crate::api::causal_status::{CausalStatus, Cause, HeldHead};
use crate::base::runbook;
use crate::base::setting_names::Advice;
use crate::kafka::TopicPartition;
use crate::member::slots::Slots;

/// The min interval between warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Stats {
    /// How many times the assigned partitions were restarted because another partition missed its final commit.
    pub(super) restart_count: u64,
    /// The number of records scanned so far to rebuild the causal frontier.
    pub(super) scanned_records: Option<u64>,
    /// When each held record was first seen waiting.
    held_since: HashMap<(PartitionSlot, Offset), Timestamp>,
    budget_warned_at: Option<Timestamp>,
    has_warned_of_whole_stamps: bool,
}

impl Causal {
    /// Returns the status of causal delivery.
    pub(crate) fn status(
        &mut self,
        gate: &CausalGate,
        slots: &Slots,
        now: Timestamp,
    ) -> CausalStatus {
        self.missing_stamps.check(gate, now);
        let status = gate.status();
        let since = &mut self.stats.held_since;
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
                partition: slots.partition(head.slot).clone(),
                offset: head.offset.get(),
                waits_for: now.since(since),
                held_in_partition: head.held_in_partition,
                blockers: head
                    .blockers
                    .iter()
                    .map(|blocker| blocker_to_cause(gate, blocker))
                    .collect(),
            });
        }
        let status = CausalStatus {
            held: status.held,
            longest_hold: heads.iter().map(|head| head.waits_for).max(),
            heads,
            held_total: status.counters.held,
            accelerated: self.polls.acceleration.is_active(now),
            frontier_channels: status.frontier_channels,
            stamp_bytes: status.stamp_bytes,
            causes_budget: gate.config().causes_budget,
            shard_bytes: status.shard_bytes,
            shard_budget: gate.config().shard_budget,
            stamps: status.counters.stamps,
            sends_refused: (status.sends_refused).map(|why| Advice(&why.to_string()).to_string()),
            demotions: self.stats.restart_count,
            rebuilding: self.stats.scanned_records,
            lineage_fallbacks: status.lineage_fallbacks,
            unstamped: (gate.unstamped())
                .map(|(topic, count)| (topic.to_owned(), count))
                .collect(),
            has_endless_chain: gate.has_endless_chain(),
            failure: self.last_error.clone(),
        };
        self.warn_if_near_budget(&status, now);
        self.warn_if_lineages_dont_fit(&status);
        status
    }

    /// Warns once, since the space stays short until the program or its settings change.
    fn warn_if_lineages_dont_fit(&mut self, status: &CausalStatus) {
        if status.lineage_fallbacks.shard_full > 0 && !self.stats.has_warned_of_whole_stamps {
            self.stats.has_warned_of_whole_stamps = true;
            tracing::warn!(
                channels = status.frontier_channels,
                runbook = runbook::CAUSAL_DELIVERY,
                "a commit has no space to follow lineages, so records wait for all that their sender had read, and a failing \
                 record blocks unrelated ones: raise `metadata_limit`, or shrink the rider"
            );
        }
    }

    /// Warns when the causal header (stamp), or the causal state in a commit (shard), nears its size limit. The engine
    /// stops at once for an oversized stamp, and by default at its next send for an oversized shard.
    fn warn_if_near_budget(&mut self, status: &CausalStatus, now: Timestamp) {
        let near = |bytes: usize, budget: usize| bytes / 4 >= budget / 5;
        let is_near = near(status.stamp_bytes, status.causes_budget)
            || near(status.shard_bytes, status.shard_budget);
        let is_due = |at: Timestamp| now.since(at) >= WARN_INTERVAL;
        if is_near && self.stats.budget_warned_at.is_none_or(is_due) {
            self.stats.budget_warned_at = Some(now);
            tracing::warn!(
                channels = status.frontier_channels,
                stamp_bytes = status.stamp_bytes,
                causes_budget = status.causes_budget,
                shard_bytes = status.shard_bytes,
                shard_budget = status.shard_budget,
                runbook = runbook::CAUSAL_DELIVERY,
                "the causal metadata is close to its size limit, beyond which the engine may stop: raise `causes_budget` \
                 for causal headers or `metadata_limit` for commit metadata, or consume fewer topics"
            );
        }
    }
}

fn blocker_to_cause(gate: &CausalGate, blocker: &Blocker) -> Cause {
    let channel = blocker.channel;
    // The gate knows the topic name of every partition that a record waits for.
    let topic = gate.topic_name(channel.topic()).unwrap_or_default();
    let partition = i32::try_from(channel.partition()).unwrap_or(i32::MAX);
    Cause {
        partition: TopicPartition::new(topic, partition),
        needed: blocker.needed_below.get() - 1,
        is_exact: blocker.is_exact,
        settled: blocker.settled_below.get() - 1,
        whose: blocker.whose.name(),
    }
}
