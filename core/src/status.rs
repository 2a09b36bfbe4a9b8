//! The status of the core at one moment.

use std::time::Duration;

use keyway_offsets::{HoleMap, Limits, Offset};

use crate::circuit::{Circuit, CircuitState};
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{PartitionSlot, RouteId, Timestamp};
use crate::lanes::{LaneState, Waiting};
use crate::partition::Phase;

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Records received, without those that were complete already.
    pub received: u64,
    /// Records that arrived again and did not run, since the restored map calls them complete.
    pub skipped_complete: u64,
    /// Records that arrived twice under one assignment.
    pub repeated: u64,
    /// Records completed.
    pub completed: u64,
    /// Completed records that the handler, or a retry policy, passed over.
    pub skipped: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Records whose last attempt failed.
    pub exhausted: u64,
    /// Times that a circuit opened.
    pub circuits_opened: u64,
    /// Records completed by the acknowledgement of their outputs.
    pub sent: u64,
    /// Times that outputs of a record could not be sent.
    pub sends_failed: u64,
    /// Records completed by a dead letter.
    pub dead_letters: u64,
    /// Times that a dead letter could not be written.
    pub dead_letters_failed: u64,
    /// Results that came after their assignment had ended.
    pub late_results: u64,
    /// Records taken back from a worker that was busy with another.
    pub taken_back: u64,
    /// Commit plans made.
    pub plans: u64,
    /// Commit requests that the broker acknowledged for at least one partition.
    pub commits: u64,
    /// Maps that did not fit and were left out of a commit.
    pub maps_stripped: u64,
    /// Times that a smaller cap of the metadata was learned from the broker.
    pub caps_learned: u64,
    /// Times that a partition was paused.
    pub pauses: u64,
}

/// One assigned partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionStatus {
    /// The partition.
    pub slot: PartitionSlot,
    /// Its route.
    pub route: RouteId,
    /// The offset that the broker has; `None` before the first commit.
    pub committed: Option<Offset>,
    /// Base, highest complete offset and holes.
    pub map: HoleMap,
    /// One past the highest offset received.
    pub next: i64,
    /// Records received and not complete.
    pub buffered: usize,
    /// Their bytes.
    pub buffered_bytes: usize,
    /// Records at workers.
    pub running: usize,
    /// Records on hold: their last attempt has failed, and they are not tried again under this assignment.
    pub on_hold: usize,
    /// Records whose outputs are being sent.
    pub sends_out: usize,
    /// Dead letters that are being written.
    pub letters_out: usize,
    /// Dead letters that could not be written and wait for another try.
    pub letters_waiting: usize,
    /// True if fetching is paused.
    pub paused: bool,
    /// True if the user paused it: nothing is fetched, and nothing starts.
    pub paused_by_user: bool,
    /// Lanes whose next record is delayed by the pace.
    pub lanes_paced: usize,
    /// True if the pace delays the whole partition.
    pub paced: bool,
    /// True if it is being revoked.
    pub revoking: bool,
    /// True if the hole map is too long, so that records above the highest complete one wait.
    pub blocked_by_map: bool,
    /// Lanes that wait because the hole map might exceed the limit if they ran.
    pub lanes_behind_map: usize,
    /// Characters of the hole map's text when it was last judged.
    pub map_chars: usize,
    /// True if something is not committed yet.
    pub dirty: bool,
    /// A time at which, or before which, the oldest uncommitted completion came; `None` without one.
    pub uncommitted_since: Option<Timestamp>,
    /// True if the broker denies commits.
    pub commit_denied: bool,
    /// Lanes that wait until an attempt of an ended assignment returns.
    pub stale_lanes: usize,
}

/// One route.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteStatus {
    /// The route.
    pub route: RouteId,
    /// The mean time of recent attempts.
    pub mean_service: Duration,
    /// Records that one worker may have at the moment.
    pub depth: u32,
    /// Calls at once.
    pub concurrency: u32,
    /// The state of its circuit, if it has one.
    pub circuit: Option<CircuitState>,
    /// Workers that are no longer needed and have not finished.
    pub leaving: usize,
}

