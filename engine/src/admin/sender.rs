//! Produces records without joining the group.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use tokio::runtime::Handle;

use super::{Group, GroupError};
use crate::api::output::{Output, accounted_bytes};
use crate::kafka::token_refresh::{TokenRefresher, TokenSink};
use crate::kafka::{ClientError, GroupClient, NotWritten, Producer, TokenProvider, TokenRequester};

/// The number of unacknowledged bytes at which a sender flushes: enough to fill many produce requests, yet little
/// memory.
const MAX_UNACKED_BYTES: u64 = 16 << 20;

/// The application's OAUTHBEARER token provider, shared by all clients of a [`Group`].
#[derive(Clone)]
pub(crate) struct TokenSource {
    pub(crate) provider: TokenProvider,
    pub(crate) runtime: Option<Handle>,
}

impl TokenSource {
    /// Requests a token for this client, without waiting for it.
    pub(super) fn refresh(&self, sink: impl TokenSink) {
        let Self { provider, runtime } = self.clone();
        TokenRefresher {
            provider,
            runtime,
            sink,
        }
        .refresh();
    }

    /// Returns the callback through which an admin client requests its tokens.
    pub(crate) fn into_requester(self) -> TokenRequester {
        Arc::new(move |sink: GroupClient| self.refresh(sink))
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenSource").finish_non_exhaustive()
    }
}

/// An idempotent producer with the brokers and credentials of a [`Group`]. Records of one partition stay in order.
///
/// After an error all further calls fail too. Records that were not [flushed](Sender::flush) may or may not be written.
#[derive(Debug)]
#[doc(alias = "Producer")]
pub struct Sender {
    pub(super) producer: Producer,
    timeout: Duration,
    unacknowledged: usize,
    bytes_since_flush: u64,
    last_topic: String,
    failure: Option<NotWritten>,
}

impl Group {
    /// Creates a producer, without contacting a broker.
    ///
    /// # Errors
    /// When librdkafka rejects the properties.
    pub fn sender(&self) -> Result<Sender, GroupError> {
        self.sender_with(Producer::open(&self.sender_config(), self.tokens.is_some()))
    }

    /// A broker without state for a producer accepts its second batch after it has rejected the first, which librdkafka then
    /// never resends. A sender keeps no records to resend them itself, so it has one request in flight to each broker.
    pub(super) fn sender_config(&self) -> ClientConfig {
        let mut config = self.admin.config().clone();
        config
            .remove("max.in.flight.requests.per.connection")
            .set("max.in.flight", "1");
        config
    }

    pub(super) fn sender_with(
        &self,
        producer_result: Result<Producer, ClientError>,
    ) -> Result<Sender, GroupError> {
        let mut producer = producer_result.map_err(GroupError::Client)?;
        if let Some(tokens) = self.tokens.clone() {
            let sink = producer.token_sink();
            producer.on_token_refresh(move || tokens.refresh(sink.clone()));
        }
        Ok(Sender {
            producer,
            timeout: self.timeout,
            unacknowledged: 0,
            bytes_since_flush: 0,
            last_topic: String::new(),
            failure: None,
        })
    }
}

impl Sender {
    /// Queues a record for sending. Flushes after every 16 MiB.
    ///
    /// # Errors
    /// When this record or an earlier one was not written.
    pub fn send(&mut self, output: &Output) -> Result<(), GroupError> {
        self.poll_reports(Duration::ZERO);
        self.check_failure()?;
        let headers = output.raw_headers();
        self.failure = self.producer.produce(&output.outgoing(&headers), 0).err();
        self.check_failure()?;
        self.last_topic.replace_range(.., output.topic());
        self.unacknowledged += 1;
        self.bytes_since_flush += u64::from(accounted_bytes(std::slice::from_ref(output)));
        if self.bytes_since_flush >= MAX_UNACKED_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Waits until all records are acknowledged.
    ///
    /// # Errors
    /// When a record was not written, or no ack arrived within the request timeout.
    pub fn flush(&mut self) -> Result<(), GroupError> {
        let mut last_ack_at = Instant::now();
        while self.unacknowledged > 0 && self.failure.is_none() {
            let remaining = self.timeout.saturating_sub(last_ack_at.elapsed());
            if self.poll_reports(remaining) {
                last_ack_at = Instant::now();
            } else if remaining.is_zero() {
                let error = ClientError::timed_out();
                self.failure = Some(NotWritten::producer_error(error, &self.last_topic));
            }
        }
        self.bytes_since_flush = 0;
        self.check_failure()
    }

    /// Returns true if a delivery report arrived within this time.
    fn poll_reports(&mut self, within: Duration) -> bool {
        let reports = self.producer.poll(within);
        let count = reports.len();
        self.unacknowledged -= count;
        if self.failure.is_none() {
            self.failure = reports
                .into_iter()
                .find_map(|report| report.result.err())
                .map(|failure| *failure);
        }
        count > 0
    }

    fn check_failure(&self) -> Result<(), GroupError> {
        match self.failure.clone() {
            Some(NotWritten { topic, error, .. }) => Err(GroupError::NotWritten { topic, error }),
            None => Ok(()),
        }
    }
}
