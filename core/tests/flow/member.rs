//! A real core with its ready queues, driven in virtual time as the engine's loop does.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::{
    Action, Arrival, BatchConfig, BufferConfig, CatchUp, CommitAnswer, CommitConfig,
    CommitFinished, CommitPlan, Config, Core, Epoch, FailureCause, KeyDeferral, LaneNames, Next,
    PartitionAnswer, PartitionSlot, Pushback, QueueWorker, ReadyQueue, Restored, RetryPolicy,
    RouteId, RouteSettings, SLOW_ATTEMPT, Shape, Task, TaskResult, TimedResult, Timestamp, Verdict,
    Work, WorkerIndex, WorkerReport,
};
use keyway_offsets::{KeySelector, Limits, Offset};
use keyway_rider::{CommitMap, Offer, Rider};

use super::client::Client;
use super::scenario::{
    BUDGET, BUFFER_BYTES, Class, MILLI, RECORD_OVERHEAD, Record, SECOND, Scenario,
};
use crate::support::invariance::{Change, changed_core};

const MAX_POLL_RECORDS: usize = 1_000;
const MAX_SLEEP: u64 = 100 * MILLI;
const RESULT_POLL_INTERVAL: u64 = 5 * MILLI;
const STATUS_INTERVAL: u64 = 250 * MILLI;
const WAKE_UP_TIME: u64 = MILLI / 10;
const NANOS_PER_ITERATION: u64 = 10_000;
const NANOS_PER_POLLED_RECORD: u64 = 1_000;

/// A run that completes nothing for this long has stalled.
const STALL_TIME: u64 = 3_600 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// When all records were done, except those of an overloaded key.
    pub(super) drain_time: u64,
    /// How long each live record waited for its start, in ascending order.
    live_waits: Vec<u64>,
    /// The max number of records in the core, and of those in the core or the client.
    pub(super) peak_buffered: usize,
    pub(super) peak_in_memory: usize,
    /// The max number of backlog records that were received while one partition with a backlog had none in the core.
    pub(super) max_overtaken: usize,
    pub(super) downloaded: usize,
}

impl Outcome {
    pub(super) fn live_p99(&self) -> u64 {
        let rank = self.live_waits.len() * 99 / 100;
        self.live_waits.get(rank).copied().unwrap_or(0)
    }
}

enum Runner {
    Queue(QueueWorker<Record>),
    Direct(Option<WorkerIndex>),
}

struct Call {
    route: RouteId,
    runner: Runner,
    tasks: Vec<Task<Record>>,
}

pub(super) struct Member<'s> {
    scenario: &'s Scenario,
    logs: &'s [Vec<Record>],
    core: Core<Record>,
    names: LaneNames,
    epochs: Vec<Epoch>,
    client: Client<'s>,
    queues: Vec<ReadyQueue<Record>>,
    /// By their end, and their first record.
    calls: BTreeMap<(u64, PartitionSlot, Offset), Call>,
    is_busy: [Vec<bool>; 2],
    reports: Vec<WorkerReport<Record>>,
    catch_up: Option<(u64, CatchUp<Record>)>,
    now: u64,
    polled_at: u64,
    status_at: u64,
    completed_at: u64,
    remaining: usize,
    ended_calls: usize,
    /// The number of backlog records received so far, and what it was when each partition was last served.
    received: usize,
    served_at: Vec<usize>,
    outcome: Outcome,
}

fn offset(index: usize) -> Offset {
    Offset::new(index as i64).expect("an offset")
}

fn config(scenario: &Scenario) -> Config<Record> {
    let workers = scenario.workers as u32;
    let route = RouteSettings {
        shape: if scenario.is_pinned {
            Shape::Pinned { workers }
        } else {
            Shape::Pool {
                concurrency: workers,
            }
        },
        batch: (scenario.batch > 1).then(|| BatchConfig {
            max_records: scenario.batch,
            wait: Duration::from_millis(scenario.linger_millis),
            ..BatchConfig::default()
        }),
        retry: RetryPolicy::fixed(Duration::from_secs(1)),
        circuit: None,
        has_ready_queue: !scenario.is_pinned,
        keys: Some((KeySelector::Key, KeyDeferral::IfBlocked)),
        ..RouteSettings::default()
    };
    Config {
        routes: vec![route; 1 + usize::from(scenario.has_live_route)],
        limits: Limits::default(),
        buffers: BufferConfig {
            partition_records: BUFFER_BYTES / RECORD_OVERHEAD / 2,
            partition_bytes: BUFFER_BYTES / 2,
            total_records: BUFFER_BYTES / RECORD_OVERHEAD,
            total_bytes: BUFFER_BYTES,
            output_bytes: BUDGET / 16,
            loan_bytes: BUFFER_BYTES,
        },
        commit: CommitConfig::default(),
        hash_key: |_, record| Some(record.key),
        ..Config::default()
    }
}

