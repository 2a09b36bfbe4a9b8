//! Initializes the producer's transactional id, and ends transactions that are not committed.

use std::time::Instant;

use keyway_core::CommitAnswer;

use super::produce::ProduceProgress;
use super::{Transactor, WARN_INTERVAL};
use crate::base::runbook;
use crate::cluster::kafka::commits::{classify, count_rejection};
use crate::cluster::owned::AssignmentId;
use crate::kafka::{ClientError, DeniedWhat, NotSent, StepError, TransactionMember};

/// Why no transaction can begin.
pub(super) enum NotInitialized {
    NotOwner(NotSent),
    Step(StepError),
}

impl From<NotInitialized> for StepError {
    fn from(error: NotInitialized) -> Self {
        match error {
            NotInitialized::NotOwner(why) => {
                Self::client("begin", why.error().unwrap_or(ClientError::Closed))
            }
            NotInitialized::Step(error) => error,
        }
    }
}

impl Transactor {
    /// Initializes the transactional id if this member still has these assignments, and returns the group metadata for
    /// one transaction. A former owner would fence a successor with the same id.
    pub(super) fn initialize_as_owner(
        &mut self,
        assignments: &[AssignmentId],
    ) -> Result<TransactionMember, NotInitialized> {
        let member = |transactor: &Self| {
            let owned = &transactor.commit_builder.owned;
            let guard = || owned.owns_each(assignments.iter().copied());
            let member = transactor.group.transaction_member(guard);
            member.map_err(NotInitialized::NotOwner)
        };
        if self.producers.has_lost_coordinator() {
            self.producers.discard_without_backoff();
            self.state.is_initialized = false;
        }
        if !self.state.is_initialized || self.producers.has_fatal() {
            member(self)?;
            self.ensure_initialized().map_err(NotInitialized::Step)?;
        }
        member(self)
    }

    /// Initializes the transactional id, unless the current producer already has.
    pub(super) fn ensure_initialized(&mut self) -> Result<(), StepError> {
        if self.producers.discard_if_fatal().is_some() {
            self.state.is_initialized = false;
        }
        if self.state.is_initialized {
            return Ok(());
        }
        let initialized = match self.producers.current() {
            Ok(producer) => producer.init_transactions(self.timeout),
            Err(error) => Err(StepError::client("init", error)),
        };
        self.stop_if_denied_at_start(&initialized);
        let is_retriable = |error: &StepError| error.error.is_transient() && !error.is_hung();
        match &initialized {
            Ok(()) => self.state.is_initialized = true,
            // The same producer can retry after a transient error; after a permanent error it must be replaced.
            Err(error) if is_retriable(error) && !self.producers.has_fatal() => {}
            Err(_) => self.discard_producer(),
        }
        initialized
    }

    /// An ACL that is revoked later may come back, so the member then waits for it.
    fn stop_if_denied_at_start(&mut self, initialized: &Result<(), StepError>) {
        match initialized {
            Ok(()) => self.missing_acl = None,
            Err(failed) if failed.error.denied_what() == Some(&DeniedWhat::TransactionalId) => {
                if let Some(error) = self.missing_acl.take() {
                    self.stops.send(error);
                }
            }
            Err(_) => {}
        }
    }

    pub(super) fn discard_producer(&mut self) {
        self.producers.discard();
        self.state.is_initialized = false;
    }

    /// Ends a transaction whose offsets failed with this error.
    pub(super) fn end_after_error(&mut self, error: &StepError) {
        if error.may_take_effect() {
            // Offsets that arrive late would overwrite those of this producer's next transaction. A new producer has a
            // new epoch, so its transactions are safe.
            self.discard_producer();
        } else {
            self.abort();
        }
    }

    /// Aborts a transaction whose messages have failed, and replaces the producer unless each enqueued one was
    /// acknowledged.
    ///
    /// A broker may have stored the others. librdkafka (2.16.0) reuses their sequence numbers under the same epoch, so
    /// the broker would acknowledge the next batch as a duplicate, and store nothing.
    pub(super) fn abort_writes(&mut self, progress: &ProduceProgress) {
        if !self.state.is_initialized {
            // The producer was already discarded, and its successor ends the transaction.
            return;
        }
        self.abort();
        if progress.unacknowledged == 0 {
            return;
        }
        // A failed abort has begun the backoff. After a successful one, a backoff would only delay the recovery.
        self.producers.discard_without_backoff();
        self.state.is_initialized = false;
    }

    /// Aborts the transaction. If the broker does not respond, the next producer ends it by initializing the id.
    pub(super) fn abort(&mut self) {
        let aborted = match self.producers.current() {
            Ok(producer) => producer.abort(self.timeout),
            Err(error) => Err(StepError::client("abort", error)),
        };
        if let Err(error) = aborted {
            tracing::debug!(%error, "could not abort a transaction in time: replacing the producer");
            self.discard_producer();
        }
    }

    /// Logs a failed step, and returns what it means for the transaction's partitions.
    pub(super) fn classify_step_error(&mut self, error: &StepError) -> CommitAnswer {
        self.warn(error);
        let (result, name) = classify(&error.code()).unwrap_or((CommitAnswer::Repeat, "other"));
        count_rejection(name);
        result
    }

    /// Records the error for the status and logs it. The warning is rate-limited.
    pub(super) fn warn(&mut self, error: &StepError) {
        self.state.failure = Some(error.error.clone());
        let is_recent = |at: Instant| at.elapsed() < WARN_INTERVAL;
        if self.state.warned_at.is_some_and(is_recent) {
            tracing::debug!(%error, "a transaction failed: retrying");
        } else {
            self.state.warned_at = Some(Instant::now());
            tracing::warn!(
                %error,
                runbook = runbook::A_TRANSACTION_FAILS,
                "a transaction failed: retrying"
            );
        }
    }
}
