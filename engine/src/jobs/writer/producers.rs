//! The producer of one thread. It is created with the first message, and replaced after a fatal error.

use std::cell::Cell;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use tokio::runtime::Handle;

use crate::jobs::tokens::Tokens;
use crate::kafka::{ClientError, Delivered, OutputEnds, Producer, StepError, TokenProvider};
use crate::runbook;

/// The longest wait before another producer is created.
///
/// The first replacement comes at once, and so does that of a producer that lasted at least this long. Otherwise the wait is
/// [`SHORTEST_WAIT`], and doubles after each producer that has written nothing. Each one costs the cluster a producer id and
/// connections, and a producer that fails at once needs somebody's help.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
const SHORTEST_WAIT: Duration = Duration::from_millis(100);

/// Properties that [`Producers::check`] leaves out, since the consumer was created with them already. Without them a trial
/// opens no connection, reads no certificate, asks for no token, and repeats nothing in the log.
const NOT_TRIED: &[&str] = &[
    "bootstrap.servers",
    "metadata.broker.list",
    "security.protocol",
    "debug",
    "plugin.library.paths",
    "test.mock.num.brokers",
    "test.mock.broker.rtt",
];
const KINDS_NOT_TRIED: &[&str] = &["sasl.", "ssl.", "https.", "enable.sasl.", "enable.ssl."];

/// The current producer, and the configuration of the next one.
pub(crate) struct Producers {
    kind: ProducerKind,
    config: ClientConfig,
    provider: Option<TokenProvider>,
    runtime: Option<Handle>,
    /// `None` before the first message, and after a producer was given up.
    current: Option<Producer>,
    replacing: Replacing,
}

/// The wait before another producer may be created.
#[derive(Default)]
struct Replacing {
    made_at: Option<Instant>,
    not_before: Option<Instant>,
    /// The latest wait.
    wait: Duration,
    /// True if a broker has accepted a message of the current producer.
    has_written: Cell<bool>,
    /// The reason why the last producer was given up, if known.
    reason: Option<ClientError>,
}