impl<'s> Member<'s> {
    pub(super) fn new(scenario: &'s Scenario, logs: &'s [Vec<Record>]) -> Self {
        let config = config(scenario);
        let names = config.lane_names.clone();
        let queues = Vec::from_iter(config.routes.iter().map(|_| ReadyQueue::default()));
        let mut core = changed_core(scenario.change, config);
        let restored = Restored {
            committed: Some(Offset::ZERO),
            start: Offset::ZERO,
            progress: None,
            leader_epoch: None,
            rider: Rider::None,
        };
        let epochs = Vec::from_iter((0..logs.len()).map(|partition| {
            let route = RouteId(scenario.route_of(partition) as u16);
            let slot = core.add_partition(route).expect("a free slot");
            let epoch = core.assigned(slot, &restored, None, None, Timestamp::ZERO);
            core.permit_deferral(slot, true);
            epoch
        }));
        Self {
            scenario,
            logs,
            core,
            names,
            epochs,
            client: Client::new(scenario, logs),
            queues,
            calls: BTreeMap::new(),
            is_busy: [(); 2].map(|()| vec![false; scenario.workers]),
            reports: Vec::new(),
            catch_up: None,
            now: 0,
            polled_at: 0,
            status_at: 0,
            completed_at: 0,
            remaining: logs
                .iter()
                .flatten()
                .filter(|its| its.class != Class::Excess)
                .count(),
            ended_calls: 0,
            received: 0,
            served_at: vec![0; logs.len()],
            outcome: Outcome::default(),
        }
    }

    pub(super) fn run(mut self) -> Outcome {
        let mut wake_at = 0;
        while self.remaining > 0 {
            match self
                .calls
                .first_entry()
                .filter(|call| call.key().0 <= wake_at)
            {
                Some(call) => {
                    self.now = call.key().0;
                    let call = call.remove();
                    if self.end_call(call) {
                        wake_at = wake_at.min(self.now + WAKE_UP_TIME);
                    }
                }
                None => {
                    self.now = wake_at;
                    wake_at = self.iterate();
                }
            }
            assert!(
                self.now < self.completed_at + STALL_TIME,
                "stalled: {:?}",
                self.scenario
            );
        }
        self.outcome.live_waits.sort_unstable();
        self.outcome.drain_time = self.now;
        self.outcome.downloaded += self.client.downloaded;
        self.outcome
    }

    fn time(&self) -> Timestamp {
        Timestamp::from_nanos(self.now)
    }

    /// Runs one loop iteration, and returns the time of the next.
    fn iterate(&mut self) -> u64 {
        self.report_results();
        if self.time() >= self.core.next_deadline() {
            self.core.tick(self.time());
        }
        self.poll_catch_up();
        self.report_log_ends();
        self.client.advance(self.now);
        self.execute_actions();
        let polled = self.poll();
        self.execute_actions();
        self.client.advance(self.now);
        let mut wake_at = self
            .core
            .next_deadline()
            .as_nanos()
            .min(self.now + MAX_SLEEP);
        for route in (0..self.queues.len() as u16).map(RouteId) {
            let staffing = self.queues[route.index()].staff(self.scenario.workers as u32);
            if staffing.needs_polling {
                wake_at = wake_at.min(self.now + RESULT_POLL_INTERVAL);
            }
            for worker in staffing.new_workers {
                self.take_next(route, worker, None);
            }
        }
        if !self.core.is_full() {
            wake_at = wake_at.min(self.client.ready_at());
        }
        let wake_at = self
            .catch_up
            .as_ref()
            .map_or(wake_at, |(at, _)| wake_at.min(*at));
        wake_at.max(self.now + NANOS_PER_ITERATION + polled as u64 * NANOS_PER_POLLED_RECORD)
    }

