//! The state of one run, and its three phases.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyway_core::{
    AttemptError, CatchUp, Core, DeadLetter, Epoch, ErrorKind, LaneNames, Leases, Lens,
    PartitionSlot, RouteId, Sending, Shape, Timestamp,
};
use keyway_offsets::KeySelector;
use keyway_rider::MapFormat;

use super::commits::Request;
use super::judge::{Commit, Judge};
use super::log::{Log, Record};
use super::scenario::{Kind, Scenario};
use super::{Coverage, Event};
use crate::driver::{Check, Rng, Summary, Violation, ensure};
use crate::pool::Pool;
use crate::runner::Runner;

pub(super) const ROUTE: RouteId = RouteId(0);
pub(super) const SLOT: PartitionSlot = PartitionSlot(0);

/// One process, from its start to its crash.
pub(super) struct Member {
    pub(super) kind: Kind,
    pub(super) core: Core<Record>,
    pub(super) leases: Arc<Leases>,
    pub(super) names: LaneNames,
    pub(super) runners: Vec<Runner<Record>>,
    pub(super) pool: Pool<Record>,
    pub(super) sends: Vec<Sending<Record>>,
    pub(super) dead_letters: Vec<DeadLetter<Record>>,
    pub(super) request: Option<Request>,
    /// The catch-up read in flight, with the assignment that requested it.
    pub(super) read: Option<(CatchUp<Record>, Epoch)>,
    pub(super) assignment: Assignment,
}

/// The state of the member's current assignment.
#[derive(Default)]
pub(super) struct Assignment {
    pub(super) epoch: u64,
    /// The group consumer's next offset, and the newest leader epoch that it has seen.
    pub(super) position: i64,
    pub(super) leader_epoch: Option<i32>,
    /// One past the highest offset of the restored commit.
    pub(super) restored_end: i64,
    pub(super) is_paused: bool,
    pub(super) is_paused_by_user: bool,
    pub(super) is_revoking: bool,
    /// The id of the record that was last dispatched at each offset.
    pub(super) ids: BTreeMap<i64, u64>,
}

impl Member {
    pub(super) fn start(scenario: &Scenario, kind: Kind, seed: u64) -> Self {
        let (leases, names) = (Arc::new(Leases::default()), LaneNames::new(seed));
        let mut core = Core::new(scenario.core.clone(), Arc::clone(&leases));
        core.set_map_format(MapFormat::Compact);
        core.set_lens(Lens {
            timestamp: |record: &Record| Some(record.timestamp),
            error: |record| {
                let (text, kind) = ("failed".into(), ErrorKind::Failed);
                Some(AttemptError {
                    text,
                    kind,
                    first_at: record.first_run_at?,
                })
            },
            key: |_| None,
        });
        core.key_isolation()
            .set_hasher(names.clone(), |_, record| record.hash());
        if kind != Kind::Unordered {
            core.key_isolation()
                .order_by(ROUTE, KeySelector::Key, kind == Kind::Defers);
        }
        if matches!(scenario.core.routes[0].shape, Shape::Pool { .. }) {
            core.use_ready_queue(ROUTE);
        }
        if let Some((policy, _)) = scenario.overload {
            core.overload_control()
                .configure(ROUTE, super::overload::HOOKS, policy);
        }
        if seed % 3 == 0 {
            core.slow_start_transactions(10);
        }
        core.add_partition(ROUTE);
        Self {
            kind,
            core,
            leases,
            names,
            runners: Vec::new(),
            pool: Pool::default(),
            sends: Vec::new(),
            dead_letters: Vec::new(),
            request: None,
            read: None,
            assignment: Assignment::default(),
        }
    }

    pub(super) fn epoch(&self) -> Epoch {
        Epoch(self.assignment.epoch)
    }

    pub(super) fn deferred_keys(&self) -> usize {
        let mut partitions = self.core.status().partitions;
        partitions
            .pop()
            .and_then(|partition| partition.deferred)
            .map_or(0, |deferred| deferred.keys)
    }
}

pub(super) struct World {
    pub(super) scenario: Scenario,
    pub(super) rng: Rng,
    pub(super) now: Timestamp,
    pub(super) log: Log,
    pub(super) stored: Option<Commit>,
    pub(super) member: Member,
    pub(super) judge: Judge,
    /// The hash classes whose records fail.
    pub(super) bad: Vec<u8>,
    pub(super) has_faults: bool,
    pub(super) coverage: Coverage,
    pub(super) steps: usize,
    pub(super) last_id: u64,
    /// The id of the last record that was appended for each key.
    pub(super) newest_ids: BTreeMap<u8, u64>,
    trace: bool,
}

