//! One partition of a member: its complete offsets, its buffered records, and what the last commit carried.

pub(crate) mod attempts;
pub(crate) mod deferred;
pub(crate) mod fetch;
pub(crate) mod hole_map;
pub(crate) mod ledger;
pub(crate) mod queue;
pub(crate) mod rider;
pub(crate) mod sequence;

use std::collections::BTreeMap;

use keyway_offsets::{Offset, Progress, Tracker};

use self::attempts::Attempts;
use self::fetch::FetchState;
use self::hole_map::HoleMapPressure;
use self::queue::PartitionQueue;
use self::sequence::SequenceState;
use crate::base::{Epoch, Mutant, Restored, RouteId, WriteKind, mutated};
use crate::parts::backlog::Backlog;
use crate::parts::commits::keep_alive::KeepAliveState;
use crate::parts::commits::overflow::OverflowWatch;
use crate::parts::commits::rider::PartitionRider;
use crate::parts::commits::state::CommitState;
use crate::parts::crashes::ledger::PartitionLedger;
use crate::parts::deferred_keys::DeferredKeys;
use crate::parts::flow_control::buffers::Buffered;
use crate::parts::staged_records::StagedRecords;
use crate::parts::stats::timestamps::Timestamps;

/// The lifecycle phase of a partition's assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Not assigned.
    Vacant,
    /// Assigned: records run.
    Assigned,
    /// Being revoked: no more records start, but results of running ones still count.
    Revoking,
}

#[derive(Debug)]
pub(crate) struct Partition<P> {
    pub(crate) route: RouteId,
    pub(crate) phase: Phase,
    pub(crate) epoch: Epoch,
    pub(crate) tracker: Tracker,
    pub(crate) deferred: DeferredKeys,
    pub(crate) leader_epochs: LeaderEpochs,
    pub(crate) committed: CommitState,
    pub(crate) overflow: OverflowWatch,
    /// The last known committed offset.
    pub(crate) committed_offset: Option<Offset>,
    pub(crate) keep_alive_state: KeepAliveState,
    pub(crate) timestamps: Timestamps,
    pub(crate) map: HoleMapPressure,
    pub(crate) rider: PartitionRider,
    pub(crate) ledger: PartitionLedger,
    pub(crate) attempts: Attempts,
    /// The newest leader epoch that the records of restored failures can have, until a newer record has arrived.
    pub(crate) epoch_of_failures: Option<i32>,
    /// Staged records: finished, and waiting for a transaction that is not yet in flight.
    pub(crate) staged_records: StagedRecords<P>,
    pub(crate) queue: PartitionQueue,
    pub(crate) backlog: Backlog<P>,
    pub(crate) sequence: SequenceState,
    /// Records received and not complete.
    pub(crate) buffered: Buffered,
    /// The next expected offset at the last call of `for_each_long_lived`.
    pub(crate) long_lived_below: Offset,
    /// The number of records dispatched to workers.
    pub(crate) in_flight: usize,
    /// Records on hold: their last attempt has failed, and they are not retried.
    pub(crate) on_hold: usize,
    /// Records whose outputs are being sent.
    pub(crate) outputs_in_flight: usize,
    /// Records that have succeeded, and run again behind an older record of their key. They are never shed, or the key would
    /// end on that record. The value is true if the success was acknowledged, so that an older output may have followed its own.
    pub(crate) reruns: BTreeMap<Offset, bool>,
    /// Dead letters that are being written.
    pub(crate) dead_letters_in_flight: usize,
    /// Dead letters that could not be written and wait for another try.
    pub(crate) dead_letters_waiting: usize,
    pub(crate) fetch: FetchState,
    /// Paused by the user: nothing is fetched, and nothing starts.
    pub(crate) paused_by_user: bool,
}

impl<P> Partition<P> {
    pub(crate) fn vacant(route: RouteId) -> Self {
        Self {
            route,
            phase: Phase::Vacant,
            epoch: Epoch::NONE,
            tracker: Tracker::new(Offset::ZERO),
            deferred: DeferredKeys::default(),
            leader_epochs: LeaderEpochs::default(),
            committed: CommitState::default(),
            overflow: OverflowWatch::default(),
            committed_offset: None,
            keep_alive_state: KeepAliveState::default(),
            timestamps: Timestamps::default(),
            map: HoleMapPressure::default(),
            rider: PartitionRider::default(),
            ledger: PartitionLedger::default(),
            attempts: Attempts::default(),
            epoch_of_failures: None,
            staged_records: StagedRecords::default(),
            queue: PartitionQueue::default(),
            backlog: Backlog::default(),
            sequence: SequenceState::default(),
            buffered: Buffered::default(),
            long_lived_below: Offset::ZERO,
            in_flight: 0,
            on_hold: 0,
            outputs_in_flight: 0,
            reruns: BTreeMap::new(),
            dead_letters_in_flight: 0,
            dead_letters_waiting: 0,
            fetch: FetchState::default(),
            paused_by_user: false,
        }
    }

    /// Begins an assignment. `progress` is the restored one, from the start offset on.
    pub(crate) fn restore(&mut self, epoch: Epoch, restored: &Restored, progress: &Progress) {
        let map = progress.map();
        self.vacate();
        self.phase = Phase::Assigned;
        self.epoch = epoch;
        self.committed_offset = restored.committed;
        self.tracker = Tracker::restore(map);
        // If the start offset is above the committed offset, records were deleted before they were read. The commit's
        // leader epoch then no longer applies, unless its hole map extends beyond the start offset.
        let map_ends_at_start = map.base() == restored.start && map.span() == 0;
        let is_above = |committed| restored.start > committed && map_ends_at_start;
        let is_unknown = restored.committed.is_some_and(is_above);
        let leader_epoch = if is_unknown {
            None
        } else {
            restored.leader_epoch
        };
        self.leader_epochs = LeaderEpochs::with_initial(leader_epoch);
        // The partition starts with nothing to commit, unless the group has no commit yet or the log start offset has
        // moved above the committed offset.
        if restored.committed == Some(progress.committed()) {
            self.committed = CommitState::restored(self.version());
        }
    }

