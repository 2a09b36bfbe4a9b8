//! Back-pressure on fetching: how many records fit into the buffers, and when partitions are paused.

use super::Core;
use super::transactions::written_bytes;
use crate::base::{
    Arrival, CommitAnswer, Gate, Mutant, PartitionSlot, Speed, Timestamp, TransactionEnd, mutated,
};
use crate::parts::flow_control::loan;
use crate::state::route::Route;
use crate::state::route::merge::Merge;
use crate::steps::back_pressure::review::{Consumption, RESUME_TIME};

impl<P, G: Gate<P>> Core<P, G> {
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
    pub fn is_nearly_full(&self) -> bool {
        self.buffers.are_nearly_full() && !self.waits_for_unfetched_records()
    }

    /// Returns true if the buffers are far beyond their limit, so that even single records should be rare.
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
    pub(super) fn update_buffer_shares(&mut self) {
        let has_merge = self.routes.iter().any(|route| route.merge().is_some());
        self.buffers.update_buffer_shares(if has_merge {
            usize::MAX
        } else {
            self.awaiting_causes
                .len()
                .saturating_sub(self.gate.exact_waits())
        });
    }

    /// Returns how many records to fetch so that they fit without a pause.
    pub fn max_records_to_fetch(&self) -> usize {
        self.buffers.max_records_to_fetch()
    }

    /// Returns the bytes that may still arrive before the buffers are full.
    pub fn bytes_until_full(&self) -> usize {
        self.buffers.bytes_until_full()
    }

    /// After a fetch, pauses the partition if its buffer is full, or if its first record is delayed for long.
    #[inline]
    pub(super) fn update_back_pressure(
        &mut self,
        slot: PartitionSlot,
        delayed_until: Option<Timestamp>,
        now: Timestamp,
    ) {
        self.back_pressure().on_records(slot, now);
        if let Some(due) = delayed_until {
            self.back_pressure().on_delayed(slot, due, now);
        }
        self.review_buffers_if_due(now);
    }

    /// A partition that is paused as full delivers nothing more, so a partial batch or a merge stops waiting for it.
    #[inline]
    pub(super) fn stop_waiting_if_paused(&mut self, slot: PartitionSlot, now: Timestamp) {
        let partition = &self.partitions[slot.index()];
        let route = &self.routes[partition.route.index()];
        if partition.is_paused_as_full()
            && (route.batching.is_lingering() || route.has_causal_merge())
        {
            self.dispatch_ready(partition.route, now);
        }
    }

    /// Reviews back-pressure at the high watermark, and periodically from then on.
    pub(super) fn review_buffers_if_due(&mut self, now: Timestamp) {
        let has_filled = self.buffers.state.is_filling() && self.buffers.are_at_pause_threshold();
        if has_filled || now >= self.buffer_deadline() {
            self.update_buffer_shares();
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
        if !is_unlimited {
            return Consumption::Running { min_records: 0 };
        }
        let per_worker = route.service.attempts_within(RESUME_TIME) as usize;
        Consumption::Running {
            min_records: per_worker.saturating_mul(route.concurrency() as usize),
        }
    }

    /// Grants outputs their [loan] after a large and quick transaction, and withdraws it after a slower one.
    pub(super) fn update_output_loan(&mut self, end: &TransactionEnd<P>) {
        let limits = &self.buffer_config;
        let is_lent = self.outputs.max_bytes() > limits.output_bytes;
        let mut answers = end.finished.partitions.iter().map(|part| part.answer);
        let lends = match end.speed {
            Speed::Quick => is_lent || loan::is_justified_by(written_bytes(&end.staged), limits),
            // An abort says nothing about the link.
            Speed::Usual => is_lent && answers.all(|answer| answer != CommitAnswer::Stored),
            Speed::TooSlow => false,
        };
        let lent = if lends { loan::for_outputs(limits) } else { 0 };
        if lent > 0 && !is_lent && self.staging.max_bytes().is_none() {
            // Otherwise the next transaction could take the whole capacity.
            self.staging.begin_slow_start(limits.output_bytes / 2);
        }
        self.outputs.set_max_bytes(limits.output_bytes + lent);
        self.buffers.set_lent_to_outputs(lent);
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
}
