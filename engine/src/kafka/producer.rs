//! The engine's producer, for outputs and dead letters.
//!
//! It is idempotent, so that a retry inside librdkafka writes nothing twice. Each message has its own delivery report. After a
//! [fatal error](Producer::fatal) the producer has to be replaced.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::TopicPartition;
use super::config::{producer_config, transactional_config};
use super::errors::{BatchContext, ClientError, FailureCause, is_neighbour_error};
use super::leaks::Leaks;
use super::native::{
    BatchReport, Failure, NativeProducer, Outgoing, PlainMessages, ProducerEvent, PurgeScope,
};
use super::token::OauthToken;
use crate::base::metrics::{CLIENT_THROTTLED, series};
use crate::base::runbook;
use rdkafka::ClientConfig;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

/// One past the last offset written, for each partition.
pub(crate) type OutputEnds = BTreeMap<TopicPartition, i64>;

/// A producer, used by one thread.
pub(crate) struct Producer {
    pub(super) native: Arc<NativeProducer>,
    /// Called when librdkafka needs a token. It must not wait for one.
    request_token: Option<Box<dyn Fn() + Send>>,
    ends: RefCell<OutputEnds>,
    throttling: Throttling,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

/// The delivery report of a message.
#[derive(Debug)]
pub(crate) struct DeliveryReport {
    /// The sequence number passed to [`Producer::produce`].
    pub(crate) number: u64,
    /// True for the first message of each batch that librdkafka has built.
    pub(crate) begins_batch: bool,
    pub(crate) result: Result<(), Box<NotWritten>>,
}

/// Why a message was not written.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{topic}: {error}")]
pub(crate) struct NotWritten {
    pub(crate) error: ClientError,
    /// The message's topic; empty if librdkafka does not report it.
    pub(crate) topic: String,
    cause: FailureCause,
}

impl NotWritten {
    /// Returns the failure for a message that would be rejected again.
    pub(crate) fn message_error(error: ClientError, topic: &str) -> Self {
        Self {
            error,
            topic: topic.to_owned(),
            cause: FailureCause::Message,
        }
    }

    /// Returns the failure for a message whose producer currently can't write.
    pub(crate) fn producer_error(error: ClientError, topic: &str) -> Self {
        Self {
            cause: FailureCause::Transient,
            ..Self::message_error(error, topic)
        }
    }

    /// Returns the failure that each message of a rejected batch gets, if the broker names none.
    #[cfg(test)]
    pub(crate) fn of_batch(error: ClientError, messages: usize) -> Self {
        let context = if messages == 1 {
            BatchContext::None
        } else {
            BatchContext::Unnamed
        };
        Self {
            cause: error.failure_cause(context),
            ..Self::message_error(error, "t")
        }
    }

    /// Returns true if the message itself is the cause and would be rejected again, which fails its record's attempt.
    /// After any other failure the message is resent.
    pub(crate) fn is_message_error(&self) -> bool {
        self.cause == FailureCause::Message
    }

    /// Returns true if the topic rejects every message: it is missing, or its ACL is.
    pub(crate) fn is_topic_error(&self) -> bool {
        self.is_message_error() && self.error.is_denied() && !self.is_unknown_partition()
    }

    /// Returns true if the topic exists, but has fewer partitions.
    pub(crate) fn is_unknown_partition(&self) -> bool {
        self.error
            .is_one_of(&[Rd::RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION])
    }

    /// Returns true if the message may be accepted in a smaller batch.
    pub(crate) fn is_batch_error(&self) -> bool {
        self.cause == FailureCause::Batch
    }

    /// Returns true if [`Producer::purge`] has removed the message.
    pub(crate) fn is_purged(&self) -> bool {
        self.error.is_one_of(&[
            Rd::RD_KAFKA_RESP_ERR__PURGE_QUEUE,
            Rd::RD_KAFKA_RESP_ERR__PURGE_INFLIGHT,
        ])
    }
}

/// The max number of delivery reports that one poll returns.
const MAX_REPORTS_PER_POLL: usize = 10_000;

/// How long [`Producer::close`] waits for another thread that is setting a token.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often [`Producer::close`] checks whether a token is still being set.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The producers of this process that [`Producer::close`] has left to a hung call.
static LEAKED: Leaks<NativeProducer> = Leaks::new();

impl Producer {
    /// Returns true if so many producers are hung that no new one is created.
    pub(crate) fn is_leak_limit_reached() -> bool {
        LEAKED.is_full()
    }

