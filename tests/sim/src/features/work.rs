//! The core's actions, and the workers that execute them.

use std::time::Duration;

use keyway_core::{
    Action, CircuitState, FailureCause, Shape, Symptom, Task, TaskRef, TaskResult, Verdict, Work,
    WorkerIndex, WorkerReport,
};

use super::Event;
use super::log::Record;
use super::scenario::Kind;
use super::world::{ROUTE, World};
use crate::driver::{Check, ensure};
use crate::runner::Runner;

/// The duration of a call that makes its lane a suspect.
const HANG_TIME: Duration = Duration::from_millis(1_100);

/// The duration of a call whose route has priority scheduling.
const SLOW_CALL_TIME: Duration = Duration::from_millis(50);

impl World {
    pub(super) fn execute_actions(&mut self) -> Check {
        let mut take_backs = Vec::new();
        while let Some(action) = self.member.core.next_action() {
            self.trace(|_| format!("       {action:?}"));
            match action {
                Action::Dispatch(_, worker, work) => self.dispatch(worker, work)?,
                Action::Reopen(_, worker, lane) => {
                    let runner = self.pinned(worker);
                    runner.queue.reopen(lane);
                    runner.on_reopen_queued();
                }
                Action::TakeBack(_, worker) => take_backs.push(worker),
                Action::Commit(plan) => self.plan(*plan, Vec::new())?,
                Action::Transact(it) => self.plan(it.plan, it.staged)?,
                Action::Crash(event) => self.check_crash_event(event)?,
                Action::Pause(slot) => self.member.assignment(slot).is_paused = true,
                Action::Resume(slot) => self.member.assignment(slot).is_paused = false,
                Action::Stream(_) => unreachable!("no route is a stream"),
                Action::Send(sending) => self.queue_send(sending),
                Action::Completed { at, payload, .. } => {
                    self.partitions[at.slot.index()].judge.complete(&payload)?;
                }
                Action::WriteDeadLetter(letter) => {
                    self.partitions[letter.at.slot.index()]
                        .judge
                        .forget_write(&letter.payload);
                    self.member.dead_letters.push(letter);
                }
                Action::Skipped(at, payload) => self.skip(&at, &payload)?,
                Action::Circuit(_, state) => {
                    self.member.fairness.is_probing = state != CircuitState::Closed;
                }
                Action::OnHold { at, .. } => {
                    self.member.assignment(at.slot).on_hold.push(at.offset);
                }
                // The main simulator covers these.
                other @ (Action::Retire(..)
                | Action::KeepAlive(_)
                | Action::BeginBarrier { .. }
                | Action::MergeTimedOut(_)
                | Action::StateLost(..)
                | Action::Stop(_)) => {
                    return ensure(false, "commands", || format!("{other:?} is unexpected"));
                }
            }
        }
        for worker in take_backs {
            self.take_back(worker)?;
        }
        let member = &mut self.member;
        let staffing = member.pool.queue.staff(member.core.concurrency(ROUTE));
        member.pool.needs_polling = staffing.needs_polling;
        member
            .runners
            .retain(|runner| runner.worker.is_some() || !runner.is_over());
        member.runners.extend(
            staffing
                .new_workers
                .into_iter()
                .map(|place| Runner::in_pool(ROUTE, place)),
        );
        Ok(())
    }

    fn take_back(&mut self, worker: WorkerIndex) -> Check {
        let mut tasks = Vec::new();
        match self.scenario.core.routes[0].shape {
            Shape::Pinned { .. } => tasks = self.pinned(worker).take_back(),
            Shape::Pool { .. } => self.member.pool.queue.recall(&mut tasks),
        }
        if tasks.is_empty() {
            return Ok(());
        }
        self.member
            .core
            .taken_back(ROUTE, worker, &mut tasks, self.now);
        self.execute_actions()
    }

    /// Counts a record that the core completes without a successful call.
    fn skip(&mut self, at: &TaskRef, record: &Record) -> Check {
        if at.attempt == 0 {
            self.check_shed(record)?;
        }
        self.member
            .assignment(at.slot)
            .ids
            .insert(at.offset.get(), record.id);
        let judge = &mut self.partitions[at.slot.index()].judge;
        judge.forget_write(record);
        judge.handle(record, true, !self.scenario.is_transactional());
        judge.report(record.id);
        Ok(())
    }

    fn pinned(&mut self, worker: WorkerIndex) -> &mut Runner<Record> {
        let runners = &mut self.member.runners;
        let found = runners
            .iter()
            .position(|runner| runner.worker == Some(worker));
        let index = found.unwrap_or_else(|| {
            runners.push(Runner::new(ROUTE, Some(worker)));
            runners.len() - 1
        });
        &mut runners[index]
    }

