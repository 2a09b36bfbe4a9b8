//! Builds a status snapshot from the core's status and the state of the other components.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway_core::{LaneSnapshot, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use super::MemberView;
use super::deferred::deferred_status;
use super::fetch_states::FetchStates;
use super::latched_errors::LatchedErrors;
use super::tenants::tenant_status;
use crate::cluster::Cluster;
use crate::config::circuit_breaker::CircuitStatus;
use crate::member::context::Context;
use crate::status::snapshot::{FetchState, LongLane, PartitionStatus, RouteStatus, Status, Window};

/// The inputs of one snapshot.
pub(super) struct SnapshotBuilder<'a, C> {
    pub(super) view: &'a MemberView<'a, C>,
    pub(super) cx: &'a Context,
    pub(super) latched: &'a LatchedErrors,
    pub(super) fetch_states: &'a FetchStates,
    pub(super) now: Timestamp,
}

impl<C: Cluster> SnapshotBuilder<'_, C> {
    /// Returns the part of the status that does not depend on earlier snapshots. `stuck` has the records of stuck calls.
    pub(super) fn build(
        &self,
        core: keyway_core::Status,
        lane_snapshot: &mut LaneSnapshot,
        stuck: BTreeSet<(PartitionSlot, Offset)>,
    ) -> Status {
        let mut status = self.member_status(core, lane_snapshot);
        for (slot, offset) in stuck {
            if let Ok(index) = status
                .partitions
                .binary_search_by_key(&slot, |part| part.slot)
            {
                status.partitions[index].window.failing.push(offset);
            }
        }
        status
    }

    fn route_status(&self, route: &keyway_core::RouteStatus) -> RouteStatus {
        RouteStatus {
            topic: self.cx.slots.topic_of_route(route.route).map(str::to_owned),
            concurrency: route.concurrency,
            limit: route.limit,
            limit_reason: route.limit_reason,
            latency_limit: route.latency_limit,
            circuit: route
                .circuit
                .map(|state| CircuitStatus::of(state, self.now)),
            leaving: route.leaving,
            is_fully_rejected: route.is_fully_rejected,
            is_rationing: route.is_rationing,
            suspects: route.suspects,
            tenants_in_trouble: route.tenants_in_trouble,
            batch_limit: self.view.core.batch_limit(route.route, self.now),
            calls: self.view.handlers.calls().count_on_route(route.route),
        }
    }

    fn partition_status(
        &self,
        part: keyway_core::PartitionStatus,
        lane_snapshot: &mut LaneSnapshot,
    ) -> PartitionStatus {
        let now = self.now;
        let partition = self.cx.slots.partition(part.slot);
        let lanes = &mut lane_snapshot.partitions[part.slot.index()];
        let running = self.view.handlers.calls().offsets_in_slot(part.slot);
        let fetched_end = self.view.cluster.log_end(partition);
        let (committed, log_end) = (
            part.committed.map(Offset::get),
            self.fetch_states.log_end(part.slot, fetched_end),
        );
        // Records that have not been fetched are no older than the last fetched one.
        let has_unfetched = (part.paused || part.paused_by_user || self.view.core.is_nearly_full())
            && log_end > Some(part.next);
        let start = part.map.base().get().min(committed.unwrap_or(i64::MAX));
        let end = part.next.max(part.map.highest_complete().saturating_add(1));
        let deferred = deferred_status(self.view, self.cx, &part, now);
        let whole_map = part.deferred.as_ref().map_or(&part.map, |keys| &keys.map);
        PartitionStatus {
            partition: partition.clone(),
            base: part.map.base().get(),
            highest_complete: whole_map.highest_complete(),
            holes: whole_map.hole_count() + deferred.as_ref().map_or(0, |keys| keys.remaining),
            deferred,
            retention_used: None,
            delayed: 0,
            not_deferred: None,
            log_end,
            fetched_end,
            log_start: self.view.cluster.log_start(partition),
            start: self.cx.slots.start(part.slot),
            fetch: FetchState::Behind,
            fetch_confirmed: Duration::ZERO,
            caught_up: self.view.cluster.is_caught_up(partition),
            identified: self.view.topics.ids().has_topic_id(partition),
            topic_id: self.view.topics.ids().restored_id(partition),
            buffered: part.buffered,
            running: part.running,
            on_hold: part.on_hold,
            sending: part.sends_out,
            dead_letters: part.letters_out + part.letters_waiting,
            paused: part.paused,
            paused_by_delay: part.paused_by_delay,
            awaits_refill: part.awaits_refill,
            first_failing: lanes.failing.iter().min().map(|offset| offset.get()),
            // The core also shows a partition as paused by the user while it is being prepared.
            paused_by_user: part.paused_by_user
                && self.view.partitions.is_paused_by_user(partition),
            paced: part.paced,
            lanes_paced: part.lanes_paced,
            revoking: part.revoking,
            blocked_by_map: part.blocked_by_map,
            lanes_behind_map: part.lanes_behind_map,
            map_chars: part.map_chars,
            uncommitted: part.dirty,
            uncommitted_for: part.uncommitted_since.map(|since| now.since(since)),
            commit_denied: part.commit_denied,
            stale_lanes: part.stale_lanes,
            committed,
            late: if lanes.first_moving.is_some() || has_unfetched {
                lanes.age
            } else {
                Some(Duration::ZERO)
            },
            calls: running.len(),
            keys_failing: lanes.failing.len(),
            failing_for: lanes.failing_since.map(|since| now.since(since)),
            behind_failures: lanes.behind_failures,
            slot: part.slot,
            route: part.route,
            window: Window {
                offsets: start..end.max(log_end.unwrap_or(0)),
                map: part.map,
                next: part.next,
                running,
                failing: std::mem::take(&mut lanes.failing),
            },
        }
    }

    fn member_status(&self, core: keyway_core::Status, lane_snapshot: &mut LaneSnapshot) -> Status {
        let Self { view, cx, now, .. } = *self;
        let calls = view.handlers.calls();
        let counters = core.counters;
        let letters_out: usize = core.partitions.iter().map(|part| part.letters_out).sum();
        let letters_waiting: usize = core
            .partitions
            .iter()
            .map(|part| part.letters_waiting)
            .sum();
        let dead_letter_error = self
            .dead_letter_error(&core)
            .map(|(error, _)| error.clone());
        let health = self.health(&core);
        Status {
            routes: core
                .routes
                .iter()
                .map(|route| self.route_status(route))
                .collect(),
            paced: core.paced,
            restoring: view.partitions.restoring(),
            restoring_for: self.restoring_for(),
            preparing: view.partitions.preparing(cx, now),
            stopping: view.is_stopping,
            full: core.full,
            reserve_open: core.reserve_open,
            buffered: core.records,
            buffered_bytes: core.bytes,
            running: core.running,
            lanes: core.lanes,
            retries: core.retries,
            delayed: core.delayed,
            overloaded: counters.overloaded,
            expired: counters.expired,
            superseded: counters.superseded,
            filtered: counters.filtered,
            group_share: view.records.group_share(),
            group_partitions: view.records.group_partitions(),
            longest_lanes: lane_snapshot
                .longest
                .drain(..)
                .map(|lane| LongLane {
                    partition: cx.slots.partition(lane.slot).clone(),
                    offset: lane.offset.map(Offset::get),
                    key: lane.key,
                    records: lane.records,
                })
                .collect(),
            tenants: (lane_snapshot.tenants.iter())
                .map(|tenant| tenant_status(tenant, cx, now))
                .collect(),
            retries_due: core.retries_due,
            stuck: calls.stuck_count(),
            replaced: calls.replaced_count(),
            oldest_running: calls.oldest_age(now),
            oldest_call: calls.oldest_call(&cx.slots, now),
            is_runtime_blocked: calls.is_runtime_blocked(),
            completed: counters.completed,
            failed: counters.failed,
            sent: counters.sent,
            sends_failed: counters.sends_failed,
            sending: core.partitions.iter().map(|part| part.sends_out).sum(),
            output_bytes: core.output_bytes,
            staged: core.staged,
            outputs_full: core.outputs_full,
            send_error: view
                .writes
                .output_errors(now)
                .last()
                .map(|(_, it)| it.error.clone()),
            dead_letters: counters.dead_letters,
            dead_letters_being_written: letters_out,
            dead_letters_waiting: letters_waiting,
            dead_letter_error,
            commits: counters.commits,
            metadata_limit: core.limits.cap_chars,
            health,
            partitions: core
                .partitions
                .into_iter()
                .map(|part| self.partition_status(part, lane_snapshot))
                .collect(),
            ..Status::default()
        }
    }
}
