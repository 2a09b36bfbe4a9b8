//! One partition of `keyway group inspect`, as JSON and as a row.

use keyway::Rider;
use keyway_causal::{Position, Shard};
use keyway_offsets::{HoleMap, picture};
use serde::Serialize;

use crate::cluster::members::Owner;
use crate::cluster::position::{PartitionPosition, holes};
use crate::group::{RiderJson, utf16_len};
use crate::output::NamedError;
use crate::output::deferred::DeferredJson;
use crate::output::table::{Row, or_unknown};

/// Max number of ranges in the output. A map of 4,096 characters can have tens of thousands.
const MAX_RANGES: usize = 1_000;

/// The width of the hole map diagram, in characters.
const DIAGRAM_WIDTH: u32 = 60;

/// The commit of one partition.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Partition {
    topic: String,
    partition: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<Owner>,
    committed: Option<i64>,
    leader_epoch: Option<i32>,
    log_end: Option<i64>,
    remaining: Option<u64>,
    lag: Option<u64>,
    /// The number of incomplete offsets below the highest complete one.
    holes: Option<u64>,
    incomplete: Option<Vec<(i64, i64)>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incomplete_truncated: bool,
    highest_seen: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deferred: Option<DeferredJson>,
    encoding: Option<&'static str>,
    text_format: Option<&'static str>,
    chars: usize,
    limit: usize,
    rider: Option<RiderJson>,
    /// With causal delivery, the part of the causal frontier that is stored in this commit's rider.
    #[serde(skip_serializing_if = "Option::is_none")]
    causal_shard: Option<ShardJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<NamedError>,
    #[serde(skip)]
    pub(super) picture: Option<String>,
}

/// A causal shard, the part of the causal frontier stored in one partition's commit: the offsets that the group has
/// learned of in topics that it does not consume.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct ShardJson {
    topic_id: String,
    /// The offset at which the group started consuming this partition.
    baseline: i64,
    highest_complete: Option<i64>,
    /// True if part of the causal frontier was lost.
    lossy: bool,
    /// The learned offsets by topic, in the same form as in `keyway causes decode`.
    topics: Vec<ShardTopic>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct ShardTopic {
    id: String,
    partitions: Vec<(u32, i64)>,
}

impl Partition {
    pub(super) fn of(position: &PartitionPosition, limit: usize) -> Self {
        let (commit, metadata) = (position.committed(), position.metadata.as_ref());
        let mut partition = Self {
            topic: position.tp.topic.to_string(),
            partition: position.tp.partition,
            member: position.owner.clone(),
            committed: commit.map(|commit| commit.offset),
            leader_epoch: commit.and_then(|commit| commit.leader_epoch),
            log_end: position.log_end(),
            remaining: position.remaining(),
            lag: position.lag(),
            text_format: metadata.map(|read| read.format.name()),
            chars: commit.map_or(0, |commit| utf16_len(&commit.metadata)),
            limit,
            rider: metadata.map(|read| RiderJson::from(&read.rider)),
            causal_shard: ShardJson::of(position.rider()),
            deferred: position
                .progress
                .as_ref()
                .and_then(|progress| DeferredJson::of(progress, MAX_RANGES)),
            error: position.error(),
            ..Self::default()
        };
        if let Some(Ok(decoded)) = metadata.map(|read| &read.map) {
            partition.encoding = Some(decoded.encoding.name());
            partition.fill_from_map(&decoded.map);
        }
        partition
    }

    fn fill_from_map(&mut self, map: &HoleMap) {
        let ranges = map.holes();
        self.holes = Some(holes(map));
        self.incomplete_truncated = ranges.len() > MAX_RANGES;
        self.incomplete = Some(
            ranges
                .iter()
                .take(MAX_RANGES)
                .map(|range| (range.first.get(), range.last.get()))
                .collect(),
        );
        self.highest_seen = Some(map.highest());
        if map.is_caught_up() {
            return;
        }
        let from = map.base().get().unsigned_abs();
        self.picture = Some(picture(map, from..from + map.span(), DIAGRAM_WIDTH));
    }

