//! A driver of the core with one partition and one route. It keeps what the commands hand out, and logs them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use keyway_core::{
    Arrival, CircuitState, Command, CommitAnswer, CommitFinished, CommitPlan, Core, Epoch,
    Finished, Gate, LaneId, OpenGate, PartitionAnswer, PartitionSlot, PlannedRider, Report,
    Restored, RouteId, Sending, Sent, Staged, Task, Timestamp, Transaction, Verdict, Work,
    WorkerIndex,
};
use keyway_offsets::Offset;
use keyway_rider::{CommitMap, Offer, Rider};

pub const ROUTE: RouteId = RouteId(0);
pub const SLOT: PartitionSlot = PartitionSlot(0);

/// Each payload is its record's offset.
pub struct Driver<G = OpenGate> {
    pub core: Core<i64, G>,
    pub now: Timestamp,
    pub log: String,
    /// The commit in flight, and the records of its transaction.
    pub commit: Option<(CommitPlan, Vec<Vec<Staged<i64>>>)>,
    epoch: Epoch,
    running: BTreeMap<i64, (Option<WorkerIndex>, Task<i64>)>,
    sends: Vec<Sending<i64>>,
}

pub fn offset(offset: i64) -> Offset {
    Offset::new(offset).expect("not negative")
}

fn millis(time: Timestamp) -> u64 {
    time.as_nanos() / 1_000_000
}

impl<G: Gate<i64>> Driver<G> {
    pub fn new(mut core: Core<i64, G>) -> Self {
        assert_eq!(core.add_partition(ROUTE), Some(SLOT));
        Self {
            core,
            now: Timestamp::from_nanos(1_000_000_000),
            log: String::new(),
            commit: None,
            epoch: Epoch::NONE,
            running: BTreeMap::new(),
            sends: Vec::new(),
        }
    }

    pub fn print(&mut self, line: impl Display) {
        self.log += &format!("{line}\n");
    }

    /// Calls the core, and executes its commands.
    pub fn call<T>(&mut self, name: &str, f: impl FnOnce(&mut Core<i64, G>, Timestamp) -> T) -> T {
        self.print(name);
        let result = f(&mut self.core, self.now);
        while let Some(command) = self.core.next_command() {
            let line = self.execute(command);
            self.print(format_args!("  > {line}"));
        }
        result
    }

    pub fn assign(&mut self) {
        let restored = Restored {
            committed: Some(Offset::ZERO),
            start: Offset::ZERO,
            map: None,
            leader_epoch: None,
            rider: Rider::None,
        };
        self.epoch = self.call("assigned", |core, now| core.assigned(SLOT, &restored, now));
    }

    /// Delivers records from this offset on, one for each letter, which names its lane.
    pub fn arrive(&mut self, first: i64, lanes: &str) {
        let arrival = |(at, lane): (i64, u8)| Arrival {
            offset: offset(at),
            lane: LaneId(lane.into()),
            bytes: 10,
            leader_epoch: None,
            payload: at,
        };
        let mut arrivals = Vec::from_iter((first..).zip(lanes.bytes()).map(arrival));
        let epoch = self.epoch;
        self.call(&format!("records {first}: {lanes}"), |core, now| {
            core.records(SLOT, epoch, &mut arrivals, now);
        });
    }

    pub fn advance(&mut self, millis: u64) {
        self.now = self.now.after(Duration::from_millis(millis));
        self.call(&format!("tick after {millis} ms"), Core::tick);
    }

    /// Takes running records of one worker, and returns its report with this result for each.
    pub fn report(&mut self, offsets: &[i64], result: impl Fn(i64) -> Verdict<i64>) -> Report<i64> {
        let worker = self.running[&offsets[0]].0;
        let finish = |offset| {
            let (_, Task { at, payload }) = self.running.remove(offset).expect("a running record");
            let verdict = result(payload);
            Finished { at, verdict }
        };
        Report {
            route: ROUTE,
            worker,
            finished: offsets.iter().map(finish).collect(),
            busy: Duration::from_micros(50),
            slow: 0,
            batch_failed: false,
        }
    }