    /// Creates a producer from the member's configuration, without waiting for a broker.
    ///
    /// # Errors
    /// When librdkafka rejects the configuration.
    pub(crate) fn open(member: &ClientConfig, token_refresh: bool) -> Result<Self, ClientError> {
        Self::with(&producer_config(member), token_refresh)
    }

    /// Creates a transactional producer with this transactional id.
    ///
    /// # Errors
    /// When librdkafka rejects the configuration.
    pub(crate) fn transactional(
        member: &ClientConfig,
        id: &str,
        token_refresh: bool,
    ) -> Result<Self, ClientError> {
        Self::with(&transactional_config(member, id), token_refresh)
    }

    fn with(config: &ClientConfig, token_refresh: bool) -> Result<Self, ClientError> {
        if Self::is_leak_limit_reached() {
            return Err(ClientError::hung_producers());
        }
        let native = NativeProducer::open(config, token_refresh);
        Ok(Self {
            native: Arc::new(native.map_err(ClientError::of)?),
            request_token: None,
            ends: RefCell::default(),
            throttling: Throttling::default(),
        })
    }

    /// Sets the property `partitioner` for one topic. Call it before the first message.
    ///
    /// # Errors
    /// When librdkafka rejects the topic's name or the partitioner.
    pub(crate) fn set_partitioner(
        &self,
        topic: &str,
        partitioner: &str,
    ) -> Result<(), ClientError> {
        self.native
            .set_partitioner(topic, partitioner)
            .map_err(ClientError::of)
    }

    /// Sets the function to call when librdkafka needs a token. Every poll may call it, and so does every step of a
    /// transaction: the first step is the first to need a token.
    pub(crate) fn on_token_refresh(&mut self, request: impl Fn() + Send + 'static) {
        self.request_token = Some(Box::new(request));
    }

    /// Passes a message to librdkafka, which copies it. Its delivery report carries `number`.
    ///
    /// # Errors
    /// When librdkafka rejects the message. It then gets no delivery report.
    pub(crate) fn produce(&self, message: &Outgoing<'_>, number: u64) -> Result<(), NotWritten> {
        self.native
            .produce(message, number)
            .map_err(|failure| self.reason(failure, message.topic.to_owned(), BatchContext::None))
    }

    /// Like [`Producer::produce`] for each message, which it removes. Returns those that librdkafka has rejected, by their numbers.
    pub(crate) fn produce_plain(
        &self,
        topic: &str,
        partition: i32,
        plain: &mut PlainMessages<'_>,
    ) -> Vec<(u64, NotWritten)> {
        if plain.len() == 0 {
            return Vec::new();
        }
        let rejected = self
            .native
            .produce_plain(topic, partition, plain)
            .into_iter();
        let reason = |failure| self.reason(failure, topic.to_owned(), BatchContext::None);
        rejected
            .map(|(number, failure)| (number, reason(failure)))
            .collect()
    }

    /// See [`NativeProducer::while_paused`].
    pub(crate) fn while_paused<T>(
        &self,
        partitions: &[(&str, i32)],
        enqueue: impl FnOnce(bool) -> T,
    ) -> T {
        self.native.while_paused(partitions, enqueue)
    }

    /// Waits up to `timeout` for an event, and returns all delivery reports that have arrived.
    pub(crate) fn poll(&self, timeout: Duration) -> Vec<DeliveryReport> {
        let mut timeout = timeout;
        // Drain all events: errors arrive unsolicited, and would pile up in librdkafka's queue.
        let (mut events, mut reports) = (Vec::new(), Vec::new());
        while reports.len() < MAX_REPORTS_PER_POLL && self.native.next(timeout, &mut events) {
            timeout = Duration::ZERO;
            for event in events.drain(..) {
                self.handle_event(event, &mut reports);
            }
        }
        for throttled in self.native.take_throttles() {
            self.throttling.record(throttled.broker, throttled.time);
        }
        reports
    }

    /// Returns the end of the latest throttle time that a broker has announced, which may have passed.
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.throttling.until()
    }

    /// Returns the shortest time from a request to its response, which is close to the network's round trip. It is zero
    /// before the first response.
    pub(crate) fn min_round_trip(&self) -> Duration {
        self.native.min_round_trip().unwrap_or_default()
    }

