//! The lanes that wait for a time, such as the end of a backoff.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::base::{LaneIndex, Timestamp};

#[derive(Debug, Default)]
pub(crate) struct Retries {
    heap: BinaryHeap<Reverse<(Timestamp, LaneIndex)>>,
}

impl Retries {
    pub(crate) fn push(&mut self, due: Timestamp, lane: LaneIndex) {
        self.heap.push(Reverse((due, lane)));
    }

    /// Removes the timers of a lane.
    pub(crate) fn remove(&mut self, lane: LaneIndex) {
        self.retain(|other| other != lane);
    }

    /// Keeps only the timers of the lanes for which `is_kept` returns true.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(LaneIndex) -> bool) {
        self.heap.retain(|Reverse((_, lane))| is_kept(*lane));
    }

    /// Removes and returns the next timer that is due at `now`. Timers may be stale, so the caller checks that the lane
    /// still waits for the returned time.
    pub(crate) fn pop_due(&mut self, now: Timestamp) -> Option<(Timestamp, LaneIndex)> {
        let Reverse((due, _)) = *self.heap.peek()?;
        if due > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| entry)
    }

    /// Returns when the next lane is due, or [`Timestamp::NEVER`].
    pub(crate) fn next(&self) -> Timestamp {
        self.heap
            .peek()
            .map_or(Timestamp::NEVER, |Reverse((due, _))| *due)
    }
}
