//! Everything that a commit says about a partition's records: a hole map, and the offsets of deferred keys.
//!
//! ```text
//!  offset    100    101   102     103   104   105     106   107
//!  key       bad    a     bad     b     c     bad     a     d
//!            fails  done  unread  done  done  unread  done  running
//!
//!  committed offset 100; key offset (bad, 100); a map with base 107 and no holes
//! ```

use std::collections::BTreeSet;

use crate::hole_map::HoleMap;
use crate::offset::{Offset, OffsetRange};
use crate::selector::KeySelector;

/// The committed offset of one deferred key. The key's records from there on are incomplete, whatever the hole map says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyOffset {
    /// The [hash](KeySelector::hash) of the ordering key.
    pub hash: u64,
    /// The key's lowest offset that may be incomplete.
    pub offset: Offset,
    /// An estimate of the key's incomplete records, for display only.
    pub remaining: u64,
}

/// The complete records of a partition: those that its hole map completes, except from each key offset on.
#[doc(alias("deferred keys", "key offsets"))]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Progress {
    map: HoleMap,
    selector: KeySelector,
    keys: Vec<KeyOffset>,
}

impl Progress {
    /// Combines a map with key offsets. Those at or above the end of the map say nothing, and are dropped. Of several
    /// offsets for one hash, the lowest is kept.
    pub fn new(map: HoleMap, selector: KeySelector, mut keys: Vec<KeyOffset>) -> Self {
        keys.sort_unstable_by_key(|key| (key.offset, key.hash));
        let mut hashes = BTreeSet::new();
        keys.retain(|key| key.offset.position() < map.end() && hashes.insert(key.hash));
        if keys.is_empty() {
            map.into()
        } else {
            Self {
                map,
                selector,
                keys,
            }
        }
    }

    /// Returns the offset to commit: the lowest of the map's base and all key offsets.
    pub fn committed(&self) -> Offset {
        let base = self.map.base();
        self.keys.first().map_or(base, |key| key.offset.min(base))
    }

    /// Returns the hole map of the keys that are not deferred. It counts the records of deferred keys as complete, so
    /// use [`Progress::clipped`] where records' keys are not known.
    pub fn map(&self) -> &HoleMap {
        &self.map
    }

    /// Returns the selector of the ordering keys; the default if there are no key offsets.
    pub fn selector(&self) -> &KeySelector {
        &self.selector
    }

    /// Returns the key offsets, ordered by offset and then by hash.
    pub fn key_offsets(&self) -> &[KeyOffset] {
        &self.keys
    }

    /// Returns true if the record at `offset` is complete. `key` is the record's key or, with
    /// [`KeySelector::Header`], its [ordering key](KeySelector::select).
    ///
    /// The key does not name a [tenant's lane](KeySelector::TenantLanes). With those, the result is that of
    /// [`Progress::clipped`].
    pub fn is_complete(&self, offset: Offset, key: Option<&[u8]>) -> bool {
        self.map.is_complete(offset) && self.deferring(offset, key).is_none()
    }

    /// Returns the key offset that keeps the record at `offset` incomplete, if there is one. `key` is as for
    /// [`Progress::is_complete`].
    fn deferring(&self, offset: Offset, key: Option<&[u8]>) -> Option<&KeyOffset> {
        let lowest = self.keys.first().filter(|key| key.offset <= offset)?;
        if self.selector.has_tenants() {
            Some(lowest)
        } else {
            self.deferring_record(offset, key, |_| None)
        }
    }

    /// Returns the key offset that keeps a record incomplete, exactly with every selector. `key` and `header` are as for
    /// [`KeySelector::select`].
    pub fn deferring_record<'r>(
        &self,
        offset: Offset,
        key: Option<&'r [u8]>,
        header: impl FnOnce(&str) -> Option<&'r [u8]>,
    ) -> Option<&KeyOffset> {
        let hash = self.selector.hash_of_record(offset, key, header)?;
        let mut reached = self.keys.iter().take_while(|key| key.offset <= offset);
        reached.find(|key| key.hash == hash)
    }

    /// Returns the map up to the lowest key offset. It begins at the committed offset, and completes no record that
    /// might belong to a deferred key.
    pub fn clipped(&self) -> HoleMap {
        match self.keys.first() {
            Some(lowest) => self.map.clip_above(lowest.offset),
            None => self.map.clone(),
        }
    }

    /// Returns the progress after everything below `offset` was deleted from the log.
    #[must_use]
    pub fn clip_below(&self, offset: Offset) -> Self {
        self.with(self.map.clip_below(offset), |key| key.max(offset))
    }

    /// Returns the progress after the log was truncated at `offset`.
    #[must_use]
    pub fn clip_above(&self, offset: Offset) -> Self {
        self.with(self.map.clip_above(offset), |key| key)
    }

    /// Returns the progress with the offsets of `range` also complete. The exception is the records of a key whose offset
    /// is below the range: a deferred key's records complete only in order.
    #[must_use]
    pub fn with_complete(&self, range: OffsetRange) -> Self {
        self.with(self.map.with_complete(range), |key| {
            if range.contains(key) {
                range.last.next()
            } else {
                key
            }
        })
    }

    fn with(&self, map: HoleMap, moved: impl Fn(Offset) -> Offset) -> Self {
        let keys = self.keys.iter().map(|key| KeyOffset {
            offset: moved(key.offset),
            ..*key
        });
        Self::new(map, self.selector.clone(), keys.collect())
    }
}

impl From<HoleMap> for Progress {
    fn from(map: HoleMap) -> Self {
        Self {
            map,
            selector: KeySelector::default(),
            keys: Vec::new(),
        }
    }
}
