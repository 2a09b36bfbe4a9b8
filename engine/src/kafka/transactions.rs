//! The steps of a producer's transaction. Each one succeeds, fails, or has an unknown outcome.
//!
//! ```text
//!      init ----> begin --> messages ----------------> offsets --> commit --> begin ..
//!       ^                        |                        |          |
//!       |                        '------- abort ----------'          | outcome unknown
//!       '---------------- another producer of the same id -----------'
//! ```
//!
//! Each step runs on a helper thread while the caller polls the producer. A step may need a token, or wait until
//! delivery reports are polled.

use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::RecvTimeoutError;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::admin::AdminClient;
use super::errors::{ClientError, CommitCode, DeniedWhat, ErrorCode};
use super::group::{CommitOffset, GroupClient, NotSent, joined, list_with};
use super::native::{Failure, GroupMetadata, NativeProducer, StepFailure};
use super::producer::{DeliveryReport, Producer};

/// How often the producer is polled during a step. An abort waits until the reports of purged messages are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a librdkafka call may overrun its timeout before it counts as hung.
const HUNG_AFTER: Duration = Duration::from_secs(2);

/// The min timeout of a step, even if less time is left.
///
/// librdkafka begins a commit or an abort with a request to its own main thread. On a busy machine the reply may take
/// more than 50 ms. If the step has timed out by then and is retried, librdkafka (2.16.0) mistakes the late reply for
/// the new one, and aborts the process with a failed assertion.
const MIN_STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// The backoff before a step is retried after a retriable error.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The error of a step.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{what}: {error}")]
pub(crate) struct StepError {
    pub(crate) what: &'static str,
    pub(crate) error: ClientError,
    kind: StepErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum StepErrorKind {
    /// An ordinary client error.
    Client,
    /// The librdkafka call has not returned.
    Hung,
    /// The request may have had too many offsets.
    RequestTooLarge,
}

impl StepError {
    fn of(what: &'static str, failure: Failure) -> Self {
        Self::client(what, ClientError::of(failure))
    }

    /// Returns the error for a step that failed with an error of the client.
    pub(crate) fn client(what: &'static str, error: ClientError) -> Self {
        let kind = StepErrorKind::Client;
        Self { what, error, kind }
    }

    fn hung(what: &'static str) -> Self {
        Self {
            kind: StepErrorKind::Hung,
            ..Self::client(what, ClientError::timed_out())
        }
    }

    /// Classifies the error as a commit result, for a coordinator's response to transactional offsets.
    pub(crate) fn code(&self) -> CommitCode {
        let number = self.error.code().map(|code| code.number);
        CommitCode::of(number.unwrap_or(Rd::RD_KAFKA_RESP_ERR__DESTROY as i32), "")
    }

    /// Returns true if a librdkafka call is hung. The producer is then unusable.
    pub(crate) fn is_hung(&self) -> bool {
        self.kind == StepErrorKind::Hung
    }

    /// Returns true if the request must be split into smaller ones.
    pub(crate) fn is_request_too_large(&self) -> bool {
        self.kind == StepErrorKind::RequestTooLarge
    }

    /// Returns true if the request may have reached a broker and still take effect.
    pub(crate) fn is_in_doubt(&self) -> bool {
        let code = self.error.code();
        code.is_some_and(|code| CommitCode::is_in_doubt(code.number))
    }

    /// Returns true if the step may still succeed, since it is hung or in doubt.
    pub(crate) fn may_take_effect(&self) -> bool {
        self.is_hung() || self.is_in_doubt()
    }

    /// Returns true if the coordinator does not know one of the topics. It does not say which.
    pub(crate) fn is_missing_topic(&self) -> bool {
        self.error.code().is_some_and(ErrorCode::is_missing_topic)
    }

