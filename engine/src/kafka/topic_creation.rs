//! Finds out whether the brokers will create a missing topic by themselves.
//!
//! A coordinator is the leader of a partition of an internal topic, which the brokers create at its first use. With fewer brokers
//! than its replication factor they never do, and librdkafka keeps looking for the coordinator without reporting an error.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::admin::AdminClient;
use super::errors::{ClientError, DeniedWhat, ErrorCode};
use super::group::GroupClient;

/// Kafka's default replication factor for both internal topics.
const DEFAULT_REPLICATION_FACTOR: usize = 3;

/// A topic in which coordinators keep their state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InternalTopic {
    Offsets,
    Transactions,
}

/// Why a coordinator is missing.
#[derive(Debug)]
pub(crate) enum Diagnosis {
    /// The topic does not exist, and can't be created.
    Certain(ClientError),
    /// There are few brokers, and they hide the topic or their settings. It means nothing unless the coordinator keeps failing.
    Possible(ClientError),
}

impl InternalTopic {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Offsets => "__consumer_offsets",
            Self::Transactions => "__transaction_state",
        }
    }

    fn setting(self) -> &'static str {
        match self {
            Self::Offsets => "offsets.topic.replication.factor",
            Self::Transactions => "transaction.state.log.replication.factor",
        }
    }

    /// `is_missing` is false for a topic that this client may not describe.
    fn diagnose(
        self,
        is_missing: bool,
        brokers: usize,
        factor: Option<usize>,
    ) -> Option<Diagnosis> {
        if brokers >= factor.unwrap_or(DEFAULT_REPLICATION_FACTOR) {
            return None;
        }
        let (name, setting) = (self.name(), self.setting());
        let (coordinator, also) = match self {
            Self::Offsets => ("group", ""),
            Self::Transactions => ("transaction", " and `transaction.state.log.min.isr`"),
        };
        Some(match factor {
            Some(factor) if is_missing => {
                let text = format!(
                    "there is no {coordinator} coordinator without it, and the brokers can't create it: their `{setting}` is \
                     {factor}, but the number of live brokers is {brokers}. Start more brokers, or lower that setting{also} to \
                     {brokers} and restart them"
                );
                Diagnosis::Certain(ClientError::nothing_matches(name, &text))
            }
            _ => Diagnosis::Possible(ClientError::Transient {
                code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE as i32),
                text: format!(
                    "brokers respond, but the {coordinator} coordinator may be missing. It may be loading, or its broker may be \
                     down. A new cluster can't create {name} if its `{setting}`, by default {DEFAULT_REPLICATION_FACTOR}, \
                     exceeds the number of live brokers, which is {brokers}"
                ),
            }),
        })
    }
}

impl ClientError {
    /// Returns true if the brokers have responded that they are not the coordinator, or know none.
    pub(crate) fn is_coordinator_missing(&self) -> bool {
        self.is_one_of(&[
            Rd::RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
            Rd::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE,
        ])
    }
}

impl GroupClient {
    /// Returns whether a topic exists; `None` if the brokers don't say, as without the Describe ACL.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn topic_exists(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<bool>, ClientError> {
        let described = self.topic_ids(&[Arc::from(topic)], timeout)?.pop();
        Ok(described.and_then(|(_, id)| match id {
            Ok(_) => Some(true),
            Err(error) => {
                matches!(error.denied_what(), Some(DeniedWhat::MissingTopic(_))).then_some(false)
            }
        }))
    }
}

impl AdminClient {
    /// Returns why the brokers can't create an internal topic; `None` if it exists, or if there are enough of them.
    ///
    /// # Errors
    /// When one of its requests gets no response within `timeout`.
    pub(crate) fn diagnose(
        &self,
        topic: InternalTopic,
        timeout: Duration,
    ) -> Result<Option<Diagnosis>, ClientError> {
        // The mock broker's coordinators need no topic.
        if self.group().is_mock_cluster() {
            return Ok(None);
        }
        let exists = self.group().topic_exists(topic.name(), timeout)?;
        if exists == Some(true) {
            return Ok(None);
        }
        let brokers = self.broker_ids(timeout)?;
        let settings = self.broker_settings(&brokers, timeout)?;
        let factor = settings.get(topic.setting()).and_then(|it| it.parse().ok());
        Ok(topic.diagnose(exists.is_some(), brokers.len(), factor))
    }

    /// Returns the brokers' `auto.create.topics.enable`; `None` if they don't show it to this client.
    ///
    /// # Errors
    /// When one of its requests gets no response within `timeout`.
    pub(crate) fn auto_creates_topics(
        &self,
        timeout: Duration,
    ) -> Result<Option<bool>, ClientError> {
        let brokers = self.broker_ids(timeout)?;
        if self.group().is_mock_cluster() {
            return Ok(Some(true));
        }
        let settings = self.broker_settings(&brokers, timeout)?;
        let value = settings.get("auto.create.topics.enable");
        Ok(value.and_then(|it| it.parse().ok()))
    }

    /// Returns the settings of the first of these brokers; none without the DescribeConfigs ACL for the cluster.
    fn broker_settings(
        &self,
        brokers: &[i32],
        timeout: Duration,
    ) -> Result<HashMap<String, String>, ClientError> {
        let broker = *brokers.first().ok_or_else(ClientError::timed_out)?;
        let settings = self.client().broker_settings(broker, timeout);
        match settings.map_err(ClientError::of) {
            Err(error) if error.is_transient() => Err(error),
            settings => Ok(settings.unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_is_blamed_only_if_it_can_be_the_cause() {
        for topic in [InternalTopic::Offsets, InternalTopic::Transactions] {
            for (is_missing, brokers, factor, is_certain) in [
                (true, 1, Some(3), Some(true)),
                (true, 3, Some(5), Some(true)),
                (true, 1, Some(1), None),
                (true, 3, None, None),
                (true, 2, None, Some(false)),
                (false, 1, Some(3), Some(false)),
                (false, 3, None, None),
            ] {
                let found = topic.diagnose(is_missing, brokers, factor);
                if let Some(Diagnosis::Certain(error) | Diagnosis::Possible(error)) = &found {
                    assert!(error.to_string().contains(topic.setting()), "{error}");
                }
                let found = found.map(|found| matches!(found, Diagnosis::Certain(_)));
                assert_eq!(found, is_certain, "{is_missing} {brokers} {factor:?}");
            }
        }
    }
}
