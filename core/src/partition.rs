//! One partition of a member: its complete offsets, its buffered records, and what the last commit carried.

use std::collections::{BTreeMap, VecDeque};

use keyway_offsets::{HoleMap, Offset, Tracker};

use crate::buffers::Buffered;
use crate::command::Restored;
use crate::commit::CommitState;
use crate::ids::{Epoch, LaneIndex, RouteId, Timestamp};
use crate::map_pressure::MapPressure;
use crate::mutant::{Mutant, mutated};
use crate::rider::PartitionRider;
use crate::stage::Stage;
use crate::watch::Timestamps;
use crate::writes::Written;

/// The stage of a slot's assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Not assigned.
    Vacant,
    /// Assigned: records run.
    Assigned,
    /// Being given back: nothing more starts, and what runs still counts.
    Revoking,
}

#[derive(Debug)]
pub(crate) struct Partition<P> {
    pub(crate) route: RouteId,
    pub(crate) phase: Phase,
    pub(crate) epoch: Epoch,
    pub(crate) tracker: Tracker,
    pub(crate) leader_epochs: LeaderEpochs,
    pub(crate) committed: CommitState,
    /// The offset that the broker has, as far as known.
    pub(crate) committed_offset: Option<Offset>,
    pub(crate) timestamps: Timestamps,
    pub(crate) map: MapPressure,
    pub(crate) rider: PartitionRider,
    /// Records that are finished but neither complete nor in the transaction under way.
    pub(crate) stage: Stage<P>,
    /// Lanes whose first record may run.
    pub(crate) ready: VecDeque<LaneIndex>,
    /// True if the partition is in its route's queue.
    pub(crate) in_route_queue: bool,
    /// Lanes blocked by the hole map, by the offset of their first record.
    pub(crate) behind_map: BTreeMap<Offset, LaneIndex>,
    /// Lanes that wait for the limit of starts.
    pub(crate) behind_limit: Vec<LaneIndex>,
    /// Records received and not complete.
    pub(crate) buffered: Buffered,
    /// The next offset to arrive when lingering records were last looked for.
    pub(crate) lingering_below: Offset,
    /// Records at workers.
    pub(crate) out: usize,
    /// Records on hold: their last attempt has failed, and they stay as they are.
    pub(crate) on_hold: usize,
    /// Records whose outputs are being sent.
    pub(crate) sends_out: usize,
    /// Dead letters that are being written.
    pub(crate) letters_out: usize,
    /// Dead letters that could not be written and wait for another try.
    pub(crate) letters_waiting: usize,
    /// Paused by back-pressure: nothing is fetched.
    pub(crate) paused: bool,
    /// Paused by the user: nothing is fetched, and nothing starts.
    pub(crate) paused_by_user: bool,
    /// Delayed by the pace: nothing of it starts before this time.
    pub(crate) paced_until: Option<Timestamp>,
}

impl<P> Partition<P> {
    pub(crate) fn vacant(route: RouteId) -> Self {
        Self {
            route,
            phase: Phase::Vacant,
            epoch: Epoch::NONE,
            tracker: Tracker::new(Offset::ZERO),
            leader_epochs: LeaderEpochs::default(),
            committed: CommitState::default(),
            committed_offset: None,
            timestamps: Timestamps::default(),
            map: MapPressure::default(),
            rider: PartitionRider::default(),
            stage: Stage::default(),
            ready: VecDeque::new(),
            in_route_queue: false,
            behind_map: BTreeMap::new(),
            behind_limit: Vec::new(),
            buffered: Buffered::default(),
            lingering_below: Offset::ZERO,
            out: 0,
            on_hold: 0,
            sends_out: 0,
            letters_out: 0,
            letters_waiting: 0,
            paused: false,
            paused_by_user: false,
            paced_until: None,
        }
    }

