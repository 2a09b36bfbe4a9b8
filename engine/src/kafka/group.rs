//! Thread-safe access to the consumer group: commits and broker queries.
//!
//! A coordinator does not check who owns a partition. So whether this member may still commit is decided here, when the
//! request is passed to librdkafka. One lock makes that safe, and assignment changes take the same lock:
//!
//! ```text
//!   commit:    [ guard (epochs) - member and generation - not lost - submit    ]   wait for response
//!   assign:    [ assignment changes ]                                  (lock)      (no lock)
//! ```
//!
//! - `commits`: a commit, from the request to each partition's result; `commit_errors`: the errors that users see for
//!   it
//! - `request_limit`: how many offsets a coordinator accepts per request
//! - `queries`: committed offsets, log ranges and topics
//! - `shared`: the native client with the lock, and the commits that timed out and may still take effect

mod commit_errors;
mod commits;
mod queries;
mod request_limit;
mod shared;

use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

pub(super) use self::commits::list_with;
pub(crate) use self::commits::{CommitOffset, CommitResponse, PartitionResult};
pub(super) use self::queries::list_of;
pub(crate) use self::queries::{Committed, LogRange, PerPartition};
pub(crate) use self::request_limit::max_commit_lifetime;
pub(super) use self::shared::SharedClient;
use super::OauthToken;
use super::errors::ClientError;
use super::native::Client;

/// A source's handle for commits and queries from any thread. Cheap to clone.
///
/// It does not keep the native client alive: once the source is dropped, every call fails with [`ClientError::Closed`].
#[derive(Clone)]
pub(crate) struct GroupClient {
    current: Arc<RwLock<Arc<SharedClient>>>,
}

impl std::fmt::Debug for GroupClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupClient")
            .field("group", &self.shared().group_id())
            .finish_non_exhaustive()
    }
}

/// This client's member id and generation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Membership {
    pub(crate) id: String,
    /// The generation, or with the consumer protocol the member's epoch.
    pub(crate) generation: i32,
}

/// Why a request was not passed to librdkafka.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum NotSent {
    /// The assignment has changed since the commit was planned, or may have.
    Guard,
    /// This client is not in the group at the moment.
    NotAMember,
    /// The assignment is lost. [`SourceEvent::Lost`](super::SourceEvent::Lost) reports this, or will.
    AssignmentLost,
    /// The client is leaving its group, or closed.
    Closed,
    /// librdkafka rejected the request.
    Refused(ClientError),
}

impl GroupClient {
    pub(super) fn new(shared: Arc<SharedClient>) -> Self {
        let current = Arc::new(RwLock::new(shared));
        Self { current }
    }

    /// Returns the source's client. A request must use one from its beginning to its end.
    pub(super) fn shared(&self) -> Arc<SharedClient> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Makes this handle and its clones use another client.
    pub(super) fn switch_to(&self, shared: &Arc<SharedClient>) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(shared);
    }

    /// Checks that no broker seen so far is too old to fence transactions by group generation. Sends no request: by the time of
    /// an assignment the client has the coordinator's API versions.
    pub(crate) fn check_fencing(&self) -> Result<(), ClientError> {
        match self.shared().client().supports_fencing() {
            Some(false) => Err(ClientError::unsupported(
                "exactly-once needs Kafka 2.5 or later: a broker has no TxnOffsetCommit v3, so a member that lost its partitions could still commit their outputs. Upgrade all brokers, or run without exactly-once",
            )),
            Some(true) | None => Ok(()),
        }
    }

    /// See [`SharedClient::under_lock`].
    pub(super) fn under_lock<T>(
        &self,
        guard: impl FnOnce() -> bool,
        act: impl FnOnce(&Client) -> Result<T, NotSent>,
    ) -> Result<T, NotSent> {
        self.shared().under_lock(guard, act)
    }

    /// Returns the current membership; `None` while this client is not in the group.
    pub(crate) fn membership(&self) -> Option<Membership> {
        let shared = self.shared();
        let (client, _call) = shared.enter().ok()?;
        // A closing librdkafka may never respond.
        let _lock = shared.lock_unless_leaving()?;
        joined(client)
    }

    /// Extends a query's timeout by what the brokers' latest responses have taken.
    pub(crate) fn extend_timeout(&self, timeout: Duration) -> Duration {
        let totals = self.shared().client().response_totals();
        timeout + totals.timeout_extension(Instant::now())
    }

    /// Returns the cluster's id, once a broker has reported it.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        let shared = self.shared();
        let (client, _call) = shared.enter().ok()?;
        client.cluster_id()
    }

    /// Returns true if the cluster id identifies librdkafka's mock cluster.
    pub(crate) fn is_mock_cluster(&self) -> bool {
        self.cluster_id()
            .is_some_and(|id| id.starts_with("mockCluster"))
    }

    /// Sets the token that [`SourceEvent::TokenRefresh`](super::SourceEvent) requested.
    ///
    /// # Errors
    /// When the token is not valid for OAUTHBEARER. Call [`GroupClient::set_token_failure`] then.
    pub(crate) fn set_token(&self, token: &OauthToken) -> Result<(), ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        client
            .set_token(
                &token.value,
                &token.principal,
                token.lifetime_ms,
                &token.extensions,
            )
            .map_err(ClientError::of)
    }

    /// Reports to librdkafka that no token is available. It requests one again 10 s later.
    ///
    /// # Errors
    /// When the client is closed.
    pub(crate) fn set_token_failure(&self, reason: &str) -> Result<(), ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        client
            .set_token_failure(&reason.replace('\0', " "))
            .map_err(ClientError::of)
    }

    /// Counts the records that were received and not yet dropped.
    #[cfg(test)]
    pub(crate) fn live_records(&self) -> usize {
        self.shared().client().live()
    }
}

/// Returns the client's membership if it is in its group.
///
/// An empty id or a negative generation would commit as a non-member, which a coordinator may accept.
pub(super) fn joined(client: &Client) -> Option<Membership> {
    client
        .membership()
        .filter(|(id, generation)| !id.is_empty() && *generation >= 0)
        .map(|(id, generation)| Membership { id, generation })
}
