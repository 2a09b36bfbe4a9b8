//! A group's committed offset and hole map in each partition, and the work that remains there.
//!
//! ```text
//!   committed        highest in the map     log end offset
//!       |###.####..#########|..................|      remaining: the dots. Kafka lag: all of it
//! ```

pub(crate) mod copied_maps;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use keyway::group::{Commit, Group, GroupError};
use keyway::{ClientError, Record, TopicPartition};
use keyway_causal::{Shard, sections_of};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, KeyOffset, Offset, Progress};
use keyway_rider::{Metadata, Rider};

use super::CommandError;
use super::members::Owner;
use super::topic_ids::{self, TopicIds};
use crate::output::NamedError;

/// A partition's committed offset and metadata, together with its log start and end offsets.
#[derive(Debug)]
pub(crate) struct PartitionPosition {
    pub(crate) tp: TopicPartition,
    pub(crate) topic_id: Option<topic_ids::Id>,
    /// `None` if the group has committed nothing here.
    pub(crate) commit: Result<Option<Commit>, ClientError>,
    /// The decoded offset metadata.
    pub(crate) metadata: Option<Metadata>,
    /// The whole hole map with the offsets of deferred keys, if it can be decoded.
    pub(crate) progress: Option<Progress>,
    pub(crate) log: Result<Range<i64>, GroupError>,
    /// The member that has the partition, if that is known.
    pub(crate) owner: Option<Owner>,
}

/// Fetches the positions of all partitions of `topics`, sorted. If `topics` is empty, uses the topics in which the
/// group has a commit.
pub(crate) fn fetch_positions(
    group: &Group,
    topics: &[String],
) -> Result<Vec<PartitionPosition>, GroupError> {
    let topics = if topics.is_empty() {
        BTreeSet::from_iter(group.topics()?)
    } else {
        topics.iter().cloned().collect()
    };
    let mut partitions = Vec::new();
    for topic in &topics {
        partitions.extend(group.partitions_of(topic)?);
    }
    let commits = group.commits_of(&partitions)?;
    // Fetch the log ranges after the commits: logs only grow, so no commit is then beyond its log end offset.
    let logs = group
        .log_ranges(&partitions)
        .map(HashMap::<_, _>::from_iter);
    let mut ids = TopicIds::new(group);
    let to_position = |(tp, commit): (_, Result<Option<Commit>, _>)| {
        let found = commit.as_ref().ok().and_then(Option::as_ref);
        let id = found.and_then(|commit| ids.for_map(&tp, &commit.metadata));
        let log = log_of(&logs, &tp);
        PartitionPosition::new(tp, id, commit, log)
    };
    Ok(commits.into_iter().map(to_position).collect())
}

/// The offset ranges of some partitions, or why none is known.
pub(crate) type Logs = Result<HashMap<TopicPartition, Result<Range<i64>, ClientError>>, GroupError>;

/// Returns the range of one of the partitions that were queried.
pub(crate) fn log_of(logs: &Logs, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
    let log = logs.as_ref().map_err(GroupError::clone)?[partition].clone();
    log.map_err(|error| GroupError::Refused {
        about: "the log end offset",
        error,
    })
}

/// Like [`fetch_positions`], but fails if one of the topics does not exist.
pub(crate) fn fetch_positions_checked(
    group: &Group,
    topics: &[String],
) -> Result<Vec<PartitionPosition>, CommandError> {
    let found = fetch_positions(group, topics)?;
    let is_missing = |topic: &&String| found.iter().all(|position| *position.tp.topic != ***topic);
    match topics.iter().find(is_missing) {
        Some(topic) => Err(CommandError::no_such_topic(topic)),
        None => Ok(found),
    }
}

/// Returns the total remaining offsets and the total consumer lag. A total is `None` if any of its terms is unknown.
pub(crate) fn totals(positions: &[PartitionPosition]) -> (Option<u64>, Option<u64>) {
    let committed = positions
        .iter()
        .filter(|position| !position.is_uncommitted());
    (
        positions.iter().map(PartitionPosition::remaining).sum(),
        committed.map(PartitionPosition::lag).sum(),
    )
}

/// Returns the number of offsets below `end` that are incomplete in `map`.
pub(crate) fn incomplete_below(map: &HoleMap, end: i64) -> u64 {
    let below = map.clip_above(offset(end));
    below.hole_count() + (end - 1 - below.highest()).max(0).unsigned_abs()
}

