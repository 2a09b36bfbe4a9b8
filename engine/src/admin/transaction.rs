//! Atomically writes records and new committed offsets for a stopped group.
//!
//! ```text
//!   init transactions --> records --> offsets --> still stopped, commits unchanged? --> commit
//!                                                         '-- no --> abort
//! ```
//!
//! A coordinator accepts transactional offsets from a non-member even if the group has members. So the check comes
//! *after* the offsets are sent, and detects a member that joined before them. A member that joins later waits for the
//! transaction to end when it fetches its offsets.

use std::sync::Arc;

use super::{Group, GroupError, OpenTransactions, Rewrite, Sender};
use crate::api::output::Output;
use crate::kafka::{Producer, StepError};

/// Kafka's default transaction timeout. The engine uses a shorter timeout, since its transactions last one commit
/// interval.
const DEFAULT_TRANSACTION_TIMEOUT: (&str, &str) = ("transaction.timeout.ms", "60000");

/// An open transaction. Dropping it aborts it, which takes at most the timeout of a request.
#[derive(Debug)]
pub struct Transaction<'g> {
    group: &'g Group,
    sender: Sender,
    is_open: bool,
}

impl Group {
    /// Begins a transaction. This first ends any transaction that a killed process left open under the same id, so read
    /// the committed offsets afterwards.
    ///
    /// The transaction may last 60 s from its first record, unless `transaction.timeout.ms` is set.
    ///
    /// # Errors
    /// When the transactional id can't be initialized.
    pub fn transaction(&self, transactional_id: &str) -> Result<Transaction<'_>, GroupError> {
        let mut config = self.sender_config();
        if config.get(DEFAULT_TRANSACTION_TIMEOUT.0).is_none() {
            config.set(DEFAULT_TRANSACTION_TIMEOUT.0, DEFAULT_TRANSACTION_TIMEOUT.1);
        }
        let producer_result =
            Producer::transactional(&config, transactional_id, self.tokens.is_some());
        let sender = self.sender_with(producer_result)?;
        let started = sender.producer.init_transactions(self.timeout);
        started
            .and_then(|()| sender.producer.begin())
            .map_err(|failed| self.error_for("the transactional id", failed.error))?;
        Ok(Transaction {
            group: self,
            sender,
            is_open: true,
        })
    }

    /// Returns another client, which reads the committed offsets without waiting for open transactions.
    fn without_transaction_wait(&self) -> Result<Self, GroupError> {
        let admin = self
            .admin
            .without_transaction_wait()
            .map_err(GroupError::Client)?;
        Ok(Self {
            admin: Arc::new(admin),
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

    /// Commits the records and these changes, if the group has no members and each commit is unchanged since it was
    /// read.
    ///
    /// # Errors
    /// With [`GroupError::InDoubt`] when the outcome is unknown. After any other error nothing has taken effect.
    pub fn commit(mut self, changes: &[Rewrite]) -> Result<(), GroupError> {
        let group = self.group;
        let non_waiting_group = group.without_transaction_wait()?;
        self.sender.flush()?;
        self.send_offsets(changes)
            .map_err(|failed| group.error_for("the transaction's offsets", failed.error))?;
        non_waiting_group.ensure_unchanged(changes)?;
        self.is_open = false;
        let committed = self.sender.producer.commit(group.timeout);
        committed.map_err(|failed| GroupError::InDoubt(failed.error))
    }

    fn send_offsets(&self, changes: &[Rewrite]) -> Result<(), StepError> {
        let Group { admin, timeout, .. } = self.group;
        let offsets: Vec<_> = changes.iter().map(Rewrite::as_offset).collect();
        let non_member = admin.non_member_metadata()?;
        self.sender
            .producer
            .send_offsets(&offsets, &admin.group(), non_member, *timeout)
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if self.is_open
            && let Err(error) = self.sender.producer.abort(self.group.timeout)
        {
            tracing::info!(%error, "could not abort the transaction: its coordinator will do so when it times out");
        }
    }
}
