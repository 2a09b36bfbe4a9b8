//! The simulator's record and its lane.

use keyway_core::Ordering;

/// The payload that the core carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Payload {
    pub(crate) partition: usize,
    pub(crate) offset: i64,
    pub(crate) waits_at_gate: bool,
    pub(crate) poison: bool,
}

/// A lane by the rules of [`Ordering`], without the core's hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Lane {
    Key(usize, usize),
    Partition(usize),
    Record(usize, i64),
}

impl Lane {
    pub(crate) fn of(
        ordering: Ordering,
        partition: usize,
        offset: i64,
        key: Option<usize>,
    ) -> Self {
        match (ordering, key) {
            (Ordering::Key, Some(key)) => Lane::Key(partition, key),
            (Ordering::Partition, _) => Lane::Partition(partition),
            _ => Lane::Record(partition, offset),
        }
    }
}

/// Returns the bytes of a key. Key 0 is the empty one.
pub(crate) fn key_bytes(key: usize) -> Vec<u8> {
    if key == 0 {
        Vec::new()
    } else {
        vec![key as u8]
    }
}

/// Returns a record's timestamp. Those of different partitions interleave, and are never equal.
pub(crate) fn timestamp_of(partition: usize, offset: i64) -> i64 {
    offset * 4 + partition as i64
}