/// The way in which a producer writes.
#[derive(Clone, Debug)]
pub(crate) enum ProducerKind {
    Plain,
    /// In transactions, under this transactional id.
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
            kind,
            config,
            provider,
            runtime,
            current: None,
            replacing: Replacing::default(),
        }
    }

    /// Checks that librdkafka accepts the configuration, with a producer that has no brokers and ends at once.
    ///
    /// # Errors
    /// When librdkafka refuses it.
    pub(crate) fn check(kind: &ProducerKind, config: &ClientConfig) -> Result<(), ClientError> {
        let mut alone = config.clone();
        let is_tried = |name: &str| {
            !NOT_TRIED.contains(&name) && !KINDS_NOT_TRIED.iter().any(|kind| name.starts_with(kind))
        };
        for name in config.config_map().keys().filter(|name| !is_tried(name)) {
            alone.remove(name);
        }
        alone.set("log_level", "0");
        alone.set_log_level(RDKafkaLogLevel::Emerg);
        Self::make(kind, &alone, false)?.close();
        Ok(())
    }

    /// Returns the transactional id, if there is one.
    pub(crate) fn transactional_id(&self) -> Option<&str> {
        match &self.kind {
            ProducerKind::Plain => None,
            ProducerKind::Transactional { id } => Some(id),
        }
    }

    /// Sets the transactional id of the next producer.
    pub(crate) fn take_id(&mut self, id: String) {
        self.kind = ProducerKind::Transactional { id };
    }

    /// Takes over the transactional id, and returns true if no producer ever had it. A former producer can't go on.
    ///
    /// # Errors
    /// When there is no answer within this time.
    pub(crate) fn is_first_of_its_id(&self, within: Duration) -> Result<bool, StepError> {
        let id = self.transactional_id().unwrap_or_default();
        self.once(id, |producer| {
            producer.take_over(within)?;
            producer.is_first_of_its_id(within)
        })
    }

    /// Ends the open transaction of another transactional id. The producer with that id can't go on.
    ///
    /// # Errors
    /// When that is not done within this time.
    pub(crate) fn end_transaction_of(&self, id: &str, within: Duration) -> Result<(), StepError> {
        self.once(id, |producer| producer.take_over(within))
    }

    /// Creates a producer with this transactional id for one action, and closes it.
    fn once<T>(
        &self,
        id: &str,
        act: impl FnOnce(&Producer) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        let token_refresh = self.provider.is_some();
        let producer = Producer::passing(&self.config, id, token_refresh);
        let mut producer = producer.map_err(|error| StepError::client("take over", error))?;
        self.give_tokens(&mut producer);
        let done = act(&producer);
        producer.close();
        done
    }

    fn give_tokens(&self, producer: &mut Producer) {
        if let Some(provider) = self.provider.clone() {
            let tokens = Tokens {
                provider,
                runtime: self.runtime.clone(),
                taker: producer.token_taker(),
            };
            producer.on_token_refresh(move || tokens.ask());
        }
    }

    fn make(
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

    /// Returns the producer. Creates one if there is none, or if the last was given up.
    ///
    /// # Errors
    /// While the next one has to wait: why the last one was given up. When librdkafka refuses the configuration.
    pub(crate) fn current(&mut self) -> Result<&Producer, ClientError> {
        if self.current.is_none() {
            self.replacing.may_begin()?;
            let token_refresh = self.provider.is_some();
            let producer = Self::make(&self.kind, &self.config, token_refresh);
            let mut producer =
                producer.inspect_err(|error| self.replacing.ended(Some(error.clone())))?;
            self.replacing.made_at = Some(Instant::now());
            self.give_tokens(&mut producer);
            self.current = Some(producer);
        }
        self.current.as_ref().ok_or(ClientError::Closed)
    }

    /// Waits at most `timeout` for delivery reports, and returns them. Without a producer it returns none at once.
    pub(crate) fn poll(&self, timeout: Duration) -> Vec<Delivered> {
        let Some(producer) = &self.current else {
            return Vec::new();
        };
        let reports = producer.poll(timeout);
        let is_written = |report: &Delivered| report.result.is_ok();
        if !self.replacing.has_written.get() && reports.iter().any(is_written) {
            self.replacing.has_written.set(true);
        }
        reports
    }

    /// Fails the messages that wait to be sent. Their delivery reports follow.
    pub(crate) fn discard_queued(&self) {
        self.current.iter().for_each(Producer::discard_queued);
    }

    /// Returns the ends of what was acknowledged since the last call.
    pub(crate) fn take_ends(&self) -> OutputEnds {
        self.current
            .as_ref()
            .map(Producer::take_ends)
            .unwrap_or_default()
    }

    /// Returns true if the producer has a fatal error.
    pub(crate) fn has_fatal(&self) -> bool {
        let current = self.current.as_ref();
        current.is_some_and(|producer| producer.fatal().is_some())
    }

    /// Gives up the producer if it has a fatal error, and returns that.
    ///
    /// Call this only when there is something to write. Otherwise a cluster that refuses producers would be asked for ever.
    pub(crate) fn drop_fatal(&mut self) -> Option<ClientError> {
        let reason = self.current.as_ref()?.fatal()?;
        tracing::warn!(
            %reason,
            runbook = runbook::CLIENT_ERRORS,
            "the Kafka producer has a fatal error: replacing it"
        );
        self.give_up(Some(reason.clone()));
        Some(reason)
    }

    /// Closes the producer and discards the messages that it has not sent. Blocks as long as librdkafka does.
    pub(crate) fn drop_current(&mut self) {
        if let Some(producer) = self.current.take() {
            producer.close();
        }
    }

    /// Does the same as [`Producers::drop_current`] on another thread.
    pub(crate) fn let_go(&mut self) {
        let reason = self.current.as_ref().and_then(Producer::fatal);
        self.give_up(reason);
    }

    fn give_up(&mut self, reason: Option<ClientError>) {
        if let Some(producer) = self.current.take() {
            self.replacing.ended(reason);
            let closer = std::thread::Builder::new().name("keyway-closer".to_owned());
            if let Err(error) = closer.spawn(|| producer.close()) {
                tracing::error!(
                    %error,
                    runbook = runbook::THREADS,
                    "could not start a thread to close a Kafka producer: closed it on this one"
                );
            }
        }
    }
}

impl Replacing {
    /// Notes that a producer was given up or could not be created.
    fn ended(&mut self, reason: Option<ClientError>) {
        let made_at = self.made_at.take();
        let has_lasted = made_at.is_some_and(|made_at| made_at.elapsed() >= LONGEST_WAIT);
        let next = match (self.not_before, self.has_written.take()) {
            (None, _) => Duration::ZERO,
            _ if has_lasted => Duration::ZERO,
            (_, true) => SHORTEST_WAIT,
            (_, false) => (self.wait * 2).clamp(SHORTEST_WAIT, LONGEST_WAIT),
        };
        self.wait = next;
        self.not_before = Some(Instant::now() + next);
        self.reason = reason;
    }

    fn may_begin(&self) -> Result<(), ClientError> {
        match self.not_before {
            Some(not_before) if Instant::now() < not_before => {
                Err(self.reason.clone().unwrap_or_else(ClientError::no_answer))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_that_end_at_once_are_made_ever_less_often() {
        let mut replacing = Replacing::default();
        let mut waits = Vec::new();
        for _ in 0..10 {
            replacing.made_at = Some(Instant::now());
            replacing.ended(None);
            waits.push(replacing.wait.as_millis());
        }
        assert_eq!(
            waits,
            [0, 100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]
        );
        assert!(replacing.may_begin().is_err());
        replacing.has_written.set(true);
        replacing.ended(None);
        assert_eq!(
            replacing.wait, SHORTEST_WAIT,
            "the last one has written something"
        );
        replacing.made_at = Instant::now().checked_sub(LONGEST_WAIT);
        replacing.ended(None);
        assert!(replacing.may_begin().is_ok(), "it has lasted");
    }

    #[test]
    fn a_property_that_only_a_producer_refuses_is_found_without_a_broker() {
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
                let error = Producers::check(kind, &config).expect_err("refused");
                assert!(error.to_string().contains(property), "{error}");
            }
        }
    }
}
