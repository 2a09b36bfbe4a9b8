//! One member from its start to its end: the engine's own loop, which the test runs turn by turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use keyway_core::{Leases, Timestamp};
use tokio::sync::Notify;

use super::journal::{Journal, Scribe};
use crate::clock::Clock;
use crate::cluster::memory::MemoryCluster;
use crate::hooks::Sender;
use crate::limits::Limits;
use crate::member::{Inbound, InboxSender, Member, Parts, inbox};
use crate::metrics::Registry;
use crate::observer::Observer;
use crate::owned::Owned;
use crate::settings::Settings;
use crate::status::Board;
use crate::stop::{Report, StopReason};
use crate::testing::log::Log;
use crate::workers::{Wake, WorkerPool, reports};

/// The seed of the lanes' hashes, the same in every run.
const SEED: u64 = 0x6b65_7977_6179;

/// The things that a member shares with the test, and with the members before and after it.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) time: Arc<AtomicU64>,
    /// Notified when an async handler can go on.
    pub(super) bell: Arc<Notify>,
    pub(super) journal: Arc<Journal>,
}

/// The clock's time at the start. Not zero, which means "never" in places, and whole milliseconds, as the runtime's timers have.
pub(super) const ORIGIN: Duration = Duration::from_millis(1);

impl Surroundings {
    pub(super) fn now(&self) -> Timestamp {
        Timestamp::from_nanos(self.time.load(Ordering::Relaxed))
    }

    /// The time since the start.
    pub(super) fn since_start(&self) -> Duration {
        Duration::from_nanos(self.time.load(Ordering::Relaxed)) - ORIGIN
    }
}

/// The result of one turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// Something happened, so more may follow.
    Moved,
    Idle,
    /// The turn was the last one: call [`TestMember::finish`].
    Ended,
}

pub(super) struct TestMember {
    poll: Member<MemoryCluster>,
    inbox: InboxSender,
    scribe: Arc<Scribe>,
}

impl TestMember {
    pub(super) fn new(settings: &Settings, around: &Surroundings) -> Self {
        let settings = &settings.clone().of_new_member();
        let leases = Arc::new(Leases::default());
        let clock = Clock::manual(Arc::clone(&around.time));
        let shared = settings.shared(Arc::clone(&leases), clock);
        let scribe = Arc::new(Scribe {
            user: settings.observer.clone(),
            around: around.clone(),
            dead: AtomicBool::new(false),
        });
        let observer: Arc<dyn Observer> = scribe.clone();
        // No thread sleeps, so none needs to be woken.
        let wake = Arc::new(Wake::new(|| {}));
        let (report_sender, reports) = reports(Arc::clone(&wake));
        let (sender, inbox) = inbox(wake);
        let contexts = settings.contexts(&shared, &report_sender, Some(&observer));
        let pools = contexts.map(|(route, context)| {
            WorkerPool::inline(route.handler.clone(), context, Arc::clone(&around.bell))
        });
        let pools = pools.collect();
        let owned = Arc::new(Owned::default());
        let cluster = MemoryCluster::new(settings, &shared, &owned, &observer, sender.clone());
        let parts = Parts {
            cluster,
            shared,
            leases,
            pools,
            reports,
            inbox,
            owned,
            observer: Some(observer),
            rhythm: None,
            seed: SEED,
        };
        let metrics = Registry::new(settings.metric_labels.clone());
        Self {
            poll: metrics.enter(|| Member::new(settings, parts)),
            inbox: sender,
            scribe,
        }
    }

    pub(super) fn cluster(&mut self) -> &mut MemoryCluster {
        &mut self.poll.cluster
    }

    pub(super) fn board(&self) -> Arc<Board> {
        Arc::clone(&self.poll.board)
    }

    /// Lends the member the log, and this thread for its metrics.
    pub(super) fn with_log<T>(
        &mut self,
        log: &mut Log,
        call: impl FnOnce(&mut Member<MemoryCluster>) -> T,
    ) -> T {
        std::mem::swap(log, &mut self.poll.cluster.log);
        let result = Arc::clone(&self.poll.board.metrics).enter(|| call(&mut self.poll));
        std::mem::swap(log, &mut self.poll.cluster.log);
        result
    }

    /// Publishes the status of this moment.
    pub(super) fn publish(&mut self, log: &mut Log) {
        self.with_log(log, |member| {
            member.post_status(member.shared.clock().now());
        });
    }

