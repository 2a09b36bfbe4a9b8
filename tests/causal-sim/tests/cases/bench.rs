//! A test fixture: one member that the test drives step by step, and its group's commits.
//!
//! The group consumes topic `a` with two partitions and topic `b` with one; `A0`, `A1` and `B0` are their
//! `PartitionSlot` numbers. The group does not consume topic `x`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{
    CarriesCauses, CausalConfig, CausalGate, CausalStop, Causes, Channel, GroupPartition, HEADER,
    HeaderValue, LineageValue, Position, StampError, TopicId, find_value,
};
use keyway_core::{
    Action, Arrival, BufferConfig, CommitAnswer, CommitConfig, CommitFinished, CommitPlan,
    CommitReason, Config, Core, Epoch, LaneId, Leases, PartitionAnswer, PartitionPlan,
    PartitionSlot, PlanId, Restored, RetryPolicy, RiderSource, RouteId, RouteSettings, Sending,
    Shape, Speed, Staged, StopCause, Task, TaskResult, Timestamp, TransactionEnd, Verdict,
    WorkerReport,
};
use keyway_offsets::{HoleMap, Limits, Offset};
use keyway_rider::{CommitMap, CommitText, Offer, Rider, RiderBytes};

pub(crate) const A0: u32 = 0;
pub(crate) const A1: u32 = 1;
pub(crate) const B0: u32 = 2;

pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) fn id(number: u8) -> TopicId {
    TopicId::new([number; 16]).expect("a non-zero topic id")
}

pub(crate) fn channel(topic: u8, partition: u32) -> Channel {
    Channel::new(id(topic), partition).expect("a valid partition number")
}

pub(crate) fn a0() -> Channel {
    channel(1, 0)
}

pub(crate) fn a1() -> Channel {
    channel(1, 1)
}

pub(crate) fn b0() -> Channel {
    channel(2, 0)
}

/// A partition that the group does not consume.
pub(crate) fn x0() -> Channel {
    channel(9, 0)
}

pub(crate) fn at(offset: i64) -> Offset {
    Offset::new(offset).expect("the offset is not negative")
}

pub(crate) fn position(offset: i64) -> Position {
    Position::new(offset).expect("a valid record offset")
}

/// Returns the value of a causes header.
pub(crate) fn causes(entries: &[(Channel, i64)]) -> Vec<u8> {
    let mut causes = Causes::new();
    for (channel, offset) in entries {
        causes.merge(*channel, position(*offset));
    }
    causes.encode()
}

/// The record that a handler receives, with the values of its causes headers and of its lineage. A valid record has at
/// most one causes header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Payload(pub(crate) Vec<Vec<u8>>, pub(crate) Option<Vec<u8>>);

impl CarriesCauses for Payload {
    fn causes(&self) -> HeaderValue<'_> {
        let name: &[u8] = HEADER.as_bytes();
        find_value(self.0.iter().map(|value| (name, Some(&value[..]))))
    }

    fn lineage(&self) -> LineageValue<'_> {
        Ok(self.1.as_deref())
    }
}

/// The group's committed offset and metadata for each partition, keyed by `PartitionSlot` number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Committed(pub(crate) BTreeMap<u32, (Offset, String)>);

impl Committed {
    pub(crate) fn base(&self, slot: u32) -> Option<i64> {
        self.0.get(&slot).map(|(offset, _)| offset.get())
    }

    pub(crate) fn is_complete(&self, slot: u32, offset: i64) -> bool {
        let read = self.0.get(&slot).map(|(base, text)| read(*base, text).0);
        read.is_some_and(|map| map.is_complete(at(offset)))
    }

    /// Removes the hole maps from all commits, and keeps the causal state in their riders.
    pub(crate) fn strip_maps(&mut self) {
        for (base, text) in self.0.values_mut() {
            let (_, rider) = read(*base, text);
            let shard = RiderBytes::new(rider.bytes().unwrap_or_default().to_vec());
            let none = CommitMap::new(&HoleMap::caught_up(*base), &Limits::default());
            *text = none
                .with(&Offer::Rider(shard.expect("the commit has a rider")))
                .text;
        }
    }