    /// Returns true if one of the topics is missing or unauthorized.
    pub(crate) fn is_topic_error(&self) -> bool {
        self.is_missing_topic() || matches!(self.error.denied_what(), Some(DeniedWhat::Topic(_)))
    }
}

/// A failure to send offsets, whose cause may be a message: once one has failed, librdkafka fails each step with its error.
#[derive(Debug)]
pub(crate) struct OffsetsFailure {
    pub(crate) error: Box<StepError>,
    /// The offsets of the request that failed, if one did.
    request: Option<Range<usize>>,
}

impl From<StepError> for OffsetsFailure {
    fn from(error: StepError) -> Self {
        let (error, request) = (Box::new(error), None);
        Self { error, request }
    }
}

impl OffsetsFailure {
    /// Attributes the failure to these offsets, which lowers the size of the next requests if that may be the cause.
    pub(crate) fn attribute_to(
        self,
        offsets: &[CommitOffset<'_>],
        group: &GroupClient,
    ) -> StepError {
        let Self { mut error, request } = self;
        let rejected = request.zip(error.error.code());
        if rejected.is_some_and(|(request, code)| group.is_too_large(&offsets[request], code)) {
            error.kind = StepErrorKind::RequestTooLarge;
        }
        *error
    }
}

impl ClientError {
    /// Returns true for a message that was not written within `message.timeout.ms`.
    pub(crate) fn is_message_timeout(&self) -> bool {
        let code = self.code();
        code.is_some_and(|code| code.number == Rd::RD_KAFKA_RESP_ERR__MSG_TIMED_OUT as i32)
    }
}

/// The group metadata under which a transaction's offsets are sent.
pub(crate) struct TransactionMember(GroupMetadata);

impl GroupClient {
    /// Returns the current group metadata for one transaction. `guard` runs under the group lock, as in
    /// [`GroupClient::commit`], and checks that this member still owns the partitions.
    ///
    /// Call it once, before the transaction begins. After a rebalance it would return new valid metadata, and the coordinator
    /// would accept offsets of partitions that another member owns by then.
    ///
    /// # Errors
    /// When nothing may be sent, with the reason.
    pub(crate) fn transaction_member(
        &self,
        guard: impl FnOnce() -> bool,
    ) -> Result<TransactionMember, NotSent> {
        self.under_lock(guard, |client| {
            let metadata = joined(client).and_then(|_| client.group_metadata());
            // A join may have completed since the guard ran.
            if client.joins().has_unhandled_generation() {
                return Err(NotSent::Guard);
            }
            metadata.map(TransactionMember).ok_or(NotSent::NotAMember)
        })
    }
}

impl AdminClient {
    /// Returns the group metadata of a client that has never joined: no member id, and generation -1.
    pub(crate) fn non_member_metadata(&self) -> Result<TransactionMember, StepError> {
        let metadata = self.client().group_metadata().map(TransactionMember);
        metadata.ok_or_else(|| StepError::client("offsets", ClientError::Closed))
    }
}

impl Producer {
    /// Initializes the transactional id, fencing earlier producers. Any transaction open under it is committed or
    /// aborted by then.
    ///
    /// # Errors
    /// When initialization fails or does not finish `within` this time.
    pub(crate) fn init_transactions(&self, within: Duration) -> Result<(), StepError> {
        self.step("init", within, NativeProducer::init_transactions)
    }

    /// Returns true if the producer must be replaced, since sending offsets could hang: see `coordinator_connection.rs`.
    pub(crate) fn has_lost_coordinator(&self) -> bool {
        self.native.has_lost_coordinator()
    }

    /// Returns how often librdkafka has backed off and retried adding offsets to a transaction.
    pub(crate) fn offsets_retries(&self) -> u64 {
        self.native.offsets_retries()
    }

    /// Begins a transaction.
    ///
    /// # Errors
    /// When the producer is not ready for one.
    pub(crate) fn begin(&self) -> Result<(), StepError> {
        let begin_result = self.native.begin_transaction();
        begin_result.map_err(|failed| StepError::of("begin", failed.failure))
    }

