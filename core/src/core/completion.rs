//! Worker reports: applies results to lanes, trackers and buffers.
//!
//! A result counts only under the assignment in which its record was received. A record is complete after two steps:
//! its handler returns, then its outputs are acknowledged. Without outputs both happen at once. With transactions, the
//! second step is the transaction's commit for every record: see [`crate::steps::staging`].

use std::time::Duration;

use keyway_offsets::{Offset, OffsetRange};
use keyway_rider::Update;

use super::Core;
use super::reruns::Ending;
use crate::base::{
    Action, Carried, EndedBatch, Exhausted, Gate, LaneIndex, Mutant, PartitionSlot, Pushback,
    ResultKind, RouteId, Sending, StopCause, Task, TaskRef, TaskResult, Timestamp, Verdict,
    WorkerIndex, WorkerReport, mutated,
};
use crate::parts::deferred_keys::key::DeferredKey;
use crate::parts::flow_control::rate_limit::ADMITTED;
use crate::resilience::{Call, Charge};
use crate::state::lanes::{Awaits, Waiting};
use crate::state::partition::Phase;

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: a worker reports results. On a pinned worker, its `done` oldest records have succeeded without outputs or
    /// state updates, and `report` lists those after them. Returns the report's emptied vector for reuse.
    pub fn reported(
        &mut self,
        report: WorkerReport<P>,
        done: usize,
        now: Timestamp,
    ) -> Vec<TaskResult<P>> {
        if report.worker.is_none() && !report.is_partial {
            self.routes[report.route.index()].end_batch();
        }
        self.apply_report(report, done, now)
    }

    /// The steps of [`Core::reported`]. `successes` are the records that only need to be marked complete.
    fn apply_report(
        &mut self,
        mut report: WorkerReport<P>,
        done: usize,
        now: Timestamp,
    ) -> Vec<TaskResult<P>> {
        // A comment names the feature or the kind of worker that a step serves.
        self.ignore_lease_cancellations(&mut report, now); // membership lease
        let mut successes = self.remove_in_flight(&report, done); // pinned workers
        let batch = self.end_batch(&mut report, &successes, now); // batches
        let classified = self.update_failure_policy(&report, &successes, batch, now);
        self.expand_successes_if_needed(&mut report, &mut successes); // transactions, failures
        self.update_call_estimates(&report, successes.len());
        self.free_worker(&report, successes.len()); // pinned workers

        self.group_successes(&mut report, &mut successes, batch); // pools, batches
        self.apply_successes(report.route, &mut successes, now);
        // Failures, outputs, state updates and staged records.
        self.apply_other_results(&mut report, &mut successes, &classified, batch, now);
        self.dispatch_and_plan_commit(report.route, now);

        // The three vectors are reused.
        (self.success_buffer, self.call_buffer) = (successes, classified);
        report.finished
    }

    /// Takes the report's records off a pinned worker's list. Returns the successes: the first `done` of them.
    #[inline]
    fn remove_in_flight(&mut self, report: &WorkerReport<P>, done: usize) -> Vec<TaskRef> {
        let mut successes = std::mem::take(&mut self.success_buffer);
        if let Some(worker) = report.worker {
            let in_flight = self.routes[report.route.index()].in_flight_mut(worker);
            in_flight.take_first(done, &mut successes);
            in_flight.remove(report.finished.iter().map(|result| result.at));
        }
        successes
    }

    /// Moves the successes into the report's list if each must be staged, or seen by the failure policy.
    #[inline]
    fn expand_successes_if_needed(
        &self,
        report: &mut WorkerReport<P>,
        successes: &mut Vec<TaskRef>,
    ) {
        if self.is_transactional()
            || self.routes[report.route.index()]
                .resilience
                .needs_each_result()
        {
            let done = |at| TaskResult::new(at, Verdict::Done);
            report.finished.splice(0..0, successes.drain(..).map(done));
        }
    }

    /// Updates the estimates that size the next dispatches: the time and the output bytes of a call.
    #[inline]
    fn update_call_estimates(&mut self, report: &WorkerReport<P>, successes: usize) {
        let verdicts = || report.finished.iter().map(|result| &result.verdict);
        let started = verdicts().filter(|verdict| !matches!(verdict, Verdict::Returned { .. }));
        let with_outputs = verdicts().filter(|verdict| matches!(verdict, Verdict::Outputs { .. }));
        let attempts = successes + started.count();
        let route = &mut self.routes[report.route.index()];
        route
            .service
            .observe(attempts as u32, report.busy, report.slow);
        route.run_length.observe(attempts, with_outputs.count());
        self.outputs.record_output_bytes(&report.finished, attempts);
    }

    /// Lets a pinned worker that has returned records get new ones, or exit if it is no longer needed.
    #[inline]
    fn free_worker(&mut self, report: &WorkerReport<P>, successes: usize) {
        if let (Some(worker), 1..) = (report.worker, successes + report.finished.len()) {
            self.routes[report.route.index()].record_returned(worker);
            self.retire_if_empty(report.route, worker);
        }
    }

    /// Moves the plain successes of a pool or a batch to `successes`, grouped by partition, so that each partition is
    /// updated once. Within a lane they precede any result that closes it.
    #[inline]
    fn group_successes(
        &self,
        report: &mut WorkerReport<P>,
        successes: &mut Vec<TaskRef>,
        batch: Option<EndedBatch>,
    ) {
        let is_plain = |result: &TaskResult<P>| matches!(result.verdict, Verdict::Done);
        let is_plain_batch = batch.is_some() && report.finished.iter().all(is_plain);
        if (self.routes[report.route.index()].has_runs() || is_plain_batch)
            && !self.is_transactional()
        {
            report.finished.retain(|result| {
                successes.extend(is_plain(result).then_some(result.at));
                !is_plain(result)
            });
            successes.sort_by_key(|at| at.slot);
        }
    }

    /// Applies and removes the results that the report lists, in order. Consecutive successes are gathered in
    /// `successes` and applied together. `calls` classifies the failures.
    #[inline]
    fn apply_other_results(
        &mut self,
        report: &mut WorkerReport<P>,
        successes: &mut Vec<TaskRef>,
        calls: &[Call],
        batch: Option<EndedBatch>,
        now: Timestamp,
    ) {
        let route = report.route;
        let may_group = !self.routes[route.index()].resilience.needs_each_result();
        let mut failures = calls.iter().filter(|call| call.kind.is_retried());
        for result in &report.finished {
            self.lanes.get(result.at.lane).preload();
        }
        for result in report.finished.drain(..) {
            let rest = if may_group {
                self.gather_success(result, successes)
            } else {
                Some(result)
            };
            let Some(result) = rest else { continue };
            self.apply_successes(route, successes, now);
            let is_failure = matches!(result.verdict, Verdict::Failed { .. });
            let failure = is_failure.then(|| failures.next()).flatten();
            self.apply_result(route, result, failure, batch, now);
        }
        self.apply_successes(route, successes, now);
    }

    /// Event: these unstarted tasks were taken back from a worker that is busy with a slow attempt. The worker gets no
    /// more records until it reports.
    pub fn taken_back(
        &mut self,
        route: RouteId,
        worker: WorkerIndex,
        tasks: &mut Vec<Task<P>>,
        now: Timestamp,
    ) {
        self.stats.counters.taken_back += tasks.len() as u64;
        if self.routes[route.index()].is_pinned() {
            self.routes[route.index()].record_taken_back(worker, tasks);
            self.retire_if_empty(route, worker);
        }
        for Task { at, payload } in tasks.drain(..) {
            let lane = self.lanes.get(at.lane);
            let call = lane.call(at, ResultKind::NotStarted, self.is_result_current(&at));
            let resilience = &mut self.routes[route.index()].resilience;
            resilience.on_taken_back(&call, lane.in_flight == 1, now);
            let verdict = Verdict::Returned { payload };
            self.apply_result(route, TaskResult::new(at, verdict), None, None, now);
        }
        self.dispatch_and_plan_commit(route, now);
    }

    fn retire_if_empty(&mut self, route: RouteId, worker: WorkerIndex) {
        if self.routes[route.index()].worker(worker).may_exit() {
            self.actions.push_back(Action::Retire(route, worker));
        }
    }

    /// Starts the records that results have made ready, and plans a commit if one is due.
    pub(super) fn dispatch_and_plan_commit(&mut self, route: RouteId, now: Timestamp) {
        self.poll_gate(now);
        if self.crash_guard.is_some() {
            // A failure changes the ledger.
            self.commits.mark_changed();
        }
        if self.outputs.take_blocked_starts() {
            // Routes are served round-robin, so that one can't use up the output capacity.
            self.rate_limiter.serve_after(route, self.routes.len());
            self.dispatch_all(now);
        } else {
            self.dispatch_ready(route, now);
        }
        self.plan_if_due(now);
    }

    /// Stages a success or applies its state update, and leaves the rest to [`Self::apply_successes`]. Returns the result if it must
    /// be applied by itself.
    #[inline]
    fn gather_success(
        &mut self,
        result: TaskResult<P>,
        successes: &mut Vec<TaskRef>,
    ) -> Option<TaskResult<P>> {
        let at = result.at;
        if !self.is_result_current(&at) || !self.partitions[at.slot.index()].deferred.is_empty() {
            return Some(result);
        }
        let is_transactional = self.is_transactional();
        match result.verdict {
            Verdict::Staged {
                payload,
                update,
                bytes,
            } if is_transactional
                && !self.must_rerun(
                    &at,
                    Ending::Success {
                        has_outputs: bytes > 0,
                    },
                )
                && !self.has_lost_cause(&at, &payload) =>
            {
                self.stage_success(Sending::new(at, payload, update, bytes));
            }
            Verdict::Staged {
                payload,
                update,
                bytes: 0,
            } if !is_transactional && self.is_first_in_lane(&at) => {
                let success = self.success_without_outputs(payload, update);
                self.finish_pipelined(at, success);
            }
            Verdict::DoneWith(update) if !is_transactional => self.apply_state_update(at, &update),
            _ => return Some(result),
        }
        successes.push(at);
        None
    }

    /// Applies and removes these successes: their records are complete, or staged, and their lanes continue.
    #[inline]
    fn apply_successes(&mut self, route: RouteId, successes: &mut Vec<TaskRef>, now: Timestamp) {
        for run in successes.chunk_by(|one, next| (one.slot, one.epoch) == (next.slot, next.epoch))
        {
            self.apply_run(route, run, now);
        }
        successes.clear();
    }

    /// Applies a run of successes from one worker: records of one assignment that are staged, or need no write.
    ///
    /// A fast handler finishes thousands of mostly consecutive records between two loop iterations. So the partition is
    /// updated once per run, and only the lanes are updated per record.
    fn apply_run(&mut self, route: RouteId, run: &[TaskRef], now: Timestamp) {
        let Some(first) = run.first() else { return };
        self.buffers.take_back(run.len());
        if self.is_result_current(first) {
            self.partitions[first.slot.index()].in_flight -= run.len();
            if self.is_transactional() {
                self.after_staging(run, now);
            } else {
                self.complete(run, now);
            }
        } else {
            run.iter().for_each(|at| self.discard_late_result(at));
        }
        for at in run {
            self.lanes.get_mut(at.lane).in_flight -= 1;
            self.after_result(route, at.lane, now);
        }
    }

    /// Accounts for a record that has returned after its assignment ended.
    fn discard_late_result(&mut self, at: &TaskRef) {
        self.stats.counters.late_results += 1;
        self.partitions[at.slot.index()]
            .sequence
            .record_stale_result();
        self.buffers.release_stale(at.bytes);
    }

    /// Returns true if the record's assignment is still current, so that its result counts.
    pub(super) fn is_result_current(&self, at: &TaskRef) -> bool {
        let partition = &self.partitions[at.slot.index()];
        let dropped = mutated(Mutant::RevokeDropsCompletions) && partition.phase == Phase::Revoking;
        partition.is_current(at.epoch) && !dropped
    }

    /// Applies one result. `failure` classifies a [`Verdict::Failed`].
    fn apply_result(
        &mut self,
        route: RouteId,
        result: TaskResult<P>,
        failure: Option<&Call>,
        batch: Option<EndedBatch>,
        now: Timestamp,
    ) {
        let TaskResult { at, verdict } = result;
        self.buffers.take_back(1);
        self.lanes.get_mut(at.lane).in_flight -= 1;
        if matches!(verdict, Verdict::Returned { .. }) {
            // The record never started, so refund it to the start limit, even if its assignment has ended.
            self.refund_first_attempt(&at, now);
        }
        if self.is_result_current(&at) {
            self.partitions[at.slot.index()].in_flight -= 1;
            match failure.map(|call| call.kind) {
                Some(ResultKind::Pushback(Pushback::Overloaded, _)) => {
                    self.stats.counters.overloaded += 1;
                }
                Some(ResultKind::Pushback(..)) => self.stats.counters.postponed += 1,
                _ => {}
            }
            self.apply_handler_result(at, verdict, failure, batch, now);
        } else {
            self.discard_late_result(&at);
            // The worker stopped running this lane after the failure, so the lane must be reopened even though the
            // result is stale.
            if !matches!(verdict, Verdict::Returned { .. }) && verdict.closes_lane() {
                self.lanes.get_mut(at.lane).close();
            }
        }
        self.after_result(route, at.lane, now);
    }

    /// Applies a handler's result under the current assignment. `batch` is the call that it is from, on a route with
    /// batches. `failure` classifies a failed call, and is `None` if its outputs have failed instead.
    pub(super) fn apply_handler_result(
        &mut self,
        at: TaskRef,
        verdict: Verdict<P>,
        failure: Option<&Call>,
        batch: Option<EndedBatch>,
        now: Timestamp,
    ) {
        let was_refunded = at.attempt == 1 && matches!(verdict, Verdict::Returned { .. });
        if self.drop_if_discarded(&at, was_refunded, now) {
            return;
        }
        match verdict {
            Verdict::Done => self.complete_or_stage(at, None, now),
            Verdict::DoneWith(update) => self.complete_or_stage(at, Some(update), now),
            Verdict::Outputs {
                payload,
                update,
                bytes,
            } => self.send_outputs(Sending::new(at, payload, update, bytes), now),
            Verdict::Staged {
                payload,
                update,
                bytes,
            } => self.apply_success(Sending::new(at, payload, update, bytes), now),
            Verdict::Skipped if self.must_rerun(&at, Ending::Skip) => {
                let starts = self.deferral_handler().discard_from(&at);
                self.refund_starts(starts, now);
            }
            Verdict::Skipped => {
                self.stats.count_skipped(&at);
                self.complete_or_stage(at, None, now);
            }
            Verdict::StagedSkip { payload } => self.apply_staged_skip(at, payload, now),
            Verdict::Failed { payload, .. }
            | Verdict::GiveUp { payload }
            | Verdict::DeadLetter { payload }
            | Verdict::Hold { payload }
                if self.must_rerun(&at, Ending::Failure) =>
            {
                self.rerun(at, payload, now);
            }
            Verdict::Failed { payload, after, .. } => {
                self.end_failed_rerun(&at);
                let of_outputs = || {
                    self.lanes
                        .get(at.lane)
                        .call(at, ResultKind::OutputsFailed, true)
                };
                let call = failure.copied().unwrap_or_else(of_outputs);
                self.apply_failure(&call, payload, after, batch, now);
            }
            Verdict::GiveUp { payload } => {
                self.failure_handler()
                    .count_failed(&at, &payload, Charge::Attempt, now);
                let exhausted = self.failure_handler().retry_policy(&at).exhausted;
                self.give_up(exhausted, at, payload, now);
            }
            Verdict::DeadLetter { payload } => {
                self.failure_handler()
                    .count_failed(&at, &payload, Charge::Attempt, now);
                self.give_up(Exhausted::DeadLetter, at, payload, now);
            }
            Verdict::Hold { payload } => {
                self.failure_handler()
                    .count_failed(&at, &payload, Charge::Attempt, now);
                self.give_up(Exhausted::Hold, at, payload, now);
            }
            Verdict::Stop { payload, reason } => {
                self.actions.push_back(Action::Stop(StopCause::Handler {
                    slot: at.slot,
                    offset: at.offset,
                    reason,
                }));
                self.failure_handler().schedule_retry(
                    at,
                    payload,
                    Duration::MAX,
                    batch.and_then(EndedBatch::retry_size),
                    now,
                );
            }
            Verdict::Returned { payload } => {
                let lacks_permit = Some(at.offset) <= self.lanes.get(at.lane).last_without_permit;
                let passed_limits = if lacks_permit { 0 } else { ADMITTED };
                let waiting = Waiting::new(Task { at, payload }, Awaits::Call { passed_limits });
                self.failure_handler().requeue(waiting);
            }
        }
    }

    /// Updates the lane after a result. For a pool, frees one unit of concurrency if this was the last record of its
    /// run.
    fn after_result(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        self.routes[route.index()].end_run_if_last(self.lanes.get(index));
        self.advance_lane(route, index, now);
    }

    /// Completes a record that has no outputs or, with transactions, stages it for the next one.
    pub(super) fn complete_or_stage(
        &mut self,
        at: TaskRef,
        update: Option<Update>,
        now: Timestamp,
    ) {
        if self.is_transactional() {
            self.stage(at, Carried::Nothing, update, 0);
            return self.after_staging(&[at], now);
        }
        if let Some(update) = &update {
            self.apply_state_update(at, update);
        }
        self.complete(&[at], now);
    }

    /// Applies the record's update to the state of its partition, once a commit would cover the record.
    pub(super) fn apply_state_update(&mut self, at: TaskRef, update: &Update) {
        if !self.is_deferred_in_batch(&at) {
            return self.update_state(at.slot, at.offset, update);
        }
        let keys = &mut self.partitions[at.slot.index()].deferred;
        if let Some(key) = keys.get_mut(self.lanes.get(at.lane).id) {
            key.pending_updates.insert(at.offset, update.clone());
        }
    }

    /// Applies the pending updates that the key offset has passed with this record.
    fn apply_pending_updates(&mut self, at: &TaskRef) {
        let lane = self.lanes.get(at.lane).id;
        while let Some((offset, update)) = self.partitions[at.slot.index()]
            .deferred
            .get_mut(lane)
            .and_then(DeferredKey::pop_covered_update)
        {
            self.update_state(at.slot, offset, &update);
        }
    }

    fn update_state(&mut self, slot: PartitionSlot, offset: Offset, update: &Update) {
        let applied = self.partitions[slot.index()].rider.apply(update);
        if let Err(fault) = applied {
            self.actions
                .push_back(Action::StateLost(slot, offset, fault));
        }
    }

    /// Completes records of one assignment whose outputs, if they have any, are acknowledged.
    pub(super) fn complete(&mut self, records: &[TaskRef], now: Timestamp) {
        self.mark_complete(records, now);
        self.release_completed(records, now);
    }

    /// Marks records of one assignment complete in the tracker. Only their commit remains.
    pub(super) fn mark_complete(&mut self, records: &[TaskRef], now: Timestamp) {
        let Some(first) = records.first() else { return };
        let slot = first.slot;
        let partition = &mut self.partitions[slot.index()];
        if !partition.reruns.is_empty() {
            for at in records {
                partition.reruns.remove(&at.offset);
            }
        }
        if partition.deferred.is_empty() {
            for consecutive in records.chunk_by(|one, next| next.offset == one.offset.next()) {
                let (first, last) = (consecutive[0], consecutive[consecutive.len() - 1]);
                partition.tracker.complete_range(OffsetRange {
                    first: first.offset,
                    last: last.offset,
                });
            }
        } else {
            let is_staged = self.commit_config.transactional;
            for at in records {
                self.partitions[slot.index()].finish(self.lanes.get(at.lane), at, is_staged);
                self.apply_pending_updates(at);
            }
        }
        self.partitions[slot.index()]
            .committed
            .record_completion(now);
        for at in records {
            self.gate.completed(slot, at.offset);
        }
        self.report_base_to_gate(slot);
        self.update_map_pressure(slot, records, now);
        self.commits.mark_changed();
    }

    /// Removes complete records of one assignment from the buffers, and counts them.
    pub(super) fn release_completed(&mut self, records: &[TaskRef], now: Timestamp) {
        let Some(first) = records.first() else { return };
        let partition = &mut self.partitions[first.slot.index()];
        if partition.has_failures() {
            for at in records {
                partition.forget_failures(at.offset);
            }
        }
        let route = &mut self.routes[partition.route.index()];
        route.resilience.forget(records);
        let timestamps = &mut partition.timestamps;
        self.stats
            .count_completed(first.slot, timestamps, records, now);
        records
            .iter()
            .for_each(|at| self.release_record(at.slot, at.bytes));
        self.back_pressure().on_completed(first.slot, now);
    }

    /// Removes a record of the current assignment from the buffers.
    pub(super) fn release_record(&mut self, slot: PartitionSlot, bytes: u32) {
        let own = &mut self.partitions[slot.index()].buffered;
        self.buffers.release_record(own, bytes);
    }
}