    fn handle_event(&self, event: ProducerEvent, reports: &mut Vec<DeliveryReport>) {
        match event {
            ProducerEvent::Batch(batch) => {
                let (first, context) = (reports.len(), batch_context(&batch));
                reports.extend(batch.numbers.iter().enumerate().map(|(index, &number)| {
                    DeliveryReport {
                        number,
                        begins_batch: index == 0,
                        result: Ok(()),
                    }
                }));
                for (index, failed) in batch.failures {
                    let reason =
                        self.reason(failed.failure, failed.topic.unwrap_or_default(), context);
                    reports[first + index].result = Err(Box::new(reason));
                }
                self.ends.borrow_mut().extend(batch.end);
            }
            ProducerEvent::Error(failure) => {
                // Messages that fail for this reason carry it in their own delivery reports.
                tracing::debug!(
                    code = failure.code,
                    text = failure.text,
                    "the producer reported an error and keeps retrying"
                );
            }
            ProducerEvent::TokenRefresh => {
                if let Some(request) = &self.request_token {
                    request();
                }
            }
        }
    }

    /// Returns why a message was not written. A fatal error overrides whatever the delivery report says.
    fn reason(&self, failure: Failure, topic: String, context: BatchContext) -> NotWritten {
        if let Some(fatal) = self.fatal() {
            return NotWritten::producer_error(fatal, &topic);
        }
        let mut error = ClientError::about(failure, Some(&topic));
        self.throttling.add_throttle_hint(&mut error);
        let cause = error.failure_cause(context);
        NotWritten {
            error,
            topic,
            cause,
        }
    }

    /// Returns the failure of a message to this topic that has timed out.
    pub(crate) fn timeout_error(&self, topic: &str) -> NotWritten {
        let failure = Failure::of_code(Rd::RD_KAFKA_RESP_ERR__MSG_TIMED_OUT as i32);
        self.reason(failure, topic.to_owned(), BatchContext::None)
    }

    /// Purges messages. Their delivery reports follow as failures.
    pub(crate) fn purge(&self, scope: PurgeScope) {
        self.native.purge(scope);
    }

    /// Returns the end offsets of the messages acknowledged since the last call.
    pub(crate) fn take_end_offsets(&self) -> OutputEnds {
        self.ends.take()
    }

    /// Refreshes a missing topic's metadata. If the topic now exists, librdkafka accepts the next message.
    ///
    /// Returns the number of its partitions; `None` if no broker has responded.
    pub(crate) fn refresh_topic(&self, topic: &str, timeout: Duration) -> Option<i32> {
        let log = |failure: &Failure| {
            tracing::debug!(
                topic,
                text = failure.text,
                "could not refresh a missing topic"
            );
        };
        self.native
            .refresh_topic(topic, timeout)
            .inspect_err(log)
            .ok()
            .map(|partitions| partitions.len() as i32)
    }

    /// Returns a handle with which another thread requests metadata.
    pub(crate) fn metadata(&self) -> ProducerMetadata {
        ProducerMetadata(Arc::downgrade(&self.native))
    }

    /// Returns the fatal error, after which the producer sends nothing more.
    pub(crate) fn fatal(&self) -> Option<ClientError> {
        self.native.fatal().map(ClientError::of)
    }

    /// Returns a handle for setting this producer's tokens.
    pub(crate) fn token_sink(&self) -> ProducerTokens {
        ProducerTokens(Arc::downgrade(&self.native))
    }

    /// Destroys the producer and its unsent messages. Blocks until librdkafka has shut down. If a librdkafka call is
    /// hung, the producer is leaked.
    pub(crate) fn close(self) {
        let mut native = self.native;
        let until = Instant::now() + CLOSE_TIMEOUT;
        // Another thread may be setting a token. As the last owner it would destroy the producer.
        while let Err(in_use) = Arc::try_unwrap(native) {
            native = in_use;
            if Instant::now() >= until {
                tracing::error!(
                    runbook = runbook::CLIENT_ERRORS,
                    "a librdkafka call is hung: leaked a Kafka producer"
                );
                LEAKED.add(&native);
                return;
            }
            thread::sleep(CLOSE_POLL_INTERVAL);
        }
    }
}

fn batch_context(batch: &BatchReport) -> BatchContext {
    let named = batch
        .failures
        .iter()
        .any(|(_, failed)| is_neighbour_error(failed.failure.code));
    match batch.numbers[..] {
        [_] => BatchContext::None,
        _ if named => BatchContext::Named,
        _ => BatchContext::Unnamed,
    }
}

