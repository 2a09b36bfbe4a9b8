//! One member under test, from start to exit. It is the engine's real loop, which the test steps one iteration at a
//! time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use keyway_core::{Leases, Timestamp};
use tokio::sync::Notify;

use super::journal::{Journal, JournalObserver};
use crate::api::errors::stop::{Report, StopReason};
use crate::api::observer::Observer;
use crate::base::clock::Clock;
use crate::base::metrics::Registry;
use crate::cluster::owned::OwnedPartitions;
use crate::config::limits::Limits;
use crate::config::resolved::Settings;
use crate::member::{Inbound, InboxSender, Member, MemberParts, inbox};
use crate::status::snapshot::SharedStatus;
use crate::testing::log::Log;
use crate::testing::memory::MemoryCluster;
use crate::workers::RouteContext;
use crate::workers::{Wake, WorkerPool, reports};

/// The seed for lane hashes. It is fixed, so that runs are deterministic.
const SEED: u64 = 0x6b65_7977_6179;

/// The state that a member shares with the test, and with the members before and after a restart.
#[derive(Clone)]
pub(super) struct TestEnv {
    pub(super) time: Arc<AtomicU64>,
    /// Notified when an async handler is woken.
    pub(super) waker: Arc<Notify>,
    pub(super) journal: Arc<Journal>,
}

/// The clock's initial time. It is not zero, which means "never" in some places, and it is a whole number of
/// milliseconds, like tokio's timers.
pub(super) const CLOCK_ORIGIN: Duration = Duration::from_millis(1);

impl TestEnv {
    pub(super) fn now(&self) -> Timestamp {
        Timestamp::from_nanos(self.time.load(Ordering::Relaxed))
    }

    /// The time since the start.
    pub(super) fn since_start(&self) -> Duration {
        Duration::from_nanos(self.time.load(Ordering::Relaxed)) - CLOCK_ORIGIN
    }
}

/// The result of one loop iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepResult {
    /// The iteration made progress, so another one may too.
    Progressed,
    Idle,
    /// That was the last iteration: call [`TestMember::finish`].
    Ended,
}

pub(super) struct TestMember {
    inner: Member<MemoryCluster>,
    inbox: InboxSender,
    journal_observer: Arc<JournalObserver>,
}

impl TestMember {
    pub(super) fn new(settings: &Settings, env: &TestEnv) -> Self {
        let settings = &settings.clone().of_new_member();
        let leases = Arc::new(Leases::default());
        let clock = Clock::manual(Arc::clone(&env.time));
        let shared = settings.shared(Arc::clone(&leases), clock);
        let journal_observer = Arc::new(JournalObserver {
            user: settings.observer.clone(),
            env: env.clone(),
            crashed: AtomicBool::new(false),
        });
        let observer: Arc<dyn Observer> = journal_observer.clone();
        // No thread sleeps, so none needs to be woken.
        let wake = Arc::new(Wake::new(|| {}));
        let (report_sender, reports) = reports(Arc::clone(&wake));
        let (sender, inbox) = inbox(wake);
        let contexts = RouteContext::for_routes(settings, &shared, &report_sender, Some(&observer));
        let pools = contexts.map(|(route, context)| {
            WorkerPool::inline(route.handler.clone(), context, Arc::clone(&env.waker))
        });
        let pools = pools.collect();
        let owned = Arc::new(OwnedPartitions::default());
        let cluster = MemoryCluster::new(
            settings,
            &shared,
            &owned,
            &observer,
            sender.replies(Inbound::Cluster),
        );
        let parts = MemberParts {
            cluster,
            shared,
            leases,
            pools,
            reports,
            inbox,
            owned,
            observer: Some(observer),
            refresh_schedule: None,
            seed: SEED,
        };
        let metrics = Registry::new(settings.metric_labels.clone());
        Self {
            inner: metrics.enter(|| Member::new(settings, parts)),
            inbox: sender,
            journal_observer,
        }
    }

    pub(super) fn cluster(&mut self) -> &mut MemoryCluster {
        self.inner.cluster_mut()
    }

    pub(super) fn shared_status(&self) -> Arc<SharedStatus> {
        Arc::clone(self.inner.shared_status())
    }

    /// Runs `call` with the test's log lent to the member, and with the member's metrics registry active on this
    /// thread.
    pub(super) fn with_log<T>(
        &mut self,
        log: &mut Log,
        call: impl FnOnce(&mut Member<MemoryCluster>) -> T,
    ) -> T {
        std::mem::swap(log, &mut self.inner.cluster_mut().log);
        let result =
            Arc::clone(&self.inner.shared_status().metrics).enter(|| call(&mut self.inner));
        std::mem::swap(log, &mut self.inner.cluster_mut().log);
        result
    }

