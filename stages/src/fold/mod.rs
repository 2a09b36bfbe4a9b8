//! A fold at work: the state of each assigned partition, and a record's way through it.

mod checkpoint;
mod committed;
mod partition;
mod restore;

use std::sync::{Arc, Mutex, RwLock};

use keyway::hooks::{Completing, Sender, Stored};
use keyway::{Output, Reason, Record};

use self::partition::Partition;
pub use self::restore::Restore;
use crate::changelog::Entry;
use crate::error::Fault;
use crate::locked;
use crate::logic::{Failed, FoldLogic};
use crate::step::Change;
use crate::store::{MAX_KEY_BYTES, StoreError, Stores};
use crate::time::wake_of;
use crate::topic::Emission;
use crate::topics::ChangelogFacts;

pub(crate) struct Fold {
    changelog: Arc<str>,
    facts: ChangelogFacts,
    logic: Arc<dyn FoldLogic>,
    stores: Arc<dyn Stores>,
    /// One for each partition of the source, so that records of different partitions share no lock.
    places: Box<[Place]>,
}

#[derive(Default)]
struct Place {
    /// From the end of the restore until the partition has left.
    partition: RwLock<Option<Arc<Partition>>>,
    /// From the assignment until the partition has left.
    restore: Mutex<Option<Restore>>,
}

impl Fold {
    pub(crate) fn new(
        changelog: Arc<str>,
        facts: ChangelogFacts,
        logic: Arc<dyn FoldLogic>,
        stores: Arc<dyn Stores>,
    ) -> Self {
        let places = (0..facts.partitions).map(|_| Place::default()).collect();
        Self {
            changelog,
            facts,
            logic,
            stores,
            places,
        }
    }

    fn place(&self, partition: i32) -> Option<&Place> {
        self.places.get(usize::try_from(partition).ok()?)
    }

    fn partition(&self, partition: i32) -> Option<Arc<Partition>> {
        locked(self.place(partition)?.partition.read()).clone()
    }

    /// Returns the record's partition, unless the record is of an earlier assignment.
    fn partition_of(&self, record: &Record) -> Option<Arc<Partition>> {
        let partition = self.partition(record.partition());
        partition.filter(|partition| partition.assignment == record.assignment())
    }

    pub(crate) fn takes_wakes(&self) -> bool {
        self.logic.takes_wakes()
    }

    /// Runs a record. Its version is kept only if `outputs` accepts its emissions.
    pub(crate) fn step(
        &self,
        record: &Record,
        outputs: impl FnOnce(Vec<Emission>) -> Result<Vec<Output>, Failed>,
    ) -> Result<Vec<Output>, Failed> {
        let (key, offset) = (key_of(record)?, record.offset());
        let Some(partition) = self.partition_of(record) else {
            // A call of an assignment that has ended. The engine drops its result.
            return Err(Reason::from("the partition has left this member").into());
        };
        let woken = wake_of(record);
        if let Some(millis) = woken {
            partition.committed.wakes().note_arrival(key, millis);
        }
        let stored = partition.entry_before(key, offset).map_err(Fault::Store)?;
        let before = stored.as_deref().map(Entry::read).transpose();
        let before = before.map_err(|error| {
            Fault::Store(StoreError::new(format!("an entry is damaged, {error}")))
        })?;
        if let Some(entry) = before.filter(|entry| entry.offset >= offset) {
            let changelog = partition.committed.changelog.clone();
            return Err(Fault::Parted {
                changelog,
                offset: entry.offset,
            }
            .into());
        }
        let awaited = before.and_then(|entry| entry.wake);
        if woken.is_some() && (woken != awaited || !self.takes_wakes()) {
            // Sent twice, moved, cancelled, or of another fold.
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

    /// Drops the versions of this record and of later ones of its key.
    pub(crate) fn roll_back(&self, record: &Record) {
        if let Some((partition, key)) = self.partition_of(record).zip(record.key()) {
            partition.roll_back(key, record.offset());
        }
    }

    pub(crate) fn write_changelog(&self, commit: &Completing<'_>) -> Result<(), Reason> {
        match self.partition(commit.partition().partition) {
            Some(partition) => partition.write_changelog(commit),
            None => Err(
                "a defect of Keyway: records are committed for a partition without state".into(),
            ),
        }
    }

    pub(crate) fn store(&self, commit: &Stored<'_>, now: i64) -> Result<(), StoreError> {
        let partition = self.partition(commit.partition().partition);
        partition.map_or(Ok(()), |partition| partition.store(commit, now))
    }

    pub(crate) fn close(&self, partition: i32) {
        if let Some(place) = self.place(partition) {
            *locked(place.restore.lock()) = None;
            let closed = locked(place.partition.write()).take();
            // Outside the lock: a large state takes a while to free.
            drop(closed);
        }
    }

    /// Sends the wakes that are due to `source`, and returns the time of the next.
    pub(crate) fn send_due(&self, source: &Arc<str>, sender: &Sender, now: i64) -> Option<i64> {
        if !self.takes_wakes() {
            return None;
        }
        let next = (0..self.places.len() as i32).filter_map(|number| {
            let partition = self.partition(number)?;
            let to = Output::to(Arc::clone(source)).partition(number);
            partition.committed.wakes().send_due(&to, sender, now)
        });
        next.min()
    }
}

fn key_of(record: &Record) -> Result<&[u8], Reason> {
    match record.key() {
        None => Err("a fold needs keys, and this record has none".into()),
        Some(key) if key.len() > MAX_KEY_BYTES => Err(format!(
            "the key has {} bytes, and a fold takes at most {MAX_KEY_BYTES}",
            key.len()
        )
        .into()),
        Some(key) => Ok(key),
    }
}
