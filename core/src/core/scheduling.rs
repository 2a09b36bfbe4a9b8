//! Drives scheduling: queues lanes, dispatches them, and applies changes to concurrency and limits.

use super::Core;
use crate::base::{
    Action, BatchConfig, Gate, LaneIndex, Mutant, PartitionSlot, RouteId, TaskRef, Timestamp,
    mutated,
};
use crate::parts::crashes::guard::Wave;
use crate::parts::flow_control::rate_limit::{ADMITTED, RateLimitPolicy};
use crate::state::lanes::Awaits;

impl<P, G: Gate<P>> Core<P, G> {
    /// Queues a lane that has nothing in flight, or writes the dead letter that is due at its front.
    pub(super) fn queue_lane(&mut self, index: LaneIndex, now: Timestamp) {
        self.lease.record_lane_returned(index);
        if let Some(waiting) = self.lane_queue().enqueue(index, now) {
            self.write_pending_dead_letter(waiting, now);
            if self.lanes.get(index).in_flight == 0 {
                // The dead letter was staged for a transaction instead of being sent, so the lane can continue at once.
                self.queue_lane(index, now);
            }
        }
    }

    /// Requeues a lane once all its in-flight records have returned. Until then, waiting records may be dispatched to
    /// the same worker.
    pub(super) fn advance_lane(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        if self.lanes.get(index).in_flight == 0 {
            self.dispatcher()
                .picker
                .prioritize_returned(route, index, now);
        }
        let lane = self.lanes.get(index);
        if lane.is_empty() && !lane.is_closed() {
            if lane.in_flight == 0 {
                self.lanes.remove(index);
            }
            return;
        }
        if lane.in_flight > 0 {
            return self.dispatcher().continue_lane(route, index, now);
        }
        self.dispatcher().reopen_lane(route, index);
        self.readmit_returned(index);
        self.give_up_if_requested(index, now);
        self.end_superseded_hold(index, usize::MAX, now);
        self.queue_lane(index, now);
        self.dispatcher().end_linger_if_busy(route, index, now);
    }

    pub(super) fn dispatch_all(&mut self, now: Timestamp) {
        for route in self.rate_limiter.routes(self.routes.len()) {
            self.dispatch_ready(route, now);
        }
    }

    /// Dispatches the route's ready records, and emits the actions for them.
    pub(super) fn dispatch_ready(&mut self, route: RouteId, now: Timestamp) {
        self.fill_workers(route, now);
        self.dispatcher().flush(route);
    }

    /// Dispatches ready records while the route's workers have capacity.
    pub(super) fn fill_workers(&mut self, route: RouteId, now: Timestamp) {
        if let Some(guard) = &mut self.crash_guard {
            guard.needs_review |= guard.is_active;
        }
        if self.leases.is_halted() {
            return;
        }
        let has_timers = self.routes[route.index()].resilience.has_timers();
        if has_timers {
            self.advance_policy(route, now);
        }
        if self.routes[route.index()].resilience.is_breaker_tripped() {
            self.dispatcher().picker.release_all(route);
            // Probes are chosen among all lanes, the newest included.
            self.lane_queue().assign_lanes_of_route(route, usize::MAX);
        }
        if let Some(state) = self.dispatcher().picker.probe_if_due(route, now) {
            self.actions.push_back(Action::Circuit(route, state));
        }
        loop {
            match self.routes[route.index()].batch_config() {
                Some(batch) => self.fill_batches(route, batch, now),
                None => self.dispatcher().fill_workers(route, now),
            }
            if !self.routes[route.index()].shedding.is_enabled() || !self.complete_shed(route, now)
            {
                break;
            }
        }
        if has_timers {
            let state = &mut self.routes[route.index()];
            let (calls, has_waiting) = (state.calls(), state.has_waiting_lanes());
            state.resilience.after_dispatch(calls, has_waiting);
        }
    }

    fn advance_policy(&mut self, route: RouteId, now: Timestamp) {
        let state = &mut self.routes[route.index()];
        let (calls, concurrency) = (state.calls(), state.concurrency());
        let (is_newly_limited, change) = state.resilience.before_dispatch(calls, concurrency, now);
        if is_newly_limited {
            state.pool.recall(route, &mut self.actions);
        }
        self.actions
            .extend(change.map(|state| Action::Circuit(route, state)));
    }

    fn fill_batches(&mut self, route: RouteId, config: BatchConfig, now: Timestamp) {
        // Waiting fills no batch in a wave, whose size is limited.
        let guard = self.crash_guard.as_ref();
        let is_draining = self.draining || guard.is_some_and(|guard| guard.wave != Wave::Off);
        while let Some(batch) = self
            .dispatcher()
            .next_batch(route, config, is_draining, now)
        {
            self.dispatcher().dispatch_batch(route, batch, now);
        }
    }

    /// Sets a route's concurrency, at least 1. Running calls finish. A worker that is no longer needed returns its
    /// unstarted records, which run elsewhere once it has finished its record of the same lane.
    pub fn set_concurrency(&mut self, route: RouteId, calls: u32, now: Timestamp) {
        self.routes[route.index()].set_concurrency(calls);
        self.resize(route, now);
    }

    /// Sets the number of a route's hanging calls. That many extra calls are allowed beyond its concurrency.
    pub fn set_extra_concurrency(&mut self, route: RouteId, calls: u32, now: Timestamp) {
        self.routes[route.index()].set_extra_concurrency(calls);
        self.resize(route, now);
    }

