//! An admin client that never joins its consumer group. It reads committed offsets, and can replace those of a stopped
//! group.

mod coordinator;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

pub(crate) use self::coordinator::Coordinator;
use super::TopicPartition;
use super::close::{self, LeaveMode};
use super::config::{Prefetch, check_brokers, prepare};
use super::errors::{ALL_BROKERS_DOWN, ClientError, DeniedWhat};
use super::group::{
    CommitOffset, Committed, GroupClient, LogRange, PerPartition, SharedClient, list_with,
};
use super::native::{Batch, CallbackEvent, Client, Description, Failure, OffsetSpec, Rights};
use super::producer::Producer;
use super::rebalance::Rebalance;
use super::{ConfigError, ErrorCode, ResponseTotals};

/// Member properties that the admin client must not have.
///
/// Most of these properties would make the client a member, or send its commits with a member's identity, which the
/// coordinator rejects. Statistics would pile up in a queue that is never read.
const MEMBER_PROPERTIES: &[&str] = &[
    "group.instance.id",
    "group.protocol",
    "group.protocol.type",
    "group.remote.assignor",
    // Without `group.protocol`, a short poll interval would contradict the default session timeout.
    "heartbeat.interval.ms",
    "max.poll.interval.ms",
    "partition.assignment.strategy",
    "session.timeout.ms",
    "statistics.interval.ms",
];

/// An admin client for a consumer group that it does not join.
pub(crate) struct AdminClient {
    shared: Arc<SharedClient>,
    group: GroupClient,
    /// The configuration of a client that reads only committed records and offsets.
    config: ClientConfig,
    request_token: Option<TokenRequester>,
    errors: Mutex<AsyncErrors>,
    coordinator: Coordinator,
    /// The brokers to ask about other groups. Looking them up lists all topics, which is too costly for each group.
    known_brokers: Mutex<Option<Vec<i32>>>,
}

/// Requests a token from the application's provider, without waiting for it.
pub(crate) type TokenRequester = Arc<dyn Fn(GroupClient) + Send + Sync>;

/// Asynchronous client errors, which belong to no request.
#[derive(Default)]
struct AsyncErrors {
    /// The latest error, such as a refused connection.
    latest: Option<String>,
    /// The latest authentication or group authorization error, and when it first occurred.
    auth_error: Option<(ClientError, Instant)>,
}

impl fmt::Debug for AdminClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminClient")
            .field("group", &self.shared.group_id())
            .finish_non_exhaustive()
    }
}

impl AdminClient {
    /// Creates the client, without contacting a broker.
    ///
    /// With `stable`, [`committed`](Self::committed) waits for open transactions that hold offsets of the group.
    /// Otherwise it returns the offsets committed before those transactions.
    pub(crate) fn open(
        config: &ClientConfig,
        stable: bool,
    ) -> Result<Result<Self, ClientError>, ConfigError> {
        Self::with_tokens(config, stable, None)
    }

    /// Creates the client for brokers that need OAUTHBEARER tokens. Tokens are requested during
    /// [`poll_events`](Self::poll_events).
    pub(crate) fn with_tokens(
        config: &ClientConfig,
        stable: bool,
        request_token: Option<TokenRequester>,
    ) -> Result<Result<Self, ClientError>, ConfigError> {
        let mut config = prepare(config, Prefetch::default())?.client;
        check_brokers(&mut config)?;
        for property in MEMBER_PROPERTIES {
            config.remove(property);
        }
        Ok(Self::with(config, stable, request_token))
    }

    fn with(
        config: ClientConfig,
        stable: bool,
        request_token: Option<TokenRequester>,
    ) -> Result<Self, ClientError> {
        let mut effective = config.clone();
        if !stable {
            // librdkafka derives require-stable from this property alone.
            effective.set("isolation.level", "read_uncommitted");
        }
        // At a lower level librdkafka does not log why a broker closed a connection. The application's own filter
        // decides what is emitted.
        if (effective.log_level as i32) < RDKafkaLogLevel::Info as i32 {
            effective.set_log_level(RDKafkaLogLevel::Info);
        }
        let group_id = effective.get("group.id").unwrap_or_default().to_owned();
        let client = Client::open(&effective, request_token.is_some(), Duration::ZERO)
            .map_err(ClientError::of)?;
        let shared = SharedClient::new(client, group_id, false);
        let group = GroupClient::new(Arc::clone(&shared));
        Ok(Self {
            shared,
            group,
            config,
            request_token,
            errors: Mutex::default(),
            coordinator: Coordinator::default(),
            known_brokers: Mutex::default(),
        })
    }

