//! Records and new commits of a stopped group, written together or not at all.
//!
//! ```text
//!   take over the id --> records --> offsets --> still stopped, commits unchanged? --> commit
//!                                                        '-- no --> abort
//! ```
//!
//! A coordinator accepts a transaction's offsets from outside even if the group has members. So the check comes *after* the
//! offsets. It finds a member that joined before them. One that joins later waits for the transaction's end when it reads its
//! offsets.

use std::sync::Arc;

use super::{Group, GroupError, OpenTransactions, Rewrite, Sender};
use crate::kafka::{Producer, StepError};
use crate::output::Output;

/// Kafka's own default. The engine's is shorter, since its transactions last one commit interval.
const TIMEOUT: (&str, &str) = ("transaction.timeout.ms", "60000");

/// An open transaction. Dropping it aborts it, which takes at most the timeout of a request.
#[derive(Debug)]
pub struct Transaction<'g> {
    group: &'g Group,
    sender: Sender,
    is_open: bool,
}

impl Group {
    /// Begins a transaction. One that a killed process has left under this id is ended first, so read the commits afterwards.
    ///
    /// The transaction may last 60 s from its first record, unless `transaction.timeout.ms` is set.
    ///
    /// # Errors
    /// When the id can't be taken over.
    pub fn transaction(&self, transactional_id: &str) -> Result<Transaction<'_>, GroupError> {
        let mut config = self.outsider.config().clone();
        if config.get(TIMEOUT.0).is_none() {
            config.set(TIMEOUT.0, TIMEOUT.1);
        }
        let made = Producer::transactional(&config, transactional_id, self.tokens.is_some());
        let sender = self.sender_with(made)?;
        let begun = sender.producer.take_over(self.timeout);
        begun
            .and_then(|()| sender.producer.begin())
            .map_err(|failed| self.failed("the transactional id", failed.error))?;
        Ok(Transaction {
            group: self,
            sender,
            is_open: true,
        })
    }

    /// Returns another client, which sees the commits from before an open transaction.
    fn looking_past(&self) -> Result<Self, GroupError> {
        let outsider = self.outsider.looking_past().map_err(GroupError::Client)?;
        Ok(Self {
            outsider: Arc::new(outsider),
            transactions: OpenTransactions::LookPast,
            tokens: self.tokens.clone(),
            ..*self
        })
    }
}

impl Transaction<'_> {
    /// Adds a record.
    ///
    /// # Errors
    /// As [`Sender::send`].
    pub fn send(&mut self, output: &Output) -> Result<(), GroupError> {
        self.sender.send(output)
    }

    /// Commits the records and these changes, if the group has no members and each commit is still the one that was read.
    ///
    /// # Errors
    /// With [`GroupError::InDoubt`] when the outcome is unknown. After any other error nothing has taken effect.
    pub fn commit(mut self, changes: &[Rewrite]) -> Result<(), GroupError> {
        let group = self.group;
        let before = group.looking_past()?;
        self.sender.flush()?;
        self.send_offsets(changes)
            .map_err(|failed| group.failed("the transaction's offsets", failed.error))?;
        before.ensure_unchanged(changes)?;
        self.is_open = false;
        let committed = self.sender.producer.commit(group.timeout);
        committed.map_err(|failed| GroupError::InDoubt(failed.error))
    }

    fn send_offsets(&self, changes: &[Rewrite]) -> Result<(), StepError> {
        let Group {
            outsider, timeout, ..
        } = self.group;
        let offsets: Vec<_> = changes.iter().map(Rewrite::as_offset).collect();
        let nobody = outsider.no_member()?;
        self.sender
            .producer
            .send_offsets(&offsets, &outsider.group(), nobody, *timeout)
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if self.is_open {
            if let Err(error) = self.sender.producer.abort(self.group.timeout) {
                tracing::info!(%error, "the transaction was not aborted here: its coordinator does that after its timeout");
            }
        }
    }
}
