//! Helpers to inspect the records at workers and to report their results.

use std::collections::BTreeMap;

use keyway_core::{
    FailureCause, Gate, Pushback, RouteId, Task, TaskResult, Verdict, WorkerIndex, WorkerReport,
};

use super::Fixture;

impl<G: Gate<u64>> Fixture<G> {
    /// Returns the offsets of slot 0 that are at workers.
    pub(crate) fn running(&self) -> Vec<i64> {
        self.running_of(0)
    }

    pub(crate) fn running_of(&self, slot: u32) -> Vec<i64> {
        self.at_workers
            .keys()
            .filter(|(of, _)| *of == slot)
            .map(|(_, offset)| *offset)
            .collect()
    }

    pub(crate) fn attempt(&self, offset: i64) -> u32 {
        self.at_workers[&(0, offset)].1.at.attempt
    }

    pub(crate) fn worker_of(&self, offset: i64) -> WorkerIndex {
        self.at_workers[&(0, offset)].0.expect("a pinned worker")
    }

    /// Reports a result for each of these records of one slot, in one report per worker.
    pub(crate) fn report(
        &mut self,
        slot: u32,
        offsets: &[i64],
        batch_failed: bool,
        verdict: impl Fn(u64) -> Verdict<u64>,
    ) {
        let mut by_worker = BTreeMap::<_, Vec<_>>::new();
        for offset in offsets {
            let (worker, _) = self.at_workers[&(slot, *offset)];
            by_worker.entry(worker).or_default().push(*offset);
        }
        for offsets in by_worker.values() {
            let report = self.report_of(slot, offsets, batch_failed, &verdict);
            self.core.reported(report, 0, self.now);
            self.run_actions();
        }
    }

    /// Lets the time of one attempt pass, and completes each dispatch from before. Returns their slots and offsets. It can't
    /// be mixed with other reports.
    pub(crate) fn finish_calls(&mut self) -> Vec<(u32, i64)> {
        let calls = std::mem::take(&mut self.calls);
        self.advance_clock(self.attempt_duration);
        let is_batch = self.dispatched.last().is_some_and(|its| its.batch);
        for call in &calls {
            let reports = call
                .iter()
                .map(|(slot, offset)| self.report_of(*slot, &[*offset], false, |_| Verdict::Done));
            let report = reports.reduce(|mut all, next| {
                all.finished.extend(next.finished);
                if !is_batch {
                    (all.busy, all.slow) = (all.busy + next.busy, all.slow + next.slow);
                }
                all
            });
            self.with(|core, now| core.reported(report.expect("a record"), 0, now));
        }
        calls.concat()
    }

    /// Returns records of slot 0 unstarted, while the rest of their batch keeps running.
    pub(crate) fn return_early(&mut self, offsets: &[i64]) {
        let report = self.report_of(0, offsets, false, |payload| Verdict::Returned { payload });
        let report = WorkerReport {
            is_partial: true,
            ..report
        };
        self.core.reported(report, 0, self.now);
        self.run_actions();
    }

    fn report_of(
        &mut self,
        slot: u32,
        offsets: &[i64],
        batch_failed: bool,
        verdict: impl Fn(u64) -> Verdict<u64>,
    ) -> WorkerReport<u64> {
        let mut finished = Vec::new();
        let mut worker = None;
        for offset in offsets {
            let (of, task) = self
                .at_workers
                .remove(&(slot, *offset))
                .expect("the record is at a worker");
            worker = of;
            finished.push(TaskResult::new(task.at, verdict(task.payload)));
        }
        let started = finished
            .iter()
            .filter(|f| !matches!(f.verdict, Verdict::Returned { .. }))
            .count() as u32;
        WorkerReport {
            route: RouteId(0),
            worker,
            finished,
            busy: self.attempt_duration * started,
            slow: if self.attempt_duration > keyway_core::SLOW_ATTEMPT {
                started
            } else {
                0
            },
            batch_failed,
            is_partial: false,
        }
    }