    /// Creates another client, for reading records.
    ///
    /// librdkafka has one isolation level for both offsets and records. A client that does not wait for open
    /// transactions would also read uncommitted and aborted records.
    pub(crate) fn reader(&self) -> Result<Self, ClientError> {
        Self::with(self.config.clone(), true, self.request_token.clone())
    }

    /// Creates another client, which fetches offsets without waiting for open transactions.
    pub(crate) fn without_transaction_wait(&self) -> Result<Self, ClientError> {
        Self::with(self.config.clone(), false, self.request_token.clone())
    }

    /// Returns the properties, for creating a producer.
    pub(crate) fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Returns the names of the cluster's consumer groups.
    pub(crate) fn group_names(&self, timeout: Duration) -> Result<Vec<String>, ClientError> {
        self.client().group_names(timeout).map_err(ClientError::of)
    }

    /// Returns the group's name.
    pub(crate) fn group_id(&self) -> &str {
        self.shared.group_id()
    }

    pub(super) fn client(&self) -> &Client {
        self.shared.client()
    }

    /// Lets this client find brokers with a request for the first of a member's topics, and not for all of the cluster's.
    pub(crate) fn avoid_full_listings(&self, topics: &[Arc<str>]) {
        if let Some(topic) = topics.first() {
            self.client().set_own_topic(topic);
        }
    }

    /// Shares the cached coordinator with other clients of the group, so that only the first has to query every broker.
    pub(crate) fn share_coordinator(&mut self, coordinator: &Coordinator) {
        self.coordinator = coordinator.clone();
    }

    pub(crate) fn broker_ids(&self, timeout: Duration) -> Result<Vec<i32>, ClientError> {
        self.client().broker_ids(timeout).map_err(ClientError::of)
    }

    pub(crate) fn response_totals(&self) -> ResponseTotals {
        self.client().response_totals()
    }

    /// Returns all partitions of all topics.
    pub(crate) fn partitions(&self, timeout: Duration) -> Result<Vec<TopicPartition>, ClientError> {
        self.group.partitions(timeout)
    }

    /// Returns a handle for group queries, valid until this client is dropped.
    pub(crate) fn group(&self) -> GroupClient {
        self.group.clone()
    }

    /// Fetches the group's state from the coordinator.
    pub(crate) fn describe(&self, timeout: Duration) -> Result<Description, ClientError> {
        self.coordinator
            .describe(self.client(), self.group_id(), false, timeout)
    }

    /// Fetches the topics in which the group has committed offsets; `None` if the brokers can't tell.
    pub(crate) fn committed_topics(
        &self,
        timeout: Duration,
    ) -> Result<Option<BTreeSet<String>>, ClientError> {
        let commits = self
            .coordinator
            .all_committed(self.client(), self.group_id(), timeout)?;
        Ok(commits.map(|commits| commits.iter().map(|(it, _)| it.topic.to_string()).collect()))
    }

