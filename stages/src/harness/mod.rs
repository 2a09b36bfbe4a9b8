//! The test harness: runs an application without a broker, with a real engine per stage, an in-memory log and a
//! simulated clock.

mod delays;
mod results;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use keyway::__private::test_kit;
use keyway::ClientConfig;
use keyway::testing::{TestCluster, TestEngine};

use self::delays::Delays;
use crate::application::Application;
use crate::error::StageError;
use crate::stage::Stage;
use crate::time::{Clock, whole_millis};
use crate::topic::Emission;
use crate::topics::{ChangelogMetadata, DEFAULT_TOMBSTONE_RETENTION, TopicMetadata};
use crate::wiring::Wiring;

/// After this many rounds of timers (ticks and wakes) without the clock advancing, the harness assumes an endless loop.
const MAX_TIMER_ROUNDS: usize = 10_000;

/// The stop timeout of a stage at a redeploy, on the test clock.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The test clock's start in Unix milliseconds: the beginning of 2026, so that tests can use earlier times.
const CLOCK_START_MILLIS: i64 = 1_767_225_600_000;

/// The min clock step within `Harness::advance`, in milliseconds. Steps grow with the elapsed time, so that an idle
/// month takes a few dozen steps.
const MIN_STEP_MILLIS: i64 = 100;

/// The max duration of one `Harness::advance`: ten years. The engine's clock overflows after a few hundred years.
const MAX_ADVANCE: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

impl Application {
    /// Starts the application for a test, with one partition for each topic. Use it in a plain `#[test]`, not in async
    /// code.
    ///
    /// # Panics
    /// If the declaration or a setting is invalid.
    #[track_caller]
    pub fn test(self) -> Harness {
        self.test_with_partitions(1)
    }

    /// Starts the application for a test, with this many partitions per topic.
    ///
    /// # Panics
    /// If the declaration or a setting is invalid, or `partitions` is 0.
    #[track_caller]
    pub fn test_with_partitions(self, partitions: u32) -> Harness {
        assert!(partitions > 0, "a topic has at least one partition");
        let mut cluster = TestCluster::new();
        cluster.jump(Duration::from_millis(
            CLOCK_START_MILLIS.abs_diff(cluster.wall_millis()),
        ));
        let mut harness = Harness {
            clock: Arc::new(cluster.wall_millis().into()),
            cluster,
            application: self.clone(),
            stages: Vec::new(),
            delays: Delays::default(),
            partitions,
            id_salt: RandomState::new().hash_one(0).into(),
        };
        harness.redeploy(self);
        harness
    }
}

/// A test driver for an application; from [`Application::test`]. Nothing runs in the background, and the clock stands
/// still until [`advance`](Self::advance) moves it.
///
/// The harness's methods panic when they are given a stage or a topic that the application does not have.
#[doc(alias = "test driver")]
pub struct Harness {
    cluster: TestCluster,
    application: Application,
    stages: Vec<Arc<Wiring>>,
    delays: Delays,
    clock: Arc<AtomicI64>,
    partitions: u32,
    /// A random part of each changelog's id, so that a store left by an earlier test is not reused.
    id_salt: u128,
}

impl Harness {
    /// Makes the order of emissions depend on `seed` wherever it is a race on a real cluster: between stages, between source
    /// partitions, and with [`Stage::parallel_keys`] between keys. Run a test with several seeds to find such races.
    ///
    /// Each [`advance`](Self::advance) then also [delays](Self::delay) some of the stages that write the sources of a
    /// merge, by up to half of its time.
    #[doc(alias = "seed")]
    pub fn shuffle(&mut self, seed: u64) -> &mut Self {
        self.cluster.shuffle(seed);
        self.delays.set_seed(seed);
        self
    }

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
    /// The error of a stage that has stopped. The other stages have still run.
    #[track_caller]
    pub fn try_run(&mut self) -> Result<(), StageError> {
        self.run_until_idle();
        self.check_stages()
    }

    /// Runs the logic but commits nothing, so no emission or state is visible yet. A [`crash`](Self::crash) loses this
    /// work, and [`run`](Self::run) commits it.
    #[track_caller]
    pub fn run_uncommitted(&mut self) -> &mut Self {
        self.read_clock();
        self.cluster.run_uncommitted();
        self
    }

