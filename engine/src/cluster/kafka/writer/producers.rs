//! The producer of one thread. It is created with the first message, and replaced when its state may be invalid.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use tokio::runtime::Handle;

use super::layouts::{Layout, Layouts};
use super::topic_ids::{OutputTopicIds, TopicIdSource};
use crate::base::runbook;
use crate::config::resolved::Partitioners;
use crate::kafka::token_refresh::TokenRefresher;
use crate::kafka::{
    ClientError, DeliveryReport, OutputEnds, Producer, ProducerWaker, PurgeScope, TokenProvider,
    client_thread,
};

/// The max backoff before a producer is replaced.
///
/// The first replacement is immediate, and so is replacing a producer that lived at least this long. Otherwise the
/// backoff starts at [`MIN_BACKOFF`] and doubles after each producer that wrote nothing. Each producer costs the
/// cluster a producer id and connections, and a producer that fails immediately needs an operator.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
const MIN_BACKOFF: Duration = Duration::from_millis(100);

/// Properties that [`Producers::check`] omits, since creating the consumer has validated them. Without them the trial
/// producer opens no connection, reads no certificate, requests no token and duplicates no log line.
const CHECK_EXCLUDED: &[&str] = &[
    "bootstrap.servers",
    "metadata.broker.list",
    "security.protocol",
    "debug",
    "plugin.library.paths",
    "test.mock.num.brokers",
    "test.mock.broker.rtt",
];
const CHECK_EXCLUDED_PREFIXES: &[&str] =
    &["sasl.", "ssl.", "https.", "enable.sasl.", "enable.ssl."];

/// The current producer, and the configuration for creating its replacement.
pub(crate) struct Producers {
    kind: ProducerKind,
    config: ClientConfig,
    provider: Option<TokenProvider>,
    runtime: Option<Handle>,
    partitioners: Partitioners,
    layouts: Layouts,
    topic_ids: Option<OutputTopicIds>,
    /// `None` before the first message, and after a producer was discarded.
    current: Option<Producer>,
    waker: ProducerWaker,
    backoff: ReplaceBackoff,
    /// The end of the latest throttle time of a discarded producer. Its replacement has the same quota.
    throttled_until: Option<Instant>,
}

/// The backoff before another producer may be created.
#[derive(Default)]
struct ReplaceBackoff {
    created_at: Option<Instant>,
    not_before: Option<Instant>,
    /// The latest backoff delay.
    delay: Duration,
    /// True if a broker has accepted a message of the current producer.
    has_written: bool,
    /// Why the last producer was discarded, if known.
    reason: Option<ClientError>,
}

/// Whether a producer is transactional.
#[derive(Clone, Debug)]
pub(crate) enum ProducerKind {
    Plain,
    /// Transactional, with this transactional id.
    Transactional {
        id: String,
    },
}

impl Producers {
    pub(crate) fn new(
        kind: ProducerKind,
        config: ClientConfig,
        provider: Option<TokenProvider>,
        runtime: Option<Handle>,
    ) -> Self {
        Self {
            layouts: Layouts::new(&config),
            kind,
            config,
            provider,
            runtime,
            partitioners: Partitioners::new(),
            topic_ids: None,
            current: None,
            waker: ProducerWaker::default(),
            backoff: ReplaceBackoff::default(),
            throttled_until: None,
        }
    }

    pub(crate) fn with_partitioners(self, partitioners: Partitioners) -> Self {
        Self {
            partitioners,
            ..self
        }
    }

    /// Watches for recreated topics through this client. That uses up the [end offsets](Self::take_end_offsets).
    pub(crate) fn watching_topic_ids(self, source: TopicIdSource) -> Self {
        Self {
            topic_ids: Some(OutputTopicIds::new(source)),
            ..self
        }
    }