    /// Fetches the state and the committed offsets of any group, without waiting for open transactions.
    pub(crate) fn other_group(
        &self,
        group: &str,
        timeout: Duration,
    ) -> Result<(Description, PerPartition<Committed>), ClientError> {
        let start = Instant::now();
        let remaining = || timeout.saturating_sub(start.elapsed());
        let known = || {
            self.known_brokers
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let brokers = known().clone();
        let brokers = brokers.map_or_else(|| self.broker_ids(timeout), Ok)?;
        *known() = Some(brokers.clone());
        let coordinator = Coordinator::among(brokers);
        let described = coordinator.describe(self.client(), group, false, remaining());
        // The coordinator may be a new broker.
        let described = described.inspect_err(|_| *known() = None)?;
        let commits = coordinator.all_committed(self.client(), group, remaining())?;
        Ok((described, commits.unwrap_or_default()))
    }

    /// Fetches this client's authorized operations on the group from the coordinator.
    pub(crate) fn group_acls(&self, timeout: Duration) -> Result<Rights, ClientError> {
        self.coordinator
            .describe(self.client(), self.group_id(), true, timeout)
            .map(|description| description.rights)
    }

    /// Creates another client, which learns the API versions of the brokers that it connects to.
    #[cfg(any(test, feature = "serde"))]
    pub(crate) fn tracking_api_versions(&self) -> Result<Self, ClientError> {
        let mut config = self.config.clone();
        super::log::api_versions::enable(&mut config);
        Self::with(config, false, self.request_token.clone())
    }

    /// See [`Client::supports_fencing`].
    #[cfg(any(test, feature = "serde"))]
    pub(crate) fn supports_fencing(&self) -> Option<bool> {
        self.client().supports_fencing()
    }

    /// Returns this client's authorized operations on a topic, or `None` if the topic does not exist.
    pub(crate) fn topic_rights(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<Rights>, ClientError> {
        self.client()
            .topic_rights(topic, timeout)
            .map_err(ClientError::of)
    }

    /// Returns a topic's configs; none if this client is not authorized to describe it.
    pub(crate) fn topic_settings(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<HashMap<String, String>, ClientError> {
        // The mock broker never responds to this request.
        if self.group.is_mock_cluster() {
            return Ok(HashMap::new());
        }
        self.group.topic_settings(topic, timeout)
    }

    /// Creates a topic. Returns false if it exists.
    pub(crate) fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<bool, ClientError> {
        self.client()
            .create_topic(name, partitions, settings, timeout)
            .map_err(ClientError::of)
    }

    /// Like [`GroupClient::committed`]. An open transaction on one partition delays the whole response.
    pub(crate) fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<Committed>, ClientError> {
        self.group.committed(partitions, timeout)
    }

    /// Returns each partition's log start and end offsets, including records of open transactions.
    pub(crate) fn log_ranges(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<LogRange>, ClientError> {
        self.group.log_range(partitions, timeout)
    }

    /// Like [`log_ranges`](Self::log_ranges), but a partition without a leader fails alone, and at once.
    pub(crate) fn available_log_ranges(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<LogRange>, ClientError> {
        let available = self.group.with_leaders(partitions, timeout)?;
        let mut logs = HashMap::<_, _>::from_iter(self.log_ranges(&available, timeout)?);
        let no_leader = || {
            ClientError::of(Failure::of_code(
                Rd::RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE as i32,
            ))
        };
        let mut log_of = |partition| logs.remove(partition).unwrap_or_else(|| Err(no_leader()));
        Ok(partitions
            .iter()
            .map(|it| (it.clone(), log_of(it)))
            .collect())
    }

    /// Returns each partition's log end offset, including records of open transactions, and its leader epoch.
    pub(crate) fn log_ends(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<(i64, Option<i32>)>, ClientError> {
        self.group
            .log_positions(partitions, OffsetSpec::Latest, timeout)
    }

    /// Commits as a non-member: without a member id, and with generation -1.
    ///
    /// The result is librdkafka's for the whole request. It may be the error of a single partition (see
    /// `group/commits.rs`), so read the offsets back to learn what was stored. `None` means that the request timed out.
    pub(crate) fn commit(
        &self,
        offsets: &[CommitOffset<'_>],
        timeout: Duration,
    ) -> Result<Option<Result<(), ErrorCode>>, ClientError> {
        let list = list_with(offsets).map_err(ClientError::of)?;
        let submitted = self
            .client()
            .submit_commit(&list)
            .map_err(ClientError::of)?;
        let Some(reply) = submitted.wait(timeout) else {
            return Ok(None);
        };
        let first_error = reply
            .partitions
            .iter()
            .map(|&(_, _, code)| code)
            .find(|&code| code != 0)
            .unwrap_or(reply.code);
        Ok(Some(match first_error {
            0 => Ok(()),
            code => Err(ErrorCode::of(code)),
        }))
    }

    /// Polls the client for errors and token requests. Call this repeatedly while waiting for a response, which may
    /// need a token. Don't call it while reading records: they would be lost.
    pub(crate) fn poll_events(&self) {
        let (mut records, mut failures) = (Vec::new(), Vec::new());
        self.client().receive(
            &mut Batch::default(),
            1,
            Duration::ZERO,
            &mut records,
            &mut failures,
        );
        // Partition errors are left over from an earlier read.
        let client_errors = failures.into_iter().filter(|failed| failed.topic.is_none());
        for failed in client_errors {
            self.record_error(failed.failure);
        }
        self.handle_callbacks();
    }

    /// Handles the events that callbacks queued during a poll.
    pub(super) fn handle_callbacks(&self) {
        for callback in self.client().take_events() {
            match callback {
                CallbackEvent::Error { code, text } => self.record_error(Failure { code, text }),
                CallbackEvent::TokenRefresh => {
                    if let Some(request) = &self.request_token {
                        request(self.group());
                    }
                }
                CallbackEvent::Assign { .. }
                | CallbackEvent::Revoke { .. }
                | CallbackEvent::Statistics(_) => {}
            }
        }
    }

    pub(super) fn record_error(&self, failure: Failure) {
        // Skip the generic "all brokers down" error, since the other errors give the reason.
        if failure.code == ALL_BROKERS_DOWN {
            return;
        }
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        errors.latest = Some(failure.text.clone());
        let error = ClientError::of(failure);
        if error.is_group_denied() || error.is_authentication_error() {
            let since = match &errors.auth_error {
                Some((before, since)) if before.code() == error.code() => *since,
                _ => Instant::now(),
            };
            errors.auth_error = Some((error, since));
        }
    }

    /// Returns the latest asynchronous error, such as a refused connection, which explains why requests time out.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.poll_events();
        let disconnected = self.client().take_disconnected();
        let errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let explained = |reason: String| {
            let protocol = self.config.get("security.protocol");
            format!(
                "{reason}{}",
                disconnect_hint(&reason, protocol.unwrap_or_default())
            )
        };
        errors.latest.clone().or(disconnected.map(explained))
    }

    /// Returns the error that prevents any response, and when it first occurred: an authentication error or, with
    /// `include_group`, a group authorization error. librdkafka keeps retrying, and reports such an error only once.
    pub(crate) fn auth_error(&self, include_group: bool) -> Option<(ClientError, Instant)> {
        let errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let auth_error = errors.auth_error.as_ref();
        let is_relevant =
            |auth_error: &&(ClientError, Instant)| include_group || !auth_error.0.is_group_denied();
        auth_error.filter(is_relevant).cloned()
    }

    /// Clears the auth error, since a response arrived after all.
    pub(crate) fn clear_auth_error(&self) {
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        errors.auth_error = None;
    }
}

/// Returns a hint at why a broker closed a connection immediately, or an empty string. librdkafka (2.16.0) has such
/// hints too, but does not show them here.
fn disconnect_hint(reason: &str, protocol: &str) -> &'static str {
    const IMMEDIATE_MILLIS: u32 = 2_000;
    let after = reason
        .rsplit_once("(after ")
        .and_then(|(_, after)| after.split_once("ms in state "));
    let Some((millis, state)) = after else {
        return "";
    };
    let is_immediate = millis
        .parse()
        .is_ok_and(|millis: u32| millis < IMMEDIATE_MILLIS);
    let protocol = protocol.to_ascii_uppercase();
    let (has_tls, has_sasl) = (protocol.ends_with("SSL"), protocol.starts_with("SASL"));
    if state.starts_with("APIVERSION_QUERY") && !has_tls {
        ": the port may require TLS, see `security.protocol`"
    } else if state.starts_with("UP") && is_immediate && !has_sasl {
        ": the port may require SASL authentication, see `security.protocol` and `sasl.mechanism`"
    } else {
        ""
    }
}

impl ClientError {
    /// Returns true for a group authorization error.
    pub(crate) fn is_group_denied(&self) -> bool {
        self.denied_what() == Some(&DeniedWhat::Group)
    }

    /// Returns true if a broker rejects the client's credentials.
    fn is_authentication_error(&self) -> bool {
        self.denied_what() == Some(&DeniedWhat::Authentication)
    }
}

impl Producer {
    /// Queries which of these topics this client is authorized to write to. Missing topics are omitted.
    ///
    /// # Errors
    /// When the request times out.
    pub(crate) fn write_permissions(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<(String, bool)>, ClientError> {
        self.native
            .write_permissions(topics, timeout)
            .map_err(ClientError::of)
    }
}

impl Drop for AdminClient {
    /// Destroys the client on another thread, since that may take long while a broker is unreachable.
    fn drop(&mut self) {
        close::start(
            Arc::clone(&self.shared),
            Rebalance::default(),
            Duration::ZERO,
            LeaveMode::None,
        );
    }
}
