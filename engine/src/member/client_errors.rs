//! Errors of the Kafka client: each is logged and counted, kept while it lasts, and ends the engine if it is fatal.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Member;
use crate::cluster::Cluster;
use crate::floods::{Line, log};
use crate::kafka::{ClientError, TopicPartition};
use crate::metrics;
use crate::runbook;
use crate::stop::StopReason;

/// The time for which an error counts after it was last reported. The client tries to reach a broker every 10 s at
/// least (`reconnect.backoff.max.ms`) and reports each failure, so an error that is missing twice is over.
const OVER_AFTER: Duration = Duration::from_secs(30);

impl<C: Cluster> Member<C> {
    pub(super) fn take_error(
        &mut self,
        error: ClientError,
        partition: Option<&TopicPartition>,
        now: Timestamp,
    ) {
        let is_assigned = partition.is_some_and(|partition| self.slots.is_assigned(partition));
        if self.topics.lets_go(&error, is_assigned) {
            tracing::debug!(%error, ?partition, "a topic is gone that only a pattern of the subscription matched");
            return;
        }
        // librdkafka reports a missing topic as an error of its partition 0, which nobody is assigned.
        let partition = partition.filter(|_| is_assigned);
        let is_news = self.state.denials.note(&error, partition, now);
        // Unreadable records of one partition are no reason to stop the others, whatever the error code means
        // elsewhere.
        let unreadable = partition.zip(crate::health::unreadable::remedy(&error));
        let kind = match &error {
            _ if unreadable.is_some() => "denied",
            ClientError::Transient { .. } | ClientError::Closed => "transient",
            ClientError::Denied { .. } => "denied",
            ClientError::Fatal { .. } => "fatal",
        };
        metrics::count_one(metrics::CLIENT_ERRORS, kind);
        if let Some((partition, remedy)) = unreadable {
            self.pause_unreadable(partition);
            if is_news {
                tracing::error!(
                    topic = &*partition.topic,
                    %partition,
                    %error,
                    remedy,
                    runbook = runbook::UNREADABLE,
                    "the next records of the partition can't be read: nothing is skipped, and reading is tried again"
                );
            }
            return;
        }
        match error {
            ClientError::Denied { .. } if is_news => {
                let topic = partition.map(|partition| &*partition.topic);
                let partition = partition.map(tracing::field::display);
                tracing::error!(
                    %error,
                    topic,
                    partition,
                    runbook = runbook::DENIED,
                    "access denied: trying again until it is granted"
                );
            }
            ClientError::Denied { .. } => {}
            ClientError::Fatal { .. } => self.stop_because(StopReason::Client(error), now),
            ClientError::Transient { ref code, .. } => {
                if !error.is_all_brokers_down() {
                    self.state.client_error = Some((error.clone(), now));
                }
                let latest = error.to_string();
                let floods = self.shared.floods();
                log!(
                    floods.is_news(Line::Client, &code.name, &latest, now),
                    warn,
                    %error,
                    runbook = runbook::CLIENT_ERRORS,
                    "the Kafka client reported an error and goes on trying"
                );
            }
            ClientError::Closed => tracing::warn!(
                %error,
                runbook = runbook::CLIENT_ERRORS,
                "the Kafka client is closed"
            ),
        }
    }

    /// Returns the client's last error, unless it is over.
    pub(super) fn client_error(&self, now: Timestamp) -> Option<&ClientError> {
        let (error, at) = self.state.client_error.as_ref()?;
        (now.since(*at) < OVER_AFTER).then_some(error)
    }
}

/// Logs that librdkafka refused a call. If it matters, an event says so again.
pub(super) fn log_refusal(result: Result<(), ClientError>) {
    if let Err(error) = result {
        tracing::warn!(
            %error,
            runbook = runbook::CLIENT_ERRORS,
            "librdkafka refused to pause, resume or assign partitions"
        );
    }
}