/// Like [`incomplete_below`], with an estimate for deferred keys: their records are taken to be evenly spread.
pub(crate) fn remaining_below(progress: &Progress, end: i64) -> u64 {
    let map_end = progress.map().highest().saturating_add(1);
    let keys = progress
        .key_offsets()
        .iter()
        .filter(|key| key.offset.get() < end);
    let deferred = keys.map(|key| {
        let fraction =
            (end.min(map_end) - key.offset.get()) as f64 / (map_end - key.offset.get()) as f64;
        (key.remaining as f64 * fraction).ceil() as u64
    });
    let offsets = (end - progress.committed().get()).max(0).unsigned_abs();
    deferred
        .fold(incomplete_below(progress.map(), end), u64::saturating_add)
        .min(offsets)
}

/// Returns the key offset that keeps a record incomplete, if there is one.
pub(crate) fn deferring<'p>(progress: &'p Progress, record: &Record) -> Option<&'p KeyOffset> {
    let header = |name: &str| record.header(name).ok()??.value();
    progress.deferring_record(offset(record.offset()), record.key(), header)
}

/// Returns the number of incomplete offsets below the highest complete one.
pub(crate) fn holes(map: &HoleMap) -> u64 {
    incomplete_below(map, map.highest_complete())
}

/// Converts an offset returned by a broker, which is never negative.
pub(crate) fn offset(position: i64) -> Offset {
    Offset::new(position).unwrap_or(Offset::ZERO)
}

impl PartitionPosition {
    pub(crate) fn new(
        tp: TopicPartition,
        topic_id: Option<topic_ids::Id>,
        commit: Result<Option<Commit>, ClientError>,
        log: Result<Range<i64>, GroupError>,
    ) -> Self {
        let bound = topic_ids::partition(&tp, topic_id);
        let metadata = commit.iter().flatten().next().map(|commit| {
            let base = offset(commit.offset);
            Metadata::decode(Some(&bound), base, &commit.metadata, DEFAULT_MAX_WINDOW)
        });
        let progress = metadata.clone().and_then(|it| it.into_progress().ok());
        Self {
            progress,
            tp,
            topic_id,
            commit,
            metadata,
            log,
            owner: None,
        }
    }

    /// Returns the commit, if there is one and it can be read.
    pub(crate) fn committed(&self) -> Option<&Commit> {
        self.commit.as_ref().ok()?.as_ref()
    }

    /// Returns the current commit, which a rewrite verifies before replacing it; `Commit::NONE` if there is none.
    pub(crate) fn expected_commit(&self) -> Commit {
        self.committed().cloned().unwrap_or(Commit::NONE)
    }

    pub(crate) fn is_uncommitted(&self) -> bool {
        self.commit == Ok(None)
    }

    pub(crate) fn log_end(&self) -> Option<i64> {
        self.log.as_ref().ok().map(|log| log.end)
    }

    /// Returns true if the commit has a hole map or deferred keys.
    pub(crate) fn has_map(&self) -> bool {
        let progress = self.progress.as_ref();
        progress.is_some_and(|progress| progress.map().highest() >= progress.committed().get())
    }

    /// Returns true if the commit completes an offset above the committed one; `None` if it can't be decoded.
    pub(crate) fn skips_records(&self) -> Option<bool> {
        let progress = self.progress.as_ref()?;
        Some(progress.map().highest_complete() >= progress.committed().get())
    }

    pub(crate) fn rider(&self) -> &Rider {
        self.metadata
            .as_ref()
            .map_or(&Rider::None, |read| &read.rider)
    }

    /// Returns true if the rider holds a causal shard: this partition's part of the causal frontier.
    pub(crate) fn has_causal_shard(&self) -> bool {
        // A damaged shard still shows that the group is causal.
        self.rider().bytes().is_some_and(Shard::is_shard)
            || sections_of(self.rider()).shard.is_some()
    }

    /// Returns true if the rider holds the application's bytes, or their marker.
    pub(crate) fn has_application_rider(&self) -> bool {
        sections_of(self.rider()).application != Rider::None
    }

    /// Returns the progress that the next member would start from, given the engine's defaults.
    pub(crate) fn starting_progress(&self) -> Result<Progress, GroupError> {
        let log = self.log.clone()?;
        let commit = self
            .commit
            .as_ref()
            .map_err(|error| GroupError::Unreadable {
                partition: self.tp.clone(),
                error: error.clone(),
            })?;
        Ok(match (commit, &self.progress) {
            (_, Some(progress)) if progress.map().highest() < log.end => {
                progress.clip_below(offset(log.start))
            }
            (Some(commit), _) if commit.offset <= log.end => {
                HoleMap::caught_up(offset(commit.offset.max(log.start))).into()
            }
            _ => HoleMap::caught_up(offset(log.start)).into(),
        })
    }