    /// Publishes the current status.
    pub(super) fn publish(&mut self, log: &mut Log) {
        self.with_log(log, Member::publish_status_now);
    }

    /// Runs one loop iteration, then one step of each route's workers. If `may_work` is false, no record is read and no
    /// handler runs.
    pub(super) fn step_loop(&mut self, log: &mut Log, may_work: bool) -> StepResult {
        self.inner.cluster_mut().is_active = may_work;
        if !self.with_log(log, Member::run_once) {
            return StepResult::Ended;
        }
        let moved = self.inner.cluster_mut().take_progress();
        if may_work && self.step() || moved {
            return StepResult::Progressed;
        }
        StepResult::Idle
    }

    /// Runs one step of each route's workers. Returns false if none made progress.
    pub(super) fn step(&mut self) -> bool {
        // Partitions that are assigned together start together.
        if self.inner.is_restoring() || self.inner.cluster().is_assigning() {
            return false;
        }
        self.inner.step_workers()
    }

    /// Ends the member after its last loop iteration.
    pub(super) fn finish(mut self, log: &Log) -> Result<Report, StopReason> {
        // The final status needs the log end offsets, and `finish` consumes the member, so the log can't just be lent.
        self.inner.cluster_mut().log = Log::sharing(&log.records);
        Arc::clone(&self.inner.shared_status().metrics).enter(|| self.inner.finish())
    }

    pub(super) fn inbox(&self) -> InboxSender {
        self.inbox.clone()
    }

    /// Sends a message, which the next loop iteration reads.
    pub(super) fn send_message(&self, message: Inbound) {
        self.inbox.send(message);
    }

    /// Returns a handle for changing limits. Changes apply from the next loop iteration.
    pub(super) fn limits(&self, settings: &Settings) -> Limits {
        let inbox = self.inbox.clone();
        settings.runtime_limits(move |change| {
            // After a simulated crash the change is lost, which must not fail the test.
            inbox.send(Inbound::Limit(change));
            true
        })
    }

    /// Returns true until this member's pending assignment has completed.
    pub(super) fn is_assigning(&self) -> bool {
        self.inner.cluster().is_assigning() || self.inner.is_rebalancing()
    }

    /// Returns true while partitions are being assigned or revoked.
    pub(super) fn is_rebalancing(&self) -> bool {
        self.inner.is_rebalancing()
    }

    /// Returns the next time at which a timer fires.
    pub(super) fn next_deadline(&self) -> Timestamp {
        self.inner.next_deadline()
    }

    /// Returns the number of async handler calls in flight.
    pub(super) fn running(&self) -> usize {
        self.inner.async_calls_in_flight()
    }

    pub(super) fn buffered(&self) -> usize {
        self.inner.buffered_records()
    }

    pub(super) fn completed(&self) -> u64 {
        self.inner.completed_records()
    }

    /// Simulates a crash: from now on, results of attempts no longer reach the journal or the observer.
    pub(super) fn mute_outcomes(&self) {
        self.journal_observer.crashed.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestEngine;
    use crate::{Causal, ClientConfig, CommitMode, Keyway, Outcome, Output, Record, StopReason};

    const SECOND: std::time::Duration = std::time::Duration::from_secs(1);

    /// Regression test: a transaction must abort when the causal gate forbids sending. Otherwise outputs would be
    /// written without their causes, and their records committed.
    #[test]
    fn transaction_aborts_when_gate_forbids_sending() {
        let builder = || {
            Keyway::builder(ClientConfig::new())
                .group("g")
                .topics(["t"])
                .commit_mode(CommitMode::Transactional(SECOND))
                .handler(|record: &Record| match record.key() {
                    Some(_) => Outcome::Send(vec![Output::to("out").value("x")]),
                    None => Outcome::Done,
                })
        };
        let mut engine = TestEngine::new(builder()).expect("the configuration is valid");
        engine.feed("t", 0, "k", "").advance(2 * SECOND);
        assert_eq!(engine.outputs().len(), 1);
        // The group ran without causal delivery before, so its causes are unknown and no causal header can be built.
        let causal = builder().causal(Causal::default());
        engine
            .restart_as(causal)
            .expect("the configuration is valid");
        engine.feed("t", 0, "k", "").advance(20 * SECOND);
        let ended = engine.ended();
        assert!(
            matches!(ended, Some(Err(StopReason::SendingRefused(_)))),
            "{ended:?}"
        );
        assert_eq!(engine.outputs().len(), 1, "{:?}", engine.outputs());
        let committed = engine.committed("t", 0).map(|commit| commit.offset);
        assert_eq!(committed, Some(1), "the record must stay uncommitted");
    }
}
