//! Warns once for each topic whose keys have several schema ids. The id is part of the key's bytes, so one logical key
//! is then two keys, whose records are not ordered.
//!
//! A key that the registry has decoded is certain to have an id. Any other may be a big-endian number, which starts with
//! a zero byte too. Those count only if the values are framed as well, and the same payload appears under two ids.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use keyway::__private::looks_framed;
use keyway::Record;
use keyway_registry::__private::{has_key_id_header, split_schema_id};

const RUNBOOK: &str = "key-schema-changed";

/// Registries count ids up from 1, or from 100,001.
const PLAUSIBLE_IDS: Range<u32> = 1..1 << 24;

/// A topic with more ids than this has keys of another format.
const MAX_IDS: usize = 4;

/// The number of recent keys that are remembered, across all topics.
const RECENT_KEYS: u64 = 16_384;

#[derive(Debug, Default)]
pub(super) struct KeySchemas(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// The ids of each topic; `None` once it is reported, or known to have other keys.
    topics: HashMap<String, Option<BTreeSet<u32>>>,
    /// A direct-mapped cache: the hash of a topic and a payload, with its last id.
    recent: HashMap<u64, (u64, u32)>,
}

impl KeySchemas {
    /// `is_decoded` is true if the registry has decoded the record's key.
    pub(super) fn check(&self, record: &Record, is_decoded: bool) {
        let uses_registry = is_decoded || record.value().is_some_and(looks_framed);
        // An id in a header leaves the key's bytes as they are.
        let Some(key) = record
            .key()
            .filter(|_| uses_registry && !has_key_id_header(record))
        else {
            return;
        };
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(schema_ids) = seen.add(record.topic(), key, is_decoded) {
            tracing::warn!(
                topic = record.topic(),
                ?schema_ids,
                runbook = RUNBOOK,
                "the topic's keys have several schema ids: records with the same key but another id may run out of order"
            );
        }
    }
}

impl Seen {
    /// Returns the topic's ids if they are to be reported now.
    fn add(&mut self, topic: &str, key: &[u8], is_decoded: bool) -> Option<BTreeSet<u32>> {
        if !self.topics.contains_key(topic) {
            self.topics.insert(topic.to_owned(), Some(BTreeSet::new()));
        }
        let state = self.topics.get_mut(topic)?;
        let ids = state.as_mut()?;
        let is_plausible = |id| PLAUSIBLE_IDS.contains(&id) && ids.len() <= MAX_IDS;
        let Some((id, payload)) =
            split_schema_id(key).filter(|(id, _)| is_decoded || is_plausible(*id))
        else {
            *state = None;
            return None;
        };
        ids.insert(id);
        if is_decoded {
            return state.take_if(|ids| ids.len() > 1);
        }
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((topic, payload));
        let (last_hash, last_id) = self.recent.insert(hash % RECENT_KEYS, (hash, id))?;
        // Two 64-bit numbers may share their low bytes. Keys that differ in a leading 32-bit number share the id's last byte.
        let may_be_number = key.len() == size_of::<u64>() || last_id % 256 == id % 256;
        state.take_if(|_| last_hash == hash && !may_be_number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(id: u32, row: u32) -> Vec<u8> {
        [&[0][..], &id.to_be_bytes(), &row.to_le_bytes()].concat()
    }

    fn warnings(is_decoded: bool, key: impl FnMut(u32) -> Vec<u8>) -> usize {
        let mut seen = Seen::default();
        (0..30_000)
            .map(key)
            .filter_map(|key| seen.add("t", &key, is_decoded))
            .count()
    }

    #[test]
    fn new_ids_warn_once() {
        for (first, rows) in [(1, 1), (255, 30), (100_001, 5_000)] {
            for is_decoded in [false, true] {
                assert_eq!(
                    warnings(is_decoded, |n| framed(first + n / 10_000, n % rows)),
                    1
                );
                assert_eq!(warnings(is_decoded, |n| framed(first, n % rows)), 0);
            }
        }
    }

    #[test]
    fn topics_have_their_own_ids() {
        for is_decoded in [false, true] {
            let mut seen = Seen::default();
            let keys = [("a", 1), ("b", 2), ("a", 3), ("b", 4)];
            let warned =
                keys.map(|(topic, id)| seen.add(topic, &framed(id, 7), is_decoded).is_some());
            assert_eq!(warned, [false, false, true, true]);
        }
    }

    #[test]
    fn binary_keys_do_not_warn() {
        let mut random = fastrand::Rng::with_seed(1);
        for range in [
            0..1_000,
            20_000_000..50_000_000,
            0..1 << 32,
            1 << 40..1 << 41,
        ] {
            assert_eq!(
                warnings(false, |_| random.u64(range.clone()).to_be_bytes().into()),
                0
            );
        }
        assert_eq!(warnings(false, |_| random.u128(..).to_be_bytes().into()), 0);
        let with_tenant = |n: u32, rest: &[u8]| [&(1 + n % 3).to_be_bytes(), rest].concat();
        assert_eq!(warnings(false, |n| with_tenant(n, b"orders")), 0);
        assert_eq!(
            warnings(false, |n| with_tenant(n, &u64::from(n / 3).to_be_bytes())),
            0
        );
    }
}
