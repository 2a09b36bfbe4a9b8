//! Writing records from outside the group.

use std::fmt;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use super::{Group, GroupError};
use crate::jobs::tokens::{TokenTaker, Tokens};
use crate::kafka::{ClientError, NotWritten, Producer, TokenProvider};
use crate::output::{Output, weight};

/// The bytes after which a sender waits for acknowledgements. That is many full requests, and little memory.
const UNACKNOWLEDGED_BYTES: u64 = 16 << 20;

/// The application's provider of OAUTHBEARER tokens, for all clients of a [`Group`].
#[derive(Clone)]
pub(crate) struct TokenSource {
    pub(crate) provider: TokenProvider,
    pub(crate) runtime: Option<Handle>,
}

impl TokenSource {
    /// Asks for a token for this client, without waiting for it.
    pub(super) fn ask(&self, taker: impl TokenTaker) {
        let Self { provider, runtime } = self.clone();
        Tokens {
            provider,
            runtime,
            taker,
        }
        .ask();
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
pub struct Sender {
    pub(super) producer: Producer,
    timeout: Duration,
    unacknowledged: usize,
    bytes_since_flush: u64,
    last_topic: String,
    failure: Option<NotWritten>,
}

impl Group {
    /// Creates a sender, without asking a broker.
    ///
    /// # Errors
    /// When librdkafka refuses the properties.
    pub fn sender(&self) -> Result<Sender, GroupError> {
        self.sender_with(Producer::open(
            self.outsider.config(),
            self.tokens.is_some(),
        ))
    }

    pub(super) fn sender_with(
        &self,
        made: Result<Producer, ClientError>,
    ) -> Result<Sender, GroupError> {
        let mut producer = made.map_err(GroupError::Client)?;
        if let Some(tokens) = self.tokens.clone() {
            let taker = producer.token_taker();
            producer.on_token_refresh(move || tokens.ask(taker.clone()));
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
    /// Begins to write a record. Flushes after each 16 MiB.
    ///
    /// # Errors
    /// When this record or an earlier one was not written.
    pub fn send(&mut self, output: &Output) -> Result<(), GroupError> {
        self.take_reports(Duration::ZERO);
        self.check()?;
        let headers = output.raw_headers();
        self.failure = self.producer.produce(&output.outgoing(&headers), 0).err();
        self.check()?;
        self.last_topic.replace_range(.., output.topic());
        self.unacknowledged += 1;
        self.bytes_since_flush += u64::from(weight(std::slice::from_ref(output)));
        if self.bytes_since_flush >= UNACKNOWLEDGED_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Waits until all records are acknowledged.
    ///
    /// # Errors
    /// When one was not written, or no acknowledgement came within the timeout of a request.
    pub fn flush(&mut self) -> Result<(), GroupError> {
        let mut heard_at = Instant::now();
        while self.unacknowledged > 0 && self.failure.is_none() {
            let left = self.timeout.saturating_sub(heard_at.elapsed());
            if self.take_reports(left) {
                heard_at = Instant::now();
            } else if left.is_zero() {
                let error = ClientError::no_answer();
                self.failure = Some(NotWritten::of_the_producer(error, &self.last_topic));
            }
        }
        self.bytes_since_flush = 0;
        self.check()
    }

    /// Returns true if a delivery report came within this time.
    fn take_reports(&mut self, within: Duration) -> bool {
        let reports = self.producer.poll(within);
        let count = reports.len();
        self.unacknowledged -= count;
        if self.failure.is_none() {
            self.failure = reports.into_iter().find_map(|report| report.result.err());
        }
        count > 0
    }

    fn check(&self) -> Result<(), GroupError> {
        match self.failure.clone() {
            Some(NotWritten { topic, error, .. }) => Err(GroupError::NotWritten { topic, error }),
            None => Ok(()),
        }
    }
}
