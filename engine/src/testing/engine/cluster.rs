//! Several engines on one log, with one clock.

pub mod admin;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keyway_offsets::Offset;

use super::TestEngine;
use super::world::TestClock;
use crate::api::errors::build::BuildError;
use crate::api::output::Output;
use crate::api::record::Record;
use crate::base::clock::Clock;
use crate::engine::builder::Builder;
use crate::kafka::TopicPartition;
use crate::testing::log::Log;
use crate::testing::member::TestMember;
use crate::testing::outputs::TestOutput;
use crate::testing::topics::Topics;

/// How many rounds over all engines, without time passing, count as an infinite loop.
const MAX_STEPS: usize = 10_000;

/// Several groups on one log in memory, with one clock. Each group has one [`TestEngine`].
///
/// Outputs and dead letters become records here. Other engines consume them, and
/// [`Preparation::read`](crate::hooks::Preparation::read) finds them.
///
/// ```
/// use keyway::testing::TestCluster;
/// use keyway::{ClientConfig, Keyway, Output, Record};
///
/// let copying = |group, from: &str, to: &'static str| {
///     let builder = Keyway::builder(ClientConfig::new()).group(group).topics([from]);
///     builder.handler(move |record: &Record| Output::copy_of(record, to))
/// };
/// let mut cluster = TestCluster::new();
/// cluster.start(copying("billing", "orders", "invoices"))?;
/// cluster.start(copying("mailing", "invoices", "mails"))?;
/// cluster.send(Output::to("orders").key("ann").value("book")).run();
/// assert_eq!(cluster.records("mails").len(), 1);
/// # Ok::<(), keyway::BuildError>(())
/// ```
pub struct TestCluster {
    engines: BTreeMap<String, TestEngine>,
    topics: Topics,
    clock: TestClock,
}

impl TestCluster {
    /// Makes a cluster without topics or engines.
    ///
    /// # Panics
    /// Panics in the same cases as [`TestEngine::new`].
    #[track_caller]
    pub fn new() -> Self {
        let topics = Topics::default();
        topics.lock().has_declared_partitions = true;
        Self {
            engines: BTreeMap::new(),
            topics,
            clock: TestClock::new(),
        }
    }

    /// Creates a topic, or adds partitions to it. Topics that are used without being created get one partition.
    pub fn create_topic(&mut self, name: &str, partitions: u32) -> &mut Self {
        for partition in (0..).take(partitions as usize) {
            self.topics.create(TopicPartition::new(name, partition));
        }
        self
    }

    /// Makes the order of writes depend on `seed` wherever it is a race on a real cluster: between engines, and within a
    /// transaction between partitions and keys. By default engines run by name, and write partition by partition.
    #[doc(alias = "seed")]
    pub fn shuffle(&mut self, seed: u64) -> &mut Self {
        self.topics.lock().seed = Some((seed, 0));
        self
    }

    /// Starts the engine of the builder's group, with all partitions of its topics. If the group has an engine, that
    /// one crashes, and the new one resumes from the group's commits.
    ///
    /// # Errors
    /// Fails in the same cases as [`Builder::build`].
    pub fn start(&mut self, builder: Builder) -> Result<&mut TestEngine, BuildError> {
        let settings = builder.build_without_brokers()?.settings;
        self.assign_new_partitions();
        for topic in settings.subscription.names() {
            self.create_topic(topic, 1);
        }
        let group = settings.client.client.get("group.id").unwrap_or_default();
        let engine = self.engines.entry(group.to_owned()).and_modify(|engine| {
            engine
                .assigned
                .retain(|name| settings.subscription.reads(&name.topic));
            // A topic that the group has read before may return.
            let is_added = |name: &&TopicPartition| {
                settings.subscription.reads(&name.topic)
                    && !engine.settings.subscription.reads(&name.topic)
            };
            engine.assigned.extend(
                self.topics
                    .lock()
                    .partitions
                    .keys()
                    .filter(is_added)
                    .cloned(),
            );
            engine.settings = settings.clone();
            engine.crash();
        });
        let mut log = Log::sharing(&self.topics);
        log.group = Some(group.to_owned());
        let engine =
            engine.or_insert_with(|| TestEngine::with_log_and_clock(settings, log, &self.clock));
        for partition in engine.unseen_partitions() {
            engine.assign_partition(&partition);
        }
        Ok(engine)
    }

    /// Returns the engine of a group, to inspect it or to inject faults. Advance the clock with
    /// [`TestCluster::advance`], so that the other engines run too.
    ///
    /// # Panics
    /// When the group has no engine.
    #[track_caller]
    pub fn engine(&mut self, group: &str) -> &mut TestEngine {
        self.assign_new_partitions();
        match self.engines.get_mut(group) {
            Some(engine) => engine,
            None => panic!("the group `{group}` has no engine: call `TestCluster::start` first"),
        }
    }

    /// Returns the engine of a group, if it has one.
    pub fn get(&self, group: &str) -> Option<&TestEngine> {
        self.engines.get(group)
    }

