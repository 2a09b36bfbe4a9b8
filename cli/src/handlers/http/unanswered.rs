//! The records whose last call got no response from the service. One of them may have crashed it, so they are never resent
//! within an attempt: the engine has to see each crash to find the record that causes them.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyway::Record;

/// Records per generation. A record that is forgotten costs at most one more resend.
const GENERATION_SIZE: usize = 50_000;

#[derive(Debug, Default)]
pub(super) struct Unanswered {
    hasher: RandomState,
    /// The current generation and the one before. Records that are given up or revoked age out with theirs.
    generations: Mutex<[HashSet<u64>; 2]>,
}

impl Unanswered {
    /// Removes these records. Returns true if one of them was there.
    pub(super) fn take(&self, records: &[Record]) -> bool {
        let [current, previous] = &mut *self.generations();
        let found = records
            .iter()
            .map(|record| self.id(record))
            .filter(|id| current.remove(id) || previous.remove(id));
        found.count() > 0
    }

    pub(super) fn add(&self, records: &[Record]) {
        let [current, previous] = &mut *self.generations();
        if current.len() >= GENERATION_SIZE {
            *previous = std::mem::take(current);
        }
        current.extend(records.iter().map(|record| self.id(record)));
    }

    fn id(&self, record: &Record) -> u64 {
        self.hasher
            .hash_one((record.topic(), record.partition(), record.offset()))
    }

    fn generations(&self) -> MutexGuard<'_, [HashSet<u64>; 2]> {
        self.generations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