    fn resize(&mut self, route: RouteId, now: Timestamp) {
        self.routes[route.index()].resize(route, &mut self.actions);
        self.dispatch_ready(route, now);
    }

    /// Sets the rate limiter; `None` for no limit. Delays in progress are kept.
    pub fn set_rate_limiter(&mut self, limiter: Option<Box<dyn RateLimitPolicy<P> + Send>>) {
        let is_new = limiter.is_some() && !self.rate_limiter.is_enabled();
        self.rate_limiter.replace(limiter);
        // Limits passed under the old rate limiter don't count for the new one.
        self.lanes.for_each(
            |lane| match lane.waiting.front_mut().map(|front| &mut front.awaits) {
                Some(Awaits::Call { passed_limits }) if *passed_limits != ADMITTED => {
                    *passed_limits = 0;
                }
                _ => {}
            },
        );
        if is_new && !mutated(Mutant::NoRecallOnRateLimit) {
            self.recall_all();
        }
    }

    /// Returns how many calls a route may have in flight, including those that replace hanging calls.
    pub fn concurrency(&self, route: RouteId) -> u32 {
        self.routes[route.index()].concurrency()
    }

    /// Returns by how many records a route's pool exceeds its concurrency.
    pub fn lookahead(&self, route: RouteId) -> usize {
        let state = &self.routes[route.index()];
        state.pool.records.saturating_sub(state.concurrency()) as usize
    }

    /// Recalls the unstarted records from the ready queue that may have some of this partition.
    pub(super) fn recall_partition(&mut self, slot: PartitionSlot) {
        let partition = &self.partitions[slot.index()];
        if partition.in_flight > 0 {
            let pool = &mut self.routes[partition.route.index()].pool;
            pool.recall(partition.route, &mut self.actions);
        }
    }

    pub(super) fn recall_all(&mut self) {
        for (route, state) in (0..).map(RouteId).zip(&mut self.routes) {
            state.pool.recall(route, &mut self.actions);
        }
    }

    /// Starts at most `records` more records; the rest wait. Retries do not count.
    pub fn limit_starts(&mut self, records: u64) {
        self.start_limit.set(records);
        // These lanes waited only for the start limit, so none has a pending retry delay.
        self.requeue_start_limited(Timestamp::NEVER);
    }

    /// Refunds starts to the limit set by [`Core::limit_starts`], so that other records may start instead.
    pub(super) fn refund_starts(&mut self, starts: u64, now: Timestamp) {
        if self.start_limit.refund(starts) {
            self.requeue_start_limited(now);
        }
    }

    /// Refunds the start of a record whose attempt does not count. Retries were never counted.
    pub(super) fn refund_first_attempt(&mut self, at: &TaskRef, now: Timestamp) {
        if at.attempt == 1 {
            self.refund_starts(1, now);
        }
    }

    /// Requeues the lanes blocked by the start limit, after it was raised.
    fn requeue_start_limited(&mut self, now: Timestamp) {
        for slot in 0..self.partitions.len() {
            for index in self.partitions[slot].queue.take_start_limited() {
                self.queue_lane(index, now);
            }
        }
    }

    /// Measures a partition's hole map, and requeues the lanes that it no longer blocks.
    pub(super) fn measure_map(&mut self, slot: PartitionSlot, now: Timestamp) {
        let gate_chars = self.gate.rider_chars(slot);
        let (format, limits) = (self.commits.format(), self.commits.limits());
        self.partitions[slot.index()].measure_map(format, limits, gate_chars);
        self.requeue_unblocked_by_map(slot, now);
    }

    /// Measures the hole maps whose partitions' riders have grown. Returns true if there were any.
    #[inline]
    pub(super) fn measure_maps_beside_grown_riders(&mut self, now: Timestamp) -> bool {
        let mut has_grown = false;
        while let Some(slot) = self.gate.next_grown_rider() {
            self.measure_map(slot, now);
            has_grown = true;
        }
        has_grown
    }

    /// Measures the hole map if it blocks lanes. Returns true if any were unblocked.
    pub(super) fn measure_map_if_blocking(&mut self, slot: PartitionSlot, now: Timestamp) -> bool {
        let partition = &self.partitions[slot.index()];
        let waiting = partition.queue.lanes_behind_map();
        if partition.is_map_blocking() {
            self.measure_map(slot, now);
        }
        self.partitions[slot.index()].queue.lanes_behind_map() < waiting
    }

    /// Updates hole-map back-pressure after completions, and requeues the lanes that are no longer blocked.
    pub(super) fn update_map_pressure(
        &mut self,
        slot: PartitionSlot,
        completed: &[TaskRef],
        now: Timestamp,
    ) {
        let next_of_lane = || self.lanes.get(completed.last()?.lane).front();
        if self.partitions[slot.index()].is_measurement_due(completed.len() as u64, next_of_lane) {
            self.measure_map(slot, now);
        } else {
            self.requeue_unblocked_by_map(slot, now);
        }
    }

    /// Queues the lanes that the map no longer blocks.
    fn requeue_unblocked_by_map(&mut self, slot: PartitionSlot, now: Timestamp) {
        if mutated(Mutant::BehindMapForgotten) {
            return;
        }
        while let Some(index) = self.lane_queue().next_unblocked_by_map(slot) {
            self.queue_lane(index, now);
        }
    }
}
