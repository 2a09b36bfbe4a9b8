//! The engine's producer, for outputs and dead letters.
//!
//! It is idempotent, so that a retry inside librdkafka writes nothing twice. Each message has its own delivery report. After a
//! [fatal error](Producer::fatal) the producer has to be replaced.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::TopicPartition;
use super::config::{producer_config, transactional_config};
use super::errors::{Blame, ClientError, Company, is_of_a_neighbour};
use super::native::{Failure, NativeProducer, Outgoing, Said};
use super::statistics::producer_epoch;
use super::token::OauthToken;
use crate::runbook;
use rdkafka::ClientConfig;

/// One past the last offset that was written, for each partition.
pub(crate) type OutputEnds = BTreeMap<TopicPartition, i64>;

/// A producer, used by one thread.
pub(crate) struct Producer {
    pub(super) native: Arc<NativeProducer>,
    /// Called when librdkafka needs a token. It must not wait for one.
    ask_for_token: Option<Box<dyn Fn() + Send>>,
    /// The producer epoch in the latest statistics.
    epoch: Cell<Option<i64>>,
    ends: RefCell<OutputEnds>,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

/// The delivery report of a message.
#[derive(Debug)]
pub(crate) struct Delivered {
    /// The number that [`Producer::produce`] was called with.
    pub(crate) number: u64,
    pub(crate) result: Result<(), NotWritten>,
}

/// The reason why a message was not written.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{topic}: {error}")]
pub(crate) struct NotWritten {
    pub(crate) error: ClientError,
    /// The message's topic; empty if librdkafka does not tell it.
    pub(crate) topic: String,
    blame: Blame,
}

impl NotWritten {
    /// Returns the failure of a message that would be refused again.
    pub(crate) fn of_the_message(error: ClientError, topic: &str) -> Self {
        Self {
            error,
            topic: topic.to_owned(),
            blame: Blame::Message,
        }
    }

    /// Returns the failure of a message whose producer can't write at the moment.
    pub(crate) fn of_the_producer(error: ClientError, topic: &str) -> Self {
        Self {
            blame: Blame::Nobody,
            ..Self::of_the_message(error, topic)
        }
    }

    /// Returns true if the message itself is to blame and would be refused again. The attempt at its record has failed then.
    /// After any other failure the message is sent again.
    pub(crate) fn is_of_the_message(&self) -> bool {
        self.blame == Blame::Message
    }

    /// Returns true if the message may be accepted in a smaller batch.
    pub(crate) fn is_of_the_batch(&self) -> bool {
        self.blame == Blame::Batch
    }

    /// Returns true if another message of the batch is to blame. That one has a report of its own.
    pub(crate) fn is_of_a_neighbour(&self) -> bool {
        self.blame == Blame::Neighbour
    }
}

/// The most delivery reports that one poll returns.
const AT_ONCE: usize = 10_000;

/// The longest wait of [`Producer::close`] for another thread that is setting a token.
const HELD_FOR: Duration = Duration::from_secs(1);

/// The time between two statistics of a [passing](Producer::passing) producer.
const STATISTICS: Duration = Duration::from_millis(50);

/// The time between two checks of [`Producer::close`] whether a token is still being set.
const LOOK: Duration = Duration::from_millis(1);

impl Producer {
    /// Creates a producer from the member's configuration, without waiting for a broker.
    ///
    /// # Errors
    /// When librdkafka refuses it.
    pub(crate) fn open(member: &ClientConfig, token_refresh: bool) -> Result<Self, ClientError> {
        Self::with(&producer_config(member), token_refresh)
    }

    /// Creates a producer that writes in transactions under this transactional id.
    ///
    /// # Errors
    /// When librdkafka refuses it.
    pub(crate) fn transactional(
        member: &ClientConfig,
        id: &str,
        token_refresh: bool,
    ) -> Result<Self, ClientError> {
        Self::with(&transactional_config(member, id), token_refresh)
    }

    /// Creates a transactional producer that only takes over the id and ends. It can tell if
    /// [nobody had the id before](Self::is_first_of_its_id).
    ///
    /// # Errors
    /// When librdkafka refuses it.
    pub(crate) fn passing(
        member: &ClientConfig,
        id: &str,
        token_refresh: bool,
    ) -> Result<Self, ClientError> {
        let mut config = transactional_config(member, id);
        config.set("statistics.interval.ms", STATISTICS.as_millis().to_string());
        Self::with(&config, token_refresh)
    }

    fn with(config: &ClientConfig, token_refresh: bool) -> Result<Self, ClientError> {
        let native = NativeProducer::open(config, token_refresh);
        Ok(Self {
            native: Arc::new(native.map_err(ClientError::of)?),
            ask_for_token: None,
            epoch: Cell::new(None),
            ends: RefCell::default(),
        })
    }

    /// Sets the function to call when librdkafka needs a token. Every poll may call it, and so does every step of a
    /// transaction: the first step is the first to need a token.
    pub(crate) fn on_token_refresh(&mut self, ask: impl Fn() + Send + 'static) {
        self.ask_for_token = Some(Box::new(ask));
    }