    fn report_results(&mut self) {
        for (route, queue) in (0..).map(RouteId).zip(&self.queues) {
            let (mut finished, mut times) = (Vec::new(), Vec::new());
            queue.take_results(&mut finished, &mut times);
            self.reports.extend((!finished.is_empty()).then(|| {
                WorkerReport {
                    route,
                    worker: None,
                    finished,
                    busy: times.iter().map(|(_, took)| took).sum(),
                    slow: times
                        .iter()
                        .filter(|(_, took)| *took > SLOW_ATTEMPT)
                        .count() as u32,
                    batch_failed: false,
                    is_partial: false,
                }
            }));
        }
        let now = self.time();
        for report in self.reports.drain(..) {
            self.core.reported(report, 0, now);
        }
    }

    fn report_log_ends(&mut self) {
        if self.now < self.status_at {
            return;
        }
        self.status_at = self.now + STATUS_INTERVAL;
        for partition in 0..self.logs.len() {
            if let Some(end) = self.client.log_end(partition) {
                self.core.log_end_fetched(
                    PartitionSlot(partition as u32),
                    offset(end),
                    self.time(),
                );
            }
        }
    }

    fn arrival(&self, slot: PartitionSlot, index: usize) -> Arrival<Record> {
        let payload = self.logs[slot.index()][index];
        Arrival {
            offset: offset(index),
            lane: self.names.hashed(slot, payload.key),
            bytes: self.scenario.buffered_bytes() as u32,
            leader_epoch: None,
            payload,
        }
    }

    /// Returns the number of polled records.
    fn poll(&mut self) -> usize {
        let max = match self.core.is_full() {
            true if self.now < self.polled_at + MAX_SLEEP => return 0,
            true => 1,
            false => self.core.max_records_to_fetch().min(MAX_POLL_RECORDS),
        };
        self.polled_at = self.now;
        let mut polled = 0;
        while let Some((partition, range)) = self.client.poll(max - polled) {
            let (slot, epoch) = (PartitionSlot(partition as u32), self.epochs[partition]);
            let mut arrivals = Vec::from_iter(range.clone().map(|index| self.arrival(slot, index)));
            self.core.records(slot, epoch, &mut arrivals, self.time());
            polled += range.len();
            if !arrivals.is_empty() {
                self.client.rewind(partition, arrivals.len());
            } else if self.client.log_end(partition) == Some(range.end) {
                self.core
                    .position_reached(slot, epoch, offset(range.end), self.time());
            }
            if self.logs[partition][0].class == Class::Backlog {
                let overtaken = self.received - self.served_at[partition];
                self.outcome.max_overtaken = self.outcome.max_overtaken.max(overtaken);
                self.received += range.len() - arrivals.len();
                self.served_at[partition] = self.received;
            }
        }
        let (buffered, _) = self.core.load();
        self.outcome.peak_buffered = self.outcome.peak_buffered.max(buffered);
        self.outcome.peak_in_memory = self
            .outcome
            .peak_in_memory
            .max(buffered + self.client.queued);
        polled
    }

    fn poll_catch_up(&mut self) {
        if let Some((_, read)) = self.catch_up.take_if(|(at, _)| *at <= self.now) {
            self.core.catch_up_finished(read, self.time());
        }
        if self.catch_up.is_some() {
            return;
        }
        let Some(mut read) = self.core.next_catch_up(self.time()) else {
            return;
        };
        let (slot, from) = (read.slot(), read.position().get() as usize);
        let mut records = 0;
        for (index, record) in (from..).zip(&self.logs[slot.index()][from..]) {
            if !read.wants_more() {
                break;
            }
            read.offer(offset(index), None, Some(record.key), |_| {
                self.arrival(slot, index)
            });
            records += 1;
        }
        self.outcome.downloaded += records;
        self.catch_up = Some((self.now + self.client.transfer_time(records), read));
    }

