//! The restore of a partition's state from its changelog, before any of its records starts.

use std::mem::take;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Instant;

use keyway::hooks::Preparation;
use keyway::{Record, TopicPartition};

use super::checkpoint::Checkpoint;
use super::committed::Committed;
use super::partition::Partition;
use super::{Fold, key_of};
use crate::changelog::{BadEntry, Entry};
use crate::error::Fault;
use crate::locked;
use crate::store::{Shared, Store};

/// The most entries, and about the most bytes, of one write to the store. Each write moves the checkpoint and the progress.
const BATCH_ENTRIES: usize = 4_096;
const BATCH_BYTES: usize = 4 << 20;

/// The progress of one partition's restore; from [`Running::restores`](crate::Running::restores). Its numbers are zero while
/// it waits for its turn.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restore {
    /// The stage's name.
    pub stage: String,
    /// The partition of the changelog.
    pub changelog: TopicPartition,
    /// The offset where reading began: the store's checkpoint, or the start of the changelog.
    pub from: i64,
    /// The next offset to read.
    pub position: i64,
    /// The end of the changelog.
    pub end: i64,
    /// The entries and tombstones that were read.
    pub entries: u64,
    /// True once the state is complete.
    pub is_done: bool,
}

impl Fold {
    fn changelog(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(&*self.changelog, partition)
    }

    pub(crate) fn restores(&self) -> impl Iterator<Item = Restore> {
        self.places
            .iter()
            .filter_map(|place| locked(place.restore.lock()).clone())
    }

    /// Notes that a partition is assigned, and its restore is to come.
    pub(crate) fn await_restore(&self, stage: &str, partition: i32) {
        self.close(partition);
        if let Some(place) = self.place(partition) {
            *locked(place.restore.lock()) = Some(Restore {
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

    /// Reads the changelog into the partition's store, and puts the partition in place. Blocks meanwhile.
    pub(crate) fn restore(&self, preparation: &Preparation, now: i64) -> Result<(), Fault> {
        let (source, begun) = (preparation.partition(), Instant::now());
        let Some(place) = self.place(source.partition) else {
            return Err(Fault::PartitionAdded(source.clone()));
        };
        let changelog = self.changelog(source.partition);
        let restoring = Restoring {
            fold: self,
            preparation,
            changelog: &changelog,
        };
        let log = preparation.log_range(&changelog)?;
        let mut store = self.stores.open(&changelog)?;
        let checkpoint = restoring.starting_point(&mut *store, &log, now)?;
        let from = checkpoint.position;
        restoring.report(|restore| {
            (restore.from, restore.position, restore.end) = (from, from, log.end);
        });
        let committed = Committed::new(changelog.clone(), store, checkpoint)?;
        let end = restoring.read(&committed, &checkpoint, now)?;

        // Under the lock: an assignment is cancelled before it is closed, so nothing stays behind.
        let mut partition = locked(place.partition.write());
        if !preparation.is_cancelled() {
            *partition = Some(Arc::new(Partition::new(
                committed,
                preparation.assignment(),
            )));
            restoring.report(|restore| (restore.end, restore.is_done) = (end, true));
            tracing::info!(%changelog, from, end, took = ?begun.elapsed(), "the state is restored");
        }
        Ok(())
    }
}

struct Restoring<'a> {
    fold: &'a Fold,
    preparation: &'a Preparation,
    changelog: &'a TopicPartition,
}

impl Restoring<'_> {
    fn report(&self, change: impl FnOnce(&mut Restore)) {
        if let Some(place) = self.fold.place(self.changelog.partition) {
            let mut restore = locked(place.restore.lock());
            if let Some(restore) = restore
                .as_mut()
                .filter(|_| !self.preparation.is_cancelled())
            {
                change(restore);
            }
        }
    }

    /// Returns the store's checkpoint, or empties a store that can't be continued.
    fn starting_point(
        &self,
        store: &mut dyn Store,
        log: &Range<i64>,
        now: i64,
    ) -> Result<Checkpoint, Fault> {
        let facts = &self.fold.facts;
        if let Some(bytes) = store.checkpoint()? {
            let reason = match Checkpoint::trusted(&bytes, facts, log, now) {
                Ok(found) if found.offset < 0 || self.check(found.schema, found.offset).is_ok() => {
                    return Ok(found);
                }
                // The changelog decides whether the stage stops.
                Ok(_) => "it is ahead of the group or of the program",
                Err(reason) => reason,
            };
            tracing::info!(changelog = %self.changelog, reason, "the store is emptied, and its changelog read from the start");
            store.clear()?;
        }
        Ok(Checkpoint::empty(facts, log, now))
    }

    /// Reads from the checkpoint to the changelog's end, and returns that.
    fn read(
        &self,
        committed: &Committed,
        checkpoint: &Checkpoint,
        began: i64,
    ) -> Result<i64, Fault> {
        let write = |entries: Vec<_>, position, as_of| -> Result<(), Fault> {
            let count = entries.len() as u64;
            committed.write(entries, Some((position, as_of)))?;
            self.report(|restore| {
                restore.position = position;
                restore.end = restore.end.max(position);
                restore.entries += count;
            });
            Ok(())
        };
        let (mut batch, mut bytes, mut outcome) = (Vec::new(), 0, Ok(()));
        let log = self
            .preparation
            .read(self.changelog, checkpoint.position, |record| {
                outcome = self.entry_of(record).and_then(|entry| {
                    bytes += entry.0.len() + record.value().map_or(0, <[u8]>::len);
                    batch.push(entry);
                    if batch.len() < BATCH_ENTRIES && bytes < BATCH_BYTES {
                        return Ok(());
                    }
                    bytes = 0;
                    // The time stays: the tombstones that are still to be read get no younger.
                    write(take(&mut batch), record.offset() + 1, checkpoint.as_of)
                });
                match outcome {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                }
            });
        outcome?;
        let end = log?.end;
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
            self.check(entry.schema, entry.offset)?;
        }
        Ok((key.into(), record.value().map(Shared::from)))
    }

    /// Checks that the program can read state of this schema, and that the record at this offset will not run again.
    fn check(&self, found: u16, offset: i64) -> Result<(), Fault> {
        let known = self.fold.logic.schema();
        if found > known {
            let changelog = self.changelog.clone();
            return Err(Fault::NewerSchema {
                changelog,
                found,
                known,
            });
        }
        if !self.preparation.is_complete(offset) {
            let changelog = self.changelog.clone();
            return Err(Fault::Parted { changelog, offset });
        }
        Ok(())
    }
}
