//! The failures of a lane's records. They stay with the lane, since the record is at a worker during its next attempt.
//!
//! Completing a record does not touch them: a failure counts for as long as its offset is incomplete.

use std::sync::Arc;

use keyway_offsets::{Offset, Tracker};

use super::ErrorKind;
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::Timestamp;
use crate::lanes::Lane;
use crate::work::TaskRef;

/// The last failure of a record.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) offset: Offset,
    pub(crate) attempt: u32,
    /// The time of the first failure.
    pub(crate) since: Timestamp,
    pub(crate) error: Option<Arc<str>>,
    pub(crate) key: Option<Arc<str>>,
    pub(crate) is_on_hold: bool,
    /// True if no attempt follows, only its dead letter.
    pub(crate) is_letter: bool,
    /// True if an operator has given it up, and that is not carried out yet.
    pub(crate) is_given_up: bool,
}

impl<P> Lane<P> {
    /// Returns the failure of the first record that has one and is not complete.
    pub(crate) fn first_failure(&self, tracker: &Tracker) -> Option<&Failure> {
        let mut failures = self.failures.iter();
        failures.find(|failure| !tracker.is_complete(failure.offset))
    }

    fn place_of_failure(&self, offset: Offset) -> Result<usize, usize> {
        self.failures
            .binary_search_by_key(&offset, |failure| failure.offset)
    }

    /// Changes the failure of a record, if it has one.
    pub(crate) fn mark_failure(&mut self, offset: Offset, mark: impl FnOnce(&mut Failure)) {
        if let Ok(place) = self.place_of_failure(offset) {
            mark(&mut self.failures[place]);
        }
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Keeps the failure of the attempt `at`, and returns its kind.
    pub(crate) fn note_failure(&mut self, at: &TaskRef, payload: &P, now: Timestamp) -> ErrorKind {
        let error = (self.watch.lens.error)(payload);
        let lane = self.lanes.get_mut(at.lane);
        if lane.failures.len() == lane.failures.capacity() {
            let tracker = &self.partitions[at.slot.index()].tracker;
            lane.failures
                .retain(|failure| !tracker.is_complete(failure.offset));
        }
        if let Err(place) = lane.place_of_failure(at.offset) {
            // A record that comes back from the stage has failed before, in a lane that is gone.
            let ago = error
                .as_ref()
                .map(|error| self.watch.wall.age(error.first_at, now));
            let ago = Timestamp::ZERO.after(ago.unwrap_or_default());
            let failure = Failure {
                offset: at.offset,
                attempt: at.attempt,
                since: Timestamp::ZERO.after(now.since(ago)),
                error: None,
                key: (self.watch.lens.key)(payload),
                is_on_hold: false,
                is_letter: false,
                is_given_up: false,
            };
            // Only in a batch do several records of a lane fail.
            lane.failures
                .reserve_exact(usize::from(lane.failures.is_empty()));
            lane.failures.insert(place, failure);
        }
        let kind = error.as_ref().map_or(ErrorKind::Failed, |error| error.kind);
        lane.mark_failure(at.offset, |failure| {
            failure.attempt = at.attempt;
            failure.error = error.map(|error| error.text);
        });
        kind
    }

    /// Notes that the record waits for its dead letter.
    pub(crate) fn note_letter(&mut self, at: &TaskRef, payload: &P, now: Timestamp) {
        self.note_failure(at, payload, now);
        let lane = self.lanes.get_mut(at.lane);
        lane.mark_failure(at.offset, |failure| failure.is_letter = true);
    }

    /// Returns the key of a record that has failed, as the [`Lens`](super::Lens) gave it.
    pub fn failed_key(&self, at: &TaskRef) -> Option<&str> {
        let lane = Some(self.lanes.get(at.lane)).filter(|lane| lane.slot == at.slot)?;
        let place = lane.place_of_failure(at.offset).ok()?;
        lane.failures[place].key.as_deref()
    }
}