    /// Checks that librdkafka accepts the configuration, using a short-lived producer without brokers.
    ///
    /// # Errors
    /// When librdkafka rejects the configuration.
    pub(crate) fn check(kind: &ProducerKind, config: &ClientConfig) -> Result<(), ClientError> {
        Self::check_properties(kind, config, |name| {
            !CHECK_EXCLUDED.contains(&name)
                && !CHECK_EXCLUDED_PREFIXES
                    .iter()
                    .any(|kind| name.starts_with(kind))
        })
    }

    /// Like [`Producers::check`], including the properties of TLS and SASL.
    pub(crate) fn check_with_login(config: &ClientConfig) -> Result<(), ClientError> {
        Self::check_properties(&ProducerKind::Plain, config, |name| {
            name == "security.protocol" || !CHECK_EXCLUDED.contains(&name)
        })
    }

    fn check_properties(
        kind: &ProducerKind,
        config: &ClientConfig,
        is_checked: fn(&str) -> bool,
    ) -> Result<(), ClientError> {
        let mut alone = config.clone();
        for name in config.config_map().keys().filter(|name| !is_checked(name)) {
            alone.remove(name);
        }
        alone.set("log_level", "0");
        alone.set_log_level(RDKafkaLogLevel::Emerg);
        Self::create(kind, &alone, false)?.close();
        Ok(())
    }

    fn attach_token_provider(&self, producer: &mut Producer) {
        if let Some(provider) = self.provider.clone() {
            let tokens = TokenRefresher {
                provider,
                runtime: self.runtime.clone(),
                sink: producer.token_sink(),
            };
            producer.on_token_refresh(move || tokens.refresh());
        }
    }

    fn create(
        kind: &ProducerKind,
        config: &ClientConfig,
        token_refresh: bool,
    ) -> Result<Producer, ClientError> {
        match kind {
            ProducerKind::Plain => Producer::open(config, token_refresh),
            ProducerKind::Transactional { id } => {
                Producer::transactional(config, id, token_refresh)
            }
        }
    }

    /// Returns the producer, creating one if there is none or the last was discarded.
    ///
    /// # Errors
    /// During the backoff, the reason why the last producer was discarded. Otherwise when librdkafka rejects the
    /// configuration.
    pub(crate) fn current(&mut self) -> Result<&Producer, ClientError> {
        if self.current.is_none() {
            self.backoff.check_elapsed()?;
            let token_refresh = self.provider.is_some();
            let producer =
                Self::create(&self.kind, &self.config, token_refresh).and_then(|producer| {
                    for (topic, partitioner) in &self.partitioners {
                        producer.set_partitioner(topic, partitioner)?;
                    }
                    Ok(producer)
                });
            let mut producer =
                producer.inspect_err(|error| self.backoff.record_discard(Some(error.clone())))?;
            self.backoff.created_at = Some(Instant::now());
            self.attach_token_provider(&mut producer);
            self.waker.attach(&producer);
            self.current = Some(producer);
        }
        self.current.as_ref().ok_or(ClientError::Closed)
    }

    /// Waits up to `timeout` for delivery reports and returns them. Returns immediately if there is no producer.
    pub(crate) fn poll(&mut self, timeout: Duration) -> Vec<DeliveryReport> {
        let Some(producer) = &self.current else {
            return Vec::new();
        };
        let reports = producer.poll(timeout);
        if let Some(ids) = &mut self.topic_ids {
            for written in producer.take_end_offsets().into_keys() {
                ids.on_written(written.topic);
            }
            for failure in reports
                .iter()
                .filter_map(|report| report.result.as_ref().err())
            {
                ids.on_unwritten(&failure.topic);
            }
            ids.poll();
        }
        self.record_reports(&reports);
        reports
    }

    /// Returns a topic's partitions as far as they are known, and requests them if they are unknown or old.
    pub(crate) fn layout(&mut self, topic: &str, now: Instant) -> Option<Layout> {
        let own = self.partitioners.get(topic).copied();
        self.layouts.get(topic, own, now)
    }

