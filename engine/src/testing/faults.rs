//! Faults of the simulated cluster that keep records from reaching a member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_offsets::Offset;

use crate::kafka::TopicPartition;

#[derive(Debug, Default)]
pub(crate) struct FetchFaults {
    /// The partitions whose leader can't be reached, each with its log end offset at that time.
    pub(super) unreachable: BTreeMap<TopicPartition, Offset>,
    /// Those of them whose leader still answers requests other than fetches.
    pub(super) answers_probes: BTreeSet<TopicPartition>,
    /// The first offset of each partition's open transaction.
    pub(super) open_transactions: BTreeMap<TopicPartition, Offset>,
    /// The offset from which each partition's fetched records stay in the client's queue.
    pub(super) queued: BTreeMap<TopicPartition, Offset>,
    pub(super) unowned: BTreeSet<TopicPartition>,
    /// The number of times that the member has tried to start a rebalance.
    pub(super) rebalance_requests: u32,
    /// The total time for which brokers have throttled the member.
    pub(super) throttle_time: Duration,
}

impl FetchFaults {
    /// Returns the log end offset that fetches have reported, given the true one.
    pub(super) fn fetched_end(&self, partition: &TopicPartition, end: Offset) -> Offset {
        self.unreachable.get(partition).copied().unwrap_or(end)
    }

    /// Returns the offset below which records can be read, given the true log end offset.
    pub(super) fn readable_end(&self, partition: &TopicPartition, end: Offset) -> Offset {
        let queued = self.queued.get(partition).copied();
        self.fetched_end(partition, end)
            .min(self.last_stable(partition, end))
            .min(queued.unwrap_or(end))
    }

    /// Returns the last stable offset, given the true log end offset.
    pub(super) fn last_stable(&self, partition: &TopicPartition, end: Offset) -> Offset {
        self.open_transactions
            .get(partition)
            .copied()
            .unwrap_or(end)
    }

    pub(super) fn answers_probe(&self, partition: &TopicPartition) -> bool {
        !self.unreachable.contains_key(partition) || self.answers_probes.contains(partition)
    }
}