    fn dispatch(&mut self, worker: Option<WorkerIndex>, work: Work<Record>) -> Check {
        let (Work::Records(tasks) | Work::Batch(tasks)) = &work;
        tasks
            .iter()
            .try_for_each(|task| self.check_age(&task.payload))?;
        self.member.fairness.count_turns(tasks);
        for Task {
            at,
            payload: record,
        } in tasks
        {
            self.check_marks(at, record)?;
            let is_held = self.member.core.gate().held.contains(&(at.slot, at.offset));
            ensure(!is_held, "gate", || {
                format!("{record:?} starts before its causes")
            })?;
            let has_permit = !self.scenario.rate_limits.is_set() || self.member.permits.holds(at);
            ensure(has_permit, "rate limit", || {
                format!("{record:?} has no permit")
            })?;
            let assignment = self.member.assignment(at.slot);
            ensure(!assignment.is_paused_by_user, "pause", || {
                format!("{record:?} starts while paused")
            })?;
            // Otherwise a commit could cover it with an epoch that does not prove that it is still in the log.
            let is_known = Some(record.leader_epoch) <= assignment.leader_epoch;
            ensure(is_known, "epoch", || {
                format!("{record:?} is ahead of the group consumer's leader epoch")
            })?;
            assignment.ids.insert(record.offset, record.id);
        }
        match worker {
            Some(worker) => {
                let runner = self.pinned(worker);
                runner.queued += if matches!(work, Work::Batch(_)) {
                    1
                } else {
                    work.len()
                };
                runner.queue.push(work)
            }
            None => self.member.pool.queue.push(work),
        };
        Ok(())
    }

    pub(super) fn take(&mut self, index: usize) -> Check {
        let member = &mut self.member;
        let runner = &mut member.runners[index];
        match runner.worker {
            Some(_) => runner.take(&member.leases, 0, self.now),
            None => drop(runner.take_from(&mut member.pool, &member.leases, 0, self.now)),
        }
        let may_rerun = self.scenario.is_transactional()
            || self.scenario.runs_ahead
            || self.scenario.has_same_lane_batches();
        let mut ahead = Vec::new();
        for task in runner.running.iter_mut().flat_map(|call| &mut call.tasks) {
            task.payload
                .first_run_at
                .get_or_insert((self.now.as_nanos() / 1_000_000) as i64);
            let is_ordered = member.kind != Kind::Unordered;
            let partition = &mut self.partitions[task.at.slot.index()];
            partition.judge.start(
                (&task.payload, &ahead),
                &partition.log,
                is_ordered,
                may_rerun,
            )?;
            ahead.push(task.payload.id);
        }
        Ok(())
    }

    pub(super) fn is_current(&self, at: &TaskRef) -> bool {
        at.epoch == self.member.epoch(at.slot)
    }

    /// Of the bad keys, those with an odd number fail only when their outputs are written.
    pub(super) fn fails_in_handler(&self, record: &Record) -> bool {
        record.is_in(&self.bad) && record.class.is_some_and(|[class]| class % 2 == 0)
    }

    /// Returns a record's result. `batch_failed` is true if its batch has failed as a whole.
    fn result(
        &mut self,
        payload: Record,
        is_rejected: bool,
        batch_failed: bool,
    ) -> Verdict<Record> {
        let symptoms = [
            Symptom::NotSent,
            Symptom::CutOff,
            Symptom::Gateway,
            // It may count as a rejection.
            self.scenario
                .overload
                .map_or(Symptom::Gateway, |_| Symptom::Bare503),
        ];
        let failed = |after, cause| Verdict::Failed {
            payload,
            after,
            cause,
        };
        if batch_failed {
            return failed(None, FailureCause::Unknown);
        }
        let cause = if self.has_faults && self.rng.chance(300) {
            FailureCause::Symptom(self.rng.pick(&symptoms))
        } else {
            FailureCause::Unknown
        };
        match self.pushback(is_rejected) {
            Some((pushback, after)) => failed(after, FailureCause::Pushback(pushback)),
            None => match self.verdict(payload) {
                Verdict::Failed { after, .. } => failed(after, cause),
                verdict => verdict,
            },
        }
    }

    fn verdict(&mut self, payload: Record) -> Verdict<Record> {
        let is_transactional = self.scenario.is_transactional();
        let (update, bytes) = (None, 10);
        let is_pipelined = self.member.has_run_ahead;
        let without_outputs = |verdict| {
            if is_pipelined {
                Verdict::Staged {
                    payload,
                    update: None,
                    bytes: 0,
                }
            } else {
                verdict
            }
        };
        if self.fails_in_handler(&payload) {
            return Verdict::failed(payload, None);
        }
        // So that holds meet the rejected outputs of earlier records.
        let is_rolled_back = payload.is_in(&self.bad);
        if self.has_faults && self.scenario.has_holds() && is_rolled_back && self.rng.chance(300) {
            return Verdict::GiveUp { payload };
        }
        if self.has_faults && self.rng.chance(self.scenario.fail_rate) {
            return match self.rng.below(6) {
                0 => Verdict::GiveUp { payload },
                1 => Verdict::DeadLetter { payload },
                2 => without_outputs(Verdict::Skipped),
                _ => Verdict::failed(payload, self.rng.chance(500).then_some(Duration::ZERO)),
            };
        }
        // Now and then an output's topic has not acknowledged one yet.
        let runs_ahead = payload.has_outputs && self.scenario.runs_ahead && self.rng.chance(900);
        self.member.has_run_ahead |= runs_ahead;
        match payload.has_outputs {
            true if is_transactional || runs_ahead => Verdict::Staged {
                payload,
                update,
                bytes,
            },
            true => Verdict::Outputs {
                payload,
                update,
                bytes,
            },
            false => without_outputs(Verdict::Done),
        }
    }