    pub fn finish(&mut self, offsets: &[i64], result: impl Fn(i64) -> Verdict<i64>) {
        let report = self.report(offsets, result);
        let name = format!("completed {offsets:?}");
        let spent = self.call(&name, |core, now| core.completed(report, now));
        assert!(spent.is_empty());
    }

    pub fn acknowledge_outputs(&mut self) {
        for sending in std::mem::take(&mut self.sends) {
            let (at, update, bytes) = (sending.at, sending.update, sending.bytes);
            self.call("outputs_acknowledged", |core, now| {
                core.outputs_acknowledged(Sent { at, update, bytes }, now);
            });
        }
    }

    /// Responds to the commit or transaction in flight.
    pub fn respond(&mut self, result: CommitAnswer) {
        let (plan, staged) = self.commit.take().expect("a commit in flight");
        let part = &plan.partitions[0];
        let map = CommitMap::in_format(self.core.map_format(), &part.map, &plan.limits);
        let text = map.with(&Offer::Nothing);
        self.print(format_args!("metadata {:?}", text.text));
        let finished = CommitFinished {
            plan: plan.id,
            partitions: vec![PartitionAnswer::new(part, &text, result)],
            took: Duration::ZERO,
        };
        if staged.is_empty() {
            self.call("commit_finished", |core, now| {
                core.commit_finished(&finished, now);
            });
        } else {
            self.call("transaction_finished", |core, now| {
                core.transaction_finished(&finished, staged, now);
            });
        }
    }

    /// Executes a command, and describes it. `Debug` output is not promised.
    fn execute(&mut self, command: Command<i64>) -> String {
        match command {
            Command::Dispatch { worker, work, .. } => {
                let (Work::Records(tasks) | Work::Batch(tasks)) = work;
                let attempts = tasks.iter().map(|task| (task.payload, task.at.attempt));
                let attempts = Vec::from_iter(attempts);
                let running = tasks.into_iter().map(|task| (task.payload, (worker, task)));
                self.running.extend(running);
                format!("dispatch {attempts:?} to {:?}", worker.map(|index| index.0))
            }
            Command::Reopen { worker, .. } => format!("reopen a lane at {}", worker.0),
            Command::TakeBack { worker, .. } => format!("take back from {}", worker.0),
            Command::Retire { worker, .. } => format!("retire {}", worker.0),
            Command::Commit(plan) => format!("commit {}", self.keep(plan, Vec::new())),
            Command::Transact(Transaction { plan, staged }) => {
                let offsets = staged[0].iter().map(|staged| staged.at.offset.get());
                let offsets = Vec::from_iter(offsets);
                format!("transact {offsets:?}, {}", self.keep(plan, staged))
            }
            Command::Pause(slot) => format!("pause {}", slot.0),
            Command::Resume(slot) => format!("resume {}", slot.0),
            Command::StateLost { offset, .. } => format!("state lost at {}", offset.get()),
            Command::PassedOver { payload, .. } => format!("skipped {payload}"),
            Command::OnHold { at, .. } => format!("on hold {}", at.offset.get()),
            Command::Circuit { state, .. } => match state {
                CircuitState::Closed => "circuit closed".to_owned(),
                CircuitState::HalfOpen => "circuit half-open".to_owned(),
                CircuitState::Open { until } => format!("circuit open until {}", millis(until)),
                CircuitState::TooManyLetters { until } => {
                    format!("too many dead letters until {:?}", until.map(millis))
                }
            },
            Command::Send(sending) => {
                let line = format!("send {}", sending.payload);
                self.sends.push(sending);
                line
            }
            Command::WriteDeadLetter(letter) => format!("dead letter {}", letter.payload),
            Command::Stop(_) => "stop".to_owned(),
        }
    }

    fn keep(&mut self, plan: CommitPlan, staged: Vec<Vec<Staged<i64>>>) -> String {
        let part = &plan.partitions[0];
        let (base, highest) = (part.map.base().get(), part.map.highest());
        let state = match &part.rider {
            PlannedRider::State(state) => state.encode(100),
            _ => None,
        };
        self.commit = Some((plan, staged));
        format!("offset {base}, highest {highest}, state {state:?}")
    }
}
