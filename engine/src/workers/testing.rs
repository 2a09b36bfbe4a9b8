//! A world for the workers' tests: a member with one assigned slot, and the member's end of the reports.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use keyway_core::{
    Epoch, Finished, LaneIndex, Leases, PartitionSlot, Report, RouteId, Task, TaskRef, Verdict,
    Work, WorkerIndex,
};
use keyway_offsets::Offset;

use super::{ReportSender, Reports, Results, RouteContext, Wake, WorkerPool, reports};
use crate::context::Shared;
use crate::handler::Handler;
use crate::kafka::{NativeRecord, RecordParts};
use crate::observer::Observer;
use crate::record::{Message, Record};

pub(super) const SLOT: PartitionSlot = PartitionSlot(3);
pub(super) const EPOCH: Epoch = Epoch(7);
pub(super) const FIRST: WorkerIndex = WorkerIndex(0);

/// The bound for everything that has to end.
pub(super) const LONG: Duration = Duration::from_secs(30);

/// A time that is long enough to see that something does not end.
pub(super) const SOON: Duration = Duration::from_millis(20);

/// Waits until `condition` holds.
pub(super) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + LONG;
    while !condition() {
        assert!(Instant::now() < end, "{what} never came true");
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// A gate at which handlers wait until a test opens it.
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

    /// Called by a handler.
    pub(super) fn pass(&self, record: &Record) {
        self.arrived.send(record.offset()).expect("the test lives");
        self.opened
            .recv_timeout(LONG)
            .expect("the test opens the barrier");
    }

    /// Waits for the next handler, and returns the offset of its record.
    pub(super) fn arrival(&self) -> i64 {
        self.arrivals.recv_timeout(LONG).expect("a handler comes")
    }

    /// Lets one handler pass.
    pub(super) fn open(&self) {
        self.open.send(()).expect("the barrier lives");
    }
}

/// An observer that writes down its calls.
#[derive(Debug, Default)]
pub(super) struct Journal {
    lines: Mutex<Vec<String>>,
}

impl Journal {
    fn add(&self, line: String) {
        self.lines
            .lock()
            .expect("no panic under the lock")
            .push(line);
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.lines.lock().expect("no panic under the lock").clone()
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

pub(super) struct World {
    pub(super) shared: Arc<Shared>,
    pub(super) sender: ReportSender,
    pub(super) reports: Reports,
    pub(super) journal: Arc<Journal>,
    /// Shared by all messages, so that its references count those that are not destroyed.
    topic: Arc<str>,
    /// Offsets that [`World::results`] has told as done.
    told: Mutex<HashSet<i64>>,
}

impl World {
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
            told: Mutex::default(),
        }
    }

    pub(super) fn context(&self) -> RouteContext {
        RouteContext {
            route: RouteId(0),
            shared: Arc::clone(&self.shared),
            reports: self.sender.clone(),
            observer: Some(Arc::clone(&self.journal) as Arc<dyn Observer>),
            timeout: None,
        }
    }

    pub(super) fn pool(&self, handler: Handler) -> WorkerPool {
        WorkerPool::start(handler, 4, self.context(), None).expect("the pool starts")
    }

    pub(super) fn task(&self, offset: i64, lane: u32) -> Task<Message> {
        let native = NativeRecord::made(RecordParts::new(Arc::clone(&self.topic), 0, offset));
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

    /// The next report, whose results are all named.
    pub(super) fn report(&self) -> Report<Message> {
        let results = self.reports.next_within(LONG).expect("a report comes");
        assert_eq!(results.done, 0, "each result is named");
        results.report
    }

    /// The next report, and its results in words.
    pub(super) fn report_in_words(&self) -> (Report<Message>, Vec<String>) {
        let Results { done, report, .. } = self.reports.next_within(LONG).expect("a report comes");
        // The journal calls all of these done.
        let is_done = |result: &&Finished<Message>| {
            matches!(
                result.verdict,
                Verdict::Done | Verdict::DoneWith(_) | Verdict::Skipped
            )
        };
        let named = report.finished.iter().filter(is_done);
        let mut told = self.told.lock().expect("no panic under the lock");
        told.extend(named.map(|result| result.at.offset.get()));
        let mut words = match done {
            0 => Vec::new(),
            _ => self.next_done(done, &mut told),
        };
        words.extend(report.finished.iter().map(in_words));
        (report, words)
    }

    /// The next `count` results that were only counted, in words: the journal knows their offsets.
    fn next_done(&self, count: usize, told: &mut HashSet<i64>) -> Vec<String> {
        let journal = self.journal.lines();
        let all = journal.iter().filter_map(|line| line.strip_prefix("done "));
        let all = all.map(|offset| offset.parse().expect("an offset"));
        let new = all.filter(|offset| !told.contains(offset)).take(count);
        let new: Vec<i64> = new.collect();
        assert_eq!(new.len(), count, "the journal has them all");
        let words = new.iter().map(|offset| format!("{offset} done")).collect();
        told.extend(new);
        words
    }

    /// The next `count` results, in words.
    pub(super) fn results(&self, count: usize) -> Vec<String> {
        let mut results = Vec::new();
        while results.len() < count {
            let (report, words) = self.report_in_words();
            results.extend(words);
            self.reports.recycle(report.finished);
        }
        results
    }

    /// As [`World::results`], in the order of the offsets.
    pub(super) fn sorted_results(&self, count: usize) -> Vec<String> {
        let mut results = self.results(count);
        results.sort();
        results
    }

    /// Messages that are not destroyed yet.
    pub(super) fn live_messages(&self) -> usize {
        Arc::strong_count(&self.topic) - 1
    }
}

pub(super) fn in_words(finished: &Finished<Message>) -> String {
    let offset = finished.at.offset.get();
    match &finished.verdict {
        Verdict::Done | Verdict::DoneWith(_) => format!("{offset} done"),
        Verdict::Skipped => format!("{offset} skipped"),
        Verdict::Failed { after: None, .. } => format!("{offset} failed"),
        Verdict::Failed {
            after: Some(after), ..
        } => format!("{offset} failed, after {after:?}"),
        Verdict::GiveUp { .. } => format!("{offset} given up"),
        Verdict::DeadLetter { .. } => format!("{offset} dead letter"),
        Verdict::Outputs { .. } => format!("{offset} outputs"),
        Verdict::Staged { .. } => format!("{offset} staged"),
        Verdict::Stop { reason, .. } => format!("{offset} stop: {reason}"),
        Verdict::Returned { .. } => format!("{offset} returned"),
    }
}
