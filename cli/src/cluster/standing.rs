//! A group's position in each partition, and what is left for it there.
//!
//! ```text
//!   committed        highest in the map     the log's end
//!       |###.####..#########|..................|      left: the dots. Kafka's lag: all of it
//! ```

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use keyway::causality::Shard;
use keyway::group::{Commit, Group, GroupError};
use keyway::{ClientError, TopicPartition};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::{Metadata, Rider};

use super::topic_ids::{self, TopicIds};
use super::{Fault, Named};

/// A partition's commit beside its log.
#[derive(Debug)]
pub(crate) struct Standing {
    pub(crate) at: TopicPartition,
    pub(crate) topic_id: Option<topic_ids::Id>,
    /// `None` if the group has committed nothing here.
    pub(crate) commit: Result<Option<Commit>, ClientError>,
    /// The commit's text, decoded.
    pub(crate) metadata: Option<Metadata>,
    pub(crate) log: Result<Range<i64>, GroupError>,
}

/// Reads all partitions of these topics, sorted. Without topics it reads those in which the group has a commit.
pub(crate) fn standings(group: &Group, topics: &[String]) -> Result<Vec<Standing>, GroupError> {
    let mut partitions = group.all_partitions()?;
    if !topics.is_empty() {
        partitions.retain(|at| topics.iter().any(|topic| **topic == *at.topic));
    }
    let mut commits = group.commits_of(&partitions)?;
    if topics.is_empty() {
        let committed = commits.iter().filter(|(_, commit)| *commit != Ok(None));
        let consumed: HashSet<_> = committed.map(|(at, _)| at.topic.clone()).collect();
        commits.retain(|(at, _)| consumed.contains(&at.topic));
        partitions.retain(|at| consumed.contains(&at.topic));
    }
    // Logs only grow. So a commit that was read before them does not reach past their ends.
    let logs = group
        .log_ranges(&partitions)
        .map(HashMap::<_, _>::from_iter);
    let log_of = |at: &TopicPartition| {
        let log = logs.as_ref().map_err(GroupError::clone)?[at].clone();
        log.map_err(|error| GroupError::Refused {
            about: "the end of the log",
            error,
        })
    };
    let mut ids = TopicIds::new(group);
    let standing = |(at, commit): (_, Result<Option<Commit>, _>)| {
        let found = commit.as_ref().ok().and_then(Option::as_ref);
        let id = found.and_then(|commit| ids.for_map(&at, &commit.metadata));
        let log = log_of(&at);
        Standing::new(at, id, commit, log)
    };
    Ok(commits.into_iter().map(standing).collect())
}

/// Reads like [`standings`], and fails if one of the topics does not exist.
pub(crate) fn standings_in(group: &Group, topics: &[String]) -> Result<Vec<Standing>, Fault> {
    let found = standings(group, topics)?;
    let is_missing = |topic: &&String| found.iter().all(|one| *one.at.topic != ***topic);
    match topics.iter().find(is_missing) {
        Some(topic) => Err(Fault::no_such_topic(topic)),
        None => Ok(found),
    }
}

/// Returns the sums of what is left and of Kafka's lag. A sum with an unknown part is unknown.
pub(crate) fn totals(all: &[Standing]) -> (Option<u64>, Option<u64>) {
    let committed = all.iter().filter(|one| !one.is_uncommitted());
    (
        all.iter().map(Standing::remaining).sum(),
        committed.map(Standing::lag).sum(),
    )
}

/// Returns the number of offsets below `end` that a map does not call complete.
pub(crate) fn incomplete_below(map: &HoleMap, end: i64) -> u64 {
    let below = map.clip_above(offset(end));
    below.hole_count() + (end - 1 - below.highest()).max(0).unsigned_abs()
}

/// Returns the number of incomplete offsets below the highest complete one.
pub(crate) fn holes(map: &HoleMap) -> u64 {
    incomplete_below(map, map.highest_complete())
}

/// Converts a position that a broker has given. These are never negative.
pub(crate) fn offset(position: i64) -> Offset {
    Offset::new(position).unwrap_or(Offset::ZERO)
}

impl Standing {
    pub(crate) fn new(
        at: TopicPartition,
        topic_id: Option<topic_ids::Id>,
        commit: Result<Option<Commit>, ClientError>,
        log: Result<Range<i64>, GroupError>,
    ) -> Self {
        let bound = topic_ids::partition(&at, topic_id);
        let metadata = commit.iter().flatten().next().map(|commit| {
            let base = offset(commit.offset);
            keyway_rider::read_for(&bound, base, &commit.metadata, DEFAULT_MAX_WINDOW)
        });
        Self {
            at,
            topic_id,
            commit,
            metadata,
            log,
        }
    }

