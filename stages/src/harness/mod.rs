//! An application without a broker: the real engine for each stage, over one log in memory and one clock.

mod results;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use keyway::ClientConfig;
use keyway::testing::{TestCluster, TestEngine};

use crate::application::Application;
use crate::error::StageError;
use crate::stage::Stage;
use crate::time::{Clock, whole_millis};
use crate::topic::Emission;
use crate::topics::{ChangelogFacts, TOMBSTONES_STAY};
use crate::wiring::Wiring;

/// The rounds of ticks and wakes at one moment that count as an endless loop.
const ENDLESS: usize = 10_000;

/// The time for a stage to stop at a redeploy, on the test's clock.
const STOP_WITHIN: Duration = Duration::from_secs(10);

/// The start of a test's clock, in milliseconds since 1970: the beginning of 2026, so that there is a past.
const START: i64 = 1_767_225_600_000;

/// The first steps of an advance, in milliseconds. Later ones grow with the time that has passed, so that an idle
/// month takes some dozens.
const FIRST_STEP: i64 = 100;

/// The longest advance: ten years. The engine's clock ends after some hundred.
const LONGEST_ADVANCE: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

impl Application {
    /// Starts the application for a test, with one partition for each topic. Use it in a plain `#[test]`, not in async code.
    ///
    /// # Panics
    /// When the declaration or a setting is wrong.
    #[track_caller]
    pub fn test(self) -> Harness {
        self.test_with_partitions(1)
    }

    /// Starts the application for a test, with so many partitions for each topic.
    ///
    /// # Panics
    /// When the declaration or a setting is wrong, or `partitions` is 0.
    #[track_caller]
    pub fn test_with_partitions(self, partitions: u32) -> Harness {
        assert!(partitions > 0, "a topic has at least one partition");
        let mut cluster = TestCluster::new();
        cluster.jump(Duration::from_millis(START.abs_diff(cluster.wall_millis())));
        let mut harness = Harness {
            clock: Arc::new(cluster.wall_millis().into()),
            cluster,
            application: self.clone(),
            stages: Vec::new(),
            facts: ChangelogFacts {
                partitions: partitions as usize,
                // Each test has new topics, whatever an earlier one left in a store.
                id: Some(u128::from(RandomState::new().hash_one(0)).to_be_bytes()),
                tombstones_stay: TOMBSTONES_STAY,
            },
        };
        harness.redeploy(self);
        harness
    }
}

/// An application in a test; from [`Application::test`]. Nothing happens by itself, and the clock stands still until
/// [`advance`](Self::advance) moves it.
///
/// Its methods panic when they are given a stage or a topic that the application does not have.
pub struct Harness {
    cluster: TestCluster,
    application: Application,
    stages: Vec<Arc<Wiring>>,
    clock: Arc<AtomicI64>,
    facts: ChangelogFacts,
}

impl Harness {
    /// Appends a record to its topic, as a producer would. Nothing runs before [`run`](Self::run).
    ///
    /// # Panics
    /// When the record can't be encoded.
    #[track_caller]
    pub fn send(&mut self, emission: Emission) -> &mut Self {
        let topic = self.topic(emission.topic);
        self.cluster.send(or_panic(emission.into_output(topic)));
        self
    }

    /// Runs all stages and commits their transactions, until nothing is left to do at this moment.
    ///
    /// # Panics
    /// When a stage has stopped with an error; see [`try_run`](Self::try_run).
    #[track_caller]
    pub fn run(&mut self) -> &mut Self {
        or_panic(self.try_run());
        self
    }

    /// Runs like [`run`](Self::run), for a test that expects a stage to stop.
    ///
    /// # Errors
    /// With the error of a stage that has stopped. The others have run.
    #[track_caller]
    pub fn try_run(&mut self) -> Result<(), StageError> {
        self.settle();
        self.check_stages()
    }

    /// Runs the logic but commits nothing: no emission and no state can be seen yet. A [`crash`](Self::crash) loses this
    /// work, and [`run`](Self::run) commits it.
    #[track_caller]
    pub fn run_uncommitted(&mut self) -> &mut Self {
        self.read_clock();
        self.cluster.run_uncommitted();
        self
    }

    /// Moves the clock, and runs and commits all that is due on the way. Ticks and wakes come at their exact times. A retry
    /// may be late by 100 ms, or by a hundredth of `time` if that is more.
    ///
    /// # Panics
    /// As [`run`](Self::run), and for more than ten years.
    #[track_caller]
    pub fn advance(&mut self, time: Duration) -> &mut Self {
        assert!(time <= LONGEST_ADVANCE, "advance by at most ten years");
        let from = self.read_clock();
        let until = from + whole_millis(time);
        loop {
            let next = self.settle().map_or(until, |next| next.min(until));
            or_panic(self.check_stages());
            let now = self.read_clock();
            if now >= until {
                return self;
            }
            let may_retry = self.engines().any(|(_, engine)| engine.buffered() > 0);
            let step = (now - from) / if may_retry { 100 } else { 1 };
            let step = step.max(FIRST_STEP).min(next - now);
            self.cluster
                .jump(Duration::from_millis(step.unsigned_abs()));
        }
    }