    /// Requests a topic's partitions again. librdkafka learns from the response too.
    pub(crate) fn refresh_layout(&mut self, topic: &str) {
        self.layouts.refresh(topic);
    }

    /// Forgets a topic's partitions.
    pub(crate) fn forget_layout(&mut self, topic: &str) {
        self.layouts.forget(topic);
    }

    /// Sends the requests for partitions, and returns the topics that a broker has responded for.
    ///
    /// # Errors
    /// As [`Producers::current`], if a request is due.
    pub(crate) fn poll_layouts(&mut self, now: Instant) -> Result<Vec<Arc<str>>, ClientError> {
        if self.layouts.is_request_due(now) {
            let metadata = self.current()?.metadata();
            self.layouts.request(metadata, now);
        }
        Ok(self.layouts.take_responses(now))
    }

    /// Returns true while a topic's partitions are being requested.
    pub(super) fn awaits_layouts(&self) -> bool {
        self.layouts.is_pending()
    }

    /// Records delivery reports that were polled from the producer itself.
    pub(crate) fn record_reports(&mut self, reports: &[DeliveryReport]) {
        self.backoff.has_written |= reports.iter().any(|report| report.result.is_ok());
    }

    /// Returns a handle that ends the wait in [`Producers::poll`].
    pub(super) fn waker(&self) -> ProducerWaker {
        self.waker.clone()
    }

    /// Checks in the background whether the topic of a late message was recreated.
    pub(super) fn recheck_topic_id(&mut self, topic: &str) {
        if let Some(ids) = &mut self.topic_ids {
            ids.on_unwritten(topic);
        }
    }

    /// Returns true if the producer has used a topic that was recreated since. It may never write to the new one.
    pub(crate) fn has_recreated_topic(&self) -> bool {
        self.topic_ids
            .as_ref()
            .is_some_and(OutputTopicIds::has_changed)
    }

    /// Purges messages. Their delivery reports follow as failures.
    pub(crate) fn purge(&self, scope: PurgeScope) {
        if let Some(producer) = &self.current {
            producer.purge(scope);
        }
    }

    /// Returns the end offsets of the messages acknowledged since the last call.
    pub(crate) fn take_end_offsets(&self) -> OutputEnds {
        self.current
            .as_ref()
            .map(Producer::take_end_offsets)
            .unwrap_or_default()
    }

    /// See [`Producer::throttled_until`].
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        let current = self.current.as_ref().and_then(Producer::throttled_until);
        current.max(self.throttled_until)
    }

    /// See [`Producer::min_round_trip`].
    pub(crate) fn min_round_trip(&self) -> Duration {
        let current = self.current.as_ref();
        current.map_or(Duration::ZERO, Producer::min_round_trip)
    }

    /// See [`Producer::has_lost_coordinator`].
    pub(crate) fn has_lost_coordinator(&self) -> bool {
        self.current
            .as_ref()
            .is_some_and(Producer::has_lost_coordinator)
    }

    /// Returns true if the producer has a fatal error.
    pub(crate) fn has_fatal(&self) -> bool {
        let current = self.current.as_ref();
        current.is_some_and(|producer| producer.fatal().is_some())
    }

    /// Discards the producer if it has a fatal error, and returns the error.
    ///
    /// Call this only when there is something to write. Otherwise a cluster that rejects producers would be retried
    /// forever.
    pub(crate) fn discard_if_fatal(&mut self) -> Option<ClientError> {
        let reason = self.current.as_ref()?.fatal()?;
        tracing::warn!(
            %reason,
            runbook = runbook::CLIENT_ERRORS,
            "the Kafka producer has a fatal error: replacing it"
        );
        self.discard_with(Some(reason.clone()));
        Some(reason)
    }

    /// Closes the producer and discards its unsent messages. Blocks until librdkafka has shut down.
    pub(crate) fn close_current(&mut self) {
        self.waker.detach();
        if let Some(close) = self.take_current() {
            close();
        }
    }

    /// Stops the producer's writes, and returns what closes it once no request for metadata uses it.
    fn take_current(&mut self) -> Option<impl FnOnce() + Send + use<>> {
        let (request, producer) = (self.layouts.reset(), self.current.take()?);
        producer.purge(PurgeScope::All);
        Some(move || {
            drop(request.map(JoinHandle::join));
            producer.close();
        })
    }

    /// Like [`Producers::close_current`], but on another thread.
    pub(crate) fn discard(&mut self) {
        let reason = self.current.as_ref().and_then(Producer::fatal);
        self.discard_with(reason);
    }

    fn discard_with(&mut self, reason: Option<ClientError>) {
        if self.current.is_some() {
            self.backoff.record_discard(reason);
            self.discard_without_backoff();
        }
    }

    /// Like [`Producers::discard`], for a producer that has not failed itself.
    pub(crate) fn discard_without_backoff(&mut self) {
        self.throttled_until = self.throttled_until();
        if let Some(ids) = &mut self.topic_ids {
            ids.on_producer_discarded();
        }
        self.waker.detach();
        if let Some(close) = self.take_current() {
            let closer = std::thread::Builder::new().name("keyway-closer".to_owned());
            if let Err(error) = closer.spawn(client_thread(close)) {
                tracing::error!(
                    %error,
                    runbook = runbook::THREADS,
                    "could not start a thread to close a Kafka producer: closed it on the calling thread"
                );
            }
        }
    }
}

