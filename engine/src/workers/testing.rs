//! A fixture for the workers' tests: one assigned partition, and the receiving end of the report channel.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use keyway_core::{
    Epoch, FailureCause, LaneIndex, Leases, PartitionSlot, Pushback, RouteId, Task, TaskRef,
    TaskResult, Verdict, Work, WorkerIndex, WorkerReport,
};
use keyway_offsets::Offset;

use super::{ReportSender, Reports, Results, RouteContext, Wake, WorkerPool, reports};
use crate::api::context::Shared;
use crate::api::handler::Handler;
use crate::api::observer::Observer;
use crate::api::record::{Message, Record};
use crate::kafka::{NativeRecord, RecordParts};

pub(super) const SLOT: PartitionSlot = PartitionSlot(3);
pub(super) const EPOCH: Epoch = Epoch(7);
pub(super) const CONCURRENCY: u32 = 4;
pub(super) const FIRST_WORKER: WorkerIndex = WorkerIndex(0);

/// The timeout for anything that is expected to finish.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// A timeout that is long enough to show that something does not finish.
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_millis(20);

/// Waits until `condition` holds.
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + LONG_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "timed out waiting for: {what}");
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Blocks handlers until the test releases them.
#[derive(Clone, Debug)]
pub(super) struct Barrier {
    arrived: crossbeam_channel::Sender<i64>,
    arrivals: crossbeam_channel::Receiver<i64>,
    open: crossbeam_channel::Sender<()>,
    opened: crossbeam_channel::Receiver<()>,
}

impl Barrier {
    pub(super) fn new() -> Self {
        let (arrived, arrivals) = crossbeam_channel::unbounded();
        let (open, opened) = crossbeam_channel::unbounded();
        Self {
            arrived,
            arrivals,
            open,
            opened,
        }
    }

    /// Called by a handler. Blocks until the test calls [`Barrier::open`].
    pub(super) fn block_until_opened(&self, record: &Record) {
        self.arrived
            .send(record.offset())
            .expect("the test is still running");
        self.opened
            .recv_timeout(LONG_TIMEOUT)
            .expect("the test opens the barrier");
    }

    /// Waits for the next handler, and returns the offset of its record.
    pub(super) fn wait_for_arrival(&self) -> i64 {
        self.arrivals
            .recv_timeout(LONG_TIMEOUT)
            .expect("a handler reaches the barrier")
    }

    /// Lets one handler pass.
    pub(super) fn open(&self) {
        self.open.send(()).expect("the barrier still exists");
    }
}

/// An observer that records its calls.
#[derive(Debug, Default)]
pub(super) struct Journal {
    log_lines: Mutex<Vec<String>>,
}

impl Journal {
    fn add(&self, line: String) {
        self.log_lines
            .lock()
            .expect("no panic under the lock")
            .push(line);
    }

    pub(super) fn log_lines(&self) -> Vec<String> {
        self.log_lines
            .lock()
            .expect("no panic under the lock")
            .clone()
    }
}

impl Observer for Journal {
    fn started(&self, record: &Record) {
        self.add(format!("start {}", record.offset()));
    }

    fn done(&self, record: &Record) {
        self.add(format!("done {}", record.offset()));
    }

    fn failed(&self, record: &Record, error: &str) {
        self.add(format!("failed {}: {error}", record.offset()));
    }
}

