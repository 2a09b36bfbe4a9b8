//! The state of one run, and the scheduler that picks each step at random from the enabled ones.

use std::collections::BTreeSet;

use keyway_causal::{CausalConfig, Scope};
use keyway_core::Timestamp;
use keyway_sim::driver::Rng;

use crate::bits::BitSet;
use crate::broker::{Broker, Entry};
use crate::coverage::{Coverage, Event};
use crate::invariants::{Check, Violation, cut, liveness};
use crate::member::{Member, Sent};
use crate::producer::Producer;
use crate::record::{Headers, Record, TrueCauses};
use crate::scenario::Scenario;
use crate::steps::{self, Step};

/// The number of producers outside the group.
const PRODUCERS: usize = 2;

/// The number of steps between checks for completion, which visit every record.
const DONE_CHECK_INTERVAL: usize = 16;

/// The state of a run.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) rng: Rng,
    pub(crate) now: Timestamp,
    pub(crate) broker: Broker,
    pub(crate) members: Vec<Member>,
    pub(crate) producers: Vec<Producer>,
    pub(crate) records: Vec<Record>,
    /// Commit requests whose responses were lost and which the broker may still store, each with its sender.
    pub(crate) late_commits: Vec<(usize, Sent)>,
    /// Records that were committed as complete at any time.
    pub(crate) ever_committed: BitSet,
    /// Records that were complete when a commit omitted its map.
    pub(crate) shed: BitSet,
    /// The records of `ever_committed` whose causes were checked.
    pub(crate) causes_checked: BitSet,
    /// Records of topics that the group does not consume, as far as the causal state in the stored commits covers them.
    pub(crate) learned: BitSet,
    /// True once a commit's causal state was removed. Outgoing headers need not include the causes seen before that.
    pub(crate) shard_was_removed: bool,
    /// Partitions that are missing from a partly stored commit. A partition leaves the set when its owner has resent
    /// the commit.
    pub(crate) awaiting_repair: BTreeSet<usize>,
    pub(crate) last_owner: Vec<Option<usize>>,
    /// The members' configuration, including the losses that the operator has accepted.
    pub(crate) config: CausalConfig,
    pub(crate) coverage: Coverage,
    /// True once fault injection has stopped, so that the run can finish.
    pub(crate) faults_stopped: bool,
    /// A record that fails at every attempt.
    pub(crate) poison: Option<usize>,
    pub(crate) produced: usize,
    pub(crate) steps: usize,
    trace: bool,
}

impl World {
    pub(crate) fn new(seed: u64, trace: bool) -> Self {
        // Each scenario runs without and with lineages.
        let mut rng = Rng::new(seed / 2);
        let mut scenario = Scenario::draw(&mut rng);
        if seed % 2 == 1 {
            scenario.add_lineages(&mut rng);
            if seed % 4 == 3 {
                scenario.add_key_histories(&mut rng);
            }
        } else if seed % 8 == 6 {
            scenario.add_transactions(&mut rng);
        }
        scenario.runs_ahead = !scenario.core.commit.transactional && !seed.is_multiple_of(8);
        let broker = Broker::new(&scenario);
        let consumed_partitions = broker.consumed_partitions;
        let config = CausalConfig {
            scope: Scope {
                is_copartitioned: scenario.is_copartitioned,
            },
            accept_lost_frontier: scenario.accepts_loss,
            ..CausalConfig::default()
        };
        let members = (0..scenario.members)
            .map(|_| Member::start(&scenario, consumed_partitions, config.clone()))
            .collect();
        let mut world = Self {
            rng,
            now: Timestamp::from_nanos(1),
            broker,
            members,
            producers: (0..PRODUCERS).map(|_| Producer::default()).collect(),
            records: Vec::new(),
            late_commits: Vec::new(),
            ever_committed: BitSet::default(),
            shed: BitSet::default(),
            causes_checked: BitSet::default(),
            learned: BitSet::default(),
            shard_was_removed: false,
            awaiting_repair: BTreeSet::new(),
            last_owner: vec![None; consumed_partitions],
            config,
            coverage: Coverage::default(),
            faults_stopped: false,
            poison: None,
            produced: 0,
            steps: 0,
            trace,
            scenario,
        };
        world.log(|world| format!("{:#?}", world.scenario));
        steps::log::produce_initial_records(&mut world);
        world
    }

