//! Start offsets that wait for the group's commits.
//!
//! The two are read by different clients. The group's can be older: they are read without waiting for the previous owner's
//! transaction, and may come from a coordinator that is cut off. They would then lack causes of the records that the restored
//! commit shows complete, so they are read again.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::cluster::jobs::causal::{CommitOrder, GroupSnapshot};
use crate::cluster::jobs::restore::RestoreResponse;
use crate::kafka::TopicPartition;

/// The commits with which partitions are restored.
pub(crate) type RestoredCommits = Vec<(TopicPartition, CommitOrder)>;

#[derive(Default)]
pub(super) struct BlockedRestores {
    /// The id of the latest start offset request that needs the group's commits.
    pub(super) last_requested_id: u64,
    /// The id of the latest start offset request for which the group's commits have been read.
    last_served_id: u64,
    /// Those commits.
    orders: HashMap<TopicPartition, CommitOrder>,
    /// The partitions in which the member's own client has confirmed them. They may rightly be lower than a restore.
    confirmed: HashSet<TopicPartition>,
    responses: Vec<(RestoreResponse, RestoredCommits)>,
}

impl BlockedRestores {
    pub(super) fn is_served(&self, response: &RestoreResponse) -> bool {
        response.id <= self.last_served_id
    }

    /// Returns true if the group's commits are at least as recent as these.
    pub(super) fn covers(&self, commits: &RestoredCommits) -> bool {
        let is_covered = |(name, order): &(_, _)| {
            self.orders.get(name) >= Some(order) || self.confirmed.contains(name)
        };
        commits.iter().all(is_covered)
    }

    pub(super) fn push(&mut self, response: RestoreResponse, commits: RestoredCommits) {
        self.responses.push((response, commits));
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        let commits = self.responses.iter().flat_map(|(_, commits)| commits);
        let distinct = BTreeSet::from_iter(commits.map(|(name, _)| name));
        distinct.into_iter().cloned().collect()
    }

    /// Returns the blocked responses, which have to be admitted again.
    pub(super) fn on_group_read(&mut self, id: u64, group: &GroupSnapshot) -> Vec<RestoreResponse> {
        self.last_served_id = id;
        self.orders = group.commit_orders();
        self.confirmed = group.confirmed.iter().cloned().collect();
        self.responses
            .drain(..)
            .map(|(response, _)| response)
            .collect()
    }
}
