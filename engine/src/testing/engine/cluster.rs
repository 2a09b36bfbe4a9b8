//! Several engines on one log, with one clock.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keyway_offsets::Offset;

use super::TestEngine;
use super::world::TestClock;
use crate::build_error::BuildError;
use crate::builder::Builder;
use crate::clock::Clock;
use crate::kafka::TopicPartition;
use crate::output::Output;
use crate::record::Record;
use crate::testing::log::Log;
use crate::testing::member::TestMember;
use crate::testing::outputs::TestOutput;
use crate::testing::topics::Topics;

/// The number of rounds over all engines, at one moment, that counts as an endless conversation.
const ENDLESS: usize = 10_000;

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
    /// As [`TestEngine::new`].
    #[track_caller]
    pub fn new() -> Self {
        Self {
            engines: BTreeMap::new(),
            topics: Topics::default(),
            clock: TestClock::new(),
        }
    }

    /// Creates a topic, or adds partitions to it. A topic that is consumed or written to without this has one partition.
    pub fn create_topic(&mut self, name: &str, partitions: u32) -> &mut Self {
        for partition in (0..).take(partitions as usize) {
            self.topics.create(TopicPartition::new(name, partition));
        }
        self
    }

    /// Starts the engine of the builder's group, with all partitions of its topics. If the group has an engine, that one
    /// crashes, and the new one goes on from the group's commits.
    ///
    /// # Errors
    /// As [`Builder::build`].
    pub fn start(&mut self, builder: Builder) -> Result<&mut TestEngine, BuildError> {
        let settings = builder.build_without_brokers()?.settings;
        self.assign_appeared();
        for topic in settings.subscription.names() {
            self.create_topic(topic, 1);
        }
        let group = settings.client.client.get("group.id").unwrap_or_default();
        let engine = self.engines.entry(group.to_owned()).and_modify(|engine| {
            engine
                .assigned
                .retain(|name| settings.subscription.reads(&name.topic));
            engine.settings = settings.clone();
            engine.crash();
        });
        let log = Log::sharing(&self.topics);
        let engine = engine.or_insert_with(|| TestEngine::on(settings, log, &self.clock));
        for partition in engine.unseen_partitions() {
            engine.assign_partition(&partition);
        }
        Ok(engine)
    }

    /// Returns the engine of a group, to look at it or to disturb it. Move the time with [`TestCluster::advance`], so that the
    /// other engines go on too.
    ///
    /// # Panics
    /// When the group has no engine.
    #[track_caller]
    pub fn engine(&mut self, group: &str) -> &mut TestEngine {
        self.assign_appeared();
        match self.engines.get_mut(group) {
            Some(engine) => engine,
            None => panic!("the group `{group}` has no engine: `start` one"),
        }
    }

    /// Returns the engine of a group, if it has one.
    pub fn get(&self, group: &str) -> Option<&TestEngine> {
        self.engines.get(group)
    }

    /// Writes a record as a producer outside the engines does. Unless they are set, its partition follows from the key (0
    /// without one), and its timestamp is [`wall_millis`](Self::wall_millis).
    pub fn send(&mut self, output: Output) -> &mut Self {
        let output = TestOutput::with_headers(&output, &output.raw_headers());
        self.topics.produce(output, self.wall_millis());
        self
    }

    /// Lets all engines run and commit until nothing more happens at this moment.
    ///
    /// # Panics
    /// When there is no end, such as with engines that always answer each other.
    #[track_caller]
    pub fn run(&mut self) -> &mut Self {
        self.settle(TestEngine::commit)
    }

    /// Lets all engines run while no commit or transaction reaches the log. A crash now loses their work.
    ///
    /// # Panics
    /// As [`run`](Self::run).
    #[track_caller]
    pub fn run_uncommitted(&mut self) -> &mut Self {
        self.settle(|engine| {
            let before = engine.log.holds_commits;
            engine.hold_commits(true).run().hold_commits(before)
        })
    }

    /// Moves the clock of all engines, as [`TestEngine::advance`] does. They commit at their intervals.
    ///
    /// # Panics
    /// As [`run`](Self::run).
    #[track_caller]
    pub fn advance(&mut self, time: Duration) -> &mut Self {
        let until = self.clock.around.now().after(time);
        while self.settle(TestEngine::run).clock.around.now() < until {
            let due = |engine: &TestEngine| engine.member.as_ref().map(TestMember::next_deadline);
            let running = self
                .engines
                .values_mut()
                .filter(|engine| engine.member.is_some());
            if let Some(first) = running.min_by_key(|engine| due(engine)) {
                first.sleep_towards(until);
            } else {
                self.jump(until.since(self.clock.around.now()));
            }
        }
        self
    }

    /// Moves the clock at once, and runs nothing: what was due on the way happens late, at the next run. For idle hours and
    /// days, through which [`advance`](Self::advance) would take each step of each engine.
    pub fn jump(&mut self, time: Duration) -> &mut Self {
        let TestClock {
            runtime, around, ..
        } = &self.clock;
        let until = around.now().after(time);
        runtime.block_on(tokio::time::advance(until.since(around.now())));
        around.time.store(until.as_nanos(), Ordering::Relaxed);
        self
    }

    /// Returns the time on the clock, from zero at the start.
    pub fn now(&self) -> Duration {
        self.clock.around.since_start()
    }

    /// Returns the time in milliseconds since 1970, as timestamps have it: 1 at the start.
    pub fn wall_millis(&self) -> i64 {
        Clock::manual(Arc::clone(&self.clock.around.time)).wall_millis()
    }

    /// Returns the number of partitions of a topic; 0 if it does not exist.
    pub fn partitions(&self, topic: &str) -> u32 {
        self.topics.partitions(topic)
    }

    /// Returns the records of all partitions of a topic, in the order in which they were written.
    pub fn records(&self, topic: &str) -> Vec<Record> {
        let order = self.topics.lock().order.clone();
        let its = order.iter().filter(|(name, _)| &*name.topic == topic);
        let records = its.filter_map(|(name, offset)| self.topics.read(name, *offset));
        records.map(|native| Record::alone(native.into())).collect()
    }

    /// Gives each engine a step, until a round writes and commits nothing.
    #[track_caller]
    fn settle(&mut self, step: fn(&mut TestEngine) -> &mut TestEngine) -> &mut Self {
        for _ in 0..ENDLESS {
            self.assign_appeared();
            let before = self.changes();
            for engine in self.engines.values_mut() {
                step(engine);
            }
            if self.changes() == before {
                return self;
            }
        }
        panic!("{ENDLESS} rounds, and the engines still write without time passing");
    }

    fn changes(&self) -> usize {
        let commits = self.engines.values().map(|engine| engine.log.stored);
        commits.sum::<usize>() + self.topics.lock().order.len()
    }

    /// Assigns the partitions that have appeared since an engine's start. They are read from their beginning, as on Kafka.
    fn assign_appeared(&mut self) {
        for engine in self.engines.values_mut() {
            for partition in engine.unseen_partitions() {
                engine
                    .log
                    .first_starts
                    .insert(partition.clone(), Offset::ZERO);
                engine.assign_partition(&partition);
            }
        }
    }
}

impl TestEngine {
    /// Returns the partitions of this engine's topics that its group never had.
    fn unseen_partitions(&self) -> Vec<TopicPartition> {
        let written = self.log.records.lock();
        let unseen = written.partitions.keys().filter(|name| {
            !self.log.first_starts.contains_key(name)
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
