//! Rollback by offset: the states that records have made and no commit covers yet.
//!
//! ```text
//!   key "ann"   committed (yours) | @4 | @7 | @9
//!   record 7 runs again           | @4            roll_back
//!   a commit covers 4        @4 <-|               settle
//! ```

use std::collections::{HashMap, VecDeque};
use std::fmt;

/// The uncommitted states of the keys of one partition, each with the offset of the record that made it.
///
/// A record may run again after its handler has succeeded, since an output was refused. With this it finds its key's state as
/// it was before. The committed states are the caller's to keep. Drop the whole with its partition.
/// [`Route::keyed`](crate::Route::keyed) does all of this for states in memory.
///
/// In transactions, use it with [`Builder::commit_outputs`](crate::Builder::commit_outputs). Otherwise later records that sent
/// nothing do not run again after a rollback, and their changes are lost.
///
/// | when | call |
/// |---|---|
/// | a handler begins | [`roll_back`](Self::roll_back) |
/// | it has succeeded | [`put`](Self::put) |
/// | [`Observer::failed`](crate::Observer::failed) | [`roll_back`](Self::roll_back): the record may become a dead letter, and never run again |
/// | a commit is stored | [`settle`](Self::settle) |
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
    /// Ordered by offset.
    of_key: HashMap<Box<[u8]>, VecDeque<(i64, T)>>,
}

impl<T> Versions<T> {
    /// Returns an empty set of versions.
    pub fn new() -> Self {
        Self {
            of_key: HashMap::new(),
        }
    }

    /// Drops the key's versions at `offset` and above, and returns the latest that is left. With `None` the committed state is
    /// the latest.
    pub fn roll_back(&mut self, key: &[u8], offset: i64) -> Option<&T> {
        let versions = self.of_key.get_mut(key)?;
        drop_from(versions, offset);
        versions.back().map(|(_, state)| state)
    }

    /// Adds the state that the record at `offset` has made, in place of the key's versions at that offset and above.
    pub fn put(&mut self, key: &[u8], offset: i64, state: T) {
        match self.of_key.get_mut(key) {
            Some(versions) => {
                drop_from(versions, offset);
                versions.push_back((offset, state));
            }
            None => drop(self.of_key.insert(key.into(), [(offset, state)].into())),
        }
    }

    /// Returns key, offset and state of each key's latest version whose record is complete, in any order.
    pub fn covered(
        &self,
        is_complete: impl Fn(i64) -> bool,
    ) -> impl Iterator<Item = (&[u8], i64, &T)> {
        self.of_key.iter().filter_map(move |(key, versions)| {
            let (offset, state) = &versions[latest(versions, &is_complete)?];
            Some((&**key, *offset, state))
        })
    }

    /// Moves the [`covered`](Self::covered) versions to `keep`, and drops the older ones.
    pub fn settle(
        &mut self,
        is_complete: impl Fn(i64) -> bool,
        mut keep: impl FnMut(&[u8], i64, T),
    ) {
        // Gives back the room of an earlier burst of keys, which each call would walk through.
        self.of_key.shrink_to(2 * self.of_key.len());
        self.of_key.retain(|key, versions| {
            let place = latest(versions, &is_complete);
            let settled = place.and_then(|place| versions.drain(..=place).next_back());
            if let Some((offset, state)) = settled {
                keep(key, offset, state);
            }
            !versions.is_empty()
        });
    }

    /// Takes the key's oldest version out, for a caller who knows that its record is complete.
    pub(crate) fn take_oldest(&mut self, key: &[u8]) -> Option<T> {
        Some(self.of_key.get_mut(key)?.pop_front()?.1)
    }

    /// Counts the versions of all keys.
    pub fn len(&self) -> usize {
        self.of_key.values().map(VecDeque::len).sum()
    }

    /// Returns true if no key has a version.
    pub fn is_empty(&self) -> bool {
        self.of_key.values().all(VecDeque::is_empty)
    }
}

fn drop_from<T>(versions: &mut VecDeque<(i64, T)>, offset: i64) {
    while versions.back().is_some_and(|(at, _)| *at >= offset) {
        versions.pop_back();
    }
}

/// Returns the place of the latest version whose record is complete.
fn latest<T>(versions: &VecDeque<(i64, T)>, is_complete: impl Fn(i64) -> bool) -> Option<usize> {
    versions.iter().rposition(|(at, _)| is_complete(*at))
}

impl<T> Default for Versions<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Versions<T> {
    /// Leaves keys and states out, since they are made of records.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Versions({})", self.len())
    }
}