    pub(super) fn row(&self) -> Row {
        let is_uncommitted = self.committed.is_none() && self.error.is_none();
        let mut cells = vec![
            self.topic.clone(),
            self.partition.to_string(),
            if is_uncommitted {
                "none".to_owned()
            } else {
                or_unknown(self.committed)
            },
            or_unknown(self.log_end),
            or_unknown(self.remaining),
        ];
        let member = self
            .member
            .as_ref()
            .map(|member| format!("member: {member}"));
        if is_uncommitted {
            return Row {
                cells,
                below: Vec::from_iter(member),
            };
        }
        let rider = match &self.rider {
            Some(rider) if self.causal_shard.is_some() && rider.sections.is_none() => {
                format!("causal shard, {} bytes", rider.bytes)
            }
            Some(rider) => rider.to_text(),
            None => "?".to_owned(),
        };
        cells.extend([
            or_unknown(self.lag),
            or_unknown(self.holes),
            or_unknown(self.encoding),
            format!("{} of {}", self.chars, self.limit),
            rider,
        ]);
        let picture = self
            .picture
            .as_ref()
            .zip(self.highest_seen)
            .map(|(picture, highest)| {
                format!("{picture}  {} to {highest}", or_unknown(self.committed))
            });
        let error = self.error.as_ref().map(NamedError::to_string);
        let sections = self
            .rider
            .as_ref()
            .and_then(|rider| rider.sections.as_ref());
        Row {
            cells,
            below: member
                .into_iter()
                .chain(picture)
                .chain(self.deferred.as_ref().map(DeferredJson::to_text))
                .chain(sections.map(|sections| sections.to_text()))
                .chain(self.causal_shard.as_ref().map(ShardJson::to_text))
                .chain(error)
                .collect(),
        }
    }
}

impl ShardJson {
    fn of(rider: &Rider) -> Option<Self> {
        let shard = Shard::of(rider)?;
        let topics = shard.learned.topics();
        Some(Self {
            topic_id: shard.topic.to_string(),
            baseline: shard.baseline.get(),
            highest_complete: shard.highest_complete.map(Position::get),
            lossy: shard.is_lossy,
            topics: topics
                .map(|(id, entries)| ShardTopic {
                    id: id.to_string(),
                    partitions: entries
                        .iter()
                        .map(|(partition, position)| (*partition, position.get()))
                        .collect(),
                })
                .collect(),
        })
    }

