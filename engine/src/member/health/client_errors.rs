//! Errors of the Kafka client. Each is logged and counted, latched if it persists, and stops the engine if it is fatal.

use std::slice;
use std::time::Duration;

use keyway_core::Timestamp;

use super::HealthMonitor;
use crate::api::errors::stop::StopReason;
use crate::base::log_limit::{LineKind, log};
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::kafka::{ClientError, DeniedWhat, TopicPartition};
use crate::member::context::{Context, warn_on_error};
use crate::member::topics::Topics;
use crate::status::health::unreadable;

/// How long a transient error is shown after it was last reported. The client retries a broker at least every 10 s
/// (`reconnect.backoff.max.ms`) and reports each failure, so an error that is absent twice has cleared.
const TRANSIENT_ERROR_TTL: Duration = Duration::from_secs(30);

impl HealthMonitor {
    /// Handles an error event of the Kafka client. Returns a stop reason if the error is fatal.
    pub(crate) fn on_client_error(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        topics: &Topics,
        error: ClientError,
        partition: Option<&TopicPartition>,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let is_assigned = partition.is_some_and(|partition| cx.slots.is_assigned(partition));
        if topics
            .subscriber()
            .is_pattern_topic_gone(&error, is_assigned)
        {
            tracing::debug!(%error, ?partition, "a topic that only a subscription pattern matched is gone");
            return Ok(());
        }
        // librdkafka reports a missing topic as an error on its partition 0, which is not assigned to any member.
        let partition = partition.filter(|_| is_assigned);
        let is_new = self.latched.latch(&error, partition, now);
        // Unreadable records in one partition must not stop the others, even if the error code is otherwise fatal.
        let unreadable = partition.zip(unreadable::remedy(&error));
        let kind = match &error {
            _ if unreadable.is_some() => "denied",
            ClientError::Transient { .. } | ClientError::Closed => "transient",
            ClientError::Denied { .. } => "denied",
            ClientError::Fatal { .. } => "fatal",
        };
        metrics::count_one(metrics::CLIENT_ERRORS, kind);
        if let Some((partition, remedy)) = unreadable {
            pause_unreadable(cluster, partition);
            if is_new {
                tracing::error!(
                    topic = &*partition.topic,
                    %partition,
                    %error,
                    remedy,
                    runbook = runbook::UNREADABLE,
                    "the next records of the partition can't be read: retrying, without skipping any"
                );
            }
            return Ok(());
        }
        match error {
            ClientError::Denied { .. } if is_new => log_denied(&error, partition),
            ClientError::Denied { .. } => {}
            ClientError::Fatal { .. } => return Err(StopReason::Client(error)),
            ClientError::Transient { ref code, .. } => {
                if !error.is_all_brokers_down() {
                    self.last_transient_error = Some((error.clone(), now));
                }
                let latest = error.to_string();
                let limiter = cx.shared.log_limiter();
                log!(
                    limiter.should_log(LineKind::Client, &code.name, &latest, now),
                    warn,
                    %error,
                    runbook = runbook::CLIENT_ERRORS,
                    "the Kafka client reported an error and is retrying"
                );
            }
            ClientError::Closed => tracing::warn!(
                %error,
                runbook = runbook::CLIENT_ERRORS,
                "the Kafka client is closed"
            ),
        }
        Ok(())
    }

    /// Returns the client's last transient error, unless it has expired.
    pub(super) fn recent_transient_error(&self, now: Timestamp) -> Option<&ClientError> {
        let (error, at) = self.last_transient_error.as_ref()?;
        (now.since(*at) < TRANSIENT_ERROR_TTL).then_some(error)
    }
}

pub(super) fn log_denied(error: &ClientError, partition: Option<&TopicPartition>) {
    let topic = partition.map(|partition| &*partition.topic);
    let partition = partition.map(tracing::field::display);
    let message = match error.denied_what() {
        Some(DeniedWhat::MissingTopic(_)) => "a topic is missing: retrying until it is created",
        _ => "access denied: retrying until it is granted",
    };
    tracing::error!(%error, topic, partition, runbook = runbook::DENIED, "{message}");
}

/// Pauses a partition at its current position, because its next records can't be decoded. A probe retries it periodically.
///
/// librdkafka does not pause the partition by itself. If it can't decompress a batch, it refetches the batch every half
/// second. If a batch has an unknown format, it skips the batch and silently delivers the following records.
fn pause_unreadable(cluster: &mut impl Cluster, partition: &TopicPartition) {
    // No delivered record is rewound. This only makes librdkafka, which may have fetched ahead, seek back to the first
    // undelivered offset.
    cluster.rewind(partition, i64::MAX);
    warn_on_error(cluster.pause(slice::from_ref(partition)));
}