    /// Replaces a partition's offset metadata, as another program would.
    pub(crate) fn replace(&mut self, slot: u32, text: &str) {
        self.0.get_mut(&slot).expect("committed").1 = text.to_owned();
    }
}

fn encode(part: &PartitionPlan) -> CommitText {
    let Some(shard) = &part.shard else {
        panic!("{} is committed without its causal state", part.slot);
    };
    let map = CommitMap::new(part.progress.map(), &Limits::default()).giving_way_to(shard.len());
    let rider = RiderBytes::new(shard.clone()).expect("the encoded causal state is a valid rider");
    map.with(&Offer::Rider(rider))
}

pub(crate) fn read(base: Offset, text: &str) -> (HoleMap, Rider) {
    let read = keyway_rider::read(base, text.as_bytes(), Limits::default().max_window);
    let map = read
        .map
        .map_or_else(|_| HoleMap::caught_up(base), |decoded| decoded.map);
    (map, read.rider)
}

/// The settings of a [`Bench`].
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) topics: Vec<(&'static str, TopicId, u32)>,
    pub(crate) concurrency: u32,
    pub(crate) records: usize,
    /// The broker's limit for offset metadata, in characters.
    pub(crate) cap_chars: usize,
    pub(crate) config: CausalConfig,
    pub(crate) is_transactional: bool,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            topics: vec![("a", id(1), 2), ("b", id(2), 1)],
            concurrency: 8,
            records: 100_000,
            cap_chars: 4_096,
            config: CausalConfig::default(),
            is_transactional: false,
        }
    }
}

/// One member under test.
pub(crate) struct Bench {
    pub(crate) core: Core<Payload, CausalGate>,
    setup: Setup,
    now: Timestamp,
    epochs: BTreeMap<u32, Epoch>,
    runs: Vec<VecDeque<Task<Payload>>>,
    pub(crate) sends: Vec<Sending<Payload>>,
    pub(crate) plan: Option<CommitPlan>,
    /// The records of the plan, if it is a transaction.
    staged: Option<Vec<Vec<Staged<Payload>>>>,
    pub(crate) core_stop: Option<StopCause>,
    pub(crate) stop: Option<CausalStop>,
}

impl Bench {
    pub(crate) fn new() -> Self {
        Self::with(Setup::default())
    }

    /// Returns a member that owns all partitions of a group without commits.
    pub(crate) fn owning_all() -> Self {
        let mut bench = Self::new();
        for slot in [A0, A1, B0] {
            bench.assign(slot, &Committed::default());
        }
        bench
    }

    pub(crate) fn with(setup: Setup) -> Self {
        let config = Config {
            routes: vec![RouteSettings {
                shape: Shape::Pool {
                    concurrency: setup.concurrency,
                },
                batch: None,
                retry: RetryPolicy::fixed(RETRY_DELAY),
                circuit: None,
                dead_letters: false,
                ..RouteSettings::default()
            }],
            limits: Limits::default().lowered_to(setup.cap_chars),
            buffers: BufferConfig {
                partition_records: setup.records,
                total_records: setup.records,
                ..BufferConfig::default()
            },
            // The member commits only when a test requests it.
            commit: CommitConfig {
                interval: Duration::from_secs(1 << 30),
                transactional: setup.is_transactional,
                ..CommitConfig::default()
            },
            riders: RiderSource::None,
            ..Config::default()
        };
        let gate = CausalGate::new(setup.config.clone());
        let mut core = Core::new(config, Arc::new(Leases::default()), gate, Timestamp::ZERO);
        let slots: u32 = setup
            .topics
            .iter()
            .map(|(_, _, partitions)| partitions)
            .sum();
        for _ in 0..slots {
            core.add_partition(RouteId(0))
                .expect("the core has capacity for all partitions");
        }
        Self {
            core,
            setup,
            now: Timestamp::from_nanos(1),
            epochs: BTreeMap::new(),
            runs: Vec::new(),
            sends: Vec::new(),
            plan: None,
            staged: None,
            core_stop: None,
            stop: None,
        }
    }

