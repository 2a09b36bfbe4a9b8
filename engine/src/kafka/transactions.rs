//! The steps of a producer's transaction. Each one is done, has failed, or has an unknown outcome.
//!
//! ```text
//!   take over --> begin --> messages, all reported --> offsets --> commit --> begin ..
//!       ^                        |                        |          |
//!       |                        '------- abort ----------'          | no definite answer
//!       '---------------- another producer of the same id -----------'
//! ```
//!
//! Another thread makes each step, while the caller polls the producer. A step may need a token, or wait until delivery reports
//! are taken.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::RecvTimeoutError;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::admin::Outsider;
use super::errors::{ClientError, CommitCode, ErrorCode};
use super::group::{CommitOffset, GroupClient, NotSent, joined, list_with};
use super::native::{Failure, GroupMetadata, NativeProducer, StepFailure};
use super::producer::Producer;

/// The time between two polls of the producer during a step. An abort waits until the reports of discarded messages are
/// taken.
const LOOK: Duration = Duration::from_millis(5);

/// The time beyond its timeout after which a call of librdkafka counts as stuck.
const BEYOND: Duration = Duration::from_secs(2);

/// The least timeout of a step, even if less time is left.
///
/// librdkafka begins a commit or an abort with a question to its own main thread. On a busy machine the answer may take more
/// than 50 ms. If the step has timed out by then and is repeated, librdkafka (2.16.0) takes the late answer for the new one,
/// and ends the process with a failed assertion.
const AT_LEAST: Duration = Duration::from_secs(1);

/// The wait before a step is repeated that the coordinator could not do yet.
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// The error of a step.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{what}: {error}")]
pub(crate) struct StepError {
    pub(crate) what: &'static str,
    pub(crate) error: ClientError,
    fault: Fault,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// The one in the error.
    Told,
    /// The call of librdkafka has not returned.
    NoReturn,
    /// The request may have had too many offsets.
    TooMany,
}

impl StepError {
    fn of(what: &'static str, failure: Failure) -> Self {
        Self::client(what, ClientError::of(failure))
    }

    /// Returns the error for a step that failed with an error of the client.
    pub(crate) fn client(what: &'static str, error: ClientError) -> Self {
        let fault = Fault::Told;
        Self { what, error, fault }
    }

    fn no_return(what: &'static str) -> Self {
        Self {
            fault: Fault::NoReturn,
            ..Self::client(what, ClientError::no_answer())
        }
    }

    /// Returns what the error means for a commit, if a coordinator has answered to offsets.
    pub(crate) fn code(&self) -> CommitCode {
        let number = self.error.code().map(|code| code.number);
        CommitCode::of(number.unwrap_or(Rd::RD_KAFKA_RESP_ERR__DESTROY as i32), "")
    }

    /// Returns true if a call of librdkafka has not returned. The producer is of no more use then.
    pub(crate) fn is_without_return(&self) -> bool {
        self.fault == Fault::NoReturn
    }

    /// Returns true if fewer offsets have to go into one request.
    pub(crate) fn is_for_size(&self) -> bool {
        self.fault == Fault::TooMany
    }

    /// Returns true if the request may have reached a broker and still take effect.
    pub(crate) fn leaves_open(&self) -> bool {
        let code = self.error.code();
        code.is_some_and(|code| CommitCode::leaves_open(code.number))
    }

    /// Returns true if the coordinator does not know one of the topics. It does not tell which.
    pub(crate) fn is_missing_topic(&self) -> bool {
        self.error.code().is_some_and(ErrorCode::is_missing_topic)
    }
}

impl ClientError {
    /// Returns true for a message that was not written within its time.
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
    pub(crate) fn member_for(
        &self,
        guard: impl FnOnce() -> bool,
    ) -> Result<TransactionMember, NotSent> {
        self.under_lock(guard, |client| {
            joined(client)
                .and_then(|_| client.group_metadata())
                .map(TransactionMember)
                .ok_or(NotSent::NotAMember)
        })
    }
}

impl Outsider {
    /// Returns the group metadata of a client that has never joined: no member id, and generation -1.
    pub(crate) fn no_member(&self) -> Result<TransactionMember, StepError> {
        let metadata = self.client().group_metadata().map(TransactionMember);
        metadata.ok_or_else(|| StepError::client("offsets", ClientError::Closed))
    }
}

impl Producer {
    /// Takes over the transactional id. A transaction that was open under it is committed or aborted afterwards.
    ///
    /// # Errors
    /// When that is not done `within` this time, or can't be.
    pub(crate) fn take_over(&self, within: Duration) -> Result<(), StepError> {
        self.step("take over", within, NativeProducer::init_transactions)
    }

    /// Returns true if no other producer ever had the transactional id. Only a [passing](Producer::passing) producer can tell.
    ///
    /// # Errors
    /// When the statistics do not have the answer `within` this time.
    pub(crate) fn is_first_of_its_id(&self, within: Duration) -> Result<bool, StepError> {
        let deadline = Instant::now() + within;
        loop {
            match self.epoch() {
                Some(epoch) => return Ok(epoch == 0),
                None if left(deadline).is_zero() => {
                    return Err(StepError::client("take over", ClientError::no_answer()));
                }
                None => drop(self.poll(ASK_AGAIN)),
            }
        }
    }

