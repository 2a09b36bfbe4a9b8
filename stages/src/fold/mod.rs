//! The runtime of a fold (a keyed aggregation): the state of each assigned partition, and the processing of a record
//! against that state.

mod checkpoint;
mod committed;
mod partition;
mod partition_count;
mod partitioner_check;
mod query;
mod restore;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, RwLock};

use keyway::hooks::{Completing, Sender, Stored};
use keyway::{Output, Reason, Record, Status, TopicPartition};

use self::partition::Partition;
use self::partitioner_check::PartitionerCheck;
pub use self::query::QueryError;
pub use self::restore::Restore;
use crate::application::Application;
use crate::changelog::Entry;
use crate::error::Fault;
use crate::ignore_poison;
use crate::logic::{FoldLogic, LogicError};
use crate::step::Change;
use crate::store::{MAX_KEY_BYTES, StoreError, Stores};
use crate::time::scheduled_wake_time;
use crate::topic::Emission;
use crate::topics::ChangelogMetadata;

pub(crate) struct Fold {
    changelog: Arc<str>,
    /// The changelog's metadata when the stage started.
    metadata: ChangelogMetadata,
    logic: Arc<dyn FoldLogic>,
    stores: Arc<dyn Stores>,
    /// The state of each source partition, kept separately so that records of different partitions share no lock.
    partition_cells: Box<[PartitionCell]>,
    accepted_starts: BTreeMap<TopicPartition, i64>,
    /// True once the source's partition count was checked against other changelog partitions, as is needed for a
    /// partition without entries.
    is_partition_count_checked: Mutex<bool>,
}

#[derive(Default)]
struct PartitionCell {
    /// The partition's state; set from the end of the restore until the partition is revoked.
    partition: RwLock<Option<Arc<Partition>>>,
    /// The restore's progress; set from the assignment until the partition is revoked.
    restore: Mutex<Option<Restore>>,
    partitioners: PartitionerCheck,
}

impl Fold {
    pub(crate) fn new(
        application: &Application,
        changelog: &str,
        metadata: ChangelogMetadata,
        logic: Arc<dyn FoldLogic>,
    ) -> Self {
        let partition_cells = (0..metadata.partitions)
            .map(|_| PartitionCell::default())
            .collect();
        Self {
            changelog: application.topic(changelog),
            metadata,
            logic,
            stores: Arc::clone(&application.stores),
            partition_cells,
            accepted_starts: application.accepted_starts.clone(),
            is_partition_count_checked: Mutex::new(false),
        }
    }

    /// Returns the partition count that the source and the changelog had when the stage started.
    pub(crate) fn partitions(&self) -> usize {
        self.metadata.partitions
    }

    fn partition_cell(&self, partition: i32) -> Option<&PartitionCell> {
        self.partition_cells.get(usize::try_from(partition).ok()?)
    }

    fn partition(&self, partition: i32) -> Option<Arc<Partition>> {
        ignore_poison(self.partition_cell(partition)?.partition.read()).clone()
    }

    /// Returns the state of the record's partition, or `None` if the record belongs to an earlier assignment.
    fn partition_of(&self, record: &Record) -> Option<Arc<Partition>> {
        let partition = self.partition(record.partition());
        partition.filter(|partition| partition.assignment == record.assignment())
    }

    pub(crate) fn has_wake_handler(&self) -> bool {
        self.logic.has_wake_handler()
    }

