//! The native client with its group lock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::NotSent;
use super::request_limit::RequestLimit;
use crate::kafka::close::Closing;
use crate::kafka::native::{Call, Client, PendingCommit};
use crate::kafka::{ClientError, TopicPartition};

/// The native client that a source, its group clients and its closer share.
pub(in crate::kafka) struct SharedClient {
    client: Client,
    group_id: String,
    has_consumer_protocol: bool,
    closing: Arc<Closing>,
    group_lock: Mutex<()>,
    is_leaving: AtomicBool,
    pub(super) in_doubt: InDoubtCommits,
    pub(super) request_limit: RequestLimit,
}

impl SharedClient {
    pub(in crate::kafka) fn new(
        client: Client,
        group_id: String,
        has_consumer_protocol: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            client,
            group_id,
            has_consumer_protocol,
            closing: Arc::default(),
            group_lock: Mutex::default(),
            is_leaving: AtomicBool::new(false),
            in_doubt: InDoubtCommits::default(),
            request_limit: RequestLimit::default(),
        })
    }

    pub(in crate::kafka) fn client(&self) -> &Client {
        &self.client
    }

    pub(in crate::kafka) fn group_id(&self) -> &str {
        &self.group_id
    }

    /// Returns true with `group.protocol=consumer`, where librdkafka has no way for a static member to leave.
    pub(in crate::kafka) fn has_consumer_protocol(&self) -> bool {
        self.has_consumer_protocol
    }

    pub(in crate::kafka) fn closing(&self) -> &Arc<Closing> {
        &self.closing
    }

    /// Takes the group lock, which guards commit submission and assignment changes.
    pub(in crate::kafka) fn lock(&self) -> MutexGuard<'_, ()> {
        self.group_lock
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Rejects all further group calls of other threads, since the client is leaving its group. It does not take the group
    /// lock, whose holder may be waiting for librdkafka.
    pub(in crate::kafka) fn begin_leave(&self) {
        self.is_leaving.store(true, Ordering::SeqCst);
    }

    /// Takes the group lock, unless the client is leaving its group.
    pub(super) fn lock_unless_leaving(&self) -> Option<MutexGuard<'_, ()>> {
        let is_leaving = || self.is_leaving.load(Ordering::SeqCst);
        let lock = (!is_leaving()).then(|| self.lock());
        lock.filter(|_| !is_leaving())
    }

    /// Begins a call on the native client, which keeps it from being destroyed until the call ends.
    pub(super) fn enter(&self) -> Result<(&Client, Call<'_>), ClientError> {
        Ok((
            &self.client,
            self.client.enter().ok_or(ClientError::Closed)?,
        ))
    }

    /// Runs `act` under the group lock if this client still has its assignment and `guard` returns true.
    pub(super) fn under_lock<T>(
        &self,
        guard: impl FnOnce() -> bool,
        act: impl FnOnce(&Client) -> Result<T, NotSent>,
    ) -> Result<T, NotSent> {
        let (client, _call) = self.enter().map_err(|_| NotSent::Closed)?;
        let _lock = self.lock_unless_leaving().ok_or(NotSent::Closed)?;
        // In this order: the member ends its assignments before it marks a join as handled.
        if client.joins().has_unhandled_generation() || !guard() {
            return Err(NotSent::Guard);
        }
        if client.assignment_lost() {
            return Err(NotSent::AssignmentLost);
        }
        act(client)
    }

    /// Drops the reply queues of timed-out commits, which must not outlive the client.
    pub(in crate::kafka) fn clear_in_doubt_commits(&self) {
        self.in_doubt.forget();
    }
}

/// Commits whose callers timed out before the response arrived.
///
/// librdkafka retries a commit for as long as it finds no coordinator. So each of these may still be stored, even after
/// later ones.
#[derive(Default)]
pub(super) struct InDoubtCommits(Mutex<Vec<InDoubtCommit>>);

struct InDoubtCommit {
    result: PendingCommit,
    partitions: Vec<TopicPartition>,
}

impl InDoubtCommits {
    pub(super) fn add(&self, result: PendingCommit, partitions: Vec<TopicPartition>) {
        self.lock().push(InDoubtCommit { result, partitions });
    }

    /// Returns true while a commit of a matching partition has no response. The caller must hold a client call, since
    /// this reads librdkafka's queues.
    pub(super) fn any_matching(&self, is_wanted: impl Fn(&TopicPartition) -> bool) -> bool {
        let mut in_doubt = self.lock();
        in_doubt.retain(|commit| commit.result.wait(Duration::ZERO).is_none());
        let mut partitions = in_doubt.iter().flat_map(|commit| &commit.partitions);
        partitions.any(is_wanted)
    }

    pub(super) fn forget(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, Vec<InDoubtCommit>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
