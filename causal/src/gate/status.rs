//! The status of the gate, for people: which records wait and for what, and how much is known.

use keyway_core::PartitionSlot;
use keyway_offsets::Offset;

use super::{CausalGate, StampError};
use crate::Channel;

/// The status of the gate at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CausalStatus {
    /// Records that wait for their causes.
    pub held: usize,
    /// The lowest waiting record of each partition, by slot.
    pub heads: Vec<HeldRecord>,
    /// Channels in the frontier.
    pub frontier_channels: usize,
    /// Bytes of a stamp.
    pub stamp_bytes: usize,
    /// Bytes of the largest shard of an owned partition.
    pub shard_bytes: usize,
    /// The reason why nothing can be sent; `None` if sending is possible.
    pub sends_refused: Option<StampError>,
    /// Counts since the member began.
    pub counters: Counters,
}

/// Counts since the member began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Records that had to wait for their causes.
    pub held: u64,
    /// Records that waited and were let go.
    pub freed: u64,
    /// Stamps made for records to be sent.
    pub stamps: u64,
}

/// A record that waits for its causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldRecord {
    /// The partition's slot.
    pub slot: PartitionSlot,
    /// The record's offset.
    pub offset: Offset,
    /// The causes that it still waits for. Empty if its header can't be read.
    pub blockers: Vec<Blocker>,
}

/// A cause that a record waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// The channel of the cause.
    pub channel: Channel,
    /// Everything below this offset has to be settled.
    pub needed_below: Offset,
    /// Everything below this offset is settled so far.
    pub settled_below: Offset,
    /// The owner of the channel.
    pub whose: Whose,
}

/// The owner of a gated channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// This member.
    Local,
    /// Another member: its commits tell how far the channel is settled.
    Foreign,
    /// Unknown: nobody who owns it has committed yet, or it does not exist.
    Unseen,
}

impl Whose {
    /// Returns the name that the status uses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Foreign => "foreign",
            Self::Unseen => "unseen",
        }
    }
}

impl CausalGate {
    /// Returns the status at this moment.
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
                })
                .collect(),
            frontier_channels,
            stamp_bytes,
            shard_bytes: self.frontier.largest_shard().map_or(0, |(_, bytes)| bytes),
            sends_refused: self.may_stamp().err(),
            counters: self.counters(),
        }
    }

    /// Returns true if any record waits for its causes.
    pub fn has_waiting(&self) -> bool {
        self.channels.waiting().count() > 0
    }

    /// Returns true if a record of this partition waits for its causes.
    pub fn has_waiting_in(&self, slot: PartitionSlot) -> bool {
        self.channels.waiting().has_any_of(slot)
    }

    /// Returns the causes that a record still waits for.
    pub fn blockers(&self, slot: PartitionSlot, offset: Offset) -> Vec<Blocker> {
        let needs = self.channels.waiting().needs((slot, offset)).iter();
        needs
            .map(|need| {
                let settled_below = self.channels.settled_below(need.channel);
                let whose = match self.commits.get(need.channel).is_some() {
                    _ if self.owns(need.channel) => Whose::Local,
                    true => Whose::Foreign,
                    false => Whose::Unseen,
                };
                Blocker {
                    channel: need.channel,
                    needed_below: need.end,
                    settled_below: settled_below.unwrap_or(Offset::ZERO),
                    whose,
                }
            })
            .filter(|blocker| blocker.settled_below < blocker.needed_below)
            .collect()
    }
}