    /// Advances the clock, running and committing everything that becomes due. Ticks and wakes fire at their exact
    /// times. A retry may be late by 100 ms, or by a hundredth of `time` if that is more.
    ///
    /// # Panics
    /// Like [`run`](Self::run), and if `time` exceeds ten years.
    #[track_caller]
    pub fn advance(&mut self, time: Duration) -> &mut Self {
        assert!(time <= MAX_ADVANCE, "advance by at most ten years");
        let from = self.read_clock();
        let until = from + whole_millis(time);
        self.delay_at_random(time);
        loop {
            let next = self.run_until_idle().map_or(until, |next| next.min(until));
            or_panic(self.check_stages());
            let now = self.read_clock();
            if now >= until {
                return self;
            }
            let next = self.delays.next_end(now).map_or(next, |end| end.min(next));
            let may_retry = self.engines().any(|(_, engine)| engine.buffered() > 0);
            let step = (now - from) / if may_retry { 100 } else { 1 };
            let step = step.max(MIN_STEP_MILLIS).min(next - now);
            self.cluster
                .jump(Duration::from_millis(step.unsigned_abs()));
        }
    }

    /// Kills a stage and starts it again. It loses what it had not committed, and restores its state when it next runs.
    #[track_caller]
    pub fn crash(&mut self, stage: &str) -> &mut Self {
        let index = self.index_of(stage);
        let declared = self.application.enabled_stages().nth(index).cloned();
        self.stages[index] = self.start(&declared.expect("each stage that runs is declared"));
        self
    }

    /// Stops all stages and starts another version of the application on the same topics and groups.
    ///
    /// # Panics
    /// If the new application's declaration or a setting is invalid.
    #[track_caller]
    pub fn redeploy(&mut self, application: Application) -> &mut Self {
        or_panic(application.check());
        for wiring in self.stages.drain(..) {
            // The new version starts even if the old one stopped with an error.
            let _ = self.cluster.engine(&wiring.group).stop(STOP_TIMEOUT);
        }
        self.application = application.clone();
        for topic in application.stages.iter().flat_map(Stage::topics) {
            let topic = application.topic(topic);
            if self.cluster.partitions(&topic) == 0 {
                self.cluster.create_topic(&topic, self.partitions);
            }
        }
        for stage in application.enabled_stages() {
            let wiring = self.start(stage);
            self.stages.push(wiring);
        }
        self
    }

    /// Returns a stage's engine, to inspect its dead letters, commits and status, or to inject faults such as a
    /// rebalance or rejected outputs.
    #[track_caller]
    pub fn engine(&mut self, stage: &str) -> &mut TestEngine {
        let index = self.index_of(stage);
        self.cluster.engine(&self.stages[index].group)
    }

    /// Returns the cluster, to access raw records or to run plain engines alongside the stages.
    pub fn cluster(&mut self) -> &mut TestCluster {
        &mut self.cluster
    }

    #[track_caller]
    fn start(&mut self, stage: &Stage) -> Arc<Wiring> {
        let clock = Clock::Test(Arc::clone(&self.clock));
        let metadata_of = |changelog: &str| {
            let id = test_kit::topic_id(&self.cluster, &self.application.topic(changelog));
            ChangelogMetadata {
                partitions: self.partitions as usize,
                id: Some((u128::from_be_bytes(id.bytes()) ^ self.id_salt).to_be_bytes()),
                tombstone_retention: DEFAULT_TOMBSTONE_RETENTION,
            }
        };
        let changelogs = stage.folds().map(|(_, name, _)| (name, metadata_of(name)));
        let metadata = TopicMetadata {
            changelogs: changelogs.collect(),
            ..TopicMetadata::default()
        };
        let wiring = Wiring::new(&self.application, stage, &clock, &metadata);
        // One call at a time, so that a test's order does not depend on the machine.
        let builder = wiring.builder(&self.application, stage, &ClientConfig::new(), 1);
        let started = self.cluster.start(or_panic(builder));
        or_panic(started.map_err(|error| StageError::new(&wiring.group, error)));
        wiring
    }

    /// Runs until no timer (tick or wake) is due. Returns when the next timer is due.
    #[track_caller]
    fn run_until_idle(&mut self) -> Option<i64> {
        let now = self.read_clock();
        for _ in 0..MAX_TIMER_ROUNDS {
            self.cluster.run();
            let running = self
                .engines()
                .filter(|(_, engine)| engine.ended().is_none());
            let next = running
                .filter_map(|(wiring, engine)| wiring.send_due_timers(&engine.sender(), None))
                .min();
            if next.is_none_or(|next| next > now) {
                return next;
            }
        }
        panic!(
            "{MAX_TIMER_ROUNDS} rounds of wakes without time passing: a wake handler keeps scheduling a time that is already \
             due"
        );
    }

    fn check_stages(&self) -> Result<(), StageError> {
        self.engines()
            .try_for_each(|(wiring, engine)| match engine.ended() {
                Some(Err(reason)) => Err(wiring.stop_error(reason)),
                // A failing stage may not have ended yet: its final commit needs the clock to advance.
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
        or_panic(index.ok_or_else(|| format!("no stage named `{stage}` is running")))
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
