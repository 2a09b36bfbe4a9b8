//! The world that a test makes: records, assignments, crashes, and topics that refuse.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::TestEngine;
use crate::build_error::BuildError;
use crate::builder::Builder;
use crate::kafka::TopicPartition;
use crate::limits::Limits;
use crate::settings::Settings;
use crate::testing::log::{Log, TestRecord};
use crate::testing::member::{ORIGIN, Surroundings, TestMember, Turn};
use crate::testing::outputs::TestOutput;
use crate::waiting::is_async_code;

/// The turns that an assignment may take. It needs a few, and more only if a commit before it has no answer.
const TURNS_OF_AN_ASSIGNMENT: usize = 100;

/// A clock that stands still, with the runtime whose timers follow it.
pub(super) struct TestClock {
    pub(super) runtime: Arc<Runtime>,
    began: tokio::time::Instant,
    pub(super) around: Surroundings,
}

impl TestClock {
    #[track_caller]
    pub(super) fn new() -> Self {
        assert!(
            !is_async_code(),
            "a `TestEngine` has a runtime and a clock of its own: use it in a plain `#[test]`, not in a `#[tokio::test]`"
        );
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .expect("a runtime for one thread");
        let began = runtime.block_on(async { tokio::time::Instant::now() });
        let around = Surroundings {
            time: Arc::new(AtomicU64::new(ORIGIN.as_nanos() as u64)),
            bell: Arc::default(),
            journal: Arc::default(),
        };
        Self {
            runtime: Arc::new(runtime),
            began,
            around,
        }
    }
}

impl TestEngine {
    /// Checks the configuration and starts the engine, without a partition.
    ///
    /// # Errors
    /// As [`Builder::build`].
    ///
    /// # Panics
    /// In async code, such as a `#[tokio::test]`, and when the operating system refuses to make a runtime.
    #[track_caller]
    pub fn new(builder: Builder) -> Result<Self, BuildError> {
        let settings = builder.build_without_brokers()?.settings;
        Ok(Self::on(settings, Log::default(), &TestClock::new()))
    }

    /// Starts an engine on this log and this clock.
    pub(super) fn on(settings: Settings, log: Log, clock: &TestClock) -> Self {
        let around = Surroundings {
            journal: Arc::default(),
            ..clock.around.clone()
        };
        let member = TestMember::new(&settings, &around);
        Self {
            sender: member.sender(),
            board: member.board(),
            member: Some(member),
            settings,
            log,
            around,
            runtime: Arc::clone(&clock.runtime),
            began: clock.began,
            assigned: BTreeSet::new(),
            end: None,
            left: (0, 0),
        }
    }

