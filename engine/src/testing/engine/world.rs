//! Test setup and fault injection: records, assignments, crashes, and topics that reject writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::TestEngine;
use crate::api::errors::build::BuildError;
use crate::config::limits::Limits;
use crate::config::resolved::Settings;
use crate::engine::builder::Builder;
use crate::engine::wait::is_async_code;
use crate::kafka::TopicPartition;
use crate::testing::log::{Log, TestRecord};
use crate::testing::member::{CLOCK_ORIGIN, StepResult, TestEnv, TestMember};
use crate::testing::outputs::TestOutput;

/// Maximum loop iterations for an assignment. It needs a few, and more only if an earlier commit is unacknowledged.
const MAX_ASSIGNMENT_ITERATIONS: usize = 100;

/// A manual clock, with the runtime whose timers follow it.
pub(super) struct TestClock {
    pub(super) runtime: Arc<Runtime>,
    started_at: tokio::time::Instant,
    pub(super) env: TestEnv,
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
            .expect("a current-thread runtime");
        let started_at = runtime.block_on(async { tokio::time::Instant::now() });
        let env = TestEnv {
            time: Arc::new(AtomicU64::new(CLOCK_ORIGIN.as_nanos() as u64)),
            waker: Arc::default(),
            journal: Arc::default(),
        };
        Self {
            runtime: Arc::new(runtime),
            started_at,
            env,
        }
    }
}

impl TestEngine {
    /// Checks the configuration and starts the engine, without a partition.
    ///
    /// # Errors
    /// Fails in the same cases as [`Builder::build`].
    ///
    /// # Panics
    /// In async code, such as a `#[tokio::test]`, and when a runtime can't be created.
    #[track_caller]
    pub fn new(builder: Builder) -> Result<Self, BuildError> {
        let settings = builder.build_without_brokers()?.settings;
        Ok(Self::with_log_and_clock(
            settings,
            Log::default(),
            &TestClock::new(),
        ))
    }

    /// Starts an engine on this log and this clock.
    pub(super) fn with_log_and_clock(settings: Settings, log: Log, clock: &TestClock) -> Self {
        let env = TestEnv {
            journal: Arc::default(),
            ..clock.env.clone()
        };
        let member = TestMember::new(&settings, &env);
        Self {
            inbox: member.inbox(),
            shared_status: member.shared_status(),
            member: Some(member),
            settings,
            log,
            env,
            runtime: Arc::clone(&clock.runtime),
            started_at: clock.started_at,
            assigned: BTreeSet::new(),
            exit_result: None,
            counts_at_exit: (0, 0),
        }
    }

    /// Appends a record to a partition. The first record also assigns the partition. Offsets start at 0. Nothing runs
    /// before [`run`](Self::run).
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
    /// Panics if the engine does not subscribe to the topic.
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
    /// Panics if the engine does not subscribe to the topic.
    #[track_caller]
    pub fn feed_record(&mut self, record: TestRecord) -> &mut Self {
        let partition = record.partition();
        if !self.log.has_partition(&partition) {
            self.assign_partition(&partition);
        }
        self.log.append(record);
        self
    }