    pub(crate) fn log(&self, line: impl FnOnce(&Self) -> String) {
        if self.trace {
            println!("{}", line(self));
        }
    }

    /// Returns the name of a record: topic, partition and offset.
    pub(crate) fn name(&self, record: usize) -> String {
        let at = &self.records[record];
        let chan = &self.broker.channels[at.chan];
        format!("{}-{}@{}", chan.topic, chan.channel.partition(), at.offset)
    }

    /// Appends a record to a log.
    pub(crate) fn append(&mut self, chan: usize, headers: Headers, causes: TrueCauses) -> usize {
        let number = self.records.len();
        let offset = self.broker.channels[chan].end();
        let lane = self.rng.below(self.scenario.lanes) as u64;
        self.broker.channels[chan].log.push(Entry::Record(number));
        self.records.push(Record {
            chan,
            offset,
            lane,
            headers,
            causes,
            is_malformed: false,
        });
        self.log(|world| {
            let before: Vec<_> = world.records[number].causes.ancestors.iter().collect();
            let before: Vec<_> = before.iter().map(|at| world.name(*at)).collect();
            format!(
                "       appended {}, caused by: {}",
                world.name(number),
                before.join(" ")
            )
        });
        number
    }

    /// Returns true if the group consumes the record: it is in a subscribed partition, at or after the group's start
    /// offset.
    pub(crate) fn is_consumed(&self, record: usize) -> bool {
        let at = &self.records[record];
        at.chan < self.broker.consumed_partitions && at.offset >= self.broker.start_offset[at.chan]
    }

    /// Returns true if the group's scope orders the two records.
    pub(crate) fn is_in_scope(&self, effect: usize, cause: usize) -> bool {
        let number = |record: usize| {
            self.broker.channels[self.records[record].chan]
                .channel
                .partition()
        };
        !self.scenario.is_copartitioned || number(effect) == number(cause)
    }

    /// Returns true if the record is still in the log.
    pub(crate) fn is_in_log(&self, record: usize) -> bool {
        let at = &self.records[record];
        self.broker.channels[at.chan].entry(at.offset) == Some(Entry::Record(record))
    }

    /// Runs `steps` steps with fault injection, then fault-free steps until all records are done.
    pub(crate) fn run(&mut self, steps: usize) -> Check {
        let mut enabled = Vec::new();
        for _ in 0..steps {
            self.step(&mut enabled)?;
        }
        self.log(|_| "------ faults stop".to_owned());
        self.faults_stopped = true;
        self.poison = liveness::pick_poison(self);
        if self.poison.is_some() {
            self.run_until(&mut enabled, liveness::only_poison_dependents_remain)?;
            self.poison = None;
        }
        self.run_until(&mut enabled, liveness::is_all_done)
    }

    /// Runs fault-free steps until `is_over` returns true.
    fn run_until(&mut self, enabled: &mut Vec<(Step, u32)>, is_over: fn(&Self) -> bool) -> Check {
        for _ in 0..liveness::max_fault_free_steps(self.records.len()) {
            if self.steps.is_multiple_of(DONE_CHECK_INTERVAL) && is_over(self) {
                return Ok(());
            }
            self.step(enabled)?;
        }
        Err(liveness::liveness_violation(self))
    }

    fn step(&mut self, enabled: &mut Vec<(Step, u32)>) -> Check {
        enabled.clear();
        steps::enabled(self, enabled);
        let Some(step) = self.rng.pick_weighted(enabled) else {
            return Ok(());
        };
        self.steps += 1;
        self.log(|world| format!("{:>6} {:>12} {step:?}", world.steps, world.now.as_nanos()));
        steps::execute(self, step)?;
        cut::check_consistent_cut(self)
    }

    /// Adds the gate's counters to the coverage. Call this when a member stops or the run ends.
    pub(crate) fn collect_counters(&mut self, index: usize) {
        let counters = self.members[index].core.gate().counters();
        self.coverage.hit_many(Event::Held, counters.held);
        self.coverage.hit_many(Event::Freed, counters.freed);
        let skipped = self.members[index].core.counters().skipped_complete;
        self.coverage.hit_many(Event::SkippedComplete, skipped);
    }

    pub(crate) fn violation(invariant: &'static str, detail: String) -> Check {
        Err(Violation { invariant, detail })
    }
}