    fn channels(&self) -> Vec<(&'static str, Channel)> {
        let topics = self.setup.topics.iter();
        let channels = topics.flat_map(|(name, id, partitions)| {
            (0..*partitions).filter_map(move |p| Some((*name, Channel::new(*id, p)?)))
        });
        channels.collect()
    }

    /// Reads the commits of the whole group, as before each assignment.
    pub(crate) fn read_group(&mut self, committed: &Committed) {
        let channels = self.channels();
        let group = committed.0.iter().map(|(slot, (base, text))| {
            let (topic, channel) = channels[*slot as usize];
            GroupPartition {
                topic: topic.to_owned(),
                partition: channel.partition(),
                committed: *base,
                rider: read(*base, text).1,
            }
        });
        let group: Vec<_> = group.collect();
        let topics = self.setup.topics.clone();
        let gate = self.core.gate_mut();
        for (name, id, partitions) in topics {
            gate.add_topic(name, id, partitions);
        }
        gate.read_commits(&group);
        for (slot, (_, channel)) in channels.into_iter().enumerate() {
            gate.bind(PartitionSlot(slot as u32), channel);
        }
    }

    pub(crate) fn assign(&mut self, slot: u32, committed: &Committed) {
        self.assign_at(slot, committed, 0);
    }

    /// Assigns a partition, which starts at `first` if it has no commit.
    pub(crate) fn assign_at(&mut self, slot: u32, committed: &Committed, first: i64) {
        self.read_group(committed);
        let base = committed.0.get(&slot);
        let restored = Restored {
            committed: base.map(|(base, _)| *base),
            start: base.map_or(at(first), |(base, _)| *base),
            progress: base.map(|(base, text)| read(*base, text).0.into()),
            leader_epoch: None,
            rider: base.map_or(Rider::None, |(base, text)| read(*base, text).1),
        };
        let epoch = self
            .core
            .assigned(PartitionSlot(slot), &restored, None, None, self.now);
        self.epochs.insert(slot, epoch);
        self.execute_actions();
    }

    pub(crate) fn lose(&mut self, slot: u32) {
        self.core.revoked(PartitionSlot(slot));
        self.epochs.remove(&slot);
        self.execute_actions();
    }

    /// Delivers records of a partition, each with its offset and causes, and each in its own lane. Returns how many fit
    /// in the buffers.
    pub(crate) fn deliver(&mut self, slot: u32, records: &[(i64, &[(Channel, i64)])]) -> usize {
        let payloads = records.iter();
        let payloads =
            payloads.map(|(offset, listed)| (*offset, Payload(vec![causes(listed)], None)));
        self.deliver_payloads(slot, payloads.collect())
    }

    pub(crate) fn deliver_payloads(&mut self, slot: u32, records: Vec<(i64, Payload)>) -> usize {
        let given = records.len();
        let mut arrivals = records
            .into_iter()
            .map(|(offset, payload)| Arrival {
                offset: at(offset),
                lane: LaneId(u64::from(slot) << 32 | offset as u64),
                bytes: 1,
                leader_epoch: None,
                payload,
            })
            .collect();
        let epoch = self.epochs[&slot];
        self.core
            .records(PartitionSlot(slot), epoch, &mut arrivals, self.now);
        self.execute_actions();
        given - arrivals.len()
    }

    pub(crate) fn position_reached(&mut self, slot: u32, position: i64) {
        let epoch = self.epochs[&slot];
        self.core
            .position_reached(PartitionSlot(slot), epoch, at(position), self.now);
        self.execute_actions();
    }

    /// Reports another member's committed offset for a partition.
    pub(crate) fn report_foreign_commit(&mut self, channel: Channel, committed: Option<i64>) {
        let gate = self.core.gate_mut();
        gate.foreign_committed(channel, committed.map(at), keyway_causal::Reading::First);
        self.core.poll_gate(self.now);
        self.execute_actions();
    }

