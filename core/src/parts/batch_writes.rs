//! The unacknowledged dead letters of batches that have several records of a lane, and the successes that wait behind them.
//! On a route with outputs, those successes run again instead.

use std::collections::BTreeMap;

use keyway_offsets::Offset;

use crate::base::{LaneIndex, Sending, TaskRef};

/// `None` stands for a dead letter. Responses come in any order, since dead letters go to different partitions.
#[derive(Debug)]
pub(crate) struct BatchWrites<P>(BTreeMap<(LaneIndex, Offset), Option<Sending<P>>>);

impl<P> Default for BatchWrites<P> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<P> BatchWrites<P> {
    pub(crate) fn add_write(&mut self, at: &TaskRef) {
        self.0.insert((at.lane, at.offset), None);
    }

    #[inline]
    pub(crate) fn remove_write(&mut self, at: &TaskRef) {
        self.0.remove(&(at.lane, at.offset));
    }

    /// Returns true if an earlier record of the lane has a write in flight.
    pub(crate) fn precede(&self, at: &TaskRef) -> bool {
        let mut earlier = self.0.range((at.lane, Offset::ZERO)..(at.lane, at.offset));
        earlier.next().is_some()
    }

    pub(crate) fn add_success(&mut self, success: Sending<P>) {
        self.0
            .insert((success.at.lane, success.at.offset), Some(success));
    }

    /// Removes the lane's first entry if it is a success.
    #[inline]
    pub(crate) fn pop_success(&mut self, lane: LaneIndex) -> Option<Sending<P>> {
        let (&key, entry) = self.0.range((lane, Offset::ZERO)..).next()?;
        if key.0 == lane && entry.is_some() {
            self.0.remove(&key)?
        } else {
            None
        }
    }
}