/// Ends a thread's wait for delivery reports, whichever producer that thread has at the moment.
#[derive(Clone, Default)]
pub(crate) struct ProducerWaker(Arc<Mutex<Weak<NativeProducer>>>);

impl ProducerWaker {
    pub(crate) fn attach(&self, producer: &Producer) {
        let mut native = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *native = Arc::downgrade(&producer.native);
    }

    /// Call it before the producer is closed. It waits for a concurrent wake, which would keep the producer alive.
    pub(crate) fn detach(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Weak::new();
    }

    pub(crate) fn wake(&self) {
        let native = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(native) = native.upgrade() {
            native.wake();
        }
    }
}

/// Requests metadata through a producer, until that is destroyed. A request delays [`Producer::close`].
pub(crate) struct ProducerMetadata(Weak<NativeProducer>);

/// Why a request for metadata has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoMetadata {
    /// The request was sent.
    TimedOut,
    NoBroker,
}

impl ProducerMetadata {
    /// Returns the id of each partition's leader; none if the topic is missing, denied or invalid.
    pub(crate) fn leaders(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Vec<Option<i32>>, NoMetadata> {
        let native = self.0.upgrade().ok_or(NoMetadata::NoBroker)?;
        native
            .refresh_topic(topic, timeout)
            .or_else(|failure| match failure.code {
                code if code == Rd::RD_KAFKA_RESP_ERR__TIMED_OUT as i32 => {
                    Err(NoMetadata::TimedOut)
                }
                code if code == Rd::RD_KAFKA_RESP_ERR__INVALID_ARG as i32 => Ok(Vec::new()),
                _ => Err(NoMetadata::NoBroker),
            })
    }
}

/// Sets a producer's tokens until the producer is destroyed.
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

/// The min time between two warnings. A producer at its quota is throttled in nearly every response.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// How long after throttling ends a message timeout is still attributed to it. librdkafka checks for timeouts once a
/// second.
const THROTTLE_ATTRIBUTION_WINDOW: Duration = Duration::from_secs(2);

/// Reports a broker's throttling of the producer in the log, the metrics and errors.
#[derive(Debug, Default)]
struct Throttling {
    /// The end of the latest throttle time.
    until: Cell<Option<Instant>>,
    warned_at: Cell<Option<Instant>>,
}

impl Throttling {
    /// Records a response in which a broker has announced this throttle time.
    fn record(&self, broker: i32, time: Duration) {
        let now = Instant::now();
        self.until.set(self.until.get().max(Some(now + time)));
        series(CLIENT_THROTTLED, &[&broker.to_string()]).add(time.as_secs_f64());
        let warned_at = self.warned_at.get();
        if warned_at.is_none_or(|at| now - at >= WARN_INTERVAL) {
            self.warned_at.set(Some(now));
            tracing::warn!(
                broker,
                throttle_time = ?time,
                runbook = runbook::OUTPUTS_REFUSED,
                "a broker throttles the producer, so outputs and dead letters are delayed: raise this client's quota (`producer_byte_rate` or `request_percentage`)"
            );
        }
    }

    fn until(&self) -> Option<Instant> {
        self.until.get()
    }

    /// Adds the cause to a message timeout that throttling explains.
    fn add_throttle_hint(&self, error: &mut ClientError) {
        let is_recent = |until: Instant| until.elapsed() < THROTTLE_ATTRIBUTION_WINDOW;
        let is_explained = error.is_message_timeout() && self.until().is_some_and(is_recent);
        if let (true, ClientError::Transient { text, .. }) = (is_explained, error) {
            text.push_str(", while a broker throttles the producer: raise this client's quota");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waker_ends_a_poll() {
        // Without brokers there are no events.
        let producer = Producer::open(&ClientConfig::new(), false).expect("a producer");
        let (waker, (done, is_done)) = (ProducerWaker::default(), crossbeam_channel::bounded(1));
        waker.attach(&producer);
        thread::spawn(move || {
            let reports = producer.poll(Duration::from_secs(3_600));
            producer.close();
            done.send(reports.len())
        });
        waker.wake();
        assert_eq!(is_done.recv_timeout(Duration::from_secs(60)), Ok(0));
        // Has no effect on a producer that is gone.
        waker.wake();
    }
}