impl World {
    pub(super) fn new(seed: u64, trace: bool, draw: fn(&mut Rng) -> Scenario) -> Self {
        let mut rng = Rng::new(seed);
        let scenario = draw(&mut rng);
        let mut world = Self {
            member: Member::start(&scenario, Kind::Defers, rng.number()),
            scenario,
            rng,
            now: Timestamp::from_nanos(1),
            log: Log::default(),
            stored: None,
            judge: Judge::default(),
            bad: Vec::new(),
            has_faults: true,
            coverage: Coverage::default(),
            steps: 0,
            last_id: 0,
            newest_ids: BTreeMap::new(),
            trace,
        };
        world.trace(|world| format!("{:#?}", world.scenario));
        world.assign();
        world
    }

    pub(super) fn trace(&self, line: impl FnOnce(&Self) -> String) {
        if self.trace {
            println!("{}", line(self));
        }
    }

    pub(super) fn simulate(mut self, steps: usize) -> Result<Summary<Event>, Violation> {
        self.run(steps)?;
        Ok(Summary {
            steps: self.steps,
            coverage: self.coverage,
        })
    }

    fn run(&mut self, steps: usize) -> Check {
        for _ in 0..steps {
            self.step()?;
        }
        (self.has_faults, self.bad) = (false, Vec::new());
        if self.member.kind != Kind::Defers || self.rng.chance(300) {
            self.crash(Kind::Defers);
        }
        self.run_to_end()?;
        if self.scenario.isolates {
            self.run_with_failing_keys()?;
            self.bad.clear();
            self.run_to_end()?;
        }
        Ok(())
    }

    /// Runs until every record is committed, and checks that nothing is left over.
    fn run_to_end(&mut self) -> Check {
        self.run_until("a record is lost, or a key never rejoins", |world| {
            let committed = world
                .stored
                .as_ref()
                .map(|commit| commit.progress.committed().get());
            world
                .log
                .records
                .iter()
                .all(|record| world.judge.is_done(record))
                && committed == Some(world.log.end)
                && world.member.core.is_idle()
                && world.member.core.is_all_clean()
                && world.member.deferred_keys() == 0
        })?;
        let status = self.member.core.status();
        ensure(status.records == 0 && status.lanes == 0, "buffers", || {
            format!("an idle member has {status:?}")
        })
    }

    /// Lets as many keys fail as may be deferred, and checks that the others finish and the reads end.
    fn run_with_failing_keys(&mut self) -> Check {
        let classes = self.scenario.keys.min(self.scenario.classes);
        // Half of the entries may be taken by slow keys.
        let max = (self.scenario.core.buffers.partition_records / 8)
            .min(3)
            .min(classes - 1);
        self.bad = (0..self.rng.between(1, max) as u8).collect();
        (0..200).for_each(|_| self.append());
        // A record without outputs would complete behind a rejected one, and the holes before it can't be deferred.
        let appended = self.log.records.iter_mut().rev().take(200);
        for record in appended.filter(|record| {
            record
                .class
                .is_some_and(|[class]| self.bad.contains(&class))
        }) {
            record.has_outputs = true;
        }
        if self.rng.chance(500) {
            for _ in 0..self.rng.below(4_000) {
                self.step()?;
            }
            self.crash(Kind::Defers);
        }
        let is_bad = |world: &Self, record: &Record| {
            record
                .class
                .is_some_and(|[class]| world.bad.contains(&class))
        };
        self.run_until(
            "healthy keys stall, or failing ones keep causing reads",
            |world| {
                let mut healthy = world
                    .log
                    .records
                    .iter()
                    .filter(|record| !is_bad(world, record));
                healthy.all(|record| world.judge.is_done(record)) && world.member.read.is_none()
            },
        )?;
        let waiting = self
            .log
            .records
            .iter()
            .filter(|record| !self.judge.is_done(record));
        if waiting.count() > self.scenario.core.buffers.partition_records {
            self.coverage.hit(Event::Isolated);
        }
        Ok(())
    }

    fn run_until(&mut self, failure: &str, is_reached: impl Fn(&Self) -> bool) -> Check {
        self.trace(|world| format!("------ bad keys: {:?}", world.bad));
        for step in 0..20_000 + 200 * self.log.records.len() {
            if step % 16 == 0 && is_reached(self) {
                return Ok(());
            }
            self.step()?;
        }
        ensure(false, "liveness", || {
            format!("{failure}: {:?}", self.member.core.status())
        })
    }
}
