//! Incoming records: from the fetch through the causal gate to their lane, and the back-pressure on fetching.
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
use crate::base::{
    Admission, Arrival, Epoch, Gate, LaneId, LaneIndex, Mutant, PartitionSlot, Task, TaskRef,
    Timestamp, mutated,
};
use crate::parts::backlog::backlog_threshold;
use crate::parts::commits::staging::Staging;
use crate::state::lanes::{Awaits, Waiting};
use crate::state::partition::{Partition, Phase};
use crate::state::route::Route;
use crate::state::route::merge::Merge;
use crate::steps::back_pressure::review::{Consumption, RESUME_TIME};
use crate::steps::deferral::arrival::Intercepted;

/// Returns the gate's view of the trackers.
fn completions<'a, P>(
    partitions: &'a [Partition<P>],
    staging: &'a Staging,
) -> impl Fn(PartitionSlot, Offset) -> bool + 'a {
    move |slot, offset| {
        partitions[slot.index()].tracker.is_complete(offset)
            || mutated(Mutant::RolledBackAncestorCounts) && staging.is_rolled_back((slot, offset))
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: records of one partition arrived, in offset order.
    ///
    /// Records left in `arrivals` did not fit into the buffers and were not received: fetch again from the first of
    /// them, and don't report a consumer position beyond that offset. Records of an ended assignment, and records that
    /// are already complete, are dropped.
    pub fn records(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        arrivals: &mut Vec<Arrival<P>>,
        now: Timestamp,
    ) {
        let partition = &self.partitions[slot.index()];
        let old = partition.epoch != epoch && !mutated(Mutant::OldRecordsAccepted);
        if old || partition.phase != Phase::Assigned {
            arrivals.clear();
            return;
        }
        let route = partition.route;
        let before = partition.version();
        self.partitions[slot.index()].check_failures_against(arrivals);
        self.update_share_mode();
        if let Some((merge, first)) = self.routes[route.index()].merge().zip(arrivals.first()) {
            merge.record_arrival(&mut self.partitions[slot.index()], first.offset, now);
        }
        let mut fast_path = self.dispatcher().has_fast_path(route);
        let first_due = self.routes[route.index()]
            .shedding
            .first_due(arrivals, &self.stats, now);
        let (mut waits, mut has_grown) = (false, false);
        let received = self.stats.counters.received;
        loop {
            // Records that are already complete use no capacity, so later ones may still fit.
            let admitted = self.admitted(slot, arrivals);
            if admitted == 0 {
                break;
            }
            for arrival in arrivals.drain(..admitted) {
                waits |= self.accept_record(slot, epoch, arrival, fast_path, now);
                if self.measure_maps_beside_grown_riders(now) {
                    // The measurement may have queued lanes.
                    (fast_path, waits, has_grown) = (false, true, true);
                }
            }
        }
        if mutated(Mutant::RestForgotten) {
            arrivals.clear();
        }
        let records = (self.stats.counters.received - received) as usize;
        self.routes[route.index()]
            .resilience
            .on_arrivals(records, now);
        waits |= self.handle_gaps(slot, before, now);
        if waits {
            self.lane_queue().queue_partition(slot);
            self.dispatcher()
                .picker
                .prioritize_arrivals(slot, records, now);
            self.fill_workers(route, now);
            self.dispatcher().serve_quiet_partition(route, slot, now);
        }
        self.dispatcher().flush(route);
        if self.gate.take_news() {
            // The causal gate's rider has changed and must be committed, even if these records take long to process.
            self.commits.mark_changed();
        }
        self.pass_gate(now);
        if has_grown {
            self.dispatch_all(now);
        }
        self.back_pressure().on_records(slot, now);
        if let Some(due) = first_due {
            self.back_pressure().on_delayed(slot, due, now);
        }
        self.review_buffers_if_due(now);
        if self.partitions[slot.index()].is_paused_as_full()
            && (self.routes[route.index()].batching.is_lingering()
                || self.routes[route.index()].has_causal_merge())
        {
            self.dispatch_ready(route, now);
        }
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
            self.awaiting_causes.insert((slot, task.at.offset), index);
            let held = self.partitions[slot.index()].held_mut();
            if let Some(held) = held.filter(|_| self.routes[route.index()].has_causal_merge()) {
                held.insert(task.at.offset, self.stats.timestamp_of(&task.payload));
            }
        }
        if !awaiting_causes && fast_path {
            if let Some(worker) = self.dispatcher().fast_path_worker(route, task.at) {
                self.dispatcher().start_at(route, worker, task, now);
                return false;
            }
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
            partition.buffered.records() > backlog_threshold(&self.config.buffers)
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
        let admission =
            self.gate
                .admit_with(slot, arrival.offset, &mut arrival.payload, &is_complete);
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
            self.pass_gate(now);
        }
    }

    /// Event: the partition's last fetch has reported this log end offset. It tells a backlog from live traffic.
    #[doc(hidden)]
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

    /// Reports the partition's base offset, below which every record is complete, to the gate.
    pub(super) fn report_base_to_gate(&mut self, slot: PartitionSlot) {
        let base = self.partitions[slot.index()].tracker.base();
        self.gate.settled(slot, base);
    }

    /// Releases the records that the gate has unblocked.
    #[doc(alias = "poll_gate")]
    pub fn pass_gate(&mut self, now: Timestamp) {
        if self.release_unblocked(now) {
            self.dispatch_all(now);
        }
    }

    /// Like [`Self::pass_gate`], without a dispatch. Returns true if a record was released.
    pub(super) fn release_unblocked(&mut self, now: Timestamp) -> bool {
        let mut freed = self.measure_maps_beside_grown_riders(now);
        self.gate
            .recheck(&completions(&self.partitions, &self.staging));
        while let Some((slot, offset)) = self.gate.next_freed() {
            freed |= self.release_from_gate(slot, offset, now);
        }
        freed
    }

    /// Releases one record that waits for its causes.
    pub fn release(&mut self, slot: PartitionSlot, offset: Offset, now: Timestamp) {
        if self.release_from_gate(slot, offset, now) {
            let route = self.partitions[slot.index()].route;
            self.dispatch_ready(route, now);
        }
    }

    /// Unblocks a record that waits for its causes. Returns false if it was not blocked.
    fn release_from_gate(&mut self, slot: PartitionSlot, offset: Offset, now: Timestamp) -> bool {
        let Some(index) = self.awaiting_causes.remove(&(slot, offset)) else {
            return false;
        };
        if let Some(held) = self.partitions[slot.index()].held_mut() {
            held.release(offset);
        }
        if self.lanes.get_mut(index).release_from_gate(offset) {
            self.queue_lane(index, now);
        } else {
            self.lane_queue().record_waiting(slot, offset, index);
        }
        true
    }

    /// Returns how many of these records fit before the partition reaches its buffer limit. An empty partition always
    /// accepts one, however full the buffers are.
    pub fn admitted(&self, slot: PartitionSlot, arrivals: &[Arrival<P>]) -> usize {
        let own = self.partitions[slot.index()].buffered;
        self.buffers.count_fitting(own, arrivals)
    }

    /// Returns true if no partition should be fetched.
    pub fn is_full(&self) -> bool {
        self.buffers.are_full() && !self.waits_for_unfetched_records()
    }

    /// Like [`Core::is_full`], but steady while polls keep topping up the buffers.
    #[doc(hidden)]
    pub fn is_nearly_full(&self) -> bool {
        self.buffers.are_nearly_full() && !self.waits_for_unfetched_records()
    }

    /// Returns true if the buffers are far beyond their limit, so that even single records should be rare.
    #[doc(hidden)]
    pub fn is_overdrawn(&self) -> bool {
        self.buffers.are_overdrawn()
    }

    /// Returns true if every buffered record waits for causes, or for a merged partition, that were not fetched yet.
    /// Waiting would then free no capacity.
    fn waits_for_unfetched_records(&self) -> bool {
        let mut merges = self.routes.iter().filter_map(Route::merge);
        let waits = !self.awaiting_causes.is_empty() || merges.any(Merge::awaits_fetch);
        waits && self.is_all_quiet() && self.staging.records() == 0
    }

    /// Tells the buffers how many records wait for other partitions. In a merge, all of them may.
    fn update_share_mode(&mut self) {
        let has_merge = self.routes.iter().any(|route| route.merge().is_some());
        self.buffers.update_share_mode(if has_merge {
            usize::MAX
        } else {
            self.awaiting_causes
                .len()
                .saturating_sub(self.gate.exact_waits())
        });
    }

    /// Returns how many records to fetch so that they fit without a pause.
    #[doc(alias = "capacity")]
    pub fn room_for_records(&self) -> usize {
        self.buffers.max_records_to_fetch()
    }

    /// Returns the bytes that may still arrive before the buffers are full.
    pub fn bytes_until_full(&self) -> usize {
        self.buffers.bytes_until_full()
    }

    /// Reviews back-pressure at the high watermark, and periodically from then on.
    pub(super) fn review_buffers_if_due(&mut self, now: Timestamp) {
        let has_filled = self.buffers.state.is_filling() && self.buffers.are_at_pause_threshold();
        if has_filled || now >= self.buffer_deadline() {
            self.update_share_mode();
            let routes =
                Vec::from_iter(self.routes.iter().map(|route| self.consumption(route, now)));
            self.back_pressure().review(&routes, now);
        }
    }

    fn consumption(&self, route: &Route<P>, now: Timestamp) -> Consumption {
        if !self.awaiting_causes.is_empty() {
            return Consumption::Gated;
        }
        if route.batching.is_lingering() {
            return Consumption::Lingering;
        }
        // Behind a rate limit, a circuit breaker or slow writes, the duration of calls says nothing about how long records last.
        let is_unlimited = route.service.is_measured()
            && !route.is_throttled(now)
            && route.shedding.policy().delay.is_zero()
            && !self.outputs.are_full();
        let per_worker =
            route.service.attempts_within(RESUME_TIME) as usize * usize::from(is_unlimited);
        Consumption::Running {
            min_records: per_worker.saturating_mul(route.concurrency() as usize),
        }
    }

    /// Returns when [`Core::tick`] is next needed for the buffers.
    pub(super) fn buffer_deadline(&self) -> Timestamp {
        self.flow_reviews.deadline(self.buffers.state)
    }

    /// Pauses a partition for the user: none of its records is fetched or started until [`Core::resume_by_user`].
    /// Running handlers finish, and commits continue. The pause ends with the assignment.
    pub fn pause_by_user(&mut self, slot: PartitionSlot) {
        self.back_pressure().pause_by_user(slot);
        if !mutated(Mutant::NoRecallOnPause) {
            self.recall_partition(slot);
        }
    }

    /// Ends a pause by the user.
    pub fn resume_by_user(&mut self, slot: PartitionSlot, now: Timestamp) {
        if !self.back_pressure().resume_by_user(slot) {
            return;
        }
        let route = self.partitions[slot.index()].route;
        self.deferral.wake();
        self.lane_queue().queue_partition(slot);
        self.dispatch_ready(route, now);
    }

    /// Calls `visit` with the payload of each long-lived record: a record that waits in the core and had already
    /// arrived at the previous call.
    #[doc(alias = "long-lived records")]
    pub fn visit_lingering(&mut self, mut visit: impl FnMut(&mut P)) {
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