    /// Ends the assignment, and clears everything but the attempts.
    pub(crate) fn vacate(&mut self) {
        if self.phase != Phase::Vacant {
            let epoch = self.leader_epochs.newest();
            self.attempts
                .end_assignment(self.committed_offset.map(|offset| (offset, epoch)));
        }
        *self = Self {
            attempts: std::mem::take(&mut self.attempts),
            sequence: self.sequence.after_assignment(self.in_flight),
            ..Self::vacant(self.route)
        };
    }

    /// Returns the counter of records whose outputs, or dead letters, are in flight.
    pub(crate) fn writes_in_flight_mut(&mut self, kind: WriteKind) -> &mut usize {
        match kind {
            WriteKind::Outputs => &mut self.outputs_in_flight,
            WriteKind::DeadLetter => &mut self.dead_letters_in_flight,
        }
    }

    /// Returns a number that grows whenever the hole map or a key offset changes.
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.tracker.version() + self.deferred.version_at(self.tracker.next())
    }

    /// Returns true if results of the assignment `epoch` still count.
    pub(crate) fn is_current(&self, epoch: Epoch) -> bool {
        let own = self.epoch == epoch || mutated(Mutant::LateResultCounts);
        self.phase != Phase::Vacant && own
    }

    /// Returns true if the partition has completions that no acknowledged commit contains.
    pub(crate) fn is_dirty(&self) -> bool {
        self.phase != Phase::Vacant && !self.committed.is_up_to_date(self.version())
    }

    /// Returns true if the partition may be released: nothing is left to commit, and no request is in flight that might
    /// overwrite a commit of the next owner.
    pub(crate) fn is_clean(&self) -> bool {
        self.phase == Phase::Vacant
            || (!self.is_dirty()
                && !self.committed.is_in_flight()
                && !self.owes_rider()
                && !self.must_close_ledger())
    }

    /// Returns true if waiting for a commit is futile: the broker denies commits, or no staged record fits into the
    /// hole map.
    pub(crate) fn is_commit_futile(&self) -> bool {
        self.committed.is_blocked() && !self.committed.is_in_flight()
    }
}

/// The newest leader epoch among all records read of a partition. Every commit carries it.
///
/// An epoch committed with an offset asserts: *up to here, the log had records of epochs up to this one*. The next
/// owner asks the leader for that epoch's end offset. If it is below the committed offset, an unclean election has
/// truncated the log, and the records now at those offsets were never read.
///
/// A leader epoch that is too old would make a healthy log look truncated. An epoch newer than that of the last record
/// before the committed offset is harmless, since its end offset is not below the committed offset. The newest epoch
/// also covers the records in the hole map.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeaderEpochs {
    newest: Option<i32>,
}

impl LeaderEpochs {
    fn with_initial(epoch: Option<i32>) -> Self {
        Self { newest: epoch }
    }

    /// Records the epoch of a received record.
    pub(crate) fn observe(&mut self, epoch: Option<i32>) {
        self.newest = self.newest.max(epoch);
    }

    /// Returns the leader epoch to commit. It is valid with any committed offset, since an epoch that is valid for a
    /// higher offset is also valid for a lower one.
    pub(crate) fn newest(&self) -> Option<i32> {
        self.newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Committing the leader epoch of the last record below the committed offset would give 3. The leader would report
    /// that epoch 3 ends at offset 20, and the complete records above 20 would appear truncated.
    #[test]
    fn commit_carries_newest_leader_epoch() {
        let mut epochs = LeaderEpochs::with_initial(Some(3));
        epochs.observe(Some(3));
        epochs.observe(Some(5));
        epochs.observe(Some(3));
        assert_eq!(epochs.newest(), Some(5));
    }

    /// An implementation that remembered only a limited number of leader epochs would eventually commit an outdated
    /// epoch.
    #[test]
    fn epoch_stays_current_after_many_elections() {
        let mut epochs = LeaderEpochs::default();
        for epoch in 0..1_000 {
            epochs.observe(Some(epoch));
            assert_eq!(epochs.newest(), Some(epoch));
        }
    }

    /// Retention has deleted the only hole. The complete records after it are fetched again, and the first of them may have
    /// an older epoch than the last.
    #[test]
    fn epoch_is_restored_if_map_extends_beyond_start() {
        let offset = |value| Offset::new(value).expect("an offset");
        let hole = keyway_offsets::OffsetRange::single(offset(10));
        let map = keyway_offsets::HoleMap::new(offset(10), 20, [hole]).expect("a valid map");
        let progress = Progress::from(map);
        for (start, expected) in [(15, Some(5)), (25, None)] {
            let restored = Restored {
                committed: Some(offset(10)),
                start: offset(start),
                progress: Some(progress.clone()),
                leader_epoch: Some(5),
                rider: keyway_rider::Rider::None,
            };
            let mut partition = Partition::<()>::vacant(RouteId(0));
            partition.restore(Epoch(1), &restored, &progress.clip_below(restored.start));
            assert_eq!(partition.leader_epochs.newest(), expected);
        }
    }

    #[test]
    fn missing_leader_epochs_yield_none() {
        let mut epochs = LeaderEpochs::with_initial(None);
        epochs.observe(None);
        assert_eq!(epochs.newest(), None);
    }
}