    fn execute_actions(&mut self) {
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Dispatch(route, worker, work) => self.dispatch(route, worker, work),
                Action::TakeBack(route, worker) if !self.scenario.is_pinned => {
                    let mut tasks = Vec::new();
                    self.queues[route.index()].recall(&mut tasks);
                    self.core.taken_back(route, worker, &mut tasks, self.time());
                }
                Action::Pause(slot) => self.client.set_paused(slot.index(), true),
                Action::Resume(slot) => self.client.set_paused(slot.index(), false),
                Action::Commit(plan) => self.commit(&plan),
                _ => {}
            }
        }
    }

    fn dispatch(&mut self, route: RouteId, worker: Option<WorkerIndex>, work: Work<Record>) {
        match (worker, work) {
            (_, Work::Batch(tasks)) => self.start_call(route, Runner::Direct(worker), tasks),
            (Some(index), Work::Records(mut tasks)) => {
                // Before the first report, a worker may get a second record. The engine takes it back from a slow call.
                let was_busy =
                    std::mem::replace(&mut self.is_busy[route.index()][index.0 as usize], true);
                let mut queued = tasks.split_off(usize::from(!was_busy));
                if !queued.is_empty() {
                    self.core.taken_back(route, index, &mut queued, self.time());
                }
                if !was_busy {
                    self.start_call(route, Runner::Direct(worker), tasks);
                }
            }
            (None, work) => drop(self.queues[route.index()].push(work)),
        }
    }

    fn commit(&mut self, plan: &CommitPlan) {
        let partitions = plan.partitions.iter().map(|part| {
            let map = CommitMap::in_format(plan.format, &part.progress.clipped(), &plan.limits);
            PartitionAnswer::new(part, &map.with(&Offer::Nothing), CommitAnswer::Stored)
        });
        let finished = CommitFinished {
            plan: plan.id,
            partitions: partitions.collect(),
            took: Duration::ZERO,
        };
        self.core.commit_finished(&finished, self.time());
    }

    fn start_call(&mut self, route: RouteId, runner: Runner, tasks: Vec<Task<Record>>) {
        let live = tasks
            .iter()
            .filter(|task| task.payload.class == Class::Live);
        self.outcome
            .live_waits
            .extend(live.map(|task| self.now - task.payload.produced_at));
        let Task { at, payload } = tasks[0];
        let call = Call {
            route,
            runner,
            tasks,
        };
        self.calls
            .insert((self.now + payload.call_time, at.slot, at.offset), call);
    }

    /// Lets a worker of a pool take its next record. Returns true if it wakes the loop.
    fn take_next(
        &mut self,
        route: RouteId,
        mut worker: QueueWorker<Record>,
        result: Option<TimedResult<Record>>,
    ) -> bool {
        let (next, wakes) = self.queues[route.index()].next(&mut worker, result, |_| Some(()));
        if let Next::Record(task, ()) = next {
            self.start_call(route, Runner::Queue(worker), vec![task]);
        }
        wakes
    }

    /// Returns true if the result wakes the loop.
    fn end_call(
        &mut self,
        Call {
            route,
            runner,
            tasks,
        }: Call,
    ) -> bool {
        self.ended_calls += 1;
        let is_rejected =
            self.scenario.change == Some(Change::OneRejection) && self.ended_calls == 10;
        for Task { at, payload } in &tasks {
            self.served_at[at.slot.index()] = self.received;
            self.remaining -= usize::from(payload.class != Class::Excess && !is_rejected);
        }
        self.completed_at = self.now;
        let busy = Duration::from_nanos(tasks[0].payload.call_time);
        let mut finished = tasks.iter().map(|&Task { at, payload }| {
            if is_rejected {
                TaskResult {
                    at,
                    verdict: Verdict::Failed {
                        payload,
                        after: None,
                        cause: FailureCause::Pushback(Pushback::Overloaded),
                    },
                }
            } else {
                TaskResult::new(at, Verdict::Done)
            }
        });
        match runner {
            Runner::Queue(worker) => self.take_next(route, worker, finished.next().zip(Some(busy))),
            Runner::Direct(worker) => {
                if let Some(index) = worker {
                    self.is_busy[route.index()][index.0 as usize] = false;
                }
                self.reports.push(WorkerReport {
                    route,
                    worker,
                    finished: finished.collect(),
                    busy,
                    slow: u32::from(busy > SLOW_ATTEMPT),
                    batch_failed: false,
                    is_partial: false,
                });
                true
            }
        }
    }
}
