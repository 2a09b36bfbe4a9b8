//! Incoming records: from the fetch through the causal gate to their lane.
//!
//! ```text
//!   records -> tracker -> gate -> lane --(a worker has capacity)--> dispatched at once
//!                       \          \--(otherwise)--> ready lanes
//!                        \--(other lanes are waiting for a worker)--> backlog
//! ```
//!
//! If a record's lane already has records at a worker, it is queued behind them without waiting for a completion.

use keyway_offsets::{Offset, Received};

use super::Core;
use super::gate::completions;
use crate::base::{
    Admission, Arrival, Epoch, Gate, LaneId, LaneIndex, Mutant, PartitionSlot, RouteId, Task,
    TaskRef, Timestamp, mutated,
};
use crate::parts::backlog::backlog_threshold;
use crate::state::lanes::{Awaits, Waiting};
use crate::state::partition::Phase;
use crate::steps::deferral::arrival::Intercepted;

/// What the steps of [`Core::records`] pass on to each other.
struct Fetch {
    slot: PartitionSlot,
    epoch: Epoch,
    route: RouteId,
    /// The partition's version, which changes when a gap in the log is marked complete.
    version_before: u64,
    /// The number of records that have entered the buffers.
    accepted: usize,
    /// True if a record waits in the core for a dispatch.
    has_waiting: bool,
    /// True if one of the gate's riders has grown, which leaves less space for its hole map.
    has_grown_rider: bool,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: records of one partition arrived, in offset order.
    ///
    /// Records left in `arrivals` did not fit into the buffers and were not received: fetch again from the first of
    /// them, and don't report a consumer position beyond that offset. Duplicates, records that are already
    /// complete, and those of a revoked assignment are dropped.
    pub fn records(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        arrivals: &mut Vec<Arrival<P>>,
        now: Timestamp,
    ) {
        let Some(mut fetch) = self.fetch_if_assigned(slot, epoch) else {
            return arrivals.clear();
        };
        // A comment names the feature that a step serves. The other steps are for every record.
        self.forget_truncated_failures(slot, arrivals); // failure ledger
        self.update_buffer_shares(); // gate, merge
        self.record_merge_arrival(slot, arrivals, now); // merge
        let delayed_until = self.delayed_until(fetch.route, arrivals, now); // delay

        self.accept_records(&mut fetch, arrivals, now);
        self.dispatch_accepted(&fetch, now);

        self.poll_gate_after_fetch(fetch.has_grown_rider, now); // gate
        self.update_back_pressure(slot, delayed_until, now);
        self.stop_waiting_if_paused(slot, now); // batches, merge
    }

    /// Returns `None` if the records are of an assignment that is ending or has ended.
    #[inline]
    fn fetch_if_assigned(&self, slot: PartitionSlot, epoch: Epoch) -> Option<Fetch> {
        let partition = &self.partitions[slot.index()];
        let is_stale = partition.epoch != epoch && !mutated(Mutant::OldRecordsAccepted);
        (!is_stale && partition.phase == Phase::Assigned).then(|| Fetch {
            slot,
            epoch,
            route: partition.route,
            version_before: partition.version(),
            accepted: 0,
            has_waiting: false,
            has_grown_rider: false,
        })
    }

    /// Moves the records that fit into the buffers out of `arrivals`: to a worker, or else to their lanes.
    fn accept_records(
        &mut self,
        fetch: &mut Fetch,
        arrivals: &mut Vec<Arrival<P>>,
        now: Timestamp,
    ) {
        let mut fast_path = self.dispatcher().has_fast_path(fetch.route);
        let received = self.stats.counters.received;
        // Records that are already complete use no capacity, so later ones may still fit.
        while let admitted @ 1.. = self.admitted(fetch.slot, arrivals) {
            for arrival in arrivals.drain(..admitted) {
                fetch.has_waiting |=
                    self.accept_record(fetch.slot, fetch.epoch, arrival, fast_path, now);
                if self.measure_maps_beside_grown_riders(now) {
                    // The measurement may have queued lanes.
                    (fast_path, fetch.has_waiting, fetch.has_grown_rider) = (false, true, true);
                }
            }
        }
        if mutated(Mutant::RestForgotten) {
            arrivals.clear();
        }
        fetch.accepted = (self.stats.counters.received - received) as usize;
    }

