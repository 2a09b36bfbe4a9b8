//! The state of one run, and the scheduler that picks each step at random from the enabled ones.

use keyway_core::Timestamp;

use crate::broker::Broker;
use crate::coverage::{Coverage, Event};
use crate::driver::Rng;
use crate::history::History;
use crate::invariants::{Check, Violation, buffers, clean, expiry, late, liveness};
use crate::member::{Entry, Member, Mode};
use crate::scenario::Scenario;
use crate::steps::{self, Step};

/// A commit whose response was lost, and which the broker may still store.
#[derive(Debug)]
pub(crate) struct LateCommit {
    pub(crate) generation: u64,
    pub(crate) entries: Vec<Entry>,
}

/// The state of a run.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) rng: Rng,
    pub(crate) now: Timestamp,
    pub(crate) broker: Broker,
    pub(crate) members: Vec<Member>,
    pub(crate) history: History,
    pub(crate) late_commits: Vec<LateCommit>,
    /// True for a partition whose last stored commit has less progress than an earlier commit, because it was stored
    /// late or without its hole map.
    pub(crate) commit_regressed: Vec<bool>,
    pub(crate) last_owner: Vec<Option<usize>>,
    pub(crate) coverage: Coverage,
    /// True once fault injection has stopped, so that the run can finish.
    pub(crate) faults_stopped: bool,
    /// If offsets expire: the end of the idle period that follows once all records are done.
    pub(crate) idle_until: Option<Timestamp>,
    pub(crate) produced: usize,
    pub(crate) steps: usize,
    pub(crate) ids: u64,
    trace: bool,
}

/// The number of steps between status checks, which visit every partition.
const STATUS_CHECK_INTERVAL: usize = 8;

impl World {
    pub(crate) fn new(seed: u64, trace: bool) -> Self {
        let mut rng = Rng::new(seed);
        let scenario = Scenario::draw(&mut rng);
        let mut world = Self {
            rng,
            now: Timestamp::from_nanos(1),
            broker: Broker::new(scenario.partitions, scenario.first_offset),
            members: Vec::new(),
            history: History::new(scenario.partitions, scenario.first_offset),
            late_commits: Vec::new(),
            commit_regressed: vec![false; scenario.partitions],
            last_owner: vec![None; scenario.partitions],
            coverage: Coverage::default(),
            faults_stopped: false,
            idle_until: None,
            produced: 0,
            steps: 0,
            ids: 0,
            trace,
            scenario,
        };
        world.log(|world| format!("{:#?}", world.scenario));
        for _ in 0..world.scenario.members {
            world.members.push(Member::down(&world.scenario));
        }
        world
    }

