//! A rider state: the number of records that updated it, and a checksum of their offsets.

use std::collections::BTreeSet;

use keyway_core::{PartitionPlan, PlannedRider};
use keyway_offsets::HoleMap;
use keyway_rider::{CellState, CommitMap, CommitText, Offer, Rider, RiderBytes};

/// The updates of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RiderChecksum {
    records: u64,
    sum: u64,
    /// The offsets of this assignment's updates, for the invariants. They would not fit in a rider.
    offsets: BTreeSet<i64>,
}

impl RiderChecksum {
    /// Returns the state in a commit's rider, or an empty one without a rider.
    pub(crate) fn restored(rider: &Rider) -> Self {
        let Some((records, sum)) = rider.bytes().and_then(|bytes| bytes.split_first_chunk()) else {
            return Self::default();
        };
        Self {
            records: u64::from_be_bytes(*records),
            sum: sum.try_into().map_or(0, u64::from_be_bytes),
            offsets: BTreeSet::new(),
        }
    }

    pub(crate) fn add(&mut self, offset: i64) {
        self.records += 1;
        // Hash the offsets, so that different sets of them have different sums.
        let spread = (offset as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.sum = self.sum.wrapping_add(spread.rotate_left(17));
        self.offsets.insert(offset);
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        [self.records.to_be_bytes(), self.sum.to_be_bytes()].concat()
    }
}

/// A special `max_bytes` for which the state encodes the list of its offsets.
const ENCODE_ALL_OFFSETS: usize = usize::MAX;

impl CellState for RiderChecksum {
    type Update = i64;

    fn apply(&mut self, offset: &i64) {
        self.add(*offset);
    }

    fn encode(&self, max_bytes: usize) -> Result<Option<Vec<u8>>, String> {
        Ok(match max_bytes {
            ENCODE_ALL_OFFSETS => Some(
                self.offsets
                    .iter()
                    .flat_map(|offset| offset.to_be_bytes())
                    .collect(),
            ),
            _ => Some(self.bytes()),
        })
    }
}

/// Returns the rider that a member commits next to the hole map, as the engine does. `value` stands in for the result
/// of a rider supplier.
pub(crate) fn offer(plan: &PartitionPlan, map: &CommitMap, value: u64) -> Offer {
    let bytes = match &plan.rider {
        PlannedRider::Nothing => return Offer::Nothing,
        PlannedRider::Marker(_) => return Offer::Marker,
        PlannedRider::Ask => value.to_be_bytes().to_vec(),
        // If the hole map is omitted, records run again after a restore, and a stored state would count them twice.
        PlannedRider::State(_) if map.is_stripped() => return Offer::Marker,
        PlannedRider::State(state) => match state.encode(map.max_rider_bytes()) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Offer::Nothing,
            Err(_) => return Offer::Marker,
        },
    };
    match RiderBytes::new(bytes) {
        Ok(rider) if rider.as_slice().len() <= map.max_rider_bytes() => Offer::Rider(rider),
        _ => Offer::Marker,
    }
}

/// Returns an offset that the text's rider state has counted but that would run again after a restore, if there is one.
pub(crate) fn find_double_counted_offset(plan: &PartitionPlan, text: &CommitText) -> Option<i64> {
    let PlannedRider::State(state) = &plan.rider else {
        return None;
    };
    if !text.rung.has_rider() {
        return None;
    }
    let map = if text.rung.has_map() {
        plan.progress.clipped()
    } else {
        HoleMap::caught_up(plan.progress.committed())
    };
    let offsets = state.encode(ENCODE_ALL_OFFSETS).ok()??;
    let mut offsets = offsets.as_chunks().0.iter().filter_map(|bytes| {
        let offset = i64::from_be_bytes(*bytes);
        Some((offset, keyway_offsets::Offset::new(offset)?))
    });
    offsets.find_map(|(offset, at)| (!map.is_complete(at)).then_some(offset))
}
