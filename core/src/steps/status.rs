//! Builds the status of partitions from their state and their lanes.

use crate::base::{PartitionSlot, PartitionStatus};
use crate::state::lanes::{Blocker, Lane, LaneState, Waiting};
use crate::state::partition::fetch::Pause;
use crate::state::partition::{Partition, Phase};

/// The numbers of lanes in the states that a [`Status`](crate::Status) reports.
#[derive(Clone, Debug, Default)]
pub(crate) struct LaneCounts {
    /// Per partition, the number of lanes blocked by an attempt from a previous assignment.
    stale: Vec<usize>,
    /// Per partition, the number of lanes that the rate limiter delays.
    rate_limited: Vec<usize>,
    pub(crate) retries: usize,
    pub(crate) delayed: usize,
    pub(crate) retries_due: usize,
}

impl LaneCounts {
    pub(crate) fn new(partitions: usize) -> Self {
        Self {
            stale: vec![0; partitions],
            rate_limited: vec![0; partitions],
            ..Self::default()
        }
    }

    pub(crate) fn add<P>(&mut self, lane: &Lane<P>, partition: &Partition<P>) {
        let is_retry = |waiting: &Waiting<P>| waiting.task.at.attempt > 1;
        match lane.state {
            LaneState::Blocked(Blocker::RateLimit(..)) => self.rate_limited[lane.slot.index()] += 1,
            LaneState::Blocked(
                Blocker::Backoff(_) | Blocker::OnHold | Blocker::CrashSuspect(_),
            ) => self.retries += 1,
            LaneState::Blocked(Blocker::Postponed(_) | Blocker::Delay(_)) => self.delayed += 1,
            LaneState::Ready
            | LaneState::Blocked(Blocker::Degraded(_) | Blocker::Split | Blocker::TenantTurn)
                if lane.waiting.front().is_some_and(is_retry) =>
            {
                self.retries_due += 1;
            }
            _ => {}
        }
        let has_stale_call = lane.in_flight > 0 && lane.in_flight_epoch != partition.epoch;
        if has_stale_call || lane.pipeline.is_discarded() {
            self.stale[lane.slot.index()] += 1;
        }
    }
}

impl PartitionStatus {
    pub(crate) fn new<P>(
        slot: PartitionSlot,
        partition: &Partition<P>,
        counts: &LaneCounts,
        max_keys: usize,
    ) -> Self {
        Self {
            slot,
            route: partition.route,
            committed: partition.committed_offset,
            map: partition.progress().clipped(),
            deferred: partition.deferred_status(max_keys),
            next: partition.tracker.next().get(),
            buffered: partition.buffered.records(),
            buffered_bytes: partition.buffered.bytes(),
            running: partition.in_flight,
            on_hold: partition.on_hold,
            sends_out: partition.outputs_in_flight,
            letters_out: partition.dead_letters_in_flight,
            letters_waiting: partition.dead_letters_waiting,
            paused: partition.is_paused(),
            awaits_refill: partition.awaits_refill(),
            paused_by_delay: matches!(partition.fetch.pause, Some(Pause::Delayed(_))),
            paused_by_user: partition.paused_by_user,
            lanes_paced: counts.rate_limited[slot.index()],
            paced: partition.queue.is_rate_limited(),
            revoking: partition.phase == Phase::Revoking,
            blocked_by_map: partition.map.over_threshold,
            lanes_behind_map: partition.queue.lanes_behind_map(),
            map_chars: partition.map.chars,
            dirty: partition.is_dirty(),
            uncommitted_since: partition.committed.uncommitted_since(),
            commit_denied: partition.committed.is_denied(),
            stale_lanes: counts.stale[slot.index()],
        }
    }
}