    pub(crate) fn log(&self, line: impl FnOnce(&Self) -> String) {
        if self.trace {
            println!("{}", line(self));
        }
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    /// Keeps a request that has no response, and may be stored later.
    pub(crate) fn delay_commit(&mut self, generation: u64, mut entries: Vec<Entry>) {
        for entry in &mut entries {
            entry.commit_count = self.broker.commit_count[entry.partition];
        }
        self.late_commits.push(LateCommit {
            generation,
            entries,
        });
    }

    /// Starts an idle period of twice the offset retention once all records are done. A group with keep-alives never
    /// runs out of steps by itself.
    pub(crate) fn start_idle_if_done(&mut self) {
        let Some(timeouts) = self.scenario.timeouts.filter(|_| self.faults_stopped) else {
            return;
        };
        if self.idle_until.is_none() && self.all_done().is_ok() {
            self.coverage.hit(Event::OutlivedRetention);
            self.idle_until = Some(self.now.after(2 * timeouts.retention));
        }
    }

    /// Runs `steps` steps with fault injection, then fault-free steps until all records are done.
    pub(crate) fn run(&mut self, steps: usize) -> Check {
        let mut enabled = Vec::new();
        for _ in 0..steps {
            self.step(&mut enabled)?;
        }
        self.stop_faults()?;
        for _ in 0..liveness::max_fault_free_steps(self.produced) {
            if !self.step(&mut enabled)? {
                return self.check_idle();
            }
        }
        Err(Violation {
            invariant: "liveness",
            detail: format!(
                "still not idle after {} steps, although faults have stopped",
                self.steps
            ),
        })
    }

    fn step(&mut self, enabled: &mut Vec<(Step, u32)>) -> Result<bool, Violation> {
        enabled.clear();
        steps::enabled(self, enabled);
        let Some(step) = self.rng.pick_weighted(enabled) else {
            return Ok(false);
        };
        self.steps += 1;
        self.log(|world| format!("{:>6} {:>12} {step:?}", world.steps, world.now.as_nanos()));
        steps::execute(self, step)?;
        self.check_invariants()?;
        Ok(true)
    }

    fn check_invariants(&mut self) -> Check {
        steps::transactions::sync_staged_dead_letters(self);
        for member in self.members.iter().filter(|member| member.is_up()) {
            buffers::check_totals(member, &self.scenario)?;
            if !self.steps.is_multiple_of(STATUS_CHECK_INTERVAL) {
                continue;
            }
            let status = member.core.status();
            if status.full {
                self.coverage.hit(Event::BuffersFull);
            }
            if status.paced {
                self.coverage.hit(Event::MemberRateLimited);
            }
            for partition in &status.partitions {
                let index = member.partition_of(partition.slot);
                let slot = &member.partitions[index];
                let Some(assignment) = &slot.assignment else {
                    continue;
                };
                late::matches_model(assignment, partition)?;
                buffers::check_partition_counts(
                    assignment,
                    slot.paused,
                    partition,
                    &self.scenario,
                )?;
                if !member.evicted {
                    let committed = steps::commit::committed_map(self, index)?;
                    clean::is_stored(assignment, partition, committed.as_ref())?;
                }
                if partition.lanes_paced > 0 {
                    self.coverage.hit(Event::LaneRateLimited);
                }
                if partition.paced {
                    self.coverage.hit(Event::PartitionRateLimited);
                }
                if partition.stale_lanes > 0 {
                    self.coverage.hit(Event::StaleLane);
                }
                if partition.blocked_by_map {
                    self.coverage.hit(Event::MapBlocked);
                }
            }
        }
        Ok(())
    }

    /// Stops fault injection. Members with a limit on started records stop, and restart without the limit.
    fn stop_faults(&mut self) -> Check {
        self.log(|_| "------ faults stop".to_owned());
        self.faults_stopped = true;
        for index in 0..self.members.len() {
            let limited = self.members[index].starts_left.is_some();
            if limited && self.members[index].mode != Mode::Down {
                steps::group::begin_stop(self, index);
            }
        }
        Ok(())
    }

    fn all_done(&self) -> Check {
        liveness::all_done(&self.broker, &self.history.partitions)?;
        let mut up = self.members.iter().filter(|member| member.is_up());
        up.try_for_each(liveness::check_member_is_idle)
    }

    fn check_idle(&self) -> Check {
        self.all_done()
            .and_then(|()| match self.scenario.timeouts {
                Some(it) => expiry::check_offsets_not_expired(&self.broker, it.retention, self.now),
                None => Ok(()),
            })
            .inspect_err(|_| {
                for member in &self.members {
                    self.log(|_| format!("{:#?}", member.core.status()));
                }
            })
    }

    /// Adds the core's counters to the coverage. Call this when a member stops or the run ends.
    pub(crate) fn collect_counters(&mut self, index: usize) {
        let counters = self.members[index].core.counters();
        for (count, event) in [
            (counters.maps_stripped, Event::MapStripped),
            (counters.caps_learned, Event::CapLearned),
            (counters.skipped_complete, Event::SkippedComplete),
            (counters.late_results, Event::LateResult),
        ] {
            if count > 0 {
                self.coverage.hit(event);
            }
        }
    }
}