pub(super) struct Fixture {
    pub(super) shared: Arc<Shared>,
    pub(super) sender: ReportSender,
    pub(super) reports: Reports,
    pub(super) journal: Arc<Journal>,
    /// Shared by all messages, so its reference count tells how many are still alive.
    topic: Arc<str>,
    /// The offsets that [`Fixture::results`] has already returned as done.
    reported: Mutex<HashSet<i64>>,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let shared = Arc::new(Shared::new(Arc::new(Leases::default())));
        shared.leases().grant(SLOT, EPOCH);
        let (sender, reports) = reports(Arc::new(Wake::new(|| {})));
        Self {
            shared,
            sender,
            reports,
            journal: Arc::default(),
            topic: "orders".into(),
            reported: Mutex::default(),
        }
    }

    pub(super) fn context(&self) -> RouteContext {
        RouteContext {
            route: RouteId(0),
            shared: Arc::clone(&self.shared),
            reports: self.sender.clone(),
            observer: Some(Arc::clone(&self.journal) as Arc<dyn Observer>),
            timeout: None,
            single_task: false,
            run_ahead: super::RunAhead::new(true),
        }
    }

    pub(super) fn pool(&self, handler: Handler) -> WorkerPool {
        WorkerPool::start(handler, CONCURRENCY, self.context(), None).expect("the pool starts")
    }

    pub(super) fn task(&self, offset: i64, lane: u32) -> Task<Message> {
        let native = NativeRecord::synthetic(RecordParts::new(Arc::clone(&self.topic), 0, offset));
        let at = TaskRef {
            offset: Offset::new(offset).expect("not negative"),
            epoch: EPOCH,
            slot: SLOT,
            lane: LaneIndex(lane),
            bytes: 0,
            attempt: 1,
        };
        Task {
            at,
            payload: native.into(),
        }
    }

    /// Records given as (offset, lane).
    pub(super) fn tasks(&self, records: &[(i64, u32)]) -> Vec<Task<Message>> {
        records
            .iter()
            .map(|&(offset, lane)| self.task(offset, lane))
            .collect()
    }

    pub(super) fn records(&self, records: &[(i64, u32)]) -> Work<Message> {
        Work::Records(self.tasks(records))
    }

    pub(super) fn batch(&self, records: &[(i64, u32)]) -> Work<Message> {
        Work::Batch(self.tasks(records))
    }

    /// Returns the next report, which must list every result individually.
    pub(super) fn report(&self) -> WorkerReport<Message> {
        let results = self
            .reports
            .next_within(LONG_TIMEOUT)
            .expect("a report arrives");
        assert_eq!(results.done, 0, "every result is listed individually");
        results.report
    }

    /// Returns the next report, and its results as text.
    pub(super) fn described_report(&self) -> (WorkerReport<Message>, Vec<String>) {
        let Results { done, report, .. } = self
            .reports
            .next_within(LONG_TIMEOUT)
            .expect("a report arrives");
        // The journal has a `done` line for each of these results, including skipped records.
        let is_done = |result: &&TaskResult<Message>| {
            matches!(
                result.verdict,
                Verdict::Done | Verdict::DoneWith(_) | Verdict::Skipped
            )
        };
        let listed = report.finished.iter().filter(is_done);
        let mut reported = self.reported.lock().expect("no panic under the lock");
        reported.extend(listed.map(|result| result.at.offset.get()));
        let mut log_lines = match done {
            0 => Vec::new(),
            _ => self.next_counted_results(done, &mut reported),
        };
        log_lines.extend(report.finished.iter().map(describe_result));
        (report, log_lines)
    }

    /// Returns the next `count` results that were only counted, as text. Their offsets come from the journal.
    fn next_counted_results(&self, count: usize, reported: &mut HashSet<i64>) -> Vec<String> {
        let journal = self.journal.log_lines();
        let all = journal.iter().filter_map(|line| line.strip_prefix("done "));
        let all = all.map(|offset| offset.parse().expect("the line ends in an offset"));
        let new = all.filter(|offset| !reported.contains(offset)).take(count);
        let new: Vec<i64> = new.collect();
        assert_eq!(new.len(), count, "the journal has every counted result");
        let log_lines = new.iter().map(|offset| format!("{offset} done")).collect();
        reported.extend(new);
        log_lines
    }

    /// Returns the next `count` results as text.
    pub(super) fn results(&self, count: usize) -> Vec<String> {
        let mut results = Vec::new();
        while results.len() < count {
            let (report, log_lines) = self.described_report();
            results.extend(log_lines);
            self.reports.recycle(report.finished);
        }
        results
    }

    /// Like [`Fixture::results`], sorted by offset.
    pub(super) fn sorted_results(&self, count: usize) -> Vec<String> {
        let mut results = self.results(count);
        results.sort();
        results
    }

    /// Returns the number of messages that have not been dropped.
    pub(super) fn live_messages(&self) -> usize {
        Arc::strong_count(&self.topic) - 1
    }
}

pub(super) fn describe_result(finished: &TaskResult<Message>) -> String {
    let offset = finished.at.offset.get();
    match &finished.verdict {
        Verdict::Done | Verdict::DoneWith(_) => format!("{offset} done"),
        Verdict::Skipped | Verdict::StagedSkip { .. } => format!("{offset} skipped"),
        Verdict::Failed {
            after: Some(after),
            cause: FailureCause::Pushback(Pushback::Unavailable),
            ..
        } => {
            format!("{offset} unavailable for {after:?}")
        }
        Verdict::Failed { after: None, .. } => format!("{offset} failed"),
        Verdict::Failed {
            after: Some(after), ..
        } => format!("{offset} failed, after {after:?}"),
        Verdict::GiveUp { .. } => format!("{offset} given up"),
        Verdict::DeadLetter { .. } => format!("{offset} dead letter"),
        Verdict::Hold { .. } => format!("{offset} on hold"),
        Verdict::Outputs { .. } => format!("{offset} outputs"),
        Verdict::Staged { .. } => format!("{offset} staged"),
        Verdict::Stop { reason, .. } => format!("{offset} stop: {reason}"),
        Verdict::Returned { .. } => format!("{offset} returned"),
    }
}