    pub(crate) fn execute_actions(&mut self) {
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Dispatch(_, _, work) => {
                    let (keyway_core::Work::Records(tasks) | keyway_core::Work::Batch(tasks)) =
                        work;
                    self.runs.push(tasks.into());
                }
                Action::Send(sending) if sending.held_back => {
                    self.core.outputs_not_sent(sending, self.now);
                }
                Action::Stream(_) => unreachable!("no route is a stream"),
                Action::Send(sending) => self.sends.push(sending),
                Action::Commit(plan) => {
                    assert!(self.plan.is_none(), "two commit plans in flight");
                    self.plan = Some(*plan);
                }
                Action::Transact(it) => {
                    assert!(self.plan.is_none(), "two commit plans in flight");
                    (self.plan, self.staged) = (Some(it.plan), Some(it.staged));
                }
                Action::Stop(cause) => self.core_stop = Some(cause),
                // No test checks these actions.
                Action::Reopen(..)
                | Action::TakeBack(..)
                | Action::Retire(..)
                | Action::Pause(_)
                | Action::Resume(_)
                | Action::StateLost(..)
                | Action::Skipped(..)
                | Action::Completed { .. }
                | Action::OnHold { .. }
                | Action::Circuit(..)
                | Action::KeepAlive(_)
                | Action::BeginBarrier { .. }
                | Action::MergeTimedOut(_)
                | Action::Crash(_)
                | Action::WriteDeadLetter(_) => {}
            }
        }
        if let Some(stop) = self.core.gate_mut().take_stop() {
            self.stop.get_or_insert(stop);
        }
    }

    /// Returns true if a handler is running the record.
    pub(crate) fn is_running(&self, slot: u32, offset: i64) -> bool {
        self.run(slot, offset).is_some()
    }

    fn run(&self, slot: u32, offset: i64) -> Option<usize> {
        self.runs.iter().position(|run| {
            let front = run.front();
            front.is_some_and(|task| (task.at.slot.0, task.at.offset.get()) == (slot, offset))
        })
    }

    /// Returns the records that handlers are running.
    pub(crate) fn running(&self) -> Vec<(u32, i64)> {
        let fronts = self.runs.iter().filter_map(|run| run.front());
        fronts
            .map(|task| (task.at.slot.0, task.at.offset.get()))
            .collect()
    }

    fn report_result(
        &mut self,
        slot: u32,
        offset: i64,
        verdict: impl FnOnce(Payload) -> Verdict<Payload>,
    ) {
        let run = self
            .run(slot, offset)
            .unwrap_or_else(|| panic!("{slot}@{offset} is not running"));
        let task = self.runs[run]
            .pop_front()
            .expect("the task has a running record");
        if self.runs[run].is_empty() {
            self.runs.remove(run);
        }
        let finished = vec![TaskResult::new(task.at, verdict(task.payload))];
        let report = WorkerReport {
            route: RouteId(0),
            worker: None,
            finished,
            busy: Duration::ZERO,
            slow: 0,
            batch_failed: false,
            is_partial: false,
        };
        self.core.reported(report, 0, self.now);
        self.execute_actions();
    }

    pub(crate) fn finish(&mut self, slot: u32, offset: i64) {
        self.report_result(slot, offset, |_| Verdict::Done);
    }

    pub(crate) fn fail(&mut self, slot: u32, offset: i64) {
        self.report_result(slot, offset, |payload| Verdict::failed(payload, None));
    }

    /// Finishes a record with one output, which is sent but not acknowledged.
    pub(crate) fn finish_with_output(&mut self, slot: u32, offset: i64) {
        self.report_result(slot, offset, |payload| Verdict::Outputs {
            payload,
            update: None,
            bytes: 1,
        });
        assert!(
            self.sends
                .iter()
                .any(|sending| sending.at.offset.get() == offset)
        );
    }

    /// Finishes a record with one output for the next transaction.
    pub(crate) fn stage(&mut self, slot: u32, offset: i64) {
        self.report_result(slot, offset, |payload| Verdict::Staged {
            payload,
            update: None,
            bytes: 1,
        });
    }

    /// Rejects a record's output, which aborts the pending transaction.
    pub(crate) fn reject_output(&mut self, slot: u32, offset: i64) {
        let mut staged = self.staged.iter_mut().flatten().flatten();
        let record = staged.find(|its| (its.at.slot.0, its.at.offset.get()) == (slot, offset));
        record.expect("the transaction has the record").refused = true;
        self.respond(&mut Committed::default(), |_| CommitAnswer::Repeat);
    }

    /// Gives up a failing record, as an operator does.
    pub(crate) fn give_up(&mut self, slot: u32, offset: i64) {
        let outcome = self
            .core
            .give_up_record(PartitionSlot(slot), at(offset), self.now);
        assert!(outcome.is_some(), "{slot}@{offset} is not failing");
        self.execute_actions();
    }

    /// Acknowledges the oldest unacknowledged output.
    pub(crate) fn acknowledge(&mut self) {
        let sending = self.sends.remove(0);
        self.core.outputs_written([sending], self.now);
        self.execute_actions();
    }

    /// Returns the causes that a send would carry at this moment.
    pub(crate) fn try_stamp(&mut self) -> Result<Causes, StampError> {
        let stamp = self.core.gate_mut().stamp()?;
        Ok(Causes::decode(&stamp).expect("a valid header"))
    }

    pub(crate) fn stamp(&mut self) -> Causes {
        self.try_stamp().expect("sending is not blocked")
    }

    /// Requests a commit of the partitions `slots`, or of all partitions, and returns the prepared commit.
    pub(crate) fn plan(&mut self, slots: Option<&[u32]>) -> Option<&CommitPlan> {
        let slots: Option<Vec<_>> =
            slots.map(|slots| slots.iter().map(|slot| PartitionSlot(*slot)).collect());
        self.core
            .commit_now(CommitReason::Requested, slots.as_deref(), self.now);
        self.execute_actions();
        self.plan.as_ref()
    }

    /// Requests another commit. Returns its id, or `None` if the core starts no commit.
    pub(crate) fn plan_again(&mut self) -> Option<PlanId> {
        self.core
            .commit_now(CommitReason::Requested, None, self.now)
    }

    /// Returns the commits that the broker would have if it stored the pending commit.
    pub(crate) fn pending_commits(&self) -> Committed {
        let plan = self.plan.as_ref().expect("a commit is pending");
        let texts = plan.partitions.iter();
        let texts = texts.map(|part| (part.slot.0, (part.progress.committed(), encode(part).text)));
        Committed(texts.collect())
    }

    /// Responds to the planned commit. `result_of` returns the broker's result for each partition.
    pub(crate) fn respond(
        &mut self,
        committed: &mut Committed,
        result_of: impl Fn(u32) -> CommitAnswer,
    ) {
        let plan = self.plan.take().expect("a commit is pending");
        let mut partitions = Vec::new();
        for part in &plan.partitions {
            let text = encode(part);
            let answer = result_of(part.slot.0);
            if answer == CommitAnswer::Stored {
                committed
                    .0
                    .insert(part.slot.0, (part.progress.committed(), text.text.clone()));
            }
            partitions.push(PartitionAnswer::new(part, &text, answer));
        }
        let finished = CommitFinished {
            plan: plan.id,
            partitions,
            took: Duration::ZERO,
        };
        match self.staged.take() {
            Some(staged) => {
                let mut end = TransactionEnd {
                    finished,
                    staged,
                    speed: Speed::Usual,
                };
                self.core.transaction_ended(&mut end, self.now);
            }
            None => self.core.commit_finished(&finished, self.now),
        }
        self.execute_actions();
    }

    /// Commits everything successfully. The next automatic commit is far in the future.
    pub(crate) fn commit(&mut self, committed: &mut Committed) {
        self.wait(Duration::ZERO);
        while self.plan.is_some() || self.plan(None).is_some() {
            self.respond(committed, |_| CommitAnswer::Stored);
        }
    }

    pub(crate) fn wait(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.core.tick(self.now);
        self.execute_actions();
    }
}