    /// Kills a stage and starts it again. It loses what it had not committed, and restores its state when it next runs.
    #[track_caller]
    pub fn crash(&mut self, stage: &str) -> &mut Self {
        let index = self.index_of(stage);
        let declared = self.application.chosen().nth(index).cloned();
        self.stages[index] = self.start(&declared.expect("each stage that runs is declared"));
        self
    }

    /// Stops all stages and starts another version of the application on the same topics and groups.
    ///
    /// # Panics
    /// When its declaration or a setting is wrong.
    #[track_caller]
    pub fn redeploy(&mut self, application: Application) -> &mut Self {
        or_panic(application.check());
        for wiring in self.stages.drain(..) {
            // The new version starts however the old one has ended.
            let _ = self.cluster.engine(&wiring.group).stop(STOP_WITHIN);
        }
        self.application = application.clone();
        for topic in application.stages.iter().flat_map(Stage::topics) {
            let topic = application.topic(topic);
            if self.cluster.partitions(&topic) == 0 {
                self.cluster
                    .create_topic(&topic, self.facts.partitions as u32);
            }
        }
        for stage in application.chosen() {
            let wiring = self.start(stage);
            self.stages.push(wiring);
        }
        self
    }

    /// Returns a stage's engine, for its dead letters, commits and status, and for faults such as a rebalance or refused
    /// outputs.
    #[track_caller]
    pub fn engine(&mut self, stage: &str) -> &mut TestEngine {
        let index = self.index_of(stage);
        self.cluster.engine(&self.stages[index].group)
    }

    /// Returns the cluster, for records as bytes and for plain engines beside the stages.
    pub fn cluster(&mut self) -> &mut TestCluster {
        &mut self.cluster
    }

    #[track_caller]
    fn start(&mut self, stage: &Stage) -> Arc<Wiring> {
        let clock = Clock::Test(Arc::clone(&self.clock));
        let wiring = Wiring::new(&self.application, stage, &clock, |_| self.facts);
        // One call at a time, so that a test's order does not depend on the machine.
        let builder = wiring.builder(&self.application, stage, &ClientConfig::new(), 1);
        let started = self.cluster.start(builder);
        or_panic(started.map_err(|error| StageError::new(&wiring.group, error)));
        wiring
    }

    /// Runs until no tick and no wake is due. Returns the time of the next.
    #[track_caller]
    fn settle(&mut self) -> Option<i64> {
        let now = self.read_clock();
        for _ in 0..ENDLESS {
            self.cluster.run();
            let running = self
                .engines()
                .filter(|(_, engine)| engine.ended().is_none());
            let next = running
                .filter_map(|(wiring, engine)| wiring.send_due(&engine.sender()))
                .min();
            if next.is_none_or(|next| next > now) {
                return next;
            }
        }
        panic!(
            "{ENDLESS} rounds of wakes without time passing: a wake keeps asking for a time that has come"
        );
    }

    fn check_stages(&self) -> Result<(), StageError> {
        self.engines()
            .try_for_each(|(wiring, engine)| match engine.ended() {
                Some(Err(reason)) => Err(wiring.explain(reason)),
                // Its last commit may take time, which does not pass by itself.
                Some(Ok(_)) | None => wiring.error.get().cloned().map_or(Ok(()), Err),
            })
    }

    fn engines(&self) -> impl Iterator<Item = (&Wiring, &TestEngine)> {
        self.stages
            .iter()
            .filter_map(|wiring| Some((&**wiring, self.cluster.get(&wiring.group)?)))
    }

    /// Sets the stages' clock to the cluster's, and returns the time.
    fn read_clock(&self) -> i64 {
        let now = self.cluster.wall_millis();
        self.clock.store(now, Ordering::Relaxed);
        now
    }

    #[track_caller]
    fn index_of(&self, stage: &str) -> usize {
        let index = self.stages.iter().position(|wiring| wiring.stage == stage);
        or_panic(index.ok_or_else(|| format!("no stage `{stage}` runs")))
    }

    #[track_caller]
    fn topic(&self, declared: &str) -> Arc<str> {
        let topic = self.application.topic(declared);
        assert!(
            self.cluster.partitions(&topic) > 0,
            "no stage has `{declared}` as a source, a sink or a changelog"
        );
        topic
    }
}

/// Fails the test at the caller's line.
#[track_caller]
fn or_panic<T>(result: Result<T, impl fmt::Display>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

impl fmt::Debug for Harness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Harness")
            .field("application", &self.application)
            .finish_non_exhaustive()
    }
}
