//! The gate's status for operators: which records wait for which causes, and the size of the frontier.

use keyway_core::PartitionSlot;
use keyway_offsets::Offset;

use super::{CausalGate, LineageFallbacks, StampError};
use crate::Channel;

/// A snapshot of the gate's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CausalStatus {
    /// Records that wait for their causes.
    pub held: usize,
    /// The waiting record with the lowest offset in each partition, sorted by [`PartitionSlot`].
    pub heads: Vec<HeldRecord>,
    /// The number of partitions in the member's vector clock (the frontier).
    pub frontier_channels: usize,
    /// The size in bytes of the causes header on outgoing records.
    pub stamp_bytes: usize,
    /// The size in bytes of the largest causal state that an owned partition stores in its commits.
    pub shard_bytes: usize,
    /// Why sending is blocked; `None` if it is not.
    pub sends_refused: Option<StampError>,
    /// Counters since the member started.
    pub counters: Counters,
    /// The fallbacks to the whole stamp.
    pub lineage_fallbacks: LineageFallbacks,
}

/// Counters since the member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Records that had to wait for their causes.
    pub held: u64,
    /// Records that were released after waiting.
    pub freed: u64,
    /// The number of causes headers built for outgoing records.
    pub stamps: u64,
}

/// A record that waits for its causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldRecord {
    /// The member-local index of the record's partition.
    pub slot: PartitionSlot,
    /// The record's offset.
    pub offset: Offset,
    /// The causes that the record still waits for. Empty if its header can't be decoded.
    pub blockers: Vec<Blocker>,
    /// The number of the partition's records that wait, this one included.
    pub held_in_partition: usize,
}

/// A cause that a record waits for.
#[doc(alias = "dependency")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// The topic partition of the cause.
    pub channel: Channel,
    /// The record waits until all offsets below this one are complete or, if `is_exact`, the last of them.
    pub needed_below: Offset,
    /// True if the record waits for a single record, an ancestor in its lineage.
    pub is_exact: bool,
    /// All offsets below this one are complete so far.
    pub settled_below: Offset,
    /// Which member owns the cause's partition.
    pub whose: Whose,
}

/// Which member owns the partition of a cause.
#[doc(alias = "owner")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// This member.
    Local,
    /// Another member, whose commits show how far the partition is complete.
    Foreign,
    /// Unknown: the partition has no committed offset yet, or does not exist.
    Unseen,
}

impl Whose {
    /// Returns the name used in the status output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Foreign => "foreign",
            Self::Unseen => "unseen",
        }
    }
}

impl CausalGate {
    /// Returns a snapshot of the gate's state.
    pub fn status(&self) -> CausalStatus {
        let (frontier_channels, stamp_bytes) = self.frontier.size();
        CausalStatus {
            held: self.channels.waiting().count(),
            heads: self
                .channels
                .waiting()
                .heads()
                .map(|(slot, offset)| HeldRecord {
                    slot,
                    offset,
                    blockers: self.blockers(slot, offset),
                    held_in_partition: self.channels.waiting().count_in(slot),
                })
                .collect(),
            frontier_channels,
            stamp_bytes,
            shard_bytes: self.frontier.largest_shard().map_or(0, |(_, bytes)| bytes),
            sends_refused: self.may_stamp().err(),
            counters: self.counters(),
            lineage_fallbacks: self.lineage_fallbacks,
        }
    }

    /// Returns true if any record waits for its causes.
    pub fn has_waiting(&self) -> bool {
        self.channels.waiting().count() > 0
    }

    /// Returns the lowest waiting offset of each partition that has one.
    pub fn waiting_heads(&self) -> impl Iterator<Item = (PartitionSlot, Offset)> + '_ {
        self.channels.waiting().heads()
    }

    /// Returns true if a record waits for all records up to an offset, in this partition or in any. Those after it are
    /// then likely to wait too.
    pub fn has_prefix_wait(&self, slot: Option<PartitionSlot>) -> bool {
        let waiting = self.channels.waiting();
        match slot {
            Some(slot) => waiting.count_in(slot) > waiting.exact_count_in(slot),
            None => waiting.count() > waiting.exact_count(),
        }
    }

    /// Returns the causes that a record still waits for. Of other members' partitions only the first is polled, so the
    /// others may have completed. Of single ancestors, only the one that is awaited now is listed.
    pub fn blockers(&self, slot: PartitionSlot, offset: Offset) -> Vec<Blocker> {
        let dependencies = self.channels.waiting().dependencies((slot, offset)).iter();
        dependencies
            .enumerate()
            .filter(|(index, dependency)| *index == 0 || dependency.ancestor().is_none())
            .map(|(_, dependency)| {
                let settled_below = self.channels.settled_below(dependency.channel);
                let whose = match self.commits.get(dependency.channel).is_some() {
                    _ if self.owns(dependency.channel) => Whose::Local,
                    true => Whose::Foreign,
                    false => Whose::Unseen,
                };
                Blocker {
                    channel: dependency.channel,
                    needed_below: dependency.end,
                    is_exact: dependency.ancestor().is_some(),
                    settled_below: settled_below.unwrap_or(Offset::ZERO),
                    whose,
                }
            })
            .filter(|blocker| blocker.settled_below < blocker.needed_below)
            .collect()
    }
}
