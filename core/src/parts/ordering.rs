//! Ordering modes, which decide which records share a lane.
//!
//! A lane's id is a seeded 64-bit hash of the partition's slot and of the value that the mode orders by. So each mode
//! is just a hash function, and the rest of the core is unaware of modes.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use keyway_offsets::{KeySelector, Offset};

use crate::base::{LaneId, PartitionSlot};

/// The ordering guarantee among the records of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ordering {
    /// Records with equal keys run one after another; records without a key have no order.
    #[default]
    Key,
    /// All records of a partition run one after another.
    Partition,
    /// No order.
    Unordered,
}

/// Computes lane ids. Members may use different seeds, since ids never leave a member.
#[derive(Clone, Debug)]
#[doc(alias = "lane hasher")]
pub struct LaneNames {
    state: FixedState,
}

impl LaneNames {
    /// Returns a hasher with this `seed`. It should be random, so that keys which collide in one run don't in the next.
    pub fn new(seed: u64) -> Self {
        Self {
            state: FixedState::with_seed(seed),
        }
    }

    /// Returns the lane of a record under `ordering`.
    pub fn lane(
        &self,
        ordering: Ordering,
        slot: PartitionSlot,
        offset: Offset,
        key: Option<&[u8]>,
    ) -> LaneId {
        match (ordering, key) {
            (Ordering::Key, Some(key)) => self.keyed(slot, key),
            (Ordering::Partition, _) => self.hash_parts((slot.0, 1_u8)),
            (Ordering::Key, None) | (Ordering::Unordered, _) => {
                self.hash_parts((slot.0, 2_u8, offset.get()))
            }
        }
    }

    /// Returns the lane for a value that the user chose in place of the key.
    pub fn keyed(&self, slot: PartitionSlot, key: &[u8]) -> LaneId {
        self.hashed(slot, KeySelector::hash(key))
    }

    /// Returns the lane of the key with this [stable hash](KeySelector::hash). Keys whose hashes collide share a key
    /// offset, so they must share a lane.
    #[inline]
    pub fn hashed(&self, slot: PartitionSlot, hash: u64) -> LaneId {
        self.hash_parts((slot.0, 0_u8, hash))
    }

    fn hash_parts(&self, parts: impl std::hash::Hash) -> LaneId {
        LaneId(self.state.hash_one(parts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).expect("not negative")
    }

    /// If the id omitted the slot, both partitions would share a lane.
    #[test]
    fn equal_keys_share_lane_per_partition() {
        let names = LaneNames::new(7);
        let lane =
            |slot, offset, key| names.lane(Ordering::Key, PartitionSlot(slot), at(offset), key);
        assert_eq!(lane(0, 1, Some(b"a".as_slice())), lane(0, 2, Some(b"a")));
        assert_ne!(lane(0, 1, Some(b"a".as_slice())), lane(1, 1, Some(b"a")));
        assert_ne!(lane(0, 1, Some(b"a".as_slice())), lane(0, 1, Some(b"b")));
    }

    /// If empty and null keys were confused, the empty key would get two lanes, or all null keys would share one lane.
    #[test]
    fn empty_key_differs_from_null_key() {
        let names = LaneNames::new(7);
        let lane = |offset, key| names.lane(Ordering::Key, PartitionSlot(0), at(offset), key);
        assert_eq!(lane(1, Some(b"".as_slice())), lane(2, Some(b"")));
        assert_ne!(lane(1, None), lane(2, None));
    }

    /// If the id included the offset, partition ordering would use two lanes.
    #[test]
    fn partition_and_unordered_lanes() {
        let names = LaneNames::new(7);
        let lane =
            |ordering, offset| names.lane(ordering, PartitionSlot(3), at(offset), Some(b"k"));
        assert_eq!(lane(Ordering::Partition, 1), lane(Ordering::Partition, 2));
        assert_ne!(lane(Ordering::Unordered, 1), lane(Ordering::Unordered, 2));
    }
}
