//! Client shutdown: leave the group, wait until nothing uses the client, then destroy it.
//!
//! ```text
//!   Source left or dropped --> closer thread: leave --> calls and records gone? --> destroy
//!                                               |                 | timed out
//!   Source::leave waits, up to its deadline <---'                 v
//!                                                           leaked and logged
//! ```
//! Only the closer thread calls librdkafka once the close has begun, and every wait for it is bounded. librdkafka (2.16.0) waits for
//! its own thread without a timeout, and that drops a request unanswered if the close ends first
//! (`rd_kafka_cgrp_op_serve`). It can also take long to destroy a client while a broker is unreachable.

use std::mem;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::TopicPartition;
use super::errors::ClientError;
use super::group::SharedClient;
use super::native::{Batch, CallbackEvent, Protocol};
use super::rebalance::Rebalance;
use super::scope::ClientScope;
use crate::base::runbook;

/// Whether a static member (`group.instance.id`) keeps its membership or leaves when it stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StaticMember {
    /// Stays in the group, and gets its partitions back if it returns within the session timeout.
    Stays,
    /// Leaves the group. With `group.protocol=consumer` librdkafka can't do that for a static member, which stays until its
    /// session ends.
    Leaves,
}

/// The outcome of leaving the group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LeaveOutcome {
    /// All partitions were released. The coordinator was notified, if reachable.
    Left,
    /// The deadline passed; a background thread continues to leave the group.
    Unfinished,
    /// A fatal error, after which librdkafka does not leave.
    Fatal(ClientError),
}

/// The state of a native client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum CloseState {
    /// The client is in use.
    #[default]
    Open,
    /// The source was dropped. Records or calls still use the client, or librdkafka has not finished.
    Closing,
    /// The client was destroyed.
    Closed,
    /// Never destroyed, because records were in use for too long.
    Leaked,
}

/// The state of a client, and the threads that wait for it to change.
#[derive(Debug, Default)]
pub(super) struct Closing {
    state: Mutex<CloseState>,
    changed: Condvar,
}

impl Closing {
    fn set(&self, state: CloseState) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
        self.changed.notify_all();
    }
}

/// Lets tests observe a native client's shutdown.
#[cfg(test)]
#[derive(Clone, Debug)]
pub(crate) struct CloseWatch(Arc<Closing>);

#[cfg(test)]
impl CloseWatch {
    pub(super) fn new(closing: Arc<Closing>) -> Self {
        Self(closing)
    }

    /// Returns the current state.
    pub(crate) fn state(&self) -> CloseState {
        *self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits at most `timeout` until the client is destroyed or leaked, and returns the state.
    pub(crate) fn wait(&self, timeout: Duration) -> CloseState {
        let state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        let is_pending =
            |state: &mut CloseState| matches!(state, CloseState::Open | CloseState::Closing);
        *self
            .0
            .changed
            .wait_timeout_while(state, timeout, is_pending)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}

/// How long a static member tries to leave the group before it closes.
pub(super) const UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for a member without partitions. It is below the member's own wait of 5 s, so that the close can follow.
const SPARE_UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The max wait for the close, which is librdkafka's max `session.timeout.ms`. Without a coordinator, a pending commit delays the close
/// by a session timeout. Destroying the client meanwhile takes just as long, and librdkafka's (2.16.0) main thread spins all that time.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The poll timeout while leaving the group.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// How often the closer thread checks whether the client is still in use.
const IN_USE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Leaves the group. No other thread may poll the client meanwhile.
fn leave(
    shared: &SharedClient,
    rebalance: &mut Rebalance,
    static_member: StaticMember,
) -> LeaveOutcome {
    let client = shared.client();
    let mut poller = LeavePoller::new(shared, rebalance);
    poller.rebalance.respond_empty(shared, false);

    let timeout = unsubscribe_timeout(shared, static_member);
    if let Some(timeout) = timeout.filter(|_| client.unsubscribe().is_ok()) {
        // The member id is empty once the `LeaveGroup` request is in flight. During a rebalance librdkafka postpones that.
        let deadline = Instant::now() + timeout;
        let has_left = || client.membership().is_none_or(|(id, _)| id.is_empty());
        while !has_left() && Instant::now() < deadline {
            poller.poll(false);
        }
    }
    if let Some(failure) = client.fatal() {
        return LeaveOutcome::Fatal(ClientError::of(failure));
    }
    if let Err(failure) = client.begin_close() {
        return LeaveOutcome::Fatal(ClientError::of(failure));
    }
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    while !client.is_closed() {
        if Instant::now() >= deadline {
            return LeaveOutcome::Unfinished;
        }
        poller.poll(true);
    }
    LeaveOutcome::Left
}

/// Returns how long to wait for an unsubscribe, if closing the consumer would not leave the group.
///
/// That is so for a static member. And under the cooperative protocol, librdkafka (2.16.0) leaves when its revoke is done, which a
/// member without partitions never has. The next rebalance would wait for its session to expire.
fn unsubscribe_timeout(shared: &SharedClient, static_member: StaticMember) -> Option<Duration> {
    let client = shared.client();
    if shared.has_consumer_protocol() || client.is_closed() {
        return None;
    }
    if static_member == StaticMember::Leaves {
        return Some(UNSUBSCRIBE_TIMEOUT);
    }
    let is_spare =
        !client.is_static && client.protocol() == Protocol::Cooperative && !client.has_partitions();
    is_spare.then_some(SPARE_UNSUBSCRIBE_TIMEOUT)
}

/// Polls the consumer queue while leaving: drops records, and completes rebalances without accepting partitions.
struct LeavePoller<'s> {
    shared: &'s SharedClient,
    rebalance: &'s mut Rebalance,
    batch: Batch,
}

impl<'s> LeavePoller<'s> {
    fn new(shared: &'s SharedClient, rebalance: &'s mut Rebalance) -> Self {
        Self {
            shared,
            rebalance,
            batch: Batch::default(),
        }
    }

