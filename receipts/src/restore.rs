//! Detects a database that has lost writes, and lets claims wait for its repair.
//!
//! The SQL function compares the server's identifiers and timeline, but a restored snapshot keeps those. So a member also sends the
//! range that it has written last. A backup that lacks any of the member's ranges lacks that one, and since each prune checks it
//! first, no prune can cover the loss up. While no range grows, as behind a stuck key, a progress counter takes its place.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Instant;

use keyway::Failure;

use crate::Receipts;
use crate::executor::{Executor, call};
use crate::owner::{Owner, literal};

pub(crate) const OLD_SCHEMA: &str = "the receipts have the schema of 0.1.6, which misses some restores: run keyway_receipts::SCHEMA as its owner";

/// A range of pruned offsets that the database has acknowledged. An empty one proves nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeenRange {
    pub(crate) log: String,
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// The time of the last confirmation then. A later one accepts the loss of this range.
    pub(crate) confirmed_at: i64,
    pub(crate) seen_at: Option<Instant>,
}

impl SeenRange {
    pub(crate) fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    pub(crate) fn arguments(&self) -> [String; 4] {
        [
            self.log.clone(),
            self.start.to_string(),
            self.end.to_string(),
            self.confirmed_at.to_string(),
        ]
    }
}

impl Receipts {
    /// Makes claims fail as [unavailable](Failure::unavailable) from a failover or a restore until you confirm it. By default new
    /// records are applied meanwhile.
    ///
    /// Choose it if a handler decides by what it reads, such as a balance: the repair does not undo those decisions. It adds a
    /// statement to each claim, and a switchover without loss stops the service too. Each database then needs its own `Receipts`.
    #[must_use]
    pub fn wait_after_restore(self) -> Self {
        self.0.waits_after_restore.store(true, Ordering::Relaxed);
        self
    }

    /// Checks within the transaction, since the pruner may reach a restored database later than a backlog of records.
    pub(crate) async fn reject_if_restored(
        &self,
        tx: &mut impl Executor,
        owner: &Owner,
    ) -> Result<(), Failure> {
        if !self.0.waits_after_restore.load(Ordering::Relaxed) {
            return Ok(());
        }
        if owner.has_old_schema {
            return Err(Failure::unavailable(OLD_SCHEMA));
        }
        let mut arguments = vec![self.0.name.clone()];
        let range = self.latest_range();
        arguments.extend(range.arguments());
        arguments.push(
            range
                .seen_at
                .map_or(0, |at| at.elapsed().as_millis())
                .to_string(),
        );
        if call(tx, "is_restored", arguments).await? == ["false"] {
            return Ok(());
        }
        Err(Failure::unavailable(format!(
            "waiting for the database: {}",
            self.restore_remedy()
        )))
    }

    fn latest_range(&self) -> SeenRange {
        self.0
            .latest_range
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn set_latest_range(&self, range: SeenRange) {
        *self
            .0
            .latest_range
            .write()
            .unwrap_or_else(PoisonError::into_inner) = range;
    }

    pub(crate) fn restore_remedy(&self) -> String {
        let name = literal(&self.0.name);
        format!(
            "it has failed over or was restored. Stop the group, run the commands that `SELECT receipt_resets({name})` prints, \
             confirm with `SELECT confirm_receipts({name})`, and start the group. After a switchover without loss, only confirm"
        )
    }
}