    /// Reports the records in `done` as a count of successes, followed by the failure of `failed`. They must be the
    /// first records at their worker, and of slot 0.
    pub(crate) fn report_successes(&mut self, done: &[i64], failed: Option<i64>) {
        let mut reporting_worker = None;
        let mut take = |offset: i64| {
            let (worker, task) = self
                .at_workers
                .remove(&(0, offset))
                .expect("the record is at a worker");
            assert!(
                reporting_worker.is_none() || reporting_worker == worker,
                "all records belong to one worker"
            );
            reporting_worker = worker;
            task
        };
        for offset in done {
            take(*offset);
        }
        let failed = failed.map(|offset| {
            let Task { at, payload } = take(offset);
            let after = None;
            let verdict = Verdict::failed(payload, after);
            TaskResult::new(at, verdict)
        });
        let report = WorkerReport {
            route: RouteId(0),
            worker: reporting_worker,
            busy: self.attempt_duration * done.len() as u32,
            finished: failed.into_iter().collect(),
            slow: 0,
            batch_failed: false,
            is_partial: false,
        };
        self.core.reported(report, done.len(), self.now);
        self.run_actions();
    }

    /// Reports a record of another route's pool as done.
    pub(crate) fn done_on_route(&mut self, route: u16, slot: u32, offset: i64) {
        let (worker, task) = self
            .at_workers
            .remove(&(slot, offset))
            .expect("the record is at a worker");
        let report = WorkerReport {
            route: RouteId(route),
            worker,
            finished: vec![TaskResult::new(task.at, Verdict::Done)],
            busy: self.attempt_duration,
            slow: 0,
            batch_failed: false,
            is_partial: false,
        };
        self.core.reported(report, 0, self.now);
        self.run_actions();
    }

    pub(crate) fn done(&mut self, offsets: &[i64]) {
        self.report(0, offsets, false, |_| Verdict::Done);
    }

    pub(crate) fn done_at(&mut self, slot: u32, offsets: &[i64]) {
        self.report(slot, offsets, false, |_| Verdict::Done);
    }

    pub(crate) fn fail(&mut self, offsets: &[i64]) {
        self.report(0, offsets, false, |payload| Verdict::failed(payload, None));
    }

    /// Reports that the call of a record of slot 0 was rejected as overloaded.
    pub(crate) fn reject_call(&mut self, offset: i64) {
        let (worker, Task { at, payload }) = self
            .at_workers
            .remove(&(0, offset))
            .expect("the record is at a worker");
        let (after, cause) = (None, FailureCause::Pushback(Pushback::Overloaded));
        let verdict = Verdict::Failed {
            payload,
            after,
            cause,
        };
        let report = WorkerReport {
            route: RouteId(0),
            worker,
            finished: vec![TaskResult { at, verdict }],
            busy: self.attempt_duration,
            slow: 0,
            batch_failed: false,
            is_partial: false,
        };
        self.with(|core, now| core.reported(report, 0, now));
    }

    pub(crate) fn fail_batch(&mut self, offsets: &[i64]) {
        self.report(0, offsets, true, |payload| Verdict::failed(payload, None));
    }

    pub(crate) fn return_unstarted(&mut self, offsets: &[i64]) {
        self.report(0, offsets, false, |payload| Verdict::Returned { payload });
    }

    /// Takes records of slot 0 back from their busy worker.
    pub(crate) fn take_back(&mut self, offsets: &[i64]) {
        let mut tasks = Vec::new();
        let mut worker = WorkerIndex(0);
        for offset in offsets {
            let (of, task) = self
                .at_workers
                .remove(&(0, *offset))
                .expect("the record is at a worker");
            worker = of.expect("a pinned worker");
            tasks.push(task);
        }
        self.core
            .taken_back(RouteId(0), worker, &mut tasks, self.now);
        self.run_actions();
    }

    /// Teaches the core that the handler is fast, by completing `count` records with distinct keys from offset `first`.
    pub(crate) fn warm_up(&mut self, first: i64, count: i64) {
        for offset in first..first + count {
            self.arrive(&[(offset, &format!("warm-{offset}"))]);
            self.done(&[offset]);
        }
    }
}
