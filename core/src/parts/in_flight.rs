//! One worker's in-flight records, in dispatch order.
//!
//! A worker reports results in dispatch order. So it can report consecutive successes as a count instead of listing
//! them.

use std::collections::VecDeque;

use crate::base::TaskRef;

/// The records dispatched to a worker and not yet reported.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    records: VecDeque<TaskRef>,
}

impl InFlight {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &TaskRef> {
        self.records.iter()
    }

    pub(crate) fn add(&mut self, at: TaskRef) {
        self.records.push_back(at);
    }

    /// Moves the first `count` records to `into`.
    pub(crate) fn take_first(&mut self, count: usize, into: &mut Vec<TaskRef>) {
        debug_assert!(
            count <= self.records.len(),
            "more records reported than dispatched"
        );
        into.extend(self.records.drain(..count.min(self.records.len())));
    }

    /// Removes records that were reported one by one, or taken back.
    pub(crate) fn remove(&mut self, removed: impl Iterator<Item = TaskRef> + Clone) {
        let Some(first) = removed.clone().next() else {
            return;
        };
        let start = self.records.iter().position(|at| *at == first);
        let start = start.unwrap_or(self.records.len());
        let count = removed.clone().count();
        let consecutive = self.records.range(start..).take(count).copied();
        if consecutive.eq(removed.clone()) {
            self.records.drain(start..start + count);
        } else {
            // A custom executor may report in a different order.
            let key = |at: &TaskRef| (at.slot, at.offset, at.epoch);
            let mut keys: Vec<_> = removed.map(|at| key(&at)).collect();
            keys.sort_unstable();
            self.records
                .retain(|at| keys.binary_search(&key(at)).is_err());
        }
    }
}

#[cfg(test)]
mod tests {
    use keyway_offsets::Offset;

    use super::*;
    use crate::base::{Epoch, LaneIndex, PartitionSlot};

    fn at(offset: i64) -> TaskRef {
        TaskRef {
            offset: Offset::new(offset).expect("not negative"),
            epoch: Epoch(1),
            slot: PartitionSlot(0),
            lane: LaneIndex(0),
            bytes: 1,
            attempt: 1,
        }
    }

    fn offsets_after_removing(removed: &[i64]) -> Vec<i64> {
        let mut in_flight = InFlight::default();
        (0..6).for_each(|offset| in_flight.add(at(offset)));
        in_flight.remove(removed.iter().map(|offset| at(*offset)));
        in_flight.records.iter().map(|at| at.offset.get()).collect()
    }

    #[test]
    fn removes_from_any_position_in_any_order() {
        assert_eq!(offsets_after_removing(&[]), [0, 1, 2, 3, 4, 5]);
        assert_eq!(offsets_after_removing(&[0, 1]), [2, 3, 4, 5]);
        assert_eq!(offsets_after_removing(&[4, 5]), [0, 1, 2, 3]);
        assert_eq!(offsets_after_removing(&[2, 3]), [0, 1, 4, 5]);
        assert_eq!(offsets_after_removing(&[3, 1]), [0, 2, 4, 5]);
        assert_eq!(
            offsets_after_removing(&[5, 9]),
            [0, 1, 2, 3, 4],
            "9 was never added"
        );
    }
}
