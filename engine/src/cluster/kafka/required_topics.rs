//! Checks a topic that the member needs and does not read.
//!
//! One request of the member's own client usually finds the topic. Otherwise an admin client finds out why it is missing. Each
//! check has its own thread, so that a broker which does not respond delays no other query.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;

use crate::admin::TokenSource;
use crate::base::replies::Replies;
use crate::cluster::Response;
use crate::cluster::jobs::topics::{RequiredTopic, TopicFinding};
use crate::config::resolved::Settings;
use crate::kafka::{
    AdminClient, ClientError, Diagnosis, GroupClient, InternalTopic, client_thread,
    may_create_topics,
};

const AUTO_CREATE: &str = "allow.auto.create.topics";

/// The request timeout, which includes the time that a new client needs to log in.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone)]
pub(crate) struct TopicChecker {
    member: GroupClient,
    /// The application's client properties.
    config: ClientConfig,
    tokens: Option<TokenSource>,
    /// The properties of the cluster that gets the dead letters, if that is another one.
    output_cluster: Option<ClientConfig>,
}

impl TopicChecker {
    pub(super) fn new(
        settings: &Settings,
        member: GroupClient,
        tokens: Option<TokenSource>,
    ) -> Self {
        Self {
            member,
            config: settings.user_client.clone(),
            tokens,
            output_cluster: settings.output_cluster.as_ref().map(|it| it.client.clone()),
        }
    }

    /// Starts a check, which sends one response. `was_missing` is true if the previous one found the topic missing.
    pub(super) fn start(
        &self,
        topic: RequiredTopic,
        was_missing: bool,
        responses: &Replies<Response>,
    ) {
        // The mock broker needs no internal topics, and creates others on demand.
        let is_elsewhere =
            matches!(topic, RequiredTopic::DeadLetters(_)) && self.output_cluster.is_some();
        if self.member.is_mock_cluster() && !is_elsewhere {
            responses.send(Response::TopicChecked(topic, TopicFinding::Fine));
            return;
        }
        let (checker, checked, replies) = (self.clone(), topic.clone(), responses.clone());
        let check = client_thread(move || {
            let finding = match &checked {
                RequiredTopic::Internal(topic) => checker.check_internal(*topic, was_missing),
                RequiredTopic::DeadLetters(topic) => checker.check_dead_letters(topic, was_missing),
            };
            let finding = finding.unwrap_or_else(|error| {
                tracing::debug!(topic = checked.name(), %error, "could not check whether the topic exists");
                TopicFinding::NoResponse
            });
            replies.send(Response::TopicChecked(checked, finding));
        });
        let thread = thread::Builder::new().name("keyway-check".to_owned());
        if thread.spawn(check).is_err() {
            responses.send(Response::TopicChecked(topic, TopicFinding::NoResponse));
        }
    }

    fn check_internal(
        &self,
        topic: InternalTopic,
        was_missing: bool,
    ) -> Result<TopicFinding, ClientError> {
        // The number of brokers may have changed, so a topic that is still missing is diagnosed again.
        if !was_missing && self.exists(topic.name())? == Some(true) {
            return Ok(TopicFinding::Fine);
        }
        let admin = open(&self.config, self.tokens.clone(), topic.name())?;
        Ok(match admin.diagnose(topic, self.timeout())? {
            None => TopicFinding::Fine,
            Some(Diagnosis::Certain(error)) => TopicFinding::Missing(error),
            Some(Diagnosis::Possible(error)) if topic == InternalTopic::Transactions => {
                TopicFinding::Suspected(error)
            }
            // A slow rebalance delays the first assignment too.
            Some(Diagnosis::Possible(error)) => match admin.describe(self.timeout()) {
                Err(cause) if cause.is_coordinator_missing() => TopicFinding::Suspected(error),
                Err(cause) if cause.is_transient() => TopicFinding::NoResponse,
                _ => TopicFinding::Fine,
            },
        })
    }

    fn check_dead_letters(
        &self,
        topic: &str,
        was_missing: bool,
    ) -> Result<TopicFinding, ClientError> {
        let other = self.output_cluster.as_ref();
        let other_admin = other.map(|config| open(config, None, topic)).transpose()?;
        let exists = match &other_admin {
            Some(admin) => admin.group().topic_exists(topic, self.timeout())?,
            None => self.exists(topic)?,
        };
        if exists != Some(false) {
            return Ok(TopicFinding::Fine);
        }
        // Unlike a consumer, a producer asks for the creation by default.
        let producer = other.unwrap_or(&self.config);
        let asks = producer.get(AUTO_CREATE).is_none() || may_create_topics(producer);
        let is_created = if asks && !was_missing {
            let admin = match other_admin {
                Some(admin) => admin,
                None => open(&self.config, self.tokens.clone(), topic)?,
            };
            admin.auto_creates_topics(self.timeout())?
        } else {
            Some(false)
        };
        let error = ClientError::missing_topic(topic);
        Ok(match is_created {
            Some(true) => TopicFinding::Fine,
            Some(false) => TopicFinding::Missing(error),
            None => TopicFinding::Suspected(error),
        })
    }

    /// Looks for a topic in the member's cluster.
    fn exists(&self, topic: &str) -> Result<Option<bool>, ClientError> {
        if may_create_topics(&self.config) {
            // The member's client would remember the name, and have the topic created at its next refresh.
            let admin = open(&self.config, self.tokens.clone(), topic)?;
            return admin.group().topic_exists(topic, self.timeout());
        }
        self.member.topic_exists(topic, self.timeout())
    }

    fn timeout(&self) -> Duration {
        self.member.extend_timeout(REQUEST_TIMEOUT)
    }
}

/// Opens a client that has no topic created, and requests the metadata of no other topic than this one.
fn open(
    config: &ClientConfig,
    tokens: Option<TokenSource>,
    topic: &str,
) -> Result<AdminClient, ClientError> {
    let mut config = config.clone();
    config.set(AUTO_CREATE, "false");
    let admin = AdminClient::with_tokens(&config, false, tokens.map(TokenSource::into_requester))
        .map_err(|error| ClientError::unsupported(&error.to_string()))??;
    admin.avoid_full_listings(&[Arc::from(topic)]);
    admin.poll_events();
    Ok(admin)
}
