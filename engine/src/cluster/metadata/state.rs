//! Fits a rider state into its commit. No offset is committed without its state, and no state without its hole map, since
//! the repeated records would count twice.

use keyway_core::PartitionPlan;
use keyway_offsets::Limits;
use keyway_rider::{Rider, most_bytes};

use super::sections::RiderCapacity;
use crate::api::rider::state_error;
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::TopicPartition;

/// Why a partition's rider state is not in its commit, which is then not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoState {
    /// The state has outgrown the space that the hole map left it. The core gets its size, and plans the partition again
    /// once the map is short enough.
    MapTooLong,
    /// The member stops, or the assignment has ended.
    Unavailable,
}

/// Checks that `state` fits beside the hole map and the causal shard, and records its size for back-pressure. A state that
/// would not fit beside a shorter map either stops the member.
pub(super) fn fit_state(
    state: &Rider,
    capacity: &mut RiderCapacity<'_>,
    (part, name): (&PartitionPlan, &TopicPartition),
    limits: &Limits,
    owned: &OwnedPartitions,
) -> Result<(), NoState> {
    let needed = capacity.min_rider_bytes(state);
    let gate_bytes = part.shard.as_ref().map_or(0, Vec::len);
    owned.record_state_bytes((part.slot, part.epoch), needed - gate_bytes);
    let map = capacity.map();
    if !map.is_stripped() && needed <= map.max_rider_bytes() {
        capacity.prefer_to_ledger(state);
        return Ok(());
    }
    let max = most_bytes(limits);
    if needed <= max && map.has_holes() {
        return Err(NoState::MapTooLong);
    }
    let reason = format!(
        "its commit needs a rider of {needed} bytes, and at most {} fit. Make the state smaller, or raise the \
         brokers' `offset.metadata.max.bytes` and then `metadata_limit`",
        if needed > max {
            max
        } else {
            map.max_rider_bytes()
        }
    );
    *owned.encode_error() = Some(state_error(name, "oversized", reason));
    Err(NoState::Unavailable)
}