    /// Begins a transaction.
    ///
    /// # Errors
    /// When the producer is not ready for one.
    pub(crate) fn begin(&self) -> Result<(), StepError> {
        let begun = self.native.begin_transaction();
        begun.map_err(|failed| StepError::of("begin", failed.failure))
    }

    /// Adds offsets to the transaction, in as many requests as their size needs. The coordinator stores all of them together
    /// when the transaction commits.
    ///
    /// # Errors
    /// When the coordinator refuses a partition; it does not tell which. Abort the transaction then, since librdkafka accepts
    /// no more offsets. When the call does not return: this producer is of no more use.
    pub(crate) fn send_offsets(
        &self,
        offsets: &[CommitOffset<'_>],
        group: &GroupClient,
        member: TransactionMember,
        timeout: Duration,
    ) -> Result<(), StepError> {
        let step = "offsets";
        let (mut requests, mut lists) = (Vec::new(), Vec::new());
        let mut rest = offsets;
        while !rest.is_empty() {
            let (request, behind) = rest.split_at(group.fitting(rest));
            lists.push(list_with(request).map_err(|failure| StepError::of(step, failure))?);
            requests.push(request);
            rest = behind;
        }
        // librdkafka (2.12.1) waits for the coordinator's answer without a timeout. If the broker leaves the cluster meanwhile,
        // the call never returns.
        let sent = self.apart(step, timeout, move |native, deadline| {
            let mut sent = lists.iter().enumerate().map(|(at, list)| {
                let sent = native.send_offsets(list, &member.0, left(deadline));
                sent.map_err(|failed| (at, failed.failure))
            });
            sent.find(Result::is_err).unwrap_or(Ok(()))
        })?;
        // Not repeated here: librdkafka itself has tried again until the timeout.
        sent.map_err(|(at, failure)| {
            let is_too_large = group.is_too_large(requests[at], &ErrorCode::of(failure.code));
            StepError {
                fault: match is_too_large {
                    true => Fault::TooMany,
                    false => Fault::Told,
                },
                ..StepError::of(step, failure)
            }
        })?;
        group.note_taken();
        Ok(())
    }

    /// Commits the transaction. Every message must have its delivery report.
    ///
    /// # Errors
    /// When there is no definite answer `within` this time. The transaction may still be committed.
    pub(crate) fn commit(&self, within: Duration) -> Result<(), StepError> {
        self.step("commit", within, NativeProducer::commit_transaction)
    }

    /// Aborts the transaction, and discards its messages that were not sent.
    ///
    /// # Errors
    /// When that is not done `within` this time. The transaction is never committed, and ends when a producer takes over the
    /// id.
    pub(crate) fn abort(&self, within: Duration) -> Result<(), StepError> {
        self.step("abort", within, NativeProducer::abort_transaction)
    }

    /// Makes a step, and repeats it while the coordinator can't do it yet. Each call of librdkafka has all the time that is
    /// left, and at least [`AT_LEAST`].
    pub(super) fn step(
        &self,
        what: &'static str,
        within: Duration,
        ask: impl Fn(&NativeProducer, Duration) -> Result<(), StepFailure> + Send + 'static,
    ) -> Result<(), StepError> {
        let taken = self.apart(what, within, move |native, deadline| {
            loop {
                match ask(native, left(deadline).max(AT_LEAST)) {
                    Err(failed) if failed.is_retriable && left(deadline) > AT_LEAST => {
                        thread::sleep(ASK_AGAIN);
                    }
                    taken => return taken,
                }
            }
        })?;
        taken.map_err(|failed| StepError::of(what, failed.failure))
    }

    /// Calls librdkafka on another thread, and polls the producer meanwhile. If the call does not return, that thread keeps the
    /// producer.
    fn apart<T: Send + 'static>(
        &self,
        what: &'static str,
        within: Duration,
        ask: impl FnOnce(&NativeProducer, Instant) -> T + Send + 'static,
    ) -> Result<T, StepError> {
        let (reply, answer) = crossbeam_channel::bounded(1);
        let native = Arc::clone(&self.native);
        let deadline = Instant::now() + within;
        let asked = thread::Builder::new()
            .name("keyway-step".to_owned())
            .spawn(move || {
                let answered = ask(&native, deadline);
                // While the caller waits, this thread must not be the one that destroys the producer.
                drop(native);
                let _ = reply.send(answered);
            });
        if asked.is_err() {
            return Err(StepError::client(what, ClientError::no_answer()));
        }
        loop {
            match answer.recv_timeout(LOOK) {
                Ok(answered) => return Ok(answered),
                Err(RecvTimeoutError::Timeout) if Instant::now() < deadline + BEYOND => {
                    // These are reports of messages that an abort has discarded.
                    self.poll(Duration::ZERO);
                }
                Err(_) => return Err(StepError::no_return(what)),
            }
        }
    }
}

fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
