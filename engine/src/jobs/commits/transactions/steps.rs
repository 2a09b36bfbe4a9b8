//! The producer's transactional id, and the ends of transactions that are not committed.

use std::time::Instant;

use keyway_core::CommitAnswer;

use super::{Transactor, WARN_EVERY};
use crate::jobs::commits::refused;
use crate::kafka::{CommitCode, StepError};
use crate::runbook;

impl Transactor {
    /// Takes over the transactional id, unless the current producer already has it.
    pub(super) fn make_ready(&mut self) -> Result<(), StepError> {
        if self.producers.drop_fatal().is_some() {
            self.state.is_ready = false;
        }
        if self.state.is_ready {
            return Ok(());
        }
        self.succeed()?;
        let taken_over = match self.producers.current() {
            Ok(producer) => producer.take_over(self.timeout),
            Err(error) => Err(StepError::client("take over", error)),
        };
        let goes_on = |error: &StepError| error.error.is_transient() && !error.is_without_return();
        match &taken_over {
            Ok(()) => self.state.is_ready = true,
            // The producer tries again after a transient error. After a refusal it can't recover.
            Err(error) if goes_on(error) && !self.producers.has_fatal() => {}
            Err(_) => self.give_up_producer(),
        }
        taken_over
    }

    pub(super) fn give_up_producer(&mut self) {
        self.producers.let_go();
        self.state.is_ready = false;
    }

    /// Ends a transaction that must not be committed, after this answer to its offsets.
    pub(super) fn end_refused(&mut self, offsets: &Result<(), StepError>) {
        match offsets {
            // Offsets that arrive late would replace those of this producer's next transaction. Another producer has a new
            // epoch, so its transactions are safe.
            Err(error) if error.is_without_return() || error.leaves_open() => {
                self.give_up_producer();
            }
            _ => self.abort(),
        }
    }

    /// Aborts the transaction. If the broker does not answer, the next producer ends it by taking over the id.
    pub(super) fn abort(&mut self) {
        let aborted = match self.producers.current() {
            Ok(producer) => producer.abort(self.timeout),
            Err(error) => Err(StepError::client("abort", error)),
        };
        if let Err(error) = aborted {
            tracing::debug!(%error, "a transaction was not aborted in time: another producer takes over its id");
            self.give_up_producer();
        }
    }

    /// Returns what a failed step means for the partitions of the transaction, and logs it.
    pub(super) fn judge(&mut self, error: &StepError) -> CommitAnswer {
        self.warn(error);
        let (answer, name) = match error.code() {
            CommitCode::Drop(_) => (CommitAnswer::Superseded, "superseded"),
            CommitCode::Lost(_) => (CommitAnswer::MemberLost, "member_lost"),
            CommitCode::TooLarge(_) => (CommitAnswer::TooLarge, "too_large"),
            CommitCode::Denied(..) => (CommitAnswer::Denied, "denied"),
            CommitCode::Retry(_) => (CommitAnswer::Repeat, "repeat"),
            CommitCode::Success | CommitCode::Other(_) => (CommitAnswer::Repeat, "other"),
        };
        refused(name);
        answer
    }

    /// Keeps the error for the status and logs it, as a warning once in a while.
    pub(super) fn warn(&mut self, error: &StepError) {
        self.state.failure = Some(error.error.clone());
        let is_soon = |at: Instant| at.elapsed() < WARN_EVERY;
        if self.state.warned_at.is_some_and(is_soon) {
            tracing::debug!(%error, "a transaction failed: it is tried again");
        } else {
            self.state.warned_at = Some(Instant::now());
            tracing::warn!(
                %error,
                runbook = runbook::A_TRANSACTION_FAILS,
                "a transaction failed: it is tried again"
            );
        }
    }
}