    /// Writes a record as a producer outside the engines does. Unless they are set, its partition follows from the key (0
    /// without one), and its timestamp is [`wall_millis`](Self::wall_millis).
    pub fn send(&mut self, output: Output) -> &mut Self {
        let output = TestOutput::of(&output.outgoing(&output.raw_headers()));
        self.topics.produce(output, self.wall_millis());
        self
    }

    /// Lets all engines run and commit until nothing more happens at this moment.
    ///
    /// # Panics
    /// On an infinite loop, such as engines that keep sending records to each other.
    #[track_caller]
    pub fn run(&mut self) -> &mut Self {
        self.run_until_idle(TestEngine::commit)
    }

    /// Lets all engines run while no commit or transaction reaches the log. A crash now loses their work.
    ///
    /// # Panics
    /// Panics on an infinite loop, like [`run`](Self::run).
    #[track_caller]
    pub fn run_uncommitted(&mut self) -> &mut Self {
        self.run_until_idle(|engine| {
            let before = engine.log.holds_commits;
            engine.hold_commits(true).run().hold_commits(before)
        })
    }

    /// Moves the clock of all engines, as [`TestEngine::advance`] does. They commit at their intervals.
    ///
    /// # Panics
    /// Panics on an infinite loop, like [`run`](Self::run).
    #[track_caller]
    pub fn advance(&mut self, time: Duration) -> &mut Self {
        let until = self.clock.env.now().after(time);
        while self.run_until_idle(TestEngine::run).clock.env.now() < until {
            let due = |engine: &TestEngine| engine.member.as_ref().map(TestMember::next_deadline);
            let running = self
                .engines
                .values_mut()
                .filter(|engine| engine.member.is_some());
            if let Some(first) = running.min_by_key(|engine| due(engine)) {
                first.sleep_towards(until);
            } else {
                self.jump(until.since(self.clock.env.now()));
            }
        }
        self
    }

    /// Advances the clock in one jump, without running anything. Timers that expire in between fire late, at the next
    /// run. Use it to skip idle hours or days, which [`advance`](Self::advance) would step through for each engine.
    pub fn jump(&mut self, time: Duration) -> &mut Self {
        let TestClock { runtime, env, .. } = &self.clock;
        let until = env.now().after(time);
        runtime.block_on(tokio::time::advance(until.since(env.now())));
        env.time.store(until.as_nanos(), Ordering::Relaxed);
        self
    }

    /// Returns the time on the clock, from zero at the start.
    pub fn now(&self) -> Duration {
        self.clock.env.since_start()
    }

    /// Returns the time in milliseconds since the Unix epoch, as used in timestamps: 1 at the start.
    pub fn wall_millis(&self) -> i64 {
        Clock::manual(Arc::clone(&self.clock.env.time)).wall_millis()
    }

    /// Returns the number of partitions of a topic; 0 if it does not exist.
    pub fn partitions(&self, topic: &str) -> u32 {
        self.topics.partitions(topic)
    }

    /// Returns the records of all partitions of a topic, in the order in which they were written.
    pub fn records(&self, topic: &str) -> Vec<Record> {
        let write_order = self.topics.lock().write_order.clone();
        let matching = write_order.iter().filter(|(name, _)| &*name.topic == topic);
        let records = matching.filter_map(|(name, offset)| self.topics.read(name, *offset));
        records
            .map(|native| Record::standalone(native.into()))
            .collect()
    }

    /// Calls `step` on each engine in rounds, until a round writes and commits nothing.
    #[track_caller]
    fn run_until_idle(&mut self, step: fn(&mut TestEngine) -> &mut TestEngine) -> &mut Self {
        for _ in 0..MAX_STEPS {
            self.assign_new_partitions();
            let before = self.write_count();
            let mut engines = Vec::from_iter(self.engines.values_mut());
            self.topics.shuffle(&mut engines);
            for engine in engines {
                step(engine);
            }
            if self.write_count() == before {
                return self;
            }
        }
        panic!(
            "infinite loop: the engines are still writing after {MAX_STEPS} rounds without the clock advancing"
        );
    }

    fn write_count(&self) -> usize {
        let commits = self.engines.values().map(|engine| engine.log.commit_count);
        commits.sum::<usize>() + self.topics.lock().write_order.len()
    }

    /// Assigns the partitions that have appeared since an engine's start. They are read from their beginning, as on Kafka.
    fn assign_new_partitions(&mut self) {
        for engine in self.engines.values_mut() {
            for partition in engine.unseen_partitions() {
                if engine.assigned.contains(&partition) {
                    // Its commit was deleted.
                    continue;
                }
                engine
                    .log
                    .initial_offsets
                    .insert(partition.clone(), Offset::ZERO);
                engine.assign_partition(&partition);
            }
        }
    }
}

impl TestEngine {
    /// Returns the partitions of this engine's topics that its group has never been assigned.
    fn unseen_partitions(&self) -> Vec<TopicPartition> {
        let written = self.log.records.lock();
        let unseen = written.partitions.keys().filter(|name| {
            !self.log.initial_offsets.contains_key(name)
                && self.settings.subscription.reads(&name.topic)
        });
        unseen.cloned().collect()
    }
}

impl Default for TestCluster {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster")
            .field("engines", &self.engines)
            .finish_non_exhaustive()
    }
}