    /// Gives a message to librdkafka, which copies it. Its delivery report comes under `number`.
    ///
    /// # Errors
    /// When librdkafka refuses the message. Then it has no report.
    pub(crate) fn produce(&self, message: &Outgoing<'_>, number: u64) -> Result<(), NotWritten> {
        self.native
            .produce(message, number)
            .map_err(|failure| self.reason(failure, message.topic.to_owned(), Company::None))
    }

    /// Waits at most `timeout` for an event, and returns all delivery reports that have come.
    pub(crate) fn poll(&self, timeout: Duration) -> Vec<Delivered> {
        let mut timeout = timeout;
        // Errors come unasked, and would pile up in librdkafka's queue.
        let (mut said, mut reports) = (Vec::new(), Vec::new());
        while reports.len() < AT_ONCE && self.native.next(timeout, &mut said) {
            timeout = Duration::ZERO;
            let company = company(&said);
            reports.extend(said.drain(..).filter_map(|said| self.take(said, company)));
        }
        reports
    }

    fn take(&self, said: Said, company: Company) -> Option<Delivered> {
        match said {
            Said::Delivered { number, result } => Some(Delivered {
                number,
                result: result.map_err(|failed| {
                    self.reason(failed.failure, failed.topic.unwrap_or_default(), company)
                }),
            }),
            Said::WrittenTo(partition, end) => {
                self.ends.borrow_mut().insert(partition, end);
                None
            }
            Said::Error(failure) => {
                // Messages that fail for this reason say so in their own reports.
                tracing::debug!(
                    code = failure.code,
                    text = failure.text,
                    "the producer reports an error, and goes on trying"
                );
                None
            }
            Said::Statistics(json) => {
                self.epoch.set(producer_epoch(&json).or(self.epoch.get()));
                None
            }
            Said::TokenRefresh => {
                if let Some(ask) = &self.ask_for_token {
                    ask();
                }
                None
            }
        }
    }

    /// Returns why a message was not written. After a fatal error that is the reason for all, whatever their reports say.
    fn reason(&self, failure: Failure, topic: String, company: Company) -> NotWritten {
        if let Some(fatal) = self.fatal() {
            return NotWritten::of_the_producer(fatal, &topic);
        }
        let error = ClientError::about(failure, Some(&topic));
        let blame = error.blame(company);
        NotWritten {
            error,
            topic,
            blame,
        }
    }

    /// Fails the messages that wait to be sent. Their delivery reports follow.
    pub(crate) fn discard_queued(&self) {
        self.native.discard_queued();
    }

    /// Returns the ends of what was acknowledged since the last call.
    pub(crate) fn take_ends(&self) -> OutputEnds {
        self.ends.take()
    }

    /// Returns the producer epoch, once the statistics have it.
    pub(super) fn epoch(&self) -> Option<i64> {
        self.epoch.get()
    }

    /// Asks the cluster for a missing topic. librdkafka then knows it if it exists, and the next message is accepted.
    pub(crate) fn look_for(&self, topic: &str, timeout: Duration) {
        if let Err(failure) = self.native.look_for(topic, timeout) {
            tracing::debug!(topic, text = failure.text, "the topic still does not exist");
        }
    }

    /// Returns the fatal error, after which the producer sends nothing more.
    pub(crate) fn fatal(&self) -> Option<ClientError> {
        self.native.fatal().map(ClientError::of)
    }

    /// Returns a handle for giving tokens to this producer.
    pub(crate) fn token_taker(&self) -> ProducerTokens {
        ProducerTokens(Arc::downgrade(&self.native))
    }

    /// Destroys the producer and the messages that were not sent. Blocks as long as librdkafka does. If a call of librdkafka
    /// does not return, the producer is leaked.
    pub(crate) fn close(self) {
        let mut native = self.native;
        let until = Instant::now() + HELD_FOR;
        // Another thread may be setting a token. It would destroy the producer if it were the last to have it.
        while let Err(in_use) = Arc::try_unwrap(native) {
            native = in_use;
            if Instant::now() >= until {
                tracing::error!(
                    runbook = runbook::CLIENT_ERRORS,
                    "a call of librdkafka does not return: a Kafka producer is not freed"
                );
                return;
            }
            thread::sleep(LOOK);
        }
    }
}

/// Returns the company of each message among the events that librdkafka gave together.
fn company(said: &[Said]) -> Company {
    let named = said.iter().any(|said| match said {
        Said::Delivered {
            result: Err(failed),
            ..
        } => is_of_a_neighbour(failed.failure.code),
        _ => false,
    });
    match said {
        [_] => Company::None,
        _ if named => Company::Named,
        _ => Company::Unnamed,
    }
}

/// Gives tokens to a producer until that is destroyed.
#[derive(Clone)]
pub(crate) struct ProducerTokens(Weak<NativeProducer>);

impl ProducerTokens {
    pub(crate) fn set(&self, token: &OauthToken) -> Result<(), ClientError> {
        let native = self.0.upgrade().ok_or(ClientError::Closed)?;
        native
            .set_token(
                &token.value,
                &token.principal,
                token.lifetime_ms,
                &token.extensions,
            )
            .map_err(ClientError::of)
    }

    pub(crate) fn set_failure(&self, reason: &str) -> Result<(), ClientError> {
        let native = self.0.upgrade().ok_or(ClientError::Closed)?;
        native
            .set_token_failure(&reason.replace('\0', " "))
            .map_err(ClientError::of)
    }
}