    /// Runs one turn of the loop, then one step of each route's workers. Without `may_work` no record is read, and no handler runs.
    pub(super) fn turn(&mut self, log: &mut Log, may_work: bool) -> Turn {
        self.poll.cluster.goes_on = may_work;
        if !self.with_log(log, Member::turn) {
            return Turn::Ended;
        }
        let moved = self.poll.cluster.take_moved();
        match may_work && self.step() || moved {
            true => Turn::Moved,
            false => Turn::Idle,
        }
    }

    /// Runs one step of each route's workers. Returns false when none can go on.
    pub(super) fn step(&mut self) -> bool {
        // Partitions that are assigned together start together.
        if self.poll.is_restoring() || self.poll.cluster.is_assigning() {
            return false;
        }
        let mut moved = false;
        for pool in &mut self.poll.pools {
            moved |= pool.step();
        }
        moved
    }

    /// Ends the member after its last turn.
    pub(super) fn finish(mut self, log: &Log) -> Result<Report, StopReason> {
        // The last status needs the ends of the partitions, and the member can't give a log back.
        self.poll.cluster.log = Log::sharing(&log.records);
        Arc::clone(&self.poll.board.metrics).enter(|| self.poll.finish())
    }

    pub(super) fn sender(&self) -> Sender {
        let inbox = self.inbox.clone();
        Sender { inbox }
    }

    /// Sends a message, which the next turn reads.
    pub(super) fn tell(&self, message: Inbound) {
        self.inbox.send(message);
    }

    /// Returns limits whose changes apply from the next turn on.
    pub(super) fn limits(&self, settings: &Settings) -> Limits {
        let inbox = self.inbox.clone();
        settings.changeable(move |change| {
            // After a crash the change is lost, which is not an error of the test.
            inbox.send(Inbound::Limit(change));
            true
        })
    }

    /// Returns true until the partitions that this member was given are assigned.
    pub(super) fn is_assigning(&self) -> bool {
        self.poll.cluster.is_assigning() || self.poll.is_rebalancing()
    }

    /// Returns true while partitions come to this member, or leave it.
    pub(super) fn is_rebalancing(&self) -> bool {
        self.poll.is_rebalancing()
    }

    /// The time at which the next thing is due.
    pub(super) fn next_deadline(&self) -> Timestamp {
        self.poll.next_deadline()
    }

    /// The number of calls of async handlers that have not returned.
    pub(super) fn running(&self) -> usize {
        self.poll.pools.iter().map(WorkerPool::running).sum()
    }

    pub(super) fn buffered(&self) -> usize {
        self.poll.core.load().0
    }

    pub(super) fn completed(&self) -> u64 {
        self.poll.core.counters().completed
    }

    /// Keeps the ends of attempts from the journal and the observer from now on.
    pub(super) fn die(&self) {
        self.scribe.dead.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestEngine;
    use crate::{Causal, ClientConfig, CommitMode, Keyway, Outcome, Output, Record, StopReason};

    const SECOND: std::time::Duration = std::time::Duration::from_secs(1);

    /// Fails if a transaction is made in spite of the refusal: outputs are then written without their causes, and their records are
    /// committed.
    #[test]
    fn where_nothing_may_be_sent_a_transaction_writes_nothing() {
        let wish = || {
            Keyway::builder(ClientConfig::new())
                .group("g")
                .topics(["t"])
                .commit_mode(CommitMode::Transactional(SECOND))
                .handler(|record: &Record| match record.key() {
                    Some(_) => Outcome::Send(vec![Output::to("out").value("x")]),
                    None => Outcome::Done,
                })
        };
        let mut engine = TestEngine::new(wish()).expect("a configuration that is right");
        engine.feed("t", 0, "k", "").advance(2 * SECOND);
        assert_eq!(engine.outputs().len(), 1);
        // The causes that the group had seen until then are not known, so none can be named.
        let causal = wish().causal(Causal::default());
        engine.restart_as(causal).expect("right");
        engine.feed("t", 0, "k", "").advance(20 * SECOND);
        let ended = engine.ended();
        assert!(
            matches!(ended, Some(Err(StopReason::SendingRefused(_)))),
            "{ended:?}"
        );
        assert_eq!(engine.outputs().len(), 1, "{:?}", engine.outputs());
        let committed = engine.committed("t", 0).map(|commit| commit.offset);
        assert_eq!(committed, Some(1), "the record runs again");
    }
}