impl ReplaceBackoff {
    /// Records that a producer was discarded or could not be created.
    fn record_discard(&mut self, reason: Option<ClientError>) {
        let created_at = self.created_at.take();
        let has_lasted = created_at.is_some_and(|created_at| created_at.elapsed() >= MAX_BACKOFF);
        let next = match (self.not_before, std::mem::take(&mut self.has_written)) {
            (None, _) => Duration::ZERO,
            _ if has_lasted => Duration::ZERO,
            (_, true) => MIN_BACKOFF,
            (_, false) => (self.delay * 2).clamp(MIN_BACKOFF, MAX_BACKOFF),
        };
        self.delay = next;
        self.not_before = Some(Instant::now() + next);
        self.reason = reason;
    }

    fn check_elapsed(&self) -> Result<(), ClientError> {
        match self.not_before {
            Some(not_before) if Instant::now() < not_before => {
                Err(self.reason.clone().unwrap_or_else(ClientError::timed_out))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_backs_off_exponentially() {
        let mut backoff = ReplaceBackoff::default();
        let mut waits = Vec::new();
        for _ in 0..10 {
            backoff.created_at = Some(Instant::now());
            backoff.record_discard(None);
            waits.push(backoff.delay.as_millis());
        }
        assert_eq!(
            waits,
            [0, 100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]
        );
        assert!(backoff.check_elapsed().is_err());
        backoff.has_written = true;
        backoff.record_discard(None);
        assert_eq!(
            backoff.delay, MIN_BACKOFF,
            "the last producer wrote something"
        );
        backoff.created_at = Instant::now().checked_sub(MAX_BACKOFF);
        backoff.record_discard(None);
        assert!(
            backoff.check_elapsed().is_ok(),
            "the last producer lasted long enough"
        );
    }

    #[test]
    fn check_rejects_producer_only_properties() {
        let kinds = [
            ProducerKind::Plain,
            ProducerKind::Transactional { id: "t".to_owned() },
        ];
        for kind in &kinds {
            let mut config = ClientConfig::new();
            config.set("test.mock.num.brokers", "1");
            config.set("sasl.password", "secret");
            assert_eq!(Producers::check(kind, &config), Ok(()));
            for (property, value) in [("retries", "0"), ("max.in.flight", "10")] {
                let mut config = config.clone();
                config.set(property, value);
                let error = Producers::check(kind, &config).expect_err("rejected");
                assert!(error.to_string().contains(property), "{error}");
            }
        }
    }
}
