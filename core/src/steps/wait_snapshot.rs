//! Counts the waiting records by what holds them.
//!
//! All records of a lane share the reason of its first. A blocked lane has that in its [`Blocker`]. A ready lane and the backlog
//! wait for their turn, so their reason is whatever stops the partition or the route, and otherwise the workers.

use super::admission::route_blocker;
use super::lane_snapshot::PartitionSurvey;
use crate::base::{Pushback, WaitReason};
use crate::parts::stats::PayloadAccessors;
use crate::resilience::WaitList;
use crate::shared::leases::Leases;
use crate::state::lanes::{Blocker, Lane, LaneState, Waiting};
use crate::state::partition::{Partition, Phase};
use crate::state::route::Route;
use crate::state::route::merge::Merge;

/// Read-only handler that counts the waiting records.
pub(crate) struct WaitScanner<'a, P> {
    pub(crate) partitions: &'a [Partition<P>],
    pub(crate) routes: &'a [Route<P>],
    pub(crate) leases: &'a Leases,
    pub(crate) accessors: &'a PayloadAccessors<P>,
    pub(crate) is_rate_limited: bool,
    pub(crate) are_outputs_full: bool,
}

/// Why a partition starts nothing more at the moment.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    reason: WaitReason,
    /// True if a retry would not start either when it is due.
    holds_retries: bool,
}