    /// Gives waiting records to the workers that have capacity, and emits the fetch's dispatches.
    fn dispatch_accepted(&mut self, fetch: &Fetch, now: Timestamp) {
        let Fetch {
            slot,
            route,
            accepted,
            ..
        } = *fetch;
        self.routes[route.index()]
            .resilience
            .on_arrivals(accepted, now);
        let has_unblocked = self.handle_gaps(slot, fetch.version_before, now);
        if fetch.has_waiting || has_unblocked {
            self.lane_queue().queue_partition(slot);
            self.dispatcher()
                .picker
                .prioritize_arrivals(slot, accepted, now);
            self.fill_workers(route, now);
            self.dispatcher().serve_quiet_partition(route, slot, now);
        }
        self.dispatcher().flush(route);
    }

    /// Accepts one record. Returns true if it waits in the core, false if it was dispatched or was already complete.
    fn accept_record(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        mut arrival: Arrival<P>,
        fast_path: bool,
        now: Timestamp,
    ) -> bool {
        if self.partitions[slot.index()].deferred.intercepts_arrivals() {
            match self.deferral_handler().intercept(slot, arrival) {
                Intercepted::Ordinary(ordinary) => arrival = ordinary,
                Intercepted::Loaded => return true,
                Intercepted::Unread => return false,
            }
        }
        let Some((id, mut task, awaiting_causes)) = self.register_record(slot, epoch, arrival, now)
        else {
            return false;
        };
        if awaiting_causes {
            // The gate releases a record by its lane, which must first get the older records.
            if !mutated(Mutant::BacklogOvertaken) {
                self.lane_queue().assign_backlog(slot);
            }
        } else if self.has_backlog(slot) {
            self.partitions[slot.index()].backlog.push(id, task);
            return true;
        }
        let index = self.lanes.get_or_insert(id, slot);
        task.at.lane = index;
        let route = self.partitions[slot.index()].route;
        if awaiting_causes {
            let timestamp = |core: &Self| core.stats.timestamp_of(&task.payload);
            self.await_causes((slot, task.at.offset), index, timestamp);
        }
        if !awaiting_causes
            && fast_path
            && let Some(worker) = self.dispatcher().fast_path_worker(route, task.at)
        {
            self.dispatcher().start_at(route, worker, task, now);
            return false;
        }
        let awaits = if awaiting_causes {
            Awaits::Causes
        } else {
            Awaits::CALL
        };
        if self.lanes.get_mut(index).append(Waiting::new(task, awaits))
            || self.end_superseded_hold(index, 1, now)
        {
            self.queue_lane(index, now);
        } else {
            self.lane_queue().record_appended(index);
        }
        true
    }

    /// Returns true if the partition's new records wait in its backlog.
    #[inline]
    fn has_backlog(&self, slot: PartitionSlot) -> bool {
        let partition = &self.partitions[slot.index()];
        let begins = || {
            // Latest-wins, tenants, and batches with several records per lane need those records in the lanes.
            let route = &self.routes[partition.route.index()];
            partition.buffered.records() > backlog_threshold(&self.buffer_config)
                && !route.config.batch.is_some_and(|batch| batch.same_lane)
                && !route.shedding.policy().latest_wins
                && route.tenants.is_none()
        };
        !partition.backlog.is_empty()
            || self.routes[partition.route.index()].is_sequential()
            || (partition.queue.has_ready_lanes() && begins())
    }

