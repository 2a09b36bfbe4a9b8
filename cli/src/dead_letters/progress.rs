//! Which dead letters a replay has sent, as its progress groups have committed it.

use std::collections::BTreeMap;

use keyway::TopicPartition;
use keyway::dead_letters::DeadLetter;
use keyway::group::Group;
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::{Metadata, read_for};

use crate::cluster::CommandError;
use crate::cluster::topic_ids::{self, TopicIds};

/// A replay has up to two passes, each with its own progress group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pass {
    /// Dead letters of records that were replayed before. This pass runs first, because its records are older.
    Again,
    /// All other dead letters.
    First,
}

impl Pass {
    pub(super) fn of(dead_letter: &DeadLetter<'_>) -> Self {
        Self::after(dead_letter.replays())
    }

    /// Returns the pass for a record that has been replayed this many times.
    pub(super) fn after(replays: u32) -> Self {
        match replays {
            0 => Self::First,
            _ => Self::Again,
        }
    }

    /// Returns the name of the group that stores this pass's progress.
    pub(super) fn group(self, group: &str) -> String {
        match self {
            Self::First => group.to_owned(),
            Self::Again => format!("{group}.again"),
        }
    }
}

pub(super) fn default_group(topic: &str) -> String {
    format!("keyway-replay.{topic}")
}

/// Returns true if a group has committed this record as complete.
pub(super) fn is_complete(
    committed: &BTreeMap<i32, HoleMap>,
    (partition, offset): (i32, i64),
) -> bool {
    Offset::new(offset)
        .zip(committed.get(&partition))
        .is_some_and(|(offset, map)| map.is_complete(offset))
}

/// Returns the group's committed hole map for each of these partitions.
pub(super) fn committed(
    group: &Group,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<i32, HoleMap>, CommandError> {
    let mut committed = BTreeMap::new();
    let mut ids = TopicIds::new(group);
    for (partition, commit) in group.commits_of(partitions)? {
        if let Ok(Some(commit)) = commit {
            let Some(base) = Offset::new(commit.offset) else {
                continue;
            };
            let text = &commit.metadata;
            let bound = topic_ids::partition(&partition, ids.for_map(&partition, text));
            let map = match read_for(&bound, base, text, DEFAULT_MAX_WINDOW) {
                Metadata {
                    map: Ok(decoded), ..
                } => decoded.map,
                // The hole map is unreadable: start at the committed offset, as the engine does by default.
                Metadata { .. } => HoleMap::caught_up(base),
            };
            committed.insert(partition.partition, map);
        }
    }
    Ok(committed)
}
