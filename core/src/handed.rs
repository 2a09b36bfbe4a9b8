//! The records that one worker has, in the order in which it got them.
//!
//! A worker reports in this order. So it need not name the records that it has done one after another: their number is
//! enough.

use std::collections::VecDeque;

use crate::work::TaskRef;

/// The records handed to a worker and not reported.
#[derive(Debug, Default)]
pub(crate) struct Handed {
    records: VecDeque<TaskRef>,
}

impl Handed {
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
            "more reported than handed over"
        );
        into.extend(self.records.drain(..count.min(self.records.len())));
    }

    /// Removes records that were reported one by one, or taken back.
    pub(crate) fn remove(&mut self, gone: impl Iterator<Item = TaskRef> + Clone) {
        let Some(first) = gone.clone().next() else {
            return;
        };
        let start = self.records.iter().position(|at| *at == first);
        let start = start.unwrap_or(self.records.len());
        let count = gone.clone().count();
        let neighbours = self.records.range(start..).take(count).copied();
        if neighbours.eq(gone.clone()) {
            self.records.drain(start..start + count);
        } else {
            // A caller of its own may report in another order.
            let place = |at: &TaskRef| (at.slot, at.offset, at.epoch);
            let mut places: Vec<_> = gone.map(|at| place(&at)).collect();
            places.sort_unstable();
            self.records
                .retain(|at| places.binary_search(&place(at)).is_err());
        }
    }
}

#[cfg(test)]
mod tests {
    use keyway_offsets::Offset;

    use super::*;
    use crate::ids::{Epoch, LaneIndex, PartitionSlot};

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

    fn after(gone: &[i64]) -> Vec<i64> {
        let mut handed = Handed::default();
        (0..6).for_each(|offset| handed.add(at(offset)));
        handed.remove(gone.iter().map(|offset| at(*offset)));
        handed.records.iter().map(|at| at.offset.get()).collect()
    }

    #[test]
    fn records_leave_from_the_front_the_back_or_the_middle_and_in_any_order() {
        assert_eq!(after(&[]), [0, 1, 2, 3, 4, 5]);
        assert_eq!(after(&[0, 1]), [2, 3, 4, 5]);
        assert_eq!(after(&[4, 5]), [0, 1, 2, 3]);
        assert_eq!(after(&[2, 3]), [0, 1, 4, 5]);
        assert_eq!(after(&[3, 1]), [0, 2, 4, 5]);
        assert_eq!(after(&[5, 9]), [0, 1, 2, 3, 4], "9 was never here");
    }
}
