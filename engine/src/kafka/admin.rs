//! A client outside a consumer group. It reads the group's commits, and can replace those of a stopped group.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::TopicPartition;
use super::close::{self, Farewell};
use super::config::{Prefetch, check_brokers, prepare};
use super::errors::{ALL_BROKERS_DOWN, ClientError, DeniedWhat};
use super::group::{
    CommitOffset, Committed, GroupClient, LogRange, PerPartition, SharedClient, list_with,
};
use super::native::{Batch, Client, Description, Failure, OffsetSpec, Rights, Stashed};
use super::producer::Producer;
use super::rebalance::Rebalance;
use super::{ConfigError, ErrorCode};

/// Properties that this client must not have.
///
/// Most would make it a member, or send its commits with a member's identity, which the coordinator refuses. Statistics would
/// pile up in a queue that nobody reads.
const OF_MEMBERS: &[&str] = &[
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

const NOT_FOUND: i32 = Rd::RD_KAFKA_RESP_ERR_GROUP_ID_NOT_FOUND as i32;

/// A client outside a consumer group.
pub(crate) struct Outsider {
    shared: Arc<SharedClient>,
    group: GroupClient,
    /// The configuration of a client that reads only committed records and offsets.
    config: ClientConfig,
    ask_for_token: Option<TokenAsker>,
    heard: Mutex<Heard>,
}

/// Asks the application's provider for a token, without waiting for it.
pub(crate) type TokenAsker = Arc<dyn Fn(GroupClient) + Send + Sync>;

/// Errors that came without a question.
#[derive(Default)]
struct Heard {
    /// The latest error, such as a connection that was refused.
    trouble: Option<String>,
    /// The latest refusal of the client or of its access to the group, with the time at which it began.
    refusal: Option<(ClientError, Instant)>,
}

impl fmt::Debug for Outsider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outsider")
            .field("group", &self.shared.group_id())
            .finish_non_exhaustive()
    }
}

impl Outsider {
    /// Creates the client, without asking a broker.
    ///
    /// With `stable`, [`committed`](Self::committed) waits for open transactions with offsets of the group. Without it, it
    /// returns the offsets from before their end.
    pub(crate) fn open(
        config: &ClientConfig,
        stable: bool,
    ) -> Result<Result<Self, ClientError>, ConfigError> {
        Self::with_tokens(config, stable, None)
    }

    /// Creates the client for brokers that need OAUTHBEARER tokens. It asks for them while it [listens](Self::listen).
    pub(crate) fn with_tokens(
        config: &ClientConfig,
        stable: bool,
        ask_for_token: Option<TokenAsker>,
    ) -> Result<Result<Self, ClientError>, ConfigError> {
        let mut config = prepare(config, Prefetch::default())?.client;
        check_brokers(&mut config)?;
        for property in OF_MEMBERS {
            config.remove(property);
        }
        Ok(Self::with(config, stable, ask_for_token))
    }

    fn with(
        config: ClientConfig,
        stable: bool,
        ask_for_token: Option<TokenAsker>,
    ) -> Result<Self, ClientError> {
        let mut own = config.clone();
        if !stable {
            // librdkafka derives require-stable from this property alone.
            own.set("isolation.level", "read_uncommitted");
        }
        // At a lower level librdkafka does not tell why a broker has closed a connection. The application's own filter decides
        // what is logged.
        if (own.log_level as i32) < RDKafkaLogLevel::Info as i32 {
            own.set_log_level(RDKafkaLogLevel::Info);
        }
        let group_id = own.get("group.id").unwrap_or_default().to_owned();
        let client = Client::open(&own, ask_for_token.is_some()).map_err(ClientError::of)?;
        let shared = SharedClient::new(client, group_id, false);
        let group = GroupClient::new(Arc::clone(&shared));
        Ok(Self {
            shared,
            group,
            config,
            ask_for_token,
            heard: Mutex::default(),
        })
    }

    /// Creates another client, for reading records.
    ///
    /// librdkafka has one isolation level for offsets and records. A client that looks past open transactions would read their
    /// records too, and those of aborted ones.
    pub(crate) fn reader(&self) -> Result<Self, ClientError> {
        Self::with(self.config.clone(), true, self.ask_for_token.clone())
    }