    fn poll(&mut self, closing: bool) {
        for callback in self.receive() {
            self.record(callback);
            self.rebalance.respond_empty(self.shared, closing);
        }
    }

    fn receive(&mut self) -> Vec<CallbackEvent> {
        const BATCH: usize = 1_000;
        let (mut records, mut failures) = (Vec::new(), Vec::new());
        self.shared.client().receive(
            &mut self.batch,
            BATCH,
            POLL_TIMEOUT,
            &mut records,
            &mut failures,
        );
        self.shared.client().take_events()
    }

    fn record(&mut self, callback: CallbackEvent) {
        match callback {
            CallbackEvent::Assign { protocol, .. } => self.rebalance.assign_announced(protocol),
            CallbackEvent::Revoke {
                partitions,
                protocol,
                ..
            } => {
                let partitions = partitions
                    .into_iter()
                    .map(|(topic, partition)| TopicPartition::new(topic, partition))
                    .collect();
                self.rebalance.revoke_announced(protocol, partitions);
            }
            CallbackEvent::Error { .. }
            | CallbackEvent::Statistics(_)
            | CallbackEvent::TokenRefresh => {}
        }
    }
}

/// A leave that waits for the calls that a stop has abandoned.
pub(crate) struct DeferredLeave {
    /// Returns true once they have ended.
    pub(crate) is_due: Box<dyn FnMut() -> bool + Send>,
    pub(crate) timeout: Duration,
}

impl DeferredLeave {
    /// Keeps the member's partitions until the leave is due, or they are lost.
    ///
    /// A rebalance gets no response meanwhile, so the group waits. librdkafka (2.16.0) goes on sending heartbeats under every
    /// protocol, but would leave without a poll for `max.poll.interval.ms`. It sends nothing when the process exits.
    fn wait(mut self, shared: &SharedClient, rebalance: &mut Rebalance) {
        let mut poller = LeavePoller::new(shared, rebalance);
        let (deadline, mut is_lost) = (Instant::now() + self.timeout, false);
        while !is_lost && Instant::now() < deadline && !(self.is_due)() {
            for callback in poller.receive() {
                is_lost |= matches!(callback, CallbackEvent::Revoke { lost: true, .. });
                poller.record(callback);
            }
        }
    }
}

/// How a dropped source leaves its group.
#[derive(Default)]
pub(super) enum LeaveMode {
    /// Notifies the coordinator, and reports the outcome if someone waits for it.
    Leave(StaticMember, Option<Sender<LeaveOutcome>>),
    /// Notifies the coordinator later.
    Deferred(DeferredLeave),
    /// Sends nothing, like a crashed process. The group notices after the session timeout.
    #[default]
    None,
}

/// Starts the closer thread for a dropped source.
pub(super) fn start(
    shared: Arc<SharedClient>,
    rebalance: Rebalance,
    timeout: Duration,
    leave_mode: LeaveMode,
) {
    shared.closing().set(CloseState::Closing);
    shared.begin_leave();
    shared.client().stop_rebootstrap();
    let kept = Arc::clone(&shared);
    // The application may keep records and calls for as long as it likes, so the engine's end does not wait for them.
    let watched = Arc::clone(&shared);
    let is_deferred = matches!(leave_mode, LeaveMode::Deferred(_));
    let is_blocked = move || is_deferred || watched.client().live() > 0;
    let body = move || close(shared, rebalance, timeout, leave_mode);
    let closer = thread::Builder::new()
        .name("keyway-close".to_owned())
        .spawn(ClientScope::current().track(is_blocked, body));
    if let Err(error) = closer {
        leak(
            kept,
            &format!("could not start a thread to close the client: {error}"),
        );
    }
}

fn close(
    shared: Arc<SharedClient>,
    mut rebalance: Rebalance,
    timeout: Duration,
    leave_mode: LeaveMode,
) {
    // Waits for a group call of another thread that began before the leave.
    drop(shared.lock());
    match leave_mode {
        LeaveMode::Leave(static_member, waiter) => {
            let outcome = leave(&shared, &mut rebalance, static_member);
            // The waiter may have timed out.
            let _ = waiter.map(|waiter| waiter.send(outcome));
        }
        LeaveMode::Deferred(deferred) => {
            deferred.wait(&shared, &mut rebalance);
            let outcome = leave(&shared, &mut rebalance, StaticMember::Stays);
            tracing::debug!(?outcome, "the deferred leave has ended");
        }
        LeaveMode::None => {}
    }
    let client = shared.client();
    client.reject_calls();
    let deadline = Instant::now() + timeout;
    while !client.is_unused() {
        if Instant::now() >= deadline {
            let live = client.live();
            leak(
                shared,
                &format!(
                    "{live} records are still in use {timeout:?} after the consumer was closed. Drop records when their handler ends"
                ),
            );
            return;
        }
        thread::sleep(IN_USE_POLL_INTERVAL);
    }
    shared.clear_in_doubt_commits();
    client.destroy();
    shared.closing().set(CloseState::Closed);
}

/// Leaks the client, since records still point into its memory.
fn leak(shared: Arc<SharedClient>, reason: &str) {
    tracing::error!(
        group = shared.group_id(),
        reason,
        runbook = runbook::CLIENT_ERRORS,
        "leaked a Kafka client: its memory stays in use until the process exits"
    );
    shared.client().reject_calls();
    shared.closing().set(CloseState::Leaked);
    mem::forget(shared);
}