/// The core at one moment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// Assigned partitions, by slot.
    pub partitions: Vec<PartitionStatus>,
    /// The routes.
    pub routes: Vec<RouteStatus>,
    /// Records in the core and at workers.
    pub records: usize,
    /// Their bytes.
    pub bytes: usize,
    /// Records at workers.
    pub running: usize,
    /// Lanes in use.
    pub lanes: usize,
    /// Lanes that wait for another attempt.
    pub retries: usize,
    /// True if the pace delays everything.
    pub paced: bool,
    /// Records whose next attempt is due and waits for a worker.
    pub retries_due: usize,
    /// True if the buffers are full.
    pub full: bool,
    /// True if the buffers have been full for so long that partitions with few records are fetched all the same.
    pub reserve_open: bool,
    /// The bytes of outputs that are being sent or staged.
    pub output_bytes: usize,
    /// Records that are finished and wait for their transaction, those in the one under way included.
    pub staged: usize,
    /// True if no record starts until outputs are acknowledged.
    pub outputs_full: bool,
    /// Limits of the metadata, lowered to what the broker was found to take.
    pub limits: Limits,
    /// Counts since the start.
    pub counters: Counters,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the counts since the start.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns how many records are in the core or at workers, and how many of these are at workers.
    pub fn load(&self) -> (usize, usize) {
        (self.buffers.all().records(), self.buffers.out())
    }

    /// Returns a snapshot. Its cost grows with the partitions, the words of their windows, and the lanes.
    pub fn status(&self) -> Status {
        let mut stale = vec![0; self.partitions.len()];
        let mut paced = vec![0; self.partitions.len()];
        let (mut retries, mut retries_due) = (0, 0);
        let is_retry = |waiting: &Waiting<P>| waiting.task.at.attempt > 1;
        for (_, lane) in self.lanes.with_records() {
            match lane.state {
                LaneState::Paced(_) => paced[lane.slot.index()] += 1,
                LaneState::Due(_) => retries += 1,
                LaneState::Ready => {
                    retries_due += usize::from(lane.waiting.front().is_some_and(is_retry));
                }
                _ => {}
            }
            let epoch = self.partitions[lane.slot.index()].epoch;
            if lane.out > 0 && lane.out_epoch != epoch {
                stale[lane.slot.index()] += 1;
            }
        }
        let partitions = self
            .partitions
            .iter()
            .enumerate()
            .filter(|(_, partition)| partition.phase != Phase::Vacant)
            .map(|(index, partition)| PartitionStatus {
                slot: PartitionSlot(index as u32),
                route: partition.route,
                committed: partition.committed_offset,
                map: partition.tracker.snapshot(),
                next: partition.tracker.next().get(),
                buffered: partition.buffered.records(),
                buffered_bytes: partition.buffered.bytes(),
                running: partition.out,
                on_hold: partition.on_hold,
                sends_out: partition.sends_out,
                letters_out: partition.letters_out,
                letters_waiting: partition.letters_waiting,
                paused: partition.paused,
                paused_by_user: partition.paused_by_user,
                lanes_paced: paced[index],
                paced: partition.paced_until.is_some(),
                revoking: partition.phase == Phase::Revoking,
                blocked_by_map: partition.map.over_threshold,
                lanes_behind_map: partition.behind_map.len(),
                map_chars: partition.map.chars,
                dirty: partition.is_dirty(),
                uncommitted_since: partition.committed.uncommitted_since(),
                commit_denied: partition.committed.is_denied(),
                stale_lanes: stale[index],
            })
            .collect();
        let routes = self
            .routes
            .iter()
            .enumerate()
            .map(|(index, route)| RouteStatus {
                route: RouteId(index as u16),
                mean_service: route.service.mean(),
                depth: route.depth(),
                concurrency: route.calls,
                circuit: route.circuit.as_ref().map(Circuit::state),
                leaving: route.leaving().count(),
            })
            .collect();
        Status {
            partitions,
            routes,
            records: self.buffers.all().records(),
            bytes: self.buffers.all().bytes(),
            running: self.buffers.out(),
            lanes: self.lanes.len(),
            retries,
            retries_due,
            paced: self.pacing.member_until.is_some(),
            reserve_open: self.buffers.is_reserve_open(),
            full: self.is_full(),
            output_bytes: self.outputs.bytes(),
            staged: self.staging.records(),
            outputs_full: self.outputs.are_full(),
            limits: *self.commits.limits(),
            counters: self.counters,
        }
    }
}