    /// Returns the number of offsets in the log that are not complete.
    pub(crate) fn remaining(&self) -> Option<u64> {
        Some(remaining_below(
            &self.starting_progress().ok()?,
            self.log_end()?,
        ))
    }

    /// Returns the consumer lag as Kafka's tools define it: log end offset minus committed offset.
    pub(crate) fn lag(&self) -> Option<u64> {
        Some(
            (self.log_end()? - self.committed()?.offset)
                .max(0)
                .unsigned_abs(),
        )
    }

    /// Returns why the commit or its map can't be used.
    pub(crate) fn error(&self) -> Option<NamedError> {
        if let Err(error) = &self.commit {
            return Some(NamedError::new("commit_unreadable", error));
        }
        if let Err(error) = &self.metadata.as_ref()?.map {
            return Some(NamedError::new(error.name(), error));
        }
        let (highest, end) = (self.progress.as_ref()?.map().highest(), self.log_end()?);
        (self.has_map() && highest >= end).then(|| {
            let detail = format!(
                "the map covers offsets up to {highest}, but the log ends at {end}: the topic was probably deleted and created again"
            );
            NamedError::new("past_log_end", detail)
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// For committed offset 100: everything up to 109 is complete, except 100, 103 and 104.
    pub(crate) const MAP: &str = "bAAK5gMA";

    pub(crate) fn test_position(commit: Option<(i64, &str)>, log: Range<i64>) -> PartitionPosition {
        let commit = commit.map(|(offset, text)| Commit {
            offset,
            leader_epoch: Some(3),
            metadata: text.into(),
        });
        PartitionPosition::new(TopicPartition::new("t", 5), None, Ok(commit), Ok(log))
    }

    #[test]
    fn remaining_counts_unprocessed_offsets() {
        for (case, commit, log, left, lag) in [
            ("holes", Some((100, MAP)), 0..110, 3, Some(10)),
            (
                "holes and new records",
                Some((100, MAP)),
                0..150,
                43,
                Some(50),
            ),
            (
                "holes deleted by retention",
                Some((100, MAP)),
                104..110,
                1,
                Some(10),
            ),
            (
                "whole map deleted by retention",
                Some((100, MAP)),
                140..150,
                10,
                Some(50),
            ),
            ("caught up", Some((100, "")), 0..100, 0, Some(0)),
            ("foreign metadata", Some((100, "?!")), 0..110, 10, Some(10)),
            ("a map past the end", Some((100, MAP)), 0..109, 9, Some(9)),
            ("a recreated log", Some((100, "")), 0..7, 7, Some(0)),
            ("no commit", None, 5..20, 15, None),
        ] {
            let found = test_position(commit, log);
            assert_eq!(
                (found.remaining(), found.lag()),
                (Some(left), lag),
                "{case}"
            );
        }
    }

    /// For committed offset 100: the key `bad` has 490 records from there on, and all others are complete below 5,000.
    pub(crate) fn deferred_metadata() -> String {
        let key = KeyOffset {
            hash: keyway::KeySelector::hash(b"bad"),
            offset: offset(100),
            remaining: 490,
        };
        let progress = Progress::new(
            HoleMap::caught_up(offset(5_000)),
            keyway::KeySelector::Key,
            vec![key],
        );
        let map = keyway_rider::CommitMap::of_progress(
            keyway::MapFormat::Compact,
            &progress,
            &Default::default(),
        );
        map.with(&keyway_rider::Offer::Nothing).text
    }

    #[test]
    fn remaining_counts_deferred_keys() {
        let found = test_position(Some((100, &deferred_metadata())), 0..5_010);
        assert_eq!((found.remaining(), found.lag()), (Some(500), Some(4_910)));
        assert!(found.has_map() && found.error().is_none());
        let recreated = test_position(Some((100, &deferred_metadata())), 0..200);
        assert_eq!(
            recreated.error().map(|error| error.name),
            Some("past_log_end")
        );
    }

    #[test]
    fn totals_are_unknown_if_any_term_is() {
        let mut positions = [
            test_position(Some((100, MAP)), 0..110),
            test_position(None, 0..4),
        ];
        assert_eq!(totals(&positions), (Some(7), Some(10)));
        positions[1].commit = Err(ClientError::Closed);
        assert_eq!(totals(&positions), (None, None));
    }
}