    /// Processes a record. The new state version is kept only if `outputs` accepts the emissions.
    pub(crate) fn step(
        &self,
        record: &Record,
        outputs: impl FnOnce(Vec<Emission>) -> Result<Vec<Output>, LogicError>,
    ) -> Result<Vec<Output>, LogicError> {
        let (key, offset) = (key_of(record)?, record.offset());
        let Some(partition) = self.partition_of(record) else {
            // This call outlived its assignment. The engine drops its result.
            return Err(Reason::from("the partition is no longer assigned to this member").into());
        };
        let woken = scheduled_wake_time(record);
        match woken {
            Some(millis) => partition
                .committed
                .wakes()
                .record_arrival(key, millis, offset),
            None => self.check_partitioners(record, key),
        }
        let stored = partition.entry_before(key, offset).map_err(Fault::Store)?;
        let before = stored.as_deref().map(Entry::read).transpose();
        let before = before.map_err(|error| {
            Fault::Store(StoreError::new(format!(
                "a stored entry is corrupt, {error}"
            )))
        })?;
        if let Some(entry) = before.filter(|entry| entry.offset >= offset) {
            let changelog = partition.committed.changelog.clone();
            return Err(Fault::Parted {
                changelog,
                offset: entry.offset,
            }
            .into());
        }
        let scheduled_wake = before.and_then(|entry| entry.wake);
        if woken.is_some() && (woken != scheduled_wake || !self.has_wake_handler()) {
            // Ignore this wake (timer record): it is a duplicate, was rescheduled or cancelled, or belongs to another
            // fold.
            return Ok(Vec::new());
        }
        let stepped = self.logic.step(record, before, woken)?;
        let outputs = outputs(stepped.emissions)?;
        match stepped.entry {
            Change::Keep => {}
            Change::Set(entry) => partition.put(key, offset, Some(entry)),
            Change::Remove => partition.put(key, offset, None),
        }
        Ok(outputs)
    }

    fn check_partitioners(&self, record: &Record, key: &[u8]) {
        let (cell, partition) = (self.partition_cell(record.partition()), record.partition());
        if cell.is_some_and(|cell| {
            cell.partitioners
                .detects_mix(key, record.offset(), partition, self.partitions())
        }) {
            tracing::warn!(
                topic = record.topic(),
                partition = %format_args!("{}-{partition}", record.topic()),
                runbook = "stages",
                "the source's producers use different partitioners, murmur2 and CRC32, so a key may have two states: set \
                 `partitioner=murmur2_random` in the producers built on librdkafka, or `Topic::partitioner` in the stages that write here"
            );
        }
    }

    pub(crate) fn has_changelog(&self, name: &str) -> bool {
        *self.changelog == *name
    }

    /// Drops the state versions written by this record and by later records of its key.
    pub(crate) fn roll_back(&self, record: &Record) {
        if let Some((partition, key)) = self.partition_of(record).zip(record.key()) {
            partition.roll_back(key, record.offset());
        }
    }

    pub(crate) fn write_changelog(&self, commit: &Completing<'_>) -> Result<(), Reason> {
        match self.partition(commit.partition().partition) {
            Some(partition) => partition.write_changelog(commit, self.partitions()),
            None => {
                Err("bug in Keyway: records are committed for a partition without state".into())
            }
        }
    }

    pub(crate) fn store(&self, commit: &Stored<'_>, now: i64) -> Result<(), StoreError> {
        let partition = self.partition(commit.partition().partition);
        let Some(partition) = partition else {
            return Ok(());
        };
        partition.store(commit, now)?;
        partition
            .committed
            .wakes()
            .record_commit(|offset, key| commit.is_complete_for(offset, Some(key)));
        Ok(())
    }

    pub(crate) fn close(&self, partition: i32) {
        if let Some(partition_cell) = self.partition_cell(partition) {
            *ignore_poison(partition_cell.restore.lock()) = None;
            let closed = ignore_poison(partition_cell.partition.write()).take();
            // Drop the state outside the lock, since a large state takes a while to free.
            drop(closed);
        }
    }

    /// Sends the due wakes (timer records) to `source`, and returns when the next wake is due.
    pub(crate) fn send_due_timers(
        &self,
        source: &Arc<str>,
        sender: &Sender,
        status: Option<&Status>,
        now: i64,
    ) -> Option<i64> {
        if !self.has_wake_handler() {
            return None;
        }
        let next = (0..self.partition_cells.len() as i32).filter_map(|number| {
            let partition = self.partition(number)?;
            let to = Output::to(Arc::clone(source)).partition(number);
            let mut wakes = partition.committed.wakes();
            let is_behind =
                status.is_some_and(|status| wakes.backlog.is_far_behind(status, source, number));
            wakes.send_due_timers(&to, sender, is_behind, now)
        });
        next.min()
    }
}

fn key_of(record: &Record) -> Result<&[u8], Reason> {
    match record.key() {
        None => Err("a fold needs keys, and this record has none".into()),
        Some(key) if key.len() > MAX_KEY_BYTES => Err(format!(
            "the key has {} bytes, but a fold accepts at most {MAX_KEY_BYTES}",
            key.len()
        )
        .into()),
        Some(key) => Ok(key),
    }
}
