//! Rollback by offset: per-key versions of state that no commit covers yet.
//!
//! ```text
//!   key "ann"   committed (yours) | @4 | @7 | @9
//!   record 7 runs again           | @4            roll_back
//!   a commit covers 4        @4 <-|               settle
//! ```

use std::collections::VecDeque;
use std::fmt;

use foldhash::HashMap;

/// The uncommitted per-key states of one partition, each tagged with the offset of the record that produced it.
///
/// A record may run again after its handler has succeeded, if an output was rejected. This type lets it see its key's
/// earlier state. The caller keeps the committed states. Drop the `Versions` when its partition is revoked.
/// [`Route::keyed`](crate::Route::keyed) does all of this for in-memory state.
///
/// In transactions, use it with [`Builder::commit_outputs`](crate::Builder::commit_outputs). Otherwise later records that sent
/// nothing do not run again after a rollback, and their changes are lost.
///
/// | when | call |
/// |---|---|
/// | a handler begins | [`roll_back`](Self::roll_back) |
/// | the handler has succeeded | [`put`](Self::put) |
/// | [`Observer::failed`](crate::Observer::failed) | [`roll_back`](Self::roll_back): the record may become a dead letter, and never run again |
/// | a commit is stored | [`settle_by_key`](Self::settle_by_key) |
///
/// ```
/// let mut totals = keyway::Versions::new();
/// totals.put(b"ann", 4, 100);
/// totals.put(b"ann", 7, 150);
/// assert_eq!(totals.roll_back(b"ann", 7), Some(&100)); // record 7 runs again
/// totals.settle(|offset| offset < 5, |_key, _offset, total| assert_eq!(total, 100));
/// assert!(totals.is_empty());
/// ```
pub struct Versions<T> {
    /// Each key's versions, ordered by offset.
    by_key: HashMap<Box<[u8]>, VecDeque<(i64, T)>>,
}

impl<T> Versions<T> {
    /// Returns an empty set of versions.
    pub fn new() -> Self {
        Self {
            by_key: HashMap::default(),
        }
    }

    /// Drops the key's versions at `offset` and above, and returns the latest remaining one. `None` means that the
    /// committed state is the latest.
    pub fn roll_back(&mut self, key: &[u8], offset: i64) -> Option<&T> {
        let versions = self.by_key.get_mut(key)?;
        truncate_from_offset(versions, offset);
        versions.back().map(|(_, state)| state)
    }

    /// Adds the state that the record at `offset` produced, replacing the key's versions at that offset and above.
    pub fn put(&mut self, key: &[u8], offset: i64, state: T) {
        match self.by_key.get_mut(key) {
            Some(versions) => {
                truncate_from_offset(versions, offset);
                versions.push_back((offset, state));
            }
            None => drop(self.by_key.insert(key.into(), [(offset, state)].into())),
        }
    }

    /// Returns key, offset and state of each key's latest version whose record is complete, in any order.
    /// `is_complete` gets a record's offset and key.
    pub fn covered_by_key(
        &self,
        is_complete: impl Fn(i64, &[u8]) -> bool,
    ) -> impl Iterator<Item = (&[u8], i64, &T)> {
        self.by_key.iter().filter_map(move |(key, versions)| {
            let index = latest_complete_index(versions, |offset| is_complete(offset, key))?;
            let (offset, state) = &versions[index];
            Some((&**key, *offset, state))
        })
    }

    /// Like [`settle_by_key`](Self::settle_by_key), for a test that needs no key, such as `offset < commit.offset()`.
    pub fn settle(&mut self, is_complete: impl Fn(i64) -> bool, keep: impl FnMut(&[u8], i64, T)) {
        self.settle_by_key(|offset, _| is_complete(offset), keep);
    }

    /// Passes each key's latest version whose record is complete to `keep`, and removes it and all older versions.
    /// `is_complete` usually calls [`Stored::is_complete_for`](super::Stored::is_complete_for).
    pub fn settle_by_key(
        &mut self,
        is_complete: impl Fn(i64, &[u8]) -> bool,
        mut keep: impl FnMut(&[u8], i64, T),
    ) {
        // Release the capacity left by an earlier burst of keys, which every call would otherwise iterate over.
        self.by_key.shrink_to(2 * self.by_key.len());
        self.by_key.retain(|key, versions| {
            let index = latest_complete_index(versions, |offset| is_complete(offset, key));
            let settled = index.and_then(|index| versions.drain(..=index).next_back());
            if let Some((offset, state)) = settled {
                keep(key, offset, state);
            }
            !versions.is_empty()
        });
    }

    /// Removes the key's oldest version. The caller must know that its record is complete.
    pub(crate) fn take_oldest(&mut self, key: &[u8]) -> Option<T> {
        Some(self.by_key.get_mut(key)?.pop_front()?.1)
    }

    /// Counts the versions of all keys.
    pub fn len(&self) -> usize {
        self.by_key.values().map(VecDeque::len).sum()
    }

    /// Returns true if no key has a version.
    pub fn is_empty(&self) -> bool {
        self.by_key.values().all(VecDeque::is_empty)
    }
}

fn truncate_from_offset<T>(versions: &mut VecDeque<(i64, T)>, offset: i64) {
    while versions.back().is_some_and(|(at, _)| *at >= offset) {
        versions.pop_back();
    }
}

/// Returns the index of the latest version whose record is complete.
fn latest_complete_index<T>(
    versions: &VecDeque<(i64, T)>,
    is_complete: impl Fn(i64) -> bool,
) -> Option<usize> {
    versions.iter().rposition(|(at, _)| is_complete(*at))
}

impl<T> Default for Versions<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Versions<T> {
    /// Omits keys and states, since they derive from record contents.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Versions({})", self.len())
    }
}
