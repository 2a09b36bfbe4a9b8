//! Detects a database that has lost writes, and lets claims wait for its repair.
//!
//! The SQL function compares the server's identifiers and timeline, but a restored snapshot keeps those. So a member also sends the
//! range that it has written last. A backup that lacks any of the member's ranges lacks that one, and since each prune checks it
//! first, no prune can cover the loss up. While no range grows, as behind a stuck key, a progress counter takes its place.
//!
//! The group's commits store that range too, and a partition's next owner inherits it. That finds a restore under a stopped group.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Instant;

use keyway::__private::{PrunedRange, ranges_of_record};
use keyway::{Failure, Record, TopicId};

use crate::Receipts;
use crate::owner::literal;

/// The SQL function's result if the database may have lost writes.
pub(crate) const RESTORED: &str = "restored";

/// The range that the pruner has written last, and when the database acknowledged it.
pub(crate) type Newest = Option<(PrunedRange, Instant)>;

impl Receipts {
    /// Lets new records go on after a failover or a restore. By default their claims fail as [unavailable](Failure::unavailable)
    /// until you confirm it.
    ///
    /// Choose it only if your writes commute, as additions do, and no handler decides by what it reads: the repair applies the
    /// lost writes after the newer ones. The restore is still reported, and pruning still waits.
    #[must_use]
    #[doc(alias("failover", "commutative"))]
    pub fn continue_after_restore(self) -> Self {
        self.0
            .continues_after_restore
            .store(true, Ordering::Relaxed);
        self
    }

    /// Returns the arguments that check the database ahead of a claim, unless records go on after a restore.
    ///
    /// The check is part of the claim, since the pruner may reach a restored database later than a backlog of records.
    pub(crate) fn restore_check(&self, record: &Record) -> Option<Vec<String>> {
        if self.0.continues_after_restore.load(Ordering::Relaxed) {
            return None;
        }
        // In this order: the pruner sets its range before it lets go of the inherited ones.
        let (inherited, _) = ranges_of_record(record).unchecked(self.id(), &self.0.name);
        let (newest, seen_at) = self.newest().unzip();
        let age = seen_at.map(|at| at.elapsed()).unwrap_or_default();
        let mut arguments = vec![self.0.name.clone()];
        arguments.extend(self.range_arguments(newest.as_ref()));
        arguments.extend([age.as_millis().to_string(), inherited.len().to_string()]);
        arguments.extend(self.inherited_arguments(&inherited));
        Some(arguments)
    }

    /// Returns a range's log, start, end and confirmation. `None` is sent as an empty range, which proves nothing.
    pub(crate) fn range_arguments(&self, range: Option<&PrunedRange>) -> [String; 4] {
        let Some((range, topic)) = range.and_then(|it| Some((it, TopicId::new(it.topic_id)?)))
        else {
            return ["", "0", "0", "0"].map(String::from);
        };
        let log = self.log(topic, range.partition);
        [
            if range.is_counter {
                counter_log(&log)
            } else {
                log
            },
            range.start.to_string(),
            range.end.to_string(),
            range.confirmed_at.to_string(),
        ]
    }

    /// Returns the arguments of each range, followed by the history of the database that must have it.
    pub(crate) fn inherited_arguments(
        &self,
        ranges: &BTreeSet<PrunedRange>,
    ) -> impl Iterator<Item = String> {
        ranges.iter().flat_map(|range| {
            let arguments = self.range_arguments(Some(range)).into_iter();
            arguments.chain([range.history.clone()])
        })
    }

    pub(crate) fn newest(&self) -> Newest {
        let newest = self.0.newest.read();
        newest.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_newest(&self, range: PrunedRange) {
        let newest = self.0.newest.write();
        *newest.unwrap_or_else(PoisonError::into_inner) = Some((range, Instant::now()));
    }

    pub(crate) fn waiting_for_confirmation(&self) -> Failure {
        Failure::unavailable(format!(
            "waiting for the database: {}",
            self.restore_remedy()
        ))
    }

    pub(crate) fn restore_remedy(&self) -> String {
        let name = literal(&self.0.name);
        format!(
            "it has failed over or was restored. Stop the group, run the commands that `SELECT receipt_resets({name})` prints, \
             confirm with `SELECT confirm_receipts({name})`, and start the group. After a switchover without loss, only confirm"
        )
    }
}

/// Returns the key of a log's progress counter.
pub(crate) fn counter_log(log: &str) -> String {
    format!("{log}.progress")
}
