//! The state of one partition under one assignment: uncommitted versions in front of the store.
//!
//! A version stays until the store has it. So a key without versions is up to date in the store, which is read without
//! their lock.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use foldhash::fast::RandomState;
use keyway::hooks::{AssignmentId, Completing, Stored};
use keyway::{Output, Reason, Versions};

use super::committed::Committed;
use crate::locked;
use crate::store::{Shared, StoreError};

/// The number of locks over the keys of a partition. A commit holds one at a time, while workers use the others.
const SHARDS: usize = 16;

/// An entry of the changelog; `None` for a tombstone.
type Version = Option<Shared>;

pub(super) struct Partition {
    pub(super) committed: Committed,
    shards: [Mutex<Versions<Version>>; SHARDS],
    hasher: RandomState,
    pub(super) assignment: AssignmentId,
    /// The error of a write that the store lacks. A later checkpoint would hide the gap.
    broken: OnceLock<StoreError>,
}

impl Partition {
    pub(super) fn new(committed: Committed, assignment: AssignmentId) -> Self {
        Self {
            committed,
            shards: Default::default(),
            hasher: RandomState::default(),
            assignment,
            broken: OnceLock::new(),
        }
    }

    fn shard(&self, key: &[u8]) -> MutexGuard<'_, Versions<Version>> {
        locked(self.shards[self.hasher.hash_one(key) as usize % SHARDS].lock())
    }

    /// Drops the key's versions at `offset` and above, and returns the latest that is left.
    pub(super) fn roll_back(&self, key: &[u8], offset: i64) -> Option<Version> {
        self.shard(key).roll_back(key, offset).cloned()
    }

    /// Returns the key's entry as it was before the record at `offset`.
    pub(super) fn entry_before(&self, key: &[u8], offset: i64) -> Result<Version, StoreError> {
        let version = self.roll_back(key, offset);
        version.map_or_else(|| self.committed.get(key), Ok)
    }

    pub(super) fn put(&self, key: &[u8], offset: i64, version: Version) {
        self.shard(key).put(key, offset, version);
    }

    /// Adds one entry for each changed key to a transaction. An entry goes with the record that made it, which fails if the
    /// broker refuses it.
    pub(super) fn write_changelog(&self, commit: &Completing<'_>) -> Result<(), Reason> {
        if let Some(error) = self.broken.get() {
            return Err(format!("the store has failed: {error}").into());
        }
        let mut latest = HashMap::with_hasher(RandomState::default());
        for shard in &self.shards {
            let shard = locked(shard.lock());
            let covered = shard.covered(|offset| commit.is_complete(offset));
            latest.extend(covered.map(|(_, offset, version)| (offset, version.clone())));
        }
        let changelog = &self.committed.changelog;
        for record in commit.done() {
            if let Some(version) = latest.remove(&record.offset()) {
                let output = Output::to(Arc::clone(&changelog.topic))
                    .partition(changelog.partition)
                    .key(record.key().unwrap_or_default());
                record.send(match version {
                    Some(entry) => output.value(&*entry),
                    None => output,
                });
            }
        }
        match latest.keys().min() {
            Some(offset) => Err(format!(
                "a defect of Keyway: the state holds offset {offset}, which is not done"
            )
            .into()),
            None => Ok(()),
        }
    }

    /// Moves the versions that a stored commit covers to the store.
    pub(super) fn store(&self, commit: &Stored<'_>, now: i64) -> Result<(), StoreError> {
        let is_complete = |offset| commit.is_complete(offset);
        let mut entries = Vec::new();
        for shard in &self.shards {
            let shard = locked(shard.lock());
            let covered = shard.covered(is_complete);
            entries.extend(covered.map(|(key, _, version)| (key.into(), version.clone())));
        }
        if entries.is_empty() || self.broken.get().is_some() {
            return Ok(());
        }
        let end = commit.output_end(&self.committed.changelog);
        if let Err(error) = self.committed.write(entries, end.map(|end| (end, now))) {
            return Err(self.broken.get_or_init(|| error).clone());
        }
        for shard in &self.shards {
            locked(shard.lock()).settle(is_complete, |_, _, _| {});
        }
        Ok(())
    }
}
