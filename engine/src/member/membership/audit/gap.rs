//! Partitions without an owner, and which repair to try next.

use std::collections::BTreeSet;

use keyway_core::Timestamp;

use crate::cluster::jobs::topics::GroupOwners;
use crate::kafka::TopicPartition;

/// Repairs end once a gap has survived this many rebalances, whoever started them, since each disturbs the whole group.
const MAX_REBALANCES: u32 = 3;

/// Partitions that were without an owner in each audit since `since`.
#[derive(Debug)]
pub(super) struct Gap {
    pub(super) partitions: BTreeSet<TopicPartition>,
    pub(super) since: Timestamp,
    /// When an audit that still finds the gap confirms it; `None` until one has found it since the last rebalance.
    pub(super) confirms_at: Option<Timestamp>,
    pub(super) is_confirmed: bool,
    /// The group's generation at the latest audit.
    pub(super) generation: i32,
    /// The rebalances that the gap has survived; `None` until one could have been a repair. Otherwise members that start
    /// one after the other would use up the repairs.
    pub(super) rebalances: Option<u32>,
    /// This member's repairs. A resubscription may start no rebalance.
    pub(super) repairs: u32,
}

impl Gap {
    pub(super) fn update(&mut self, owners: GroupOwners) {
        let generations = owners.generation.abs_diff(self.generation);
        // A sole member's rejoin takes two generations, and the group is empty in the first.
        let max = if owners.members > 1 {
            MAX_REBALANCES
        } else {
            1
        };
        self.rebalances = self
            .rebalances
            .map(|count| count.saturating_add(generations.min(max)));
        (self.partitions, self.generation) = (owners.unowned, owners.generation);
    }

    pub(super) fn next_repair(&self, members: u32) -> Option<Repair> {
        // A rejoin takes two rebalances if the other members finish one before this member is back.
        let rejoin_cost = members.min(2);
        match (self.rebalances.unwrap_or(0), self.repairs) {
            (0, 0) => Some(Repair::Resubscribe),
            (count @ ..MAX_REBALANCES, ..=MAX_REBALANCES) => {
                Some(if count + rejoin_cost <= MAX_REBALANCES {
                    Repair::Rejoin
                } else {
                    Repair::Resubscribe
                })
            }
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    Resubscribe,
    Rejoin,
}