    /// Adds offsets to the transaction, in as many requests as their size needs. The coordinator stores all of them together
    /// when the transaction commits.
    ///
    /// # Errors
    /// When the coordinator rejects a partition; it does not say which. Abort the transaction then, since librdkafka
    /// accepts no more offsets. Also when the call hangs or could hang, which makes this producer unusable.
    pub(crate) fn send_offsets(
        &self,
        offsets: &[CommitOffset<'_>],
        group: &GroupClient,
        member: TransactionMember,
        timeout: Duration,
    ) -> Result<(), StepError> {
        let sent = self.send_offsets_with_reports(offsets, group, member, timeout, |_| None);
        sent.map_err(|failure| failure.attribute_to(offsets, group))
    }

    /// Like [`Producer::send_offsets`], while messages are in flight. `on_poll` gets their delivery reports, and may return an
    /// earlier deadline.
    pub(crate) fn send_offsets_with_reports(
        &self,
        offsets: &[CommitOffset<'_>],
        group: &GroupClient,
        member: TransactionMember,
        timeout: Duration,
        on_poll: impl FnMut(Vec<DeliveryReport>) -> Option<Instant>,
    ) -> Result<(), OffsetsFailure> {
        let step = "offsets";
        if self.has_lost_coordinator() {
            let failure = Failure {
                code: Rd::RD_KAFKA_RESP_ERR__TRANSPORT as i32,
                text: "lost the connection to the group coordinator".to_owned(),
            };
            return Err(StepError::of(step, failure).into());
        }
        let (mut requests, mut lists) = (Vec::new(), Vec::new());
        let mut rest = offsets;
        while !rest.is_empty() {
            let (request, tail) = rest.split_at(group.count_fitting(rest));
            lists.push(list_with(request).map_err(|failure| StepError::of(step, failure))?);
            requests.push(offsets.len() - rest.len()..offsets.len() - tail.len());
            rest = tail;
        }
        // librdkafka (2.16.0) waits for the coordinator's response without a timeout. If the broker leaves the cluster
        // meanwhile, the call never returns.
        let sent = self.run_on_thread(step, timeout, on_poll, move |native, deadline| {
            let mut sent = lists.iter().enumerate().map(|(at, list)| {
                let sent = native.send_offsets(list, &member.0, remaining(deadline));
                sent.map_err(|failed| (at, failed.failure))
            });
            sent.find(Result::is_err).unwrap_or(Ok(()))
        })?;
        // Not retried here: librdkafka itself has retried until the timeout.
        sent.map_err(|(at, failure)| OffsetsFailure {
            error: Box::new(StepError::of(step, failure)),
            request: Some(requests[at].clone()),
        })?;
        group.record_accepted();
        Ok(())
    }

    /// Commits the transaction. Every message must have its delivery report.
    ///
    /// # Errors
    /// When there is no definite result `within` this time. The transaction may still be committed.
    pub(crate) fn commit(&self, within: Duration) -> Result<(), StepError> {
        self.step("commit", within, NativeProducer::commit_transaction)
    }

    /// Aborts the transaction, and discards its messages that were not sent.
    ///
    /// # Errors
    /// When the abort does not finish `within` this time. The transaction is never committed, and ends when another
    /// producer initializes the id.
    pub(crate) fn abort(&self, within: Duration) -> Result<(), StepError> {
        self.step("abort", within, NativeProducer::abort_transaction)
    }

    /// Runs a step, retrying after retriable errors. Each librdkafka call gets all the remaining time, and at least
    /// [`MIN_STEP_TIMEOUT`].
    pub(super) fn step(
        &self,
        what: &'static str,
        within: Duration,
        call: impl Fn(&NativeProducer, Duration) -> Result<(), StepFailure> + Send + 'static,
    ) -> Result<(), StepError> {
        // Any delivery reports belong to messages that an abort has purged.
        let discard = |_| None;
        let outcome = self.run_on_thread(what, within, discard, move |native, deadline| {
            loop {
                match call(native, remaining(deadline).max(MIN_STEP_TIMEOUT)) {
                    Err(failed)
                        if failed.is_retriable && remaining(deadline) > MIN_STEP_TIMEOUT =>
                    {
                        thread::sleep(RETRY_BACKOFF);
                    }
                    outcome => return outcome,
                }
            }
        })?;
        outcome.map_err(|failed| StepError::of(what, failed.failure))
    }

    /// Calls librdkafka on another thread, and meanwhile passes delivery reports to `on_poll`, which may return an earlier
    /// deadline. If the call does not return, that thread keeps the producer.
    fn run_on_thread<T: Send + 'static>(
        &self,
        what: &'static str,
        within: Duration,
        mut on_poll: impl FnMut(Vec<DeliveryReport>) -> Option<Instant>,
        call: impl FnOnce(&NativeProducer, Instant) -> T + Send + 'static,
    ) -> Result<T, StepError> {
        let (reply, response) = crossbeam_channel::bounded(1);
        let native = Arc::clone(&self.native);
        let mut deadline = Instant::now() + within;
        let spawned = thread::Builder::new()
            .name("keyway-step".to_owned())
            .spawn(move || {
                let result = call(&native, deadline);
                // While the caller waits, this thread must not be the one that destroys the producer.
                drop(native);
                let _ = reply.send(result);
            });
        if spawned.is_err() {
            return Err(StepError::client(what, ClientError::timed_out()));
        }
        loop {
            match response.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return Ok(result),
                Err(RecvTimeoutError::Timeout) if Instant::now() < deadline + HUNG_AFTER => {
                    if let Some(earlier) = on_poll(self.poll(Duration::ZERO)) {
                        deadline = deadline.min(earlier);
                    }
                }
                Err(_) => return Err(StepError::hung(what)),
            }
        }
    }
}

fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