    /// Returns the commit, if there is one and it can be read.
    pub(crate) fn committed(&self) -> Option<&Commit> {
        self.commit.as_ref().ok()?.as_ref()
    }

    /// Returns the commit as a rewrite has to name it.
    pub(crate) fn seen(&self) -> Commit {
        self.committed().cloned().unwrap_or(Commit::NONE)
    }

    pub(crate) fn is_uncommitted(&self) -> bool {
        self.commit == Ok(None)
    }

    pub(crate) fn log_end(&self) -> Option<i64> {
        self.log.as_ref().ok().map(|log| log.end)
    }

    /// Returns the map as it is committed, if it can be read.
    pub(crate) fn map(&self) -> Option<&HoleMap> {
        Some(&self.metadata.as_ref()?.map.as_ref().ok()?.map)
    }

    pub(crate) fn rider(&self) -> &Rider {
        self.metadata
            .as_ref()
            .map_or(&Rider::None, |read| &read.rider)
    }

    /// Returns true if the rider is a shard of causal delivery.
    pub(crate) fn has_shard(&self) -> bool {
        self.rider().bytes().is_some_and(Shard::is_shard)
    }

    /// Returns the map from which the next member starts, with the engine's defaults.
    pub(crate) fn start(&self) -> Result<HoleMap, GroupError> {
        let log = self.log.clone()?;
        let commit = self
            .commit
            .as_ref()
            .map_err(|error| GroupError::Unreadable {
                partition: self.at.clone(),
                error: error.clone(),
            })?;
        Ok(match (commit, self.map()) {
            (_, Some(map)) if map.highest() < log.end => map.clip_below(offset(log.start)),
            (Some(commit), _) if commit.offset <= log.end => {
                HoleMap::caught_up(offset(commit.offset.max(log.start)))
            }
            _ => HoleMap::caught_up(offset(log.start)),
        })
    }

    /// Returns the number of offsets in the log that are not complete.
    pub(crate) fn remaining(&self) -> Option<u64> {
        Some(incomplete_below(&self.start().ok()?, self.log_end()?))
    }

    /// Returns the log's end minus the committed offset, which Kafka's tools call lag.
    pub(crate) fn lag(&self) -> Option<u64> {
        Some(
            (self.log_end()? - self.committed()?.offset)
                .max(0)
                .unsigned_abs(),
        )
    }

    /// Returns why the commit or its map can't be used.
    pub(crate) fn error(&self) -> Option<Named> {
        if let Err(error) = &self.commit {
            return Some(Named::new("commit_unreadable", error));
        }
        let map = match &self.metadata.as_ref()?.map {
            Ok(decoded) => &decoded.map,
            Err(error) => return Some(Named::new(error.name(), error)),
        };
        let (highest, end) = (map.highest(), self.log_end()?);
        (!map.is_caught_up() && highest >= end).then(|| {
            let detail = format!(
                "the map covers offsets up to {highest}, but the log ends at {end}: the topic was probably deleted and created again"
            );
            Named::new("past_log_end", detail)
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Beside offset 100: everything up to 109 is complete, except 100, 103 and 104.
    pub(crate) const MAP: &str = "bAAK5gMA";

    pub(crate) fn standing(commit: Option<(i64, &str)>, log: Range<i64>) -> Standing {
        let commit = commit.map(|(offset, text)| Commit {
            offset,
            leader_epoch: Some(3),
            metadata: text.into(),
        });
        Standing::new(TopicPartition::new("t", 5), None, Ok(commit), Ok(log))
    }

    #[test]
    fn left_is_what_the_next_member_would_run() {
        for (case, commit, log, left, lag) in [
            ("holes", Some((100, MAP)), 0..110, 3, Some(10)),
            ("and new records", Some((100, MAP)), 0..150, 43, Some(50)),
            ("deleted holes", Some((100, MAP)), 104..110, 1, Some(10)),
            ("a deleted map", Some((100, MAP)), 140..150, 10, Some(50)),
            ("caught up", Some((100, "")), 0..100, 0, Some(0)),
            ("another's text", Some((100, "?!")), 0..110, 10, Some(10)),
            ("a map past the end", Some((100, MAP)), 0..109, 9, Some(9)),
            ("another log", Some((100, "")), 0..7, 7, Some(0)),
            ("no commit", None, 5..20, 15, None),
        ] {
            let found = standing(commit, log);
            assert_eq!(
                (found.remaining(), found.lag()),
                (Some(left), lag),
                "{case}"
            );
        }
    }

    #[test]
    fn a_sum_with_an_unknown_part_is_unknown() {
        let mut all = [standing(Some((100, MAP)), 0..110), standing(None, 0..4)];
        assert_eq!(totals(&all), (Some(7), Some(10)));
        all[1].commit = Err(ClientError::Closed);
        assert_eq!(totals(&all), (None, None));
    }
}
