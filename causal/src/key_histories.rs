//! The lineage of each recent key, for senders whose outputs depend on their key's earlier records.
//!
//! ```text
//!   a call begins --join--> current generation --> previous generation --> floor <-- an assignment
//!   a call returns <--lineage_of-- its keys' lineages, and the floor
//! ```
//!
//! A key that is not used for a generation is forgotten, so memory does not grow with the keys. Its ancestors become prefixes
//! in the *floor*, which is part of every lineage. They are thousands of records old, so readers seldom wait for them.
//!
//! Nothing is stored. What earlier owners of a partition have processed is in the frontier, which an assignment adds to the floor.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hashbrown::HashMap;
use keyway_core::{Mutant, mutated};

use crate::{Causes, Lineage};

/// The number of records in a generation.
const GENERATION_RECORDS: usize = 2_048;

/// The max number of lineage entries in a generation: 16 MiB of prefixes. Only stamps of hundreds of partitions reach it.
const MAX_GENERATION_ENTRIES: usize = 1 << 20;

/// The histories of one member's keys, which its workers share. A key is a hash: a collision only adds ancestors.
#[derive(Debug)]
pub struct KeyHistories {
    generation_records: usize,
    state: Mutex<Generations>,
}

#[derive(Debug, Default)]
struct Generations {
    current: Generation,
    previous: Generation,
    /// Covers the history of every key that is in neither generation. It only grows.
    floor: Causes,
}

#[derive(Debug, Default)]
struct Generation {
    /// The keys of one batch share their lineage.
    lineages: HashMap<u64, Arc<Lineage>>,
    records: usize,
    entries: usize,
}

impl Default for KeyHistories {
    fn default() -> Self {
        Self::with_generations_of(GENERATION_RECORDS)
    }
}

impl KeyHistories {
    /// Creates histories that forget a key after one to two times this many records.
    pub fn with_generations_of(records: usize) -> Self {
        Self {
            generation_records: records,
            state: Mutex::default(),
        }
    }

    /// Adds a call's records to the history of each of their `keys`. `inputs` are those records with their ancestors. Call this
    /// before every attempt, since one that fails or has no outputs may change the key's state too.
    pub fn join(&self, keys: &[u64], mut inputs: Lineage) {
        let state = &mut *self.lock();
        state.add_histories(keys, &mut inputs);
        state.current.records += keys.len();
        state.current.entries += inputs.len();
        let joined = Arc::new(inputs);
        for key in keys {
            state.previous.lineages.remove(key);
            state.current.lineages.insert(*key, Arc::clone(&joined));
        }
        if state.current.records >= self.generation_records
            || state.current.entries >= MAX_GENERATION_ENTRIES
        {
            state.begin_generation();
        }
    }

    /// Returns the lineage of a call's outputs. Call this after the handler has returned: a key's records in other partitions
    /// run concurrently.
    pub fn lineage_of(&self, keys: &[u64]) -> Lineage {
        let (state, mut lineage) = (self.lock(), Lineage::default());
        state.add_histories(keys, &mut lineage);
        lineage.add_prefixes(&state.floor);
        lineage
    }

    /// Returns the number of keys that are remembered.
    pub fn remembered_keys(&self) -> usize {
        let state = self.lock();
        state.current.lineages.len() + state.previous.lineages.len()
    }

    /// Adds records that may be in any key's history.
    pub(crate) fn raise_floor(&self, causes: &Causes) {
        self.lock().floor.merge_all(causes);
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        // No application code runs under this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn add_histories(&self, keys: &[u64], into: &mut Lineage) {
        let history = |key| self.current.get(key).or_else(|| self.previous.get(key));
        let mut last = None;
        for history in keys.iter().filter_map(history) {
            if last.replace(Arc::as_ptr(history)) != Some(Arc::as_ptr(history)) {
                into.merge(history);
            }
        }
    }

    fn begin_generation(&mut self) {
        let forgotten = std::mem::replace(&mut self.previous, std::mem::take(&mut self.current));
        if mutated(Mutant::ForgottenKeyDropped) {
            return;
        }
        if mutated(Mutant::FloorReplaced) {
            self.floor = Causes::new();
        }
        for lineage in forgotten.lineages.values() {
            lineage.merge_into(&mut self.floor);
        }
    }
}

impl Generation {
    fn get(&self, key: &u64) -> Option<&Arc<Lineage>> {
        self.lineages.get(key)
    }
}