    /// Appends a record to a partition, which is assigned with its first one. Offsets count from 0. Nothing runs before
    /// [`run`](Self::run).
    ///
    /// # Panics
    /// When the engine does not subscribe to the topic.
    #[track_caller]
    pub fn feed(
        &mut self,
        topic: &str,
        partition: i32,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> &mut Self {
        self.feed_record(TestRecord::new(topic, partition).key(key).value(value))
    }

    /// Appends records, each a key and a value, to a partition.
    ///
    /// # Panics
    /// As [`feed`](Self::feed).
    #[track_caller]
    pub fn feed_all<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        topic: &str,
        partition: i32,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> &mut Self {
        for (key, value) in records {
            self.feed(topic, partition, key, value);
        }
        self
    }

    /// Appends a record with headers or a timestamp, or without a key or a value.
    ///
    /// # Panics
    /// As [`feed`](Self::feed).
    #[track_caller]
    pub fn feed_record(&mut self, record: TestRecord) -> &mut Self {
        let partition = record.partition();
        if !self.log.knows(&partition) {
            self.assign_partition(&partition);
        }
        self.log.append(record);
        self
    }

    /// Assigns a partition, which goes on from its last commit. Does nothing if it is assigned.
    ///
    /// # Panics
    /// When the engine does not subscribe to the topic.
    #[track_caller]
    pub fn assign(&mut self, topic: &str, partition: i32) -> &mut Self {
        self.assign_partition(&TopicPartition::new(topic, partition));
        // Until the observer is told of the assignment; no record runs yet.
        for _ in 0..TURNS_OF_AN_ASSIGNMENT {
            let is_under_way = self.member.as_ref().is_some_and(TestMember::is_assigning);
            if !is_under_way || self.turn_with(false) == Turn::Ended {
                break;
            }
        }
        self
    }

    #[track_caller]
    pub(super) fn assign_partition(&mut self, partition: &TopicPartition) {
        assert!(
            self.settings.subscription.reads(&partition.topic),
            "the engine does not subscribe to `{}`",
            partition.topic
        );
        self.log.records.create(partition.clone());
        if self.assigned.insert(partition.clone()) {
            self.assign_now([partition.clone()].into());
        }
    }

    fn assign_now(&mut self, partitions: BTreeSet<TopicPartition>) {
        if let Some(member) = &mut self.member {
            member.cluster().assigns(&mut self.log, partitions);
        }
    }

    /// Revokes a partition as a rebalance does. None of its records starts any more; running ones have the engine's
    /// [`revoke_wait`](Builder::revoke_wait) to finish; then comes a last commit. What ends later has no effect. The test's clock
    /// moves as far as that takes.
    pub fn revoke(&mut self, topic: &str, partition: i32) -> &mut Self {
        let partition = TopicPartition::new(topic, partition);
        if !self.assigned.remove(&partition) {
            return self;
        }
        if let Some(member) = &mut self.member {
            member.cluster().revokes(partition);
        }
        // Once for running handlers, and once for the commit after them.
        let until = self.timestamp().after(self.settings.revoke_wait * 2);
        self.run();
        while self.is_rebalancing() && self.timestamp() < until {
            self.sleep_towards(until);
            self.run();
        }
        self
    }

    fn is_rebalancing(&self) -> bool {
        self.member.as_ref().is_some_and(TestMember::is_rebalancing)
    }

    /// Takes a partition away as if the group had excluded the member: without a wait and without a commit. What still runs has no
    /// effect.
    pub fn lose(&mut self, topic: &str, partition: i32) -> &mut Self {
        let partition = TopicPartition::new(topic, partition);
        if self.assigned.remove(&partition) {
            if let Some(member) = &mut self.member {
                member.with_log(&mut self.log, |member| member.cluster.loses(partition));
            }
        }
        self
    }

    /// Crashes, and starts again with the same partitions from their last commits. Running handlers are cut off where they wait. Call
    /// [`run`](Self::run) to see which records run again.
    pub fn crash(&mut self) -> &mut Self {
        self.begin_anew();
        self
    }

    /// Stops the engine within 10 s, unless it has ended, and starts it again with the same partitions.
    pub fn restart(&mut self) -> &mut Self {
        self.stop_before_restart();
        self.begin_anew();
        self
    }

    fn stop_before_restart(&mut self) {
        if self.end.is_none() {
            // The restart follows however it ended.
            let _ = self.stop(Duration::from_secs(10));
        }
    }

    /// Restarts with another configuration, as a redeploy does; see [`restart`](Self::restart).
    ///
    /// # Errors
    /// As [`Builder::build`]. The engine then goes on unchanged.
    pub fn restart_as(&mut self, builder: Builder) -> Result<&mut Self, BuildError> {
        let settings = builder.build_without_brokers()?.settings;
        self.stop_before_restart();
        self.settings = settings;
        self.begin_anew();
        Ok(self)
    }

    fn begin_anew(&mut self) {
        self.die();
        // Handlers' futures have to be dropped inside their runtime.
        let inside = self.runtime.enter();
        self.member = None;
        drop(inside);
        let member = TestMember::new(&self.settings, &self.around);
        self.board = member.board();
        self.sender = member.sender();
        self.member = Some(member);
        self.end = None;
        if !self.assigned.is_empty() {
            self.assign_now(self.assigned.clone());
        }
    }

    /// Keeps the ends of attempts from the journal and the observer from now on.
    pub(super) fn die(&self) {
        if let Some(member) = &self.member {
            member.die();
        }
    }

    /// Returns the limits of the running engine, to change rates and concurrency from the next [`run`](Self::run) on. A crash or a
    /// restart brings back those of the configuration; call this again after it.
    pub fn limits(&self) -> Limits {
        match &self.member {
            Some(member) => member.limits(&self.settings),
            None => self.settings.changeable(|_| true),
        }
    }

    /// With `true`, refuses all outputs as if their topic were missing, until called with `false`. An attempt that returns outputs
    /// meanwhile has failed.
    pub fn refuse_outputs(&mut self, refuse: bool) -> &mut Self {
        self.refuse_outputs_where(move |_| refuse)
    }

    /// Refuses the outputs for which `refuses` returns true, such as those of one topic. Replaces an earlier refusal.
    pub fn refuse_outputs_where(
        &mut self,
        refuses: impl Fn(&TestOutput) -> bool + Send + Sync + 'static,
    ) -> &mut Self {
        self.log.refuses_outputs = Some(Box::new(refuses));
        self
    }

    /// With `true`, refuses all dead letters as if their topic were missing, until called with `false`. A refused letter is tried
    /// again after a delay on the test's clock.
    pub fn refuse_dead_letters(&mut self, refuse: bool) -> &mut Self {
        self.log.refuses_letters = refuse;
        self
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestEngine;
    use crate::{Causal, ClientConfig, Keyway, Record};

    /// Fails if the partition's place in the gate comes from that one answer: its records then wait for ever.
    #[test]
    fn a_partition_comes_back_also_when_a_broker_has_forgotten_its_topic() {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"])
            .causal(Causal::default())
            .handler(|_: &Record| ());
        let mut engine = TestEngine::new(builder).expect("a right configuration");
        engine.feed("t", 0, "k", "v").run().revoke("t", 0);
        let member = engine.member.as_mut().expect("a member");
        member.cluster().knows_no_topics = true;
        engine.assign("t", 0).feed("t", 0, "k", "v").run();
        assert_eq!(engine.order_of("k"), [0, 1]);
    }
}