    /// Begins an assignment.
    pub(crate) fn restore(&mut self, epoch: Epoch, restored: &Restored) {
        let map = match &restored.map {
            Some(map) => map.clip_below(restored.start),
            None => HoleMap::caught_up(restored.start),
        };
        let in_route_queue = self.in_route_queue;
        *self = Self::vacant(self.route);
        self.in_route_queue = in_route_queue;
        self.phase = Phase::Assigned;
        self.epoch = epoch;
        self.committed_offset = restored.committed;
        self.tracker = Tracker::restore(&map);
        // The start lies above the commit, so records were deleted before they were read. The commit says nothing of
        // these, unless its map reaches beyond the start.
        let is_above = |committed| restored.start > committed && map.span() == 0;
        let is_unknown = restored.committed.is_some_and(is_above);
        let leader_epoch = restored.leader_epoch.filter(|_| !is_unknown);
        self.leader_epochs = LeaderEpochs::starting(leader_epoch);
        self.rider = PartitionRider::restored(&restored.rider);
        // The broker already has what a commit would carry now. Not so at a first position, or if the log start has
        // moved above the committed offset.
        if restored.committed == Some(map.base()) {
            self.committed = CommitState::restored(self.tracker.version());
        }
    }

    /// Ends the assignment and clears everything about it.
    pub(crate) fn vacate(&mut self) {
        let in_route_queue = self.in_route_queue;
        *self = Self::vacant(self.route);
        self.in_route_queue = in_route_queue;
    }

    /// Returns the number of records that wait for the broker's answer to their outputs, or to their dead letters.
    pub(crate) fn writes_out(&mut self, what: Written) -> &mut usize {
        match what {
            Written::Outputs => &mut self.sends_out,
            Written::Letter => &mut self.letters_out,
        }
    }

    /// Returns true if results of the assignment `epoch` still count.
    pub(crate) fn counts(&self, epoch: Epoch) -> bool {
        let own = self.epoch == epoch || mutated(Mutant::LateResultCounts);
        self.phase != Phase::Vacant && own
    }

    /// Returns true if the partition has completions that no acknowledged commit contains.
    pub(crate) fn is_dirty(&self) -> bool {
        self.phase != Phase::Vacant && !self.committed.is_up_to(self.tracker.version())
    }

    /// Returns true if the partition may be given back. Nothing is left to commit, and no request is under way, which
    /// might overwrite a commit of the next owner.
    pub(crate) fn is_clean(&self) -> bool {
        self.phase == Phase::Vacant
            || (!self.is_dirty() && !self.committed.is_under_way() && !self.owes_rider())
    }

    /// Returns true if no commit is worth waiting for: the broker denies them, or the map has no room for any staged
    /// record.
    pub(crate) fn is_hopeless(&self) -> bool {
        self.committed.stores_nothing() && !self.committed.is_under_way()
    }
}

/// The newest leader epoch among all records read of a partition. Every commit carries it.
///
/// Beside an offset, an epoch claims: *up to here, the log had records of epochs up to this one*. Whoever restores the
/// commit asks the leader where that epoch ends. If it ends below the offset, an election has lost records, and the
/// records now at their offsets were never read.
///
/// An epoch that is too old would make a healthy log look cut off. One that is newer than the record below the offset
/// does no harm: the claim stays true, since that epoch has not ended before the offset. The newest one also covers the
/// map above the offset.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeaderEpochs {
    newest: Option<i32>,
}

impl LeaderEpochs {
    fn starting(epoch: Option<i32>) -> Self {
        Self { newest: epoch }
    }

    /// Notes the epoch of a received record.
    pub(crate) fn note(&mut self, epoch: Option<i32>) {
        self.newest = self.newest.max(epoch);
    }

    /// Returns the epoch for a commit. It is right for any base: what is true of a higher offset is true of a lower
    /// one.
    pub(crate) fn newest(&self) -> Option<i32> {
        self.newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With the epoch of the last record below the base it fails with 3. The leader would answer that this epoch ends
    /// at 20, and the records that the map calls complete above would pass for lost.
    #[test]
    fn a_commit_carries_the_newest_leader_epoch_that_was_read() {
        let mut epochs = LeaderEpochs::starting(Some(3));
        epochs.note(Some(3));
        epochs.note(Some(5));
        epochs.note(Some(3));
        assert_eq!(epochs.newest(), Some(5));
    }

    /// With a bound on how many epochs are remembered it fails from there on, with one that is too old.
    #[test]
    fn no_number_of_elections_makes_the_claim_too_old() {
        let mut epochs = LeaderEpochs::default();
        for epoch in 0..1_000 {
            epochs.note(Some(epoch));
            assert_eq!(epochs.newest(), Some(epoch));
        }
    }

    #[test]
    fn a_broker_without_leader_epochs_gives_none() {
        let mut epochs = LeaderEpochs::starting(None);
        epochs.note(None);
        assert_eq!(epochs.newest(), None);
    }
}