    /// Decides whether a batch fails as a whole: because of a bad key, or by chance.
    fn fails_batch(&mut self, tasks: &[Task<Record>]) -> bool {
        let has_bad_key = tasks
            .iter()
            .any(|task| self.fails_in_handler(&task.payload));
        let fails = self.scenario.fails_batches
            && (has_bad_key || (self.has_faults && self.rng.chance(self.scenario.fail_rate)));
        self.coverage
            .hit_many(Event::BatchFailed, u64::from(fails && tasks.len() > 1));
        fails
    }

    pub(super) fn finish(&mut self, index: usize) {
        let Some(call) = self.member.runners[index].running.take() else {
            return;
        };
        if self.crash_if_poison(&call.tasks) {
            return;
        }
        let is_transactional = self.scenario.is_transactional();
        let mut results = Vec::new();
        let is_rejected = self.rejects_call(&call.tasks);
        let batch_failed = call
            .batch
            .then(|| !is_rejected && self.fails_batch(&call.tasks));
        for Task { at, payload } in call.tasks {
            let mut verdict = self.result(payload, is_rejected, batch_failed == Some(true));
            let closes_lane =
                |its: &TaskResult<_>| its.at.lane == at.lane && its.verdict.closes_lane();
            // With transactions, some records give up their payload, as skipped ones do, and stay staged behind a rollback.
            let is_final =
                is_transactional && matches!(verdict, Verdict::Done) && payload.id % 3 > 0;
            let awaits_outputs = |its: &TaskResult<_>| {
                closes_lane(its) && matches!(its.verdict, Verdict::Outputs { .. })
            };
            let keeps_payload = match verdict {
                Verdict::Done => !is_final && (is_transactional || results.iter().any(closes_lane)),
                Verdict::Skipped => results.iter().any(awaits_outputs),
                _ => false,
            };
            if keeps_payload {
                verdict = Verdict::Staged {
                    payload,
                    update: None,
                    bytes: 0,
                };
            }
            let is_current = self.is_current(&at);
            let judge = &mut self.partitions[at.slot.index()].judge;
            judge.end(&payload);
            if is_current
                && !is_final
                && matches!(
                    verdict,
                    Verdict::Done | Verdict::Outputs { .. } | Verdict::Staged { .. }
                )
            {
                judge.succeed(&payload);
            }
            let awaits_write = matches!(
                verdict,
                Verdict::Outputs { .. } | Verdict::DeadLetter { .. }
            ) && !is_transactional;
            // An expiry of the lease cancels a give-up, so it counts only once the core skips the record.
            if !awaits_write && !matches!(verdict, Verdict::Failed { .. } | Verdict::GiveUp { .. })
            {
                let is_pipelined = matches!(verdict, Verdict::Staged { bytes: 1.., .. });
                judge.handle(&payload, is_current, !is_transactional && !is_pipelined);
            }
            results.push(TaskResult { at, verdict });
        }
        let mut took = Duration::from_micros(self.rng.pick(&[5, 5, 200]));
        if self.scenario.has_slow_calls {
            took += SLOW_CALL_TIME;
        }
        let has_failed = |result: &TaskResult<_>| matches!(result.verdict, Verdict::Failed { .. });
        let hangs = results.iter().any(has_failed) && self.rng.chance(self.scenario.hang_rate);
        // The clock jumps as in a suspended process. Without faults, a waiting transaction would begin meanwhile, and
        // other lanes would get the rate limit's permits.
        let is_missed =
            || self.member.core.status().staged > 0 || self.scenario.rate_limits.is_set();
        if hangs && (self.has_faults || !is_missed()) {
            took = HANG_TIME;
            self.now = self.now.after(took);
        }
        let member = &mut self.member;
        member.runners[index].finish(&mut member.pool, results, batch_failed, took);
    }

    pub(super) fn report(&mut self, index: usize) {
        let runner = &mut self.member.runners[index];
        match runner.outbox.pop_front() {
            Some(report) => self.deliver(report),
            None => runner.send(),
        }
    }

    pub(super) fn collect(&mut self) {
        let report = self.member.pool.collect(ROUTE);
        self.deliver(report);
    }

    fn deliver(&mut self, report: WorkerReport<Record>) {
        for TaskResult { at, verdict } in &report.finished {
            if !matches!(verdict, Verdict::Returned { .. }) && self.is_current(at) {
                self.note_return(at);
            }
            if matches!(verdict, Verdict::Done | Verdict::Skipped) && self.is_current(at) {
                let id = self.member.assignment(at.slot).ids[&at.offset.get()];
                self.partitions[at.slot.index()].judge.report(id);
            }
        }
        self.member.core.reported(report, 0, self.now);
    }
}
