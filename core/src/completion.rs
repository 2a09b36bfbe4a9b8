//! From worker back to tracker: what a report changes.
//!
//! A result counts only under the assignment in which its record was received. A record is complete after two steps:
//! its handler returns, then its outputs are acknowledged. Without outputs both happen at once. With transactions the
//! second step is the commit of the transaction, for every record: see `stage`.

use std::time::Duration;

use keyway_rider::Update;

use crate::command::{Command, StopCause};
use crate::config::Shape;
use crate::core::Core;
use crate::dead_letter::DeadLetter;
use crate::gate::Gate;
use crate::ids::{LaneIndex, RouteId, Timestamp, WorkerIndex};
use crate::lanes::{LaneState, Waiting};
use crate::mutant::{Mutant, mutated};
use crate::output::Sending;
use crate::pace::LET_THROUGH;
use crate::partition::Phase;
use crate::retry::{Exhausted, RetryPolicy};
use crate::stage::Carried;
use crate::work::{Finished, Report, Task, TaskRef, Verdict};

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: a worker reports. Returns the emptied vector for reuse.
    pub fn completed(&mut self, report: Report<P>, now: Timestamp) -> Vec<Finished<P>> {
        self.completed_after(0, report, now)
    }

    /// Event: a worker with pinned lanes reports that it has done the first `done` records that it has, without outputs or
    /// updates. The results in `report` are those that follow. Returns the emptied vector for reuse.
    pub fn completed_after(
        &mut self,
        done: usize,
        report: Report<P>,
        now: Timestamp,
    ) -> Vec<Finished<P>> {
        if report.worker.is_none() {
            self.end_batch(report.route);
        }
        self.take_report(done, report, now)
    }

    /// Event: the call of a batch gives some of its records back, and goes on with the others. Returns the emptied vector for
    /// reuse.
    pub fn returned_early(&mut self, report: Report<P>, now: Timestamp) -> Vec<Finished<P>> {
        self.take_report(0, report, now)
    }

    /// Each batch of a pool ends with one report.
    fn end_batch(&mut self, route: RouteId) {
        let state = &mut self.routes[route.index()];
        if state.config.batch.is_some() {
            state.runs = state.runs.saturating_sub(1);
        }
    }

    fn take_report(&mut self, done: usize, report: Report<P>, now: Timestamp) -> Vec<Finished<P>> {
        let Report {
            route,
            worker,
            mut finished,
            busy,
            slow,
            batch_failed,
        } = report;
        let mut run = std::mem::take(&mut self.run);
        if let Some(worker) = worker {
            let handed = &mut self.routes[route.index()].workers[worker.index()].handed;
            handed.take_first(done, &mut run);
            handed.remove(finished.iter().map(|result| result.at));
        }
        if self.is_transactional() || self.routes[route.index()].judges_results() {
            let verdict = |at| Finished {
                at,
                verdict: Verdict::Done,
            };
            finished.splice(0..0, run.drain(..).map(verdict));
        }
        let forgiven = self.note_in_circuit(route, &finished, batch_failed, now);
        let state = &mut self.routes[route.index()];
        let attempts = finished
            .iter()
            .filter(|finished| !matches!(finished.verdict, Verdict::Returned { .. }))
            .count();
        let all = run.len() + attempts;
        state.service.observe(all as u32, busy, slow);
        self.note_output_bytes(&finished, all);
        let state = &mut self.routes[route.index()];
        if let Some(worker) = worker.filter(|_| !run.is_empty() || !finished.is_empty()) {
            state.note_back(worker);
            self.retire_if_empty(route, worker);
        }
        for of_one in run.chunk_by(|one, next| (one.slot, one.epoch) == (next.slot, next.epoch)) {
            self.take_run(route, of_one, now);
        }
        run.clear();
        self.run = run;
        let together = match batch_failed {
            true => attempts as u32,
            false => 0,
        };
        for result in finished.drain(..) {
            // A dead letter among these results may have exceeded the route's bound, which opens its circuit.
            let forgiven = forgiven || self.forgives(route);
            self.take_result(route, result, together, forgiven, now);
        }
        self.after_results(route, now);
        finished
    }

    /// Event: these tasks were taken back from a worker whose running attempt takes long. The worker gets no more until
    /// it reports.
    pub fn taken_back(
        &mut self,
        route: RouteId,
        worker: WorkerIndex,
        tasks: &mut Vec<Task<P>>,
        now: Timestamp,
    ) {
        self.counters.taken_back += tasks.len() as u64;
        let route_state = &mut self.routes[route.index()];
        let handed = &mut route_state.workers[worker.index()].handed;
        handed.remove(tasks.iter().map(|task| task.at));
        if !tasks.is_empty() {
            route_state.note_back(worker);
        }
        // The report of what still runs there clears the flag. With nothing left there, none would come.
        let state = &mut route_state.workers[worker.index()];
        state.stuck = !state.handed.is_empty();
        self.retire_if_empty(route, worker);
        for Task { at, payload } in tasks.drain(..) {
            let result = Finished {
                at,
                verdict: Verdict::Returned { payload },
            };
            self.take_result(route, result, 0, false, now);
        }
        self.after_results(route, now);
    }

    fn retire_if_empty(&mut self, route: RouteId, worker: WorkerIndex) {
        let state = &self.routes[route.index()].workers[worker.index()];
        if state.retired && state.handed.is_empty() {
            self.commands.push_back(Command::Retire { route, worker });
        }
    }

    pub(crate) fn after_results(&mut self, route: RouteId, now: Timestamp) {
        self.pass_gate(now);
        if self.outputs.take_waiting() {
            // Routes take turns, so that one does not use up all the room for outputs.
            self.pacing.serve_after(route, self.routes.len());
            self.fill_all(now);
        } else {
            self.fill(route, now);
            self.flush(route);
        }
        self.plan_if_due(now);
    }

    fn take_result(
        &mut self,
        route: RouteId,
        result: Finished<P>,
        together: u32,
        forgiven: bool,
        now: Timestamp,
    ) {
        let Finished { at, verdict } = result;
        self.buffers.take_back(1);
        self.lanes.get_mut(at.lane).out -= 1;
        if at.attempt == 1 && matches!(verdict, Verdict::Returned { .. }) {
            // The record never started, so its start is available again, even if its assignment has ended.
            self.give_starts_back(1, now);
        }
        if self.results_count(&at) {
            self.partitions[at.slot.index()].out -= 1;
            self.take_verdict(at, verdict, together, forgiven, now);
        } else {
            self.counters.late_results += 1;
            // The worker has closed the lane, whether or not this result counts.
            let started = !matches!(verdict, Verdict::Returned { .. });
            self.lanes.get_mut(at.lane).failed |= started && verdict.closes_lane();
            self.buffers.forget_late(at.bytes);
        }
        self.after_result(route, at.lane, now);
    }

    /// Acts on a handler's verdict under the running assignment. `together` is the number of records that failed as one
    /// batch, 0 for a result of its own. If `forgiven` is true, a failure spends no attempt.
    pub(crate) fn take_verdict(
        &mut self,
        at: TaskRef,
        verdict: Verdict<P>,
        together: u32,
        forgiven: bool,
        now: Timestamp,
    ) {
        let with_outputs = |payload, update, bytes| Sending {
            at,
            payload,
            update,
            bytes,
            held_back: false,
        };
        match verdict {
            Verdict::Done => self.done(at, None, now),
            Verdict::DoneWith(update) => self.done(at, Some(update), now),
            Verdict::Outputs {
                payload,
                update,
                bytes,
            } => self.send(with_outputs(payload, update, bytes), now),
            Verdict::Staged {
                payload,
                update,
                bytes,
            } => self.stage_unless_behind(with_outputs(payload, update, bytes), now),
            Verdict::Skipped => {
                self.counters.skipped += 1;
                self.tally(&at).skipped += 1;
                self.done(at, None, now);
            }
            Verdict::Failed { payload, .. }
            | Verdict::GiveUp { payload }
            | Verdict::DeadLetter { payload }
                if self.is_void(&at) =>
            {
                self.run_again(at, payload, now);
            }
            Verdict::Failed { payload, after } => {
                self.count_failed(&at, &payload, forgiven, now);
                match forgiven {
                    true => self.forgive(at, payload, after, together, now),
                    false => self.failed(at, payload, after, together, now),
                }
            }
            Verdict::GiveUp { payload } => {
                self.count_failed(&at, &payload, false, now);
                self.give_up(self.retry_policy(&at).exhausted, at, payload, now);
            }
            Verdict::DeadLetter { payload } => {
                self.count_failed(&at, &payload, false, now);
                self.give_up(Exhausted::DeadLetter, at, payload, now);
            }
            Verdict::Stop { payload, reason } => {
                self.commands.push_back(Command::Stop(StopCause::Handler {
                    slot: at.slot,
                    offset: at.offset,
                    reason,
                }));
                self.fail(at, payload, Duration::MAX, together, now);
            }
            Verdict::Returned { payload } => self.keep(Waiting {
                passed: LET_THROUGH,
                ..Waiting::new(Task { at, payload })
            }),
        }
    }

    /// Stages outputs for the next transaction, unless an earlier record of the lane has to run again.
    fn stage_unless_behind(&mut self, mut sending: Sending<P>, now: Timestamp) {
        sending.held_back = self.is_behind_a_failure(&sending.at);
        match sending.held_back {
            true => self.await_outputs(sending),
            false => self.stage_outputs(sending, now),
        }
    }

    /// Queues another attempt after a failure, or gives the record up after its last one.
    fn failed(
        &mut self,
        at: TaskRef,
        payload: P,
        after: Option<Duration>,
        together: u32,
        now: Timestamp,
    ) {
        let policy = self.retry_policy(&at);
        // When a whole batch fails, nobody knows which record was to blame. So the batch is split first, until one record
        // stands alone.
        if policy.is_last(at.attempt) && together <= 1 {
            self.give_up(policy.exhausted, at, payload, now);
        } else {
            let delay = after.unwrap_or_else(|| policy.delay(&at));
            self.fail(at, payload, delay, together, now);
        }
    }

    /// Returns the policy of the record's route.
    fn retry_policy(&self, at: &TaskRef) -> RetryPolicy {
        let route = self.partitions[at.slot.index()].route;
        self.routes[route.index()].config.retry
    }

    /// Queues another attempt after a failure that does not count: the next attempt has the same number.
    pub(crate) fn forgive(
        &mut self,
        at: TaskRef,
        payload: P,
        after: Option<Duration>,
        together: u32,
        now: Timestamp,
    ) {
        let policy = self.retry_policy(&at);
        let delay = after.unwrap_or_else(|| policy.delay(&at));
        self.give_starts_back(u64::from(at.attempt == 1), now);
        let at = TaskRef {
            attempt: at.attempt.saturating_sub(1),
            ..at
        };
        self.fail(at, payload, delay, together, now);
    }

    /// Applies the route's policy to a record whose last attempt has failed.
    fn give_up(&mut self, exhausted: Exhausted, at: TaskRef, payload: P, now: Timestamp) {
        self.counters.exhausted += 1;
        let mut failures = self.lanes.get(at.lane).failures.iter();
        if failures.any(|failure| failure.is_given_up && failure.offset == at.offset) {
            // The operator's word goes before the policy, and is carried out when the lane is back.
            return self.fail(at, payload, Duration::ZERO, 0, now);
        }
        let route = self.partitions[at.slot.index()].route;
        match exhausted {
            Exhausted::DeadLetter if self.routes[route.index()].config.dead_letters => {
                // The worker closed the lane when the attempt failed.
                self.lanes.get_mut(at.lane).failed = true;
                let letter = DeadLetter {
                    at,
                    payload,
                    tries: 1,
                };
                self.write_dead_letter(letter, now);
            }
            Exhausted::Skip => {
                // The worker closed the lane when the attempt failed.
                self.lanes.get_mut(at.lane).failed = true;
                self.pass_over(at, payload, now);
            }
            Exhausted::Hold | Exhausted::DeadLetter => {
                self.partitions[at.slot.index()].on_hold += 1;
                let lane = self.lanes.get_mut(at.lane);
                lane.mark_failure(at.offset, |failure| failure.is_on_hold = true);
                self.commands.push_back(Command::OnHold {
                    at,
                    without_topic: exhausted == Exhausted::DeadLetter,
                });
                self.fail(at, payload, Duration::MAX, 0, now);
            }
            Exhausted::Stop => {
                self.commands.push_back(Command::Stop(StopCause::Exhausted {
                    slot: at.slot,
                    offset: at.offset,
                    attempts: at.attempt,
                }));
                self.fail(at, payload, Duration::MAX, 0, now);
            }
        }
    }

    /// Skips a record that has failed.
    pub(crate) fn pass_over(&mut self, at: TaskRef, payload: P, now: Timestamp) {
        self.counters.skipped += 1;
        self.tally(&at).passed_over += 1;
        self.commands.push_back(Command::PassedOver { at, payload });
        self.done(at, None, now);
    }

    /// Applies the record's update to the state of its partition.
    pub(crate) fn apply(&mut self, at: TaskRef, update: &Update) {
        let applied = self.partitions[at.slot.index()].rider.apply(update);
        if let Err(fault) = applied {
            self.commands.push_back(Command::StateLost {
                slot: at.slot,
                offset: at.offset,
                fault,
            });
        }
    }

    /// Completes or stages a record that has no outputs.
    fn done(&mut self, at: TaskRef, update: Option<Update>, now: Timestamp) {
        if self.is_transactional() {
            return self.stage(at, Carried::Nothing, update, 0, now);
        }
        if let Some(update) = &update {
            self.apply(at, update);
        }
        self.complete(&[at], now);
    }

    pub(crate) fn fail(
        &mut self,
        at: TaskRef,
        payload: P,
        delay: Duration,
        together: u32,
        now: Timestamp,
    ) {
        // Half of the failed batch, so that in the end the bad record stands alone.
        let batch_limit = match together {
            0 => u32::MAX,
            _ if mutated(Mutant::BatchNotSplit) => u32::MAX,
            together => (together / 2).max(1),
        };
        let lane = self.lanes.get_mut(at.lane);
        lane.note_failed(at.offset);
        lane.due = lane.due.max(now.after(delay));
        let at = TaskRef {
            attempt: at.attempt.saturating_add(1),
            ..at
        };
        self.keep(Waiting {
            batch_limit,
            ..Waiting::new(Task { at, payload })
        });
    }

    /// Puts an unfinished record back into its lane, or drops it if its partition is being revoked.
    pub(crate) fn keep(&mut self, waiting: Waiting<P>) {
        let at = waiting.task.at;
        if self.partitions[at.slot.index()].phase == Phase::Assigned {
            self.lanes.get_mut(at.lane).returned.push(waiting);
        } else {
            self.forget(at.slot, at.bytes);
        }
    }

    /// Updates the lane after a result and, if this was the last result of a pool's run, frees the run.
    pub(crate) fn after_result(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        let state = &mut self.routes[route.index()];
        let is_run =
            matches!(state.config.shape, Shape::Pool { .. }) && state.config.batch.is_none();
        let lane = self.lanes.get(index);
        // A record whose outputs or dead letter are being written occupies no worker.
        if is_run && lane.out == lane.writes {
            state.runs = state.runs.saturating_sub(1);
        }
        self.settle_lane(route, index, now);
    }

    /// Queues a lane again once all its records at workers have come back. Until then, waiting records may follow those
    /// at the worker.
    pub(crate) fn settle_lane(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        let lane = self.lanes.get(index);
        if lane.is_empty() && !lane.failed {
            if lane.out == 0 {
                self.lanes.remove(index);
            }
            return;
        }
        let state = &self.routes[route.index()].config;
        let is_pinned = matches!(state.shape, Shape::Pinned { .. });
        let follows = is_pinned && state.batch.is_none();
        let lane = self.lanes.get_mut(index);
        if lane.out > 0 && lane.failed && is_pinned && mutated(Mutant::ReopenedTooEarly) {
            self.commands.push_back(Command::Reopen {
                route,
                worker: lane.worker,
                lane: index,
            });
        }
        if lane.out > 0 {
            let epoch = self.partitions[lane.slot.index()].epoch;
            if follows
                && !lane.failed
                && lane.returned.is_empty()
                && !lane.waiting.is_empty()
                && lane.out_epoch == epoch
                && !self.leases.is_stopping()
            {
                let worker = lane.worker;
                self.follow(route, index, worker, now);
            }
            return;
        }
        // Tells the worker to open the lane that it closed, also after a batch.
        if lane.failed && is_pinned {
            self.commands.push_back(Command::Reopen {
                route,
                worker: lane.worker,
                lane: index,
            });
        }
        let lane = self.lanes.get_mut(index);
        if !lane.failed {
            lane.due = Timestamp::ZERO;
        }
        lane.failed = false;
        lane.failed_at = None;
        lane.state = LaneState::Following;
        lane.merge_returned();
        self.heed_given_up(index, now);
        self.queue_lane(index, now);
    }
}