    /// Registers a record in its partition and at the gate. Returns the id of its lane, its task, and true if it awaits
    /// its causes; `None` if the record must not run.
    fn register_record(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        mut arrival: Arrival<P>,
        now: Timestamp,
    ) -> Option<(LaneId, Task<P>, bool)> {
        let partition = &mut self.partitions[slot.index()];
        partition.leader_epochs.observe(arrival.leader_epoch);
        match partition.tracker.receive(arrival.offset) {
            Received::Fresh => {}
            Received::AlreadyComplete if mutated(Mutant::RestoredMapIgnored) => {}
            Received::AlreadyComplete => {
                self.stats.counters.skipped_complete += 1;
                self.gate.learn(slot, arrival.offset, &arrival.payload);
                return None;
            }
            Received::Repeated => {
                self.stats.counters.repeated += 1;
                return None;
            }
        }
        self.buffers.receive(&mut partition.buffered, arrival.bytes);
        self.stats.counters.received += 1;
        self.stats.record_arrival(
            &mut partition.timestamps,
            arrival.offset,
            &arrival.payload,
            now,
        );
        let mut lane = arrival.lane;
        if mutated(Mutant::StaleLaneIgnored) {
            lane.0 ^= epoch.0 << 32;
        }
        let is_complete = completions(&self.partitions, &self.staging);
        let admission = self
            .gate
            .admit(slot, arrival.offset, &mut arrival.payload, &is_complete);
        let awaiting_causes = admission == Admission::Held && !mutated(Mutant::HeldRuns);
        let at = TaskRef {
            offset: arrival.offset,
            epoch,
            slot,
            // Set when the record joins its lane.
            lane: LaneIndex(0),
            bytes: arrival.bytes,
            attempt: 1,
        };
        Some((
            lane,
            Task {
                at,
                payload: arrival.payload,
            },
            awaiting_causes,
        ))
    }

    /// Event: the consumer has reached `position`. Offsets below it that were not received have no record: they are
    /// transaction markers, or were aborted or compacted. First pass every record fetched before it to
    /// [`Core::records`].
    pub fn position_reached(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        position: Offset,
        now: Timestamp,
    ) {
        let partition = &mut self.partitions[slot.index()];
        if partition.epoch == epoch && partition.phase == Phase::Assigned {
            let before = partition.version();
            let route = partition.route;
            partition.tracker.complete_below(position);
            partition.fetch.was_caught_up = true;
            let is_merged = partition.record_log_end(position);
            self.record_takeover_end(slot, position);
            self.back_pressure().on_served(slot, now);
            if self.handle_gaps(slot, before, now) || is_merged {
                self.dispatch_ready(route, now);
            }
            self.poll_gate(now);
        }
    }

    /// Event: the partition's last fetch has reported this log end offset. It tells a backlog from live traffic.
    pub fn log_end_fetched(&mut self, slot: PartitionSlot, log_end: Offset, now: Timestamp) {
        let partition = &mut self.partitions[slot.index()];
        partition.fetch.log_end = Some(log_end);
        if log_end > partition.tracker.next() {
            partition.fetch.unserved_since.get_or_insert(now);
        }
    }

    /// Handles gaps in the log (offsets without a record) that were marked complete since the partition's version `before`.
    /// Such gaps need a commit, and may have shortened a hole map that blocks lanes. Returns true if a lane was
    /// unblocked.
    fn handle_gaps(&mut self, slot: PartitionSlot, before: u64, now: Timestamp) -> bool {
        let partition = &mut self.partitions[slot.index()];
        self.gate.read_below(slot, partition.tracker.next());
        if partition.version() == before {
            return false;
        }
        if mutated(Mutant::GapNotCommitted) {
            return false;
        }
        self.commits.mark_changed();
        self.report_base_to_gate(slot);
        self.measure_map_if_blocking(slot, now)
    }

    /// Calls `visit` with the payload of each long-lived record: a record that waits in the core and had already
    /// arrived at the previous call.
    pub fn for_each_long_lived(&mut self, mut visit: impl FnMut(&mut P)) {
        self.lanes.for_each(|lane| {
            for waiting in lane.returned.iter_mut().chain(&mut lane.waiting) {
                let task = &mut waiting.task;
                if task.at.offset < self.partitions[task.at.slot.index()].long_lived_below {
                    visit(&mut task.payload);
                }
            }
        });
        for partition in &mut self.partitions {
            let below = partition.long_lived_below;
            let long_lived = partition
                .backlog
                .iter_mut()
                .take_while(|task| task.at.offset < below);
            long_lived.for_each(|task| visit(&mut task.payload));
            partition.long_lived_below = partition.tracker.next();
        }
    }
}
