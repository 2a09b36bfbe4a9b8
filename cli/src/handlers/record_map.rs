//! Remembers something about a record until its next call. A handler isn't told when a record is given up or revoked, so entries age out.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use keyway::Record;

/// Records per generation. The retry of a record that is forgotten is treated as its first call.
const GENERATION_SIZE: usize = 50_000;

/// A hash of a record's topic, partition and offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RecordId(pub(super) u64);

impl RecordId {
    pub(super) fn of(record: &Record) -> Self {
        let mut hasher = DefaultHasher::new();
        (record.topic(), record.partition(), record.offset()).hash(&mut hasher);
        Self(hasher.finish())
    }
}

#[derive(Debug, Default)]
pub(super) struct RecordMap<V> {
    current: HashMap<RecordId, V>,
    previous: HashMap<RecordId, V>,
}

impl<V> RecordMap<V> {
    pub(super) fn insert(&mut self, id: RecordId, value: V) {
        if self.current.len() >= GENERATION_SIZE {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(id, value);
    }

    pub(super) fn get(&self, id: RecordId) -> Option<&V> {
        self.current.get(&id).or_else(|| self.previous.get(&id))
    }

    pub(super) fn remove(&mut self, id: RecordId) -> Option<V> {
        let older = self.previous.remove(&id);
        self.current.remove(&id).or(older)
    }
}
