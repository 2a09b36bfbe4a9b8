//! What a waiting record needs of one partition.

use keyway_offsets::Offset;

use crate::{Channel, Position};

/// A dependency of a waiting record on the records of `channel` below `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dependency {
    pub(super) channel: Channel,
    pub(super) end: Offset,
    pub(super) needs: Needs,
}

/// The condition that meets a [`Dependency`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// All those records are complete.
    Prefix,
    /// The last of them, an ancestor, is complete.
    Record,
    /// The partition has a commit, whatever its offset.
    FirstCommit,
}

impl Dependency {
    /// Returns the position of the one record that is needed, if only one is.
    pub(super) fn ancestor(&self) -> Option<Position> {
        match self.needs {
            Needs::Record => Position::before(self.end),
            Needs::Prefix | Needs::FirstCommit => None,
        }
    }
}

/// Returns true if a record with these dependencies waits for single records, and for no prefix.
pub(super) fn are_exact(dependencies: &[Dependency]) -> bool {
    let mut all = dependencies.iter();
    all.clone()
        .all(|dependency| dependency.needs != Needs::Prefix)
        && all.any(|dependency| dependency.ancestor().is_some())
}