    /// Creates another client, which reads the offsets from before open transactions.
    pub(crate) fn looking_past(&self) -> Result<Self, ClientError> {
        Self::with(self.config.clone(), false, self.ask_for_token.clone())
    }

    /// Returns the properties, for a producer.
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

    /// Returns all partitions of all topics.
    pub(crate) fn partitions(&self, timeout: Duration) -> Result<Vec<TopicPartition>, ClientError> {
        self.group.partitions(timeout)
    }

    /// Returns a handle for questions about the group, which works until this client is dropped.
    pub(crate) fn group(&self) -> GroupClient {
        self.group.clone()
    }

    /// Asks the coordinator for the group's state.
    pub(crate) fn describe(&self, timeout: Duration) -> Result<Description, ClientError> {
        match self.client().describe_group(self.group_id(), timeout) {
            // The newest versions of the request have this error in place of the state.
            Err(failure) if failure.code == NOT_FOUND => Ok(Description {
                state: "Dead".to_owned(),
                members: 0,
            }),
            described => described.map_err(ClientError::of),
        }
    }

    /// Asks the coordinator what this client may do with the group.
    pub(crate) fn group_rights(&self, timeout: Duration) -> Result<Rights, ClientError> {
        match self.client().group_rights(self.group_id(), timeout) {
            Err(failure) if failure.code == NOT_FOUND => Ok(Rights::default()),
            rights => rights.map_err(ClientError::of),
        }
    }