    fn to_text(&self) -> String {
        let channels: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        let lossy = if self.lossy {
            "; part of the frontier was lost, and nothing is sent until that is accepted"
        } else {
            ""
        };
        format!(
            "causal: topic {}, started at {}, {channels} channel(s) of {} other topic(s) learned{lossy}",
            self.topic_id,
            self.baseline,
            self.topics.len()
        )
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway::group::{Commit, GroupError};
    use keyway::{ClientError, TopicPartition};
    use keyway_offsets::{Limits, OffsetRange};
    use keyway_rider::{CommitMap, Offer, RiderBytes};
    use serde_json::{Value, json, to_value};

    use super::*;
    use crate::cluster::position::offset;
    use crate::cluster::topic_ids;

    fn map(holes: &[(i64, i64)], highest: i64) -> HoleMap {
        let range = |&(first, last)| OffsetRange::new(offset(first), offset(last)).unwrap();
        HoleMap::new(offset(holes[0].0), highest, holes.iter().map(range)).unwrap()
    }

    fn text(map: &HoleMap, offer: &Offer) -> Vec<u8> {
        let text = CommitMap::new(map, &Limits::default()).with(offer).text;
        text.into_bytes()
    }

    fn partition(committed: i64, metadata: &[u8], log_end: Option<i64>) -> Partition {
        let commit = Commit {
            offset: committed,
            leader_epoch: Some(3),
            metadata: metadata.to_vec(),
        };
        let log = log_end
            .map(|end| 0..end)
            .ok_or(GroupError::Client(ClientError::Closed));
        let tp = TopicPartition::new("t", 5);
        Partition::of(
            &PartitionPosition::new(tp, None, Ok(Some(commit)), log),
            4_096,
        )
    }

    #[test]
    fn commit_with_holes_and_rider() {
        let rider = Offer::Rider(RiderBytes::new(b"hello".to_vec()).unwrap());
        let text = text(&map(&[(100, 100), (103, 104)], 109), &rider);
        let found = to_value(partition(100, &text, Some(150))).unwrap();
        assert_eq!(
            found,
            json!({
                "topic": "t", "partition": 5, "committed": 100, "leader_epoch": 3, "log_end": 150, "lag": 50, "remaining": 43,
                "holes": 3, "incomplete": [[100, 100], [103, 104]], "highest_seen": 109, "encoding": "BitSet",
                "text_format": "base64", "chars": text.len(), "limit": 4096,
                "rider": {"state": "present", "bytes": 5, "hex": "68656c6c6f"},
            })
        );
        let row = partition(100, &text, Some(150)).row();
        assert_eq!(row.below, ["|##..#####  100 to 109"]);
    }

    #[test]
    fn deferred_keys_are_listed() {
        let text = crate::cluster::position::tests::deferred_metadata();
        let found = partition(100, text.as_bytes(), Some(5_000));
        assert_eq!((found.remaining, found.highest_seen), (Some(490), Some(99)));
        assert_eq!(
            to_value(&found).unwrap()["deferred"],
            json!({
                "selector": "key", "base": 5000, "highest_seen": 4999, "incomplete": [],
                "keys": [{"hash": "f7c170336e83ce9a", "offset": 100, "remaining": 490}],
            })
        );
        assert!(found.row().below[0].starts_with("deferred: 1 key with about 490 records"));
    }

    #[test]
    fn trailing_hole_is_not_counted() {
        let metadata = text(&map(&[(10, 10), (15, 19)], 19), &Offer::Nothing);
        let found = partition(10, &metadata, Some(30));
        assert_eq!((found.holes, found.highest_seen), (Some(1), Some(19)));
    }

    /// If the map were decoded without its partition, a copied map would look like one that the engine accepts.
    #[test]
    fn compact_map_is_checked_against_partition() {
        let text = |number| {
            let tp = TopicPartition::new("t", number);
            let bound = topic_ids::partition(&tp, None);
            let map = map(&[(10, 10), (15, 15)], 19);
            let map = CommitMap::compact(&map, &Limits::default(), Some(&bound));
            map.with(&Offer::Nothing).text
        };
        let found = partition(10, text(5).as_bytes(), Some(30));
        assert_eq!(
            (found.encoding, found.text_format),
            (Some("Compact"), Some("dense"))
        );
        assert_eq!(
            (found.holes, found.chars),
            (Some(2), text(5).chars().count())
        );
        let copied = partition(10, text(6).as_bytes(), Some(30));
        assert_eq!(copied.error.unwrap().name, "bad_check");
    }

    #[test]
    fn invalid_metadata_reports_its_error() {
        for (metadata, name) in [
            (&b"not base64!"[..], "bad_text"),
            (b"AQAAAAA=", "kafka_streams"),
            (b"WAAF", "bad_envelope"),
            (b"WAAAWAAA", "nested_envelope"),
        ] {
            let found = partition(7, metadata, Some(9));
            assert_eq!(found.error.as_ref().unwrap().name, name);
            assert_eq!((found.committed, found.lag), (Some(7), Some(2)));
            let found = to_value(found).unwrap();
            assert_eq!(
                (&found["holes"], &found["encoding"]),
                (&Value::Null, &Value::Null)
            );
        }
    }

    #[test]
    fn map_past_log_end_reports_error() {
        let metadata = text(&map(&[(10, 10)], 19), &Offer::Nothing);
        assert_eq!(partition(10, &metadata, Some(20)).error, None);
        assert_eq!(partition(10, &metadata, None).error, None);
        let found = partition(10, &metadata, Some(19));
        assert_eq!(found.error.unwrap().name, "past_log_end");
        assert_eq!(found.holes, Some(1), "the map is still shown");
    }

    #[test]
    fn hole_ranges_are_truncated_at_1000() {
        let holes: Vec<_> = (0..1_500).map(|n| (n * 2, n * 2)).collect();
        let found = partition(0, &text(&map(&holes, 3_000), &Offer::Nothing), None);
        assert_eq!(found.incomplete.unwrap().len(), MAX_RANGES);
        assert!(found.incomplete_truncated);
        assert_eq!(found.holes, Some(1_500));
    }
}