impl<P> WaitScanner<'_, P> {
    pub(super) fn turns(&self) -> Vec<Turn> {
        Vec::from_iter(self.partitions.iter().map(|partition| self.turn(partition)))
    }

    /// Adds a lane to its partition's waits. Returns how many of its records are left in the log.
    pub(super) fn add_lane(&self, lane: &Lane<P>, turn: Turn, found: &mut PartitionSurvey) -> u64 {
        let partition = &self.partitions[lane.slot.index()];
        if lane.is_empty() {
            return 0;
        }
        let in_log = partition.deferred.unread_records(lane.id);
        let records = (lane.waiting.len() + lane.returned.len()) as u64 + in_log;
        found
            .waits
            .add(self.reason_of(lane, partition, turn), records);
        if found.overloaded.is_none() && lane.front_pushback() == Some(Pushback::Overloaded) {
            let error = lane
                .waiting
                .front()
                .and_then(|front| (self.accessors.error)(&front.task.payload));
            found.overloaded = error.map(|error| error.text);
        }
        in_log
    }

    /// Adds the records that are in no lane. `in_log` has each partition's sum of [`Self::add_lane`].
    pub(super) fn add_partitions(&self, in_log: &[u64], found: &mut [PartitionSurvey]) {
        for (slot, partition) in self.partitions.iter().enumerate() {
            if partition.phase != Phase::Assigned {
                continue;
            }
            let (waits, turn) = (&mut found[slot].waits, self.turn(partition));
            let unread: u64 = partition
                .deferred
                .iter()
                .map(|key| key.unread_records())
                .sum();
            let of_backlog = if turn.holds_retries || partition.may_advance_backlog() {
                turn.reason
            } else {
                WaitReason::HoleMap
            };
            waits.add(of_backlog, partition.backlog.len() as u64);
            waits.add(
                if turn.holds_retries {
                    turn.reason
                } else {
                    WaitReason::CatchUp
                },
                unread.saturating_sub(in_log[slot]),
            );
            let writes = partition.outputs_in_flight
                + partition.dead_letters_in_flight
                + partition.staged_records.len();
            waits.add(WaitReason::Writes, writes as u64);
        }
    }

    fn route_of(&self, partition: &Partition<P>) -> &Route<P> {
        &self.routes[partition.route.index()]
    }

    fn turn(&self, partition: &Partition<P>) -> Turn {
        let route = self.route_of(partition);
        let stops = [
            (WaitReason::Lease, self.leases.is_membership_expired()),
            (
                WaitReason::Paused,
                partition.paused_by_user || self.leases.is_stopping(),
            ),
            (
                WaitReason::CircuitBreaker,
                route.resilience.is_breaker_tripped(),
            ),
            (WaitReason::Overload, route.resilience.is_fully_rejected()),
        ];
        let of_route =
            route_blocker(route, || self.are_outputs_full).unwrap_or(WaitReason::Workers);
        let limits = [
            (WaitReason::CrashIsolation, partition.ledger.is_opening),
            (WaitReason::Writes, partition.committed.is_suspended()),
            (
                WaitReason::RateLimit,
                self.is_rate_limited || partition.queue.is_rate_limited(),
            ),
            (of_route, of_route != WaitReason::Workers),
            (
                WaitReason::HoleMap,
                route.is_sequential() && partition.queue.lanes_behind_map() > 0,
            ),
            (
                WaitReason::Merge,
                route.merge().is_some_and(Merge::is_waiting),
            ),
            (WaitReason::Batch, route.batching.is_lingering()),
        ];
        let first = |(reason, applies): (WaitReason, bool)| applies.then_some(reason);
        let stop = stops.into_iter().find_map(first);
        Turn {
            reason: stop
                .or(limits.into_iter().find_map(first))
                .unwrap_or(WaitReason::Workers),
            holds_retries: stop.is_some(),
        }
    }

    fn reason_of(&self, lane: &Lane<P>, partition: &Partition<P>, turn: Turn) -> WaitReason {
        let own = match lane.state {
            LaneState::Blocked(blocker) => self.reason_of_blocker(blocker, lane, partition, turn),
            LaneState::Ready => self.reason_of_ready(lane, partition, turn),
            LaneState::Unqueued if lane.writes > 0 => WaitReason::Writes,
            LaneState::Unqueued => self
                .reason_of_last_call(lane, partition)
                .unwrap_or(WaitReason::KeyOrder),
        };
        match own {
            // These would remain if a breaker closed or a pause ended.
            WaitReason::OnHold | WaitReason::Causes | WaitReason::Delay | WaitReason::Writes => own,
            _ if turn.holds_retries => turn.reason,
            _ if self
                .route_of(partition)
                .resilience
                .is_tenant_tripped(lane.tenant) =>
            {
                WaitReason::TenantOutage
            }
            _ => own,
        }
    }

    fn reason_of_ready(&self, lane: &Lane<P>, partition: &Partition<P>, turn: Turn) -> WaitReason {
        match turn.reason {
            // More workers would not help a record whose calls don't succeed.
            WaitReason::Workers => self
                .reason_of_last_call(lane, partition)
                .unwrap_or(WaitReason::Workers),
            other => other,
        }
    }

    /// The match has no wildcard, so that a new blocker can't be added without its report.
    fn reason_of_blocker(
        &self,
        blocker: Blocker,
        lane: &Lane<P>,
        partition: &Partition<P>,
        turn: Turn,
    ) -> WaitReason {
        match blocker {
            Blocker::Causes => WaitReason::Causes,
            Blocker::Backoff(_) if lane.waiting.front().is_some_and(Waiting::is_dead_letter) => {
                WaitReason::Writes
            }
            Blocker::Backoff(_) | Blocker::Unrestored => self
                .reason_of_last_call(lane, partition)
                .unwrap_or(WaitReason::Retry),
            Blocker::OnHold => WaitReason::OnHold,
            Blocker::Postponed(_) | Blocker::Delay(_) => WaitReason::Delay,
            Blocker::DeadLetter | Blocker::Acks => WaitReason::Writes,
            Blocker::HoleMap => WaitReason::HoleMap,
            Blocker::Wave | Blocker::CrashSuspect(_) => WaitReason::CrashIsolation,
            Blocker::Degraded(WaitList::Retry | WaitList::Rejected) => WaitReason::Overload,
            Blocker::Degraded(WaitList::Slow | WaitList::Hanging) => WaitReason::Bulkhead,
            Blocker::Split => self
                .reason_of_last_call(lane, partition)
                .unwrap_or(WaitReason::Retry),
            Blocker::Paused | Blocker::StartLimit => WaitReason::Paused,
            Blocker::TenantOutage(_) => WaitReason::TenantOutage,
            Blocker::RateLimit(..) => WaitReason::RateLimit,
            Blocker::TenantTurn => self.reason_of_ready(lane, partition, turn),
            // These only decide how a record takes its turn.
            Blocker::Metered | Blocker::Shed(_) => turn.reason,
        }
    }

    fn reason_of_last_call(&self, lane: &Lane<P>, partition: &Partition<P>) -> Option<WaitReason> {
        match lane.front_pushback() {
            Some(Pushback::Overloaded) => Some(WaitReason::Overload),
            Some(Pushback::Unavailable) => Some(WaitReason::Dependency),
            Some(Pushback::Postponed | Pushback::Conflict) | None => {
                partition.first_failure(lane).map(|_| WaitReason::Retry)
            }
        }
    }
}
