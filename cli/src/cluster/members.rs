//! Which member owns each partition of a group, and which topics the group has left.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use keyway::TopicPartition;
use keyway::group::GroupState;
use serde::{Deserialize, Serialize};

use super::position::PartitionPosition;

/// The member that owns a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    client_id: String,
    host: String,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.client_id, self.host)
    }
}

/// Fills in the owner of each position.
pub(crate) fn set_owners(positions: &mut [PartitionPosition], state: &GroupState) {
    let members = state.assignments.iter();
    let owners: HashMap<&TopicPartition, _> = members
        .flat_map(|member| {
            member
                .partitions
                .iter()
                .map(move |partition| (partition, member))
        })
        .collect();
    for position in positions {
        position.owner = owners.get(&position.tp).map(|member| Owner {
            client_id: member.client_id.clone(),
            host: member.host.clone(),
        });
    }
}

/// The topics in which a group has commits, but which it no longer reads. Their lag would grow forever.
#[derive(Debug, Default)]
pub(crate) struct LeftTopics(BTreeSet<Arc<str>>);

impl LeftTopics {
    /// Removes the positions in such topics. They need their [owners](set_owners).
    ///
    /// Only a stable assignment shows what a group reads. At other times the last finding holds, so that neither a
    /// rebalance nor scaling to zero brings a topic back.
    pub(crate) fn remove_from(
        &mut self,
        positions: &mut Vec<PartitionPosition>,
        state: &GroupState,
    ) {
        let topics = |is_owned: bool| -> BTreeSet<_> {
            let matching = positions
                .iter()
                .filter(|position| position.owner.is_some() == is_owned);
            matching
                .map(|position| Arc::clone(&position.tp.topic))
                .collect()
        };
        if state.name == "stable"
            && state
                .assignments
                .iter()
                .any(|member| !member.partitions.is_empty())
        {
            self.0 = topics(false);
        }
        self.0 = &self.0 - &topics(true);
        positions.retain(|position| !self.0.contains(&position.tp.topic));
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }
}
