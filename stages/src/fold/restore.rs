//! Restores a partition's state from its changelog, before any of its records starts.

use std::mem::take;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Instant;

use keyway::__private::{check_changelog, current_topic_id, read_log};
use keyway::hooks::Preparation;
use keyway::{Record, TopicPartition};

use super::checkpoint::Checkpoint;
use super::committed::CommittedState;
use super::partition::Partition;
use super::partition_count::TAIL_OFFSETS;
use super::{Fold, key_of};
use crate::changelog::{BadEntry, Entry};
use crate::error::Fault;
use crate::ignore_poison;
use crate::store::{Shared, Store};
use crate::topics::ChangelogMetadata;

/// The max entries, and approximate max bytes, of one write to the store. Each write advances the checkpoint and the
/// reported progress.
const BATCH_ENTRIES: usize = 4_096;
const BATCH_BYTES: usize = 4 << 20;

/// The progress of one partition's restore; from [`Running::restores`](crate::Running::restores). Its numbers are zero
/// while the restore is queued.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "restore progress")]
pub struct Restore {
    /// The stage's name.
    pub stage: String,
    /// The partition of the changelog.
    pub changelog: TopicPartition,
    /// The offset where reading began: the store's checkpoint, or the start of the changelog.
    pub from: i64,
    /// The next offset to read.
    pub position: i64,
    /// The changelog's log end offset.
    pub end: i64,
    /// The entries and tombstones that were read.
    pub entries: u64,
    /// True once the state is complete.
    pub is_done: bool,
}

impl Fold {
    pub(super) fn changelog(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(&*self.changelog, partition)
    }

    pub(crate) fn restores(&self) -> impl Iterator<Item = Restore> {
        self.partition_cells
            .iter()
            .filter_map(|partition_cell| ignore_poison(partition_cell.restore.lock()).clone())
    }

    /// Records that a partition is assigned and its restore is pending.
    pub(crate) fn mark_restore_pending(&self, stage: &str, partition: i32) {
        self.close(partition);
        if let Some(partition_cell) = self.partition_cell(partition) {
            *ignore_poison(partition_cell.restore.lock()) = Some(Restore {
                stage: stage.to_owned(),
                changelog: self.changelog(partition),
                from: 0,
                position: 0,
                end: 0,
                entries: 0,
                is_done: false,
            });
        }
    }

    /// Reads the changelog into the partition's store, and activates the partition. Blocks until done.
    pub(crate) fn restore(&self, preparation: &Preparation, now: i64) -> Result<(), Fault> {
        let (source, started) = (preparation.partition(), Instant::now());
        let Some(partition_cell) = self.partition_cell(source.partition) else {
            return Err(Fault::PartitionAdded(source.clone()));
        };
        let changelog = self.changelog(source.partition);
        let restoring = Restorer {
            fold: self,
            preparation,
            changelog: &changelog,
        };
        // Fetch the id first, so that an old topic's entries are never stored under a new topic's id.
        let metadata = restoring.current_metadata()?;
        let log = restoring.untruncated(preparation.log_range(&changelog)?)?;
        // Before the store is cleared: it may have the last copy of a deleted changelog.
        restoring.check_commit(&metadata, &log)?;
        let mut store = self.stores.open(&changelog)?;
        let checkpoint = restoring.checkpoint_to_resume(&mut *store, &metadata, &log, now)?;
        let from = checkpoint.next_offset;
        restoring.update_progress(|restore| {
            (restore.from, restore.position, restore.end) = (from, from, log.end);
        });
        let committed = CommittedState::new(changelog.clone(), store, checkpoint)?;
        let end = restoring.read(&committed, &checkpoint, log, now)?;

        // Check for cancellation under the lock. An assignment is cancelled before it is closed, so a revoked
        // partition's state is never leaked.
        let mut partition = ignore_poison(partition_cell.partition.write());
        if !preparation.is_cancelled() {
            *partition = Some(Arc::new(Partition::new(
                committed,
                preparation.assignment(),
            )));
            restoring.update_progress(|restore| (restore.end, restore.is_done) = (end, true));
            tracing::info!(%changelog, from, end, took = ?started.elapsed(), "the state is restored");
        }
        Ok(())
    }
}

struct Restorer<'a> {
    fold: &'a Fold,
    preparation: &'a Preparation,
    changelog: &'a TopicPartition,
}

