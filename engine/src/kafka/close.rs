//! The end of a client: leave the group, wait until nothing uses the client, destroy it.
//!
//! ```text
//!   Source::leave (bounded, on the member's thread)
//!        |
//!   Source dropped --> closer thread: leave, if not done --> calls and records gone? --> destroy
//!                                                              | not within the bound
//!                                                              v
//!                                                      given up: leaked and logged
//! ```
//! Nobody waits for the closer thread, since librdkafka can take long to destroy a client while a broker is away.

use std::mem;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::TopicPartition;
use super::errors::ClientError;
use super::group::SharedClient;
use super::native::{Batch, Stashed};
use super::rebalance::Rebalance;
use crate::runbook;

/// The choice of a static member (`group.instance.id`) that stops: keep its place in the group, or leave.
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
    /// All partitions were given back. The coordinator was told, if it could be reached.
    Left,
    /// The deadline came first. Another thread goes on.
    Unfinished,
    /// A fatal error, after which librdkafka does not leave.
    Fatal(ClientError),
}

/// The state of a native client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum CloseState {
    /// In use.
    #[default]
    Open,
    /// The source is dropped. Records or calls still use the client, or librdkafka has not finished.
    Closing,
    /// Destroyed.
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

/// Watches the end of a native client in tests.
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
        let going =
            |state: &mut CloseState| matches!(state, CloseState::Open | CloseState::Closing);
        *self
            .0
            .changed
            .wait_timeout_while(state, timeout, going)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}

/// The time for which the closer thread tries to leave the group if the source has not finished that.
const LEAVE_BOUND: Duration = Duration::from_secs(10);
/// The time to wait for the consumer queue between two checks while leaving.
const SERVE: Duration = Duration::from_millis(20);
/// The time between two checks of the closer thread whether the client is still in use.
const LOOK: Duration = Duration::from_millis(10);

/// Leaves the group. No other thread may poll the client meanwhile.
pub(super) fn leave(
    shared: &SharedClient,
    rebalance: &mut Rebalance,
    deadline: Instant,
    statics: StaticMember,
) -> LeaveOutcome {
    let client = shared.client();
    shared.begin_departure();
    let mut server = Server {
        shared,
        rebalance,
        batch: Batch::default(),
    };
    server.rebalance.answer_with_nothing(shared, false);

    let leaves = statics == StaticMember::Leaves && !shared.has_consumer_protocol();
    if leaves && !client.left() && client.unsubscribe().is_ok() {
        // A static member that closes its consumer stays in the group; one that unsubscribes leaves. Its member id is empty
        // once the request to leave is on its way.
        let gone = || client.membership().is_none_or(|(id, _)| id.is_empty());
        while !gone() && Instant::now() < deadline {
            server.serve(false);
        }
    }
    // The closer thread may come here after an unfinished `leave`. librdkafka accepts only the first call to close.
    if let Some(failure) = client.fatal() {
        return LeaveOutcome::Fatal(ClientError::of(failure));
    }
    if !shared.begin_closing() {
        server.rebalance.answer_with_nothing(shared, true);
    } else if let Err(failure) = client.begin_close() {
        return LeaveOutcome::Fatal(ClientError::of(failure));
    }
    while !client.left() {
        if Instant::now() >= deadline {
            return LeaveOutcome::Unfinished;
        }
        server.serve(true);
    }
    LeaveOutcome::Left
}

/// Serves the consumer queue while leaving: drops the records, and answers rebalances without taking partitions.
struct Server<'s> {
    shared: &'s SharedClient,
    rebalance: &'s mut Rebalance,
    batch: Batch,
}

impl Server<'_> {
    fn serve(&mut self, closing: bool) {
        const BATCH: usize = 1_000;
        let (mut records, mut failures) = (Vec::new(), Vec::new());
        self.shared
            .client()
            .receive(&mut self.batch, BATCH, SERVE, &mut records, &mut failures);
        for stashed in self.shared.client().stashed() {
            match stashed {
                Stashed::Assign { protocol, .. } => self.rebalance.assign_announced(protocol),
                Stashed::Revoke {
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
                Stashed::Error { .. } | Stashed::Statistics(_) | Stashed::TokenRefresh => {}
            }
            self.rebalance.answer_with_nothing(self.shared, closing);
        }
    }
}

/// The way in which a dropped source leaves its group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Farewell {
    /// Tells the coordinator.
    #[default]
    Leave,
    /// Tells nobody, like a crashed process. The group notices after the session timeout.
    None,
}

/// Starts the closer thread for a dropped source.
pub(super) fn start(
    shared: Arc<SharedClient>,
    rebalance: Rebalance,
    bound: Duration,
    farewell: Farewell,
) {
    shared.closing().set(CloseState::Closing);
    shared.begin_departure();
    let kept = Arc::clone(&shared);
    let closer = thread::Builder::new()
        .name("keyway-close".to_owned())
        .spawn(move || close(shared, rebalance, bound, farewell));
    if let Err(error) = closer {
        give_up(
            kept,
            &format!("could not start a thread to close it: {error}"),
        );
    }
}

fn close(shared: Arc<SharedClient>, mut rebalance: Rebalance, bound: Duration, farewell: Farewell) {
    match farewell {
        Farewell::Leave => {
            leave(
                &shared,
                &mut rebalance,
                Instant::now() + LEAVE_BOUND,
                StaticMember::Stays,
            );
        }
        Farewell::None => shared.begin_departure(),
    }
    let client = shared.client();
    client.refuse_calls();
    let deadline = Instant::now() + bound;
    while !client.quiet() {
        if Instant::now() >= deadline {
            let live = client.live();
            give_up(
                shared,
                &format!(
                    "{live} records are still in use {bound:?} after the consumer was closed. Drop records when their handler ends"
                ),
            );
            return;
        }
        thread::sleep(LOOK);
    }
    shared.forget_unanswered();
    client.destroy();
    shared.closing().set(CloseState::Closed);
}

/// Leaks the client, since records still point into its memory.
fn give_up(shared: Arc<SharedClient>, reason: &str) {
    tracing::error!(
        group = shared.group_id(),
        reason,
        runbook = runbook::CLIENT_ERRORS,
        "a Kafka client is not freed: its memory stays in use until the process ends"
    );
    shared.client().refuse_calls();
    shared.closing().set(CloseState::Leaked);
    mem::forget(shared);
}