    /// Assigns a partition, which resumes from its last commit. Does nothing if it is assigned.
    ///
    /// # Panics
    /// When the engine does not subscribe to the topic.
    #[track_caller]
    pub fn assign(&mut self, topic: &str, partition: i32) -> &mut Self {
        self.assign_partition(&TopicPartition::new(topic, partition));
        // Step until the observer has seen the assignment; no record runs yet.
        for _ in 0..MAX_ASSIGNMENT_ITERATIONS {
            let is_assigning = self.member.as_ref().is_some_and(TestMember::is_assigning);
            if !is_assigning || self.step_member(false) == StepResult::Ended {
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
            member.cluster().queue_assignment(&mut self.log, partitions);
        }
    }

    /// Revokes a partition as a rebalance does. None of its records starts any more; running ones have the engine's
    /// [`revoke_wait`](Builder::revoke_wait) to finish; then comes the final commit. Later results have no effect. The
    /// test clock advances as far as that takes.
    pub fn revoke(&mut self, topic: &str, partition: i32) -> &mut Self {
        let partition = TopicPartition::new(topic, partition);
        if !self.assigned.remove(&partition) {
            return self;
        }
        if let Some(member) = &mut self.member {
            member.cluster().queue_revoke(partition);
        }
        let until = self.timestamp().after(self.settings.revoke_wait.total());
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

    /// Loses a partition as if the member had been evicted from the group: without a wait and without a commit.
    /// Handlers that still run have no effect.
    pub fn lose(&mut self, topic: &str, partition: i32) -> &mut Self {
        let partition = TopicPartition::new(topic, partition);
        if self.assigned.remove(&partition)
            && let Some(member) = &mut self.member
        {
            member.with_log(&mut self.log, |member| {
                member.cluster_mut().queue_partition_loss(partition);
            });
        }
        self
    }

    /// Simulates a crash, and restarts with the same partitions from their last commits. Pending async handlers are
    /// dropped. Call [`run`](Self::run) to see which records run again.
    pub fn crash(&mut self) -> &mut Self {
        self.start_new_member();
        self
    }

    /// Stops the engine within 10 s, unless it has ended, and starts it again with the same partitions.
    pub fn restart(&mut self) -> &mut Self {
        self.stop_before_restart();
        self.start_new_member();
        self
    }

    fn stop_before_restart(&mut self) {
        if self.exit_result.is_none() {
            // Restart regardless of how the engine stopped.
            let _ = self.stop(Duration::from_secs(10));
        }
    }

    /// Restarts with another configuration, as a redeploy does; see [`restart`](Self::restart).
    ///
    /// # Errors
    /// Fails in the same cases as [`Builder::build`]. The engine then keeps running unchanged.
    pub fn restart_as(&mut self, builder: Builder) -> Result<&mut Self, BuildError> {
        let settings = builder.build_without_brokers()?.settings;
        self.stop_before_restart();
        self.settings = settings;
        self.start_new_member();
        Ok(self)
    }

    fn start_new_member(&mut self) {
        self.mute_outcomes();
        // Handlers' futures have to be dropped inside their runtime.
        let inside = self.runtime.enter();
        self.member = None;
        drop(inside);
        let member = TestMember::new(&self.settings, &self.env);
        self.shared_status = member.shared_status();
        self.inbox = member.inbox();
        self.member = Some(member);
        self.exit_result = None;
        if !self.assigned.is_empty() {
            self.assign_now(self.assigned.clone());
        }
    }

    /// Hides all later attempt outcomes from the journal and the observer.
    pub(super) fn mute_outcomes(&self) {
        if let Some(member) = &self.member {
            member.mute_outcomes();
        }
    }

    /// Returns the limits of the running engine, to change rates and concurrency from the next [`run`](Self::run) on. A crash or a
    /// restart brings back those of the configuration; call this again after it.
    pub fn limits(&self) -> Limits {
        match &self.member {
            Some(member) => member.limits(&self.settings),
            None => self.settings.runtime_limits(|_| true),
        }
    }

    /// Fetches nothing of this topic for `time` from now, as if its partitions' leader were slow. Other topics' records then
    /// arrive first, which shows whether effects wait for their causes.
    #[doc(alias = "lag")]
    pub fn delay_topic(&mut self, topic: &str, time: Duration) -> &mut Self {
        let until = self.timestamp().after(time);
        self.log.delayed_topics.insert(topic.to_owned(), until);
        self
    }

    /// With `true`, rejects all outputs as if their topic were missing, until called with `false`. An attempt that
    /// returns outputs meanwhile has failed.
    #[doc(alias = "reject_outputs")]
    pub fn refuse_outputs(&mut self, refuse: bool) -> &mut Self {
        self.refuse_outputs_where(move |_| refuse)
    }

    /// Rejects the outputs for which `refuses` returns true, such as those of one topic. Replaces an earlier predicate.
    pub fn refuse_outputs_where(
        &mut self,
        refuses: impl Fn(&TestOutput) -> bool + Send + Sync + 'static,
    ) -> &mut Self {
        self.log.rejects_outputs = Some(Box::new(refuses));
        self
    }

    /// With `true`, rejects all dead letters as if their topic were missing, until called with `false`. A rejected dead
    /// letter is retried after a backoff on the test clock.
    #[doc(alias = "reject_dead_letters")]
    pub fn refuse_dead_letters(&mut self, refuse: bool) -> &mut Self {
        self.log.rejects_dead_letters = refuse;
        self
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestEngine;
    use crate::{Causal, ClientConfig, Keyway, Record};

    /// Regression test: a metadata response that omits the topic must not make the causal gate forget the topic's id.
    /// Otherwise the partition's records would wait forever.
    #[test]
    fn reassignment_survives_stale_metadata() {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"])
            .causal(Causal::default())
            .handler(|_: &Record| ());
        let mut engine = TestEngine::new(builder).expect("a valid configuration");
        engine.feed("t", 0, "k", "v").run().revoke("t", 0);
        let member = engine.member.as_mut().expect("a member");
        member.cluster().omits_topics = true;
        engine.assign("t", 0).feed("t", 0, "k", "v").run();
        assert_eq!(engine.order_of("k"), [0, 1]);
    }
}