    /// Returns the rights to a topic, or `None` if it does not exist.
    pub(crate) fn topic_rights(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<Rights>, ClientError> {
        self.client()
            .topic_rights(topic, timeout)
            .map_err(ClientError::of)
    }

    /// Returns a setting of a topic, or `None` if this client may not see it.
    pub(crate) fn topic_setting(
        &self,
        topic: &str,
        name: &str,
        timeout: Duration,
    ) -> Result<Option<String>, ClientError> {
        self.client()
            .topic_setting(topic, name, timeout)
            .map_err(ClientError::of)
    }

    /// Does the same as [`GroupClient::committed`]. An open transaction of one partition delays the whole answer.
    pub(crate) fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<Committed>, ClientError> {
        self.group.committed(partitions, timeout)
    }

    /// Returns the first offset of each log and one past its last, records of open transactions included.
    pub(crate) fn log_ranges(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<LogRange>, ClientError> {
        self.group.log_range(partitions, timeout)
    }

    /// Returns one past the last offset of each log, records of open transactions included, and the leader's epoch.
    pub(crate) fn log_ends(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<(i64, Option<i32>)>, ClientError> {
        self.group
            .log_positions(partitions, OffsetSpec::Latest, timeout)
    }

    /// Commits from outside the group: without a member id, and with generation -1.
    ///
    /// The answer is librdkafka's for the whole request. It can be the error of a single partition (see `group/commits.rs`), so
    /// read the offsets back to find out what was stored. `None` means that no answer came in time.
    pub(crate) fn commit(
        &self,
        offsets: &[CommitOffset<'_>],
        timeout: Duration,
    ) -> Result<Option<Result<(), ErrorCode>>, ClientError> {
        let list = list_with(offsets).map_err(ClientError::of)?;
        let handed_over = self.client().hand_over(&list).map_err(ClientError::of)?;
        let Some(reply) = handed_over.wait(timeout) else {
            return Ok(None);
        };
        let first_fault = reply
            .partitions
            .iter()
            .map(|&(_, _, code)| code)
            .find(|&code| code != 0)
            .unwrap_or(reply.code);
        Ok(Some(match first_fault {
            0 => Ok(()),
            code => Err(ErrorCode::of(code)),
        }))
    }

    /// Takes errors and requests for tokens from the client. Call this repeatedly while waiting for an answer, which may need a
    /// token. Don't call it while records are read: they would be lost.
    pub(crate) fn listen(&self) {
        let (mut records, mut failures) = (Vec::new(), Vec::new());
        self.client().receive(
            &mut Batch::default(),
            1,
            Duration::ZERO,
            &mut records,
            &mut failures,
        );
        // Errors of partitions come from an earlier read.
        let of_client = failures.into_iter().filter(|failed| failed.topic.is_none());
        for failed in of_client {
            self.hear(failed.failure);
        }
        self.heed();
    }

    /// Handles what callbacks have stored during a poll.
    pub(super) fn heed(&self) {
        for stashed in self.client().stashed() {
            match stashed {
                Stashed::Error { code, text } => self.hear(Failure { code, text }),
                Stashed::TokenRefresh => {
                    if let Some(ask) = &self.ask_for_token {
                        ask(self.group());
                    }
                }
                Stashed::Assign { .. } | Stashed::Revoke { .. } | Stashed::Statistics(_) => {}
            }
        }
    }

    pub(super) fn hear(&self, failure: Failure) {
        // Other errors tell why all brokers are down.
        if failure.code == ALL_BROKERS_DOWN {
            return;
        }
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.trouble = Some(failure.text.clone());
        let error = ClientError::of(failure);
        if error.is_of_the_group() || error.is_of_who_asks() {
            let since = match &heard.refusal {
                Some((before, since)) if before.code() == error.code() => *since,
                _ => Instant::now(),
            };
            heard.refusal = Some((error, since));
        }
    }

    /// Returns the latest error that came without a question, such as a refused connection. It tells why there is no answer.
    pub(crate) fn last_trouble(&self) -> Option<String> {
        self.listen();
        let disconnected = self.client().take_disconnected();
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let explained = |reason: String| {
            let protocol = self.config.get("security.protocol");
            format!(
                "{reason}{}",
                suspicion(&reason, protocol.unwrap_or_default())
            )
        };
        heard.trouble.clone().or(disconnected.map(explained))
    }

    /// Returns the error because of which no answer will come, and since when it lasts: the broker refuses this client or, for
    /// a question `of_group`, its access to the group. librdkafka goes on trying, and reports such an error only once.
    pub(crate) fn refusal(&self, of_group: bool) -> Option<(ClientError, Instant)> {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let refusal = heard.refusal.as_ref();
        let matters = |refusal: &&(ClientError, Instant)| of_group || !refusal.0.is_of_the_group();
        refusal.filter(matters).cloned()
    }

    /// Forgets the refusal, since an answer came after all.
    pub(crate) fn forget_refusal(&self) {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.refusal = None;
    }
}

/// Returns the likely reason why a broker closed a connection at once, or nothing. librdkafka (2.16.0) has such hints too, but
/// does not show them here.
fn suspicion(reason: &str, protocol: &str) -> &'static str {
    const AT_ONCE_MILLIS: u32 = 2_000;
    let after = reason
        .rsplit_once("(after ")
        .and_then(|(_, after)| after.split_once("ms in state "));
    let Some((millis, state)) = after else {
        return "";
    };
    let is_at_once = millis
        .parse()
        .is_ok_and(|millis: u32| millis < AT_ONCE_MILLIS);
    let protocol = protocol.to_ascii_uppercase();
    let (has_tls, has_sasl) = (protocol.ends_with("SSL"), protocol.starts_with("SASL"));
    if state.starts_with("APIVERSION_QUERY") && !has_tls {
        ": the port may want TLS, see `security.protocol`"
    } else if state.starts_with("UP") && is_at_once && !has_sasl {
        ": the port may want a user, see `security.protocol` and `sasl.mechanism`"
    } else {
        ""
    }
}

impl ClientError {
    /// Returns true if there is no right to the group.
    pub(crate) fn is_of_the_group(&self) -> bool {
        self.denied_what() == Some(&DeniedWhat::Group)
    }

    /// Returns true if a broker refuses the client's credentials.
    fn is_of_who_asks(&self) -> bool {
        self.denied_what() == Some(&DeniedWhat::Authentication)
    }
}

impl Producer {
    /// Asks a broker which of these topics this client may write to. Topics that don't exist are left out.
    ///
    /// # Errors
    /// When there is no answer in time.
    pub(crate) fn rights_to_write(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<(String, bool)>, ClientError> {
        self.native
            .rights_to_write(topics, timeout)
            .map_err(ClientError::of)
    }
}

impl Drop for Outsider {
    /// Ends the client on another thread, since that may take long while a broker is away.
    fn drop(&mut self) {
        close::start(
            Arc::clone(&self.shared),
            Rebalance::default(),
            Duration::ZERO,
            Farewell::None,
        );
    }
}
