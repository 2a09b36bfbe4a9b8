//! Which dead letters a replay has sent, as its progress groups have committed it.

use std::collections::BTreeMap;

use keyway::TopicPartition;
use keyway::dead_letters::DeadLetter;
use keyway::group::{Group, GroupError, OpenTransactions};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::Metadata;

use crate::cluster::position::copied_maps;
use crate::cluster::topic_ids::{self, TopicIds};
use crate::cluster::{CommandError, Target};
use crate::output::error::CliError;
use crate::output::escape;
use crate::properties::GROUP;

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

/// Returns the topic's default progress group, unless the group in the options has commits for the topic. Those may be a
/// replay's progress or an application's. Ignoring the first sends dead letters twice, and using the second skips some.
pub(super) fn checked_default_group(target: &Target, topic: &str) -> Result<String, CommandError> {
    let default = default_group(topic);
    let client = target.connection(Some(&default))?.client;
    let Some(configured) = client.get(GROUP).filter(|name| *name != default) else {
        return Ok(default);
    };
    for name in [Pass::First, Pass::Again].map(|pass| pass.group(configured)) {
        let topics = match target
            .open_named(&name, OpenTransactions::LookPast)?
            .topics()
        {
            // This client can't have committed there.
            Err(GroupError::Refused { .. }) => continue,
            topics => topics?,
        };
        if topics.iter().any(|committed| committed == topic) {
            let message = format!(
                "group {name} has commits for {topic}. If they are the progress of earlier replays, pass \
                 --progress-group {configured}. If they are an application's, pass --progress-group {default}"
            );
            return Err(CliError::BadInput(escape::line(&message).into_owned()).into());
        }
    }
    Ok(default)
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
    let commits = group.commits_of(partitions)?;
    let found = commits
        .iter()
        .filter_map(|(tp, commit)| Some((tp, commit.as_ref().ok()?.as_ref()?)));
    let copied = copied_maps::find(group, found)?;
    for (partition, commit) in commits {
        if let Ok(Some(commit)) = commit {
            let Some(base) = Offset::new(commit.offset) else {
                continue;
            };
            let text = &commit.metadata;
            let bound = topic_ids::partition(&partition, ids.for_map(&partition, text));
            let map = match Metadata::decode(Some(&bound), base, text, DEFAULT_MAX_WINDOW).map {
                Ok(decoded) if !copied.contains(&partition) => decoded.map,
                // The hole map is unreadable or a copy: start at the committed offset, as the engine does by default.
                _ => HoleMap::caught_up(base),
            };
            committed.insert(partition.partition, map);
        }
    }
    Ok(committed)
}