impl Restorer<'_> {
    fn update_progress(&self, change: impl FnOnce(&mut Restore)) {
        if let Some(partition_cell) = self.fold.partition_cell(self.changelog.partition) {
            let mut restore = ignore_poison(partition_cell.restore.lock());
            if let Some(restore) = restore
                .as_mut()
                .filter(|_| !self.preparation.is_cancelled())
            {
                change(restore);
            }
        }
    }

    /// Returns the changelog's metadata with its current topic id, since it may have been recreated after the stage
    /// started. Like a read, this waits out an outage: going on without an id would clear a valid store.
    fn current_metadata(&self) -> Result<ChangelogMetadata, Fault> {
        let mut metadata = self.fold.metadata;
        // Without an id at the start, the brokers have no topic ids.
        if metadata.id.is_some() {
            metadata.id = current_topic_id(self.preparation, self.changelog)?.or(metadata.id);
        }
        Ok(metadata)
    }

    /// Returns the changelog's offset range, or an error if it was truncated. Compaction leaves the log start offset at
    /// 0.
    fn untruncated(&self, log: Range<i64>) -> Result<Range<i64>, Fault> {
        let accepted = self.fold.accepted_starts.get(self.changelog);
        if log.start > accepted.copied().unwrap_or(0) {
            return Err(Fault::ChangelogTruncated {
                changelog: self.changelog.clone(),
                start: log.start,
            });
        }
        Ok(log)
    }

    /// Checks that the changelog has the state that belongs to the commit.
    fn check_commit(&self, metadata: &ChangelogMetadata, log: &Range<i64>) -> Result<(), Fault> {
        let Err(loss) = check_changelog(self.preparation, self.changelog, metadata.id, log.end)?
        else {
            return Ok(());
        };
        // Accepting the loss would not help if an entry is unusable too, so report that first.
        let mut fault = Fault::from(loss);
        self.preparation.read(self.changelog, log.start, |record| {
            match self
                .fold
                .check_partition_count(record)
                .and_then(|()| self.entry_of(record))
            {
                Ok(_) => ControlFlow::Continue(()),
                Err(unusable) => {
                    fault = unusable;
                    ControlFlow::Break(())
                }
            }
        })?;
        Err(fault)
    }

    /// Returns the store's checkpoint, or clears the store if the restore can't resume from it.
    fn checkpoint_to_resume(
        &self,
        store: &mut dyn Store,
        metadata: &ChangelogMetadata,
        log: &Range<i64>,
        now: i64,
    ) -> Result<Checkpoint, Fault> {
        if let Some(bytes) = store.checkpoint()? {
            let reason = match Checkpoint::validated(&bytes, metadata, log.end, now) {
                Ok(found)
                    if found.max_source_offset < 0
                        || self
                            .check_schema_and_offset(
                                found.max_schema,
                                found.max_source_offset,
                                None,
                            )
                            .is_ok() =>
                {
                    return Ok(found);
                }
                // The store may be outdated, so clear it instead of stopping the stage. Only the changelog itself can
                // prove such an error.
                Ok(_) => "it is ahead of the group's offsets or of the program's schema",
                Err(reason) => reason,
            };
            tracing::info!(changelog = %self.changelog, reason, "clearing the store and restoring it from the start of its changelog");
            store.clear()?;
        }
        Ok(Checkpoint::empty(metadata, log, now))
    }

    /// Reads from the checkpoint to the changelog's end, and returns the end offset.
    fn read(
        &self,
        committed: &CommittedState,
        checkpoint: &Checkpoint,
        log: Range<i64>,
        began: i64,
    ) -> Result<i64, Fault> {
        let write = |entries: Vec<_>, position, tombstones_intact_at| -> Result<(), Fault> {
            let count = entries.len() as u64;
            committed.write(entries, Some((position, tombstones_intact_at)))?;
            self.update_progress(|restore| {
                restore.position = position;
                restore.end = restore.end.max(position);
                restore.entries += count;
            });
            Ok(())
        };
        let (mut batch, mut bytes, mut outcome) = (Vec::new(), 0, Ok(()));
        let mut is_partition_count_checked = false;
        let log = read_log(
            self.preparation,
            self.changelog,
            log,
            checkpoint.next_offset - TAIL_OFFSETS,
            |record| {
                is_partition_count_checked = true;
                outcome = self.fold.check_partition_count(record).and_then(|()| {
                    if record.offset() < checkpoint.next_offset {
                        // The store already has this entry.
                        return Ok(());
                    }
                    let entry = self.entry_of(record)?;
                    bytes += entry.0.len() + record.value().map_or(0, <[u8]>::len);
                    batch.push(entry);
                    if batch.len() < BATCH_ENTRIES && bytes < BATCH_BYTES {
                        return Ok(());
                    }
                    bytes = 0;
                    // Keep the checkpoint's old `tombstones_intact_at` time: tombstones that are still unread keep
                    // ageing toward their deletion.
                    write(
                        take(&mut batch),
                        record.offset() + 1,
                        checkpoint.tombstones_intact_at,
                    )
                });
                match outcome {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                }
            },
        );
        outcome?;
        // A retried read skips the records that were deleted meanwhile.
        let end = self.untruncated(log?)?.end;
        if !is_partition_count_checked {
            self.fold
                .check_partition_count_elsewhere(self.preparation)?;
        }
        write(batch, end, began)?;
        Ok(end)
    }

    fn entry_of(&self, record: &Record) -> Result<(Shared, Option<Shared>), Fault> {
        let bad = |error| Fault::BadEntry {
            changelog: self.changelog.clone(),
            offset: record.offset(),
            error,
        };
        let key = key_of(record).map_err(|_| bad(BadEntry::BadKey))?;
        if let Some(value) = record.value() {
            let entry = Entry::read(value).map_err(bad)?;
            self.check_schema_and_offset(entry.schema, entry.offset, Some(key))?;
        }
        Ok((key.into(), record.value().map(Shared::from)))
    }

    /// Checks that the program can read state of this schema, and that the record at this offset will not run again.
    /// Without its `key`, the record is assumed not to be deferred.
    fn check_schema_and_offset(
        &self,
        found: u16,
        offset: i64,
        key: Option<&[u8]>,
    ) -> Result<(), Fault> {
        let known = self.fold.logic.schema();
        if found > known {
            let changelog = self.changelog.clone();
            return Err(Fault::NewerSchema {
                changelog,
                found,
                known,
            });
        }
        if !self.preparation.is_complete_for(offset, key) {
            let changelog = self.changelog.clone();
            return Err(Fault::Parted { changelog, offset });
        }
        Ok(())
    }
}
