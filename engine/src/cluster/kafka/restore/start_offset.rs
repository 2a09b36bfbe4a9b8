//! Chooses a partition's start offset from its committed offset and its log range.
//!
//! Keyway commits the newest leader epoch that it has read, which covers the hole map as well as the offset. Java's
//! Parallel Consumer and MirrorMaker 2 commit none. The former's maps are valid and the latter's are shifted. Java can't
//! write a compact map, so one that lacks an epoch is a copy. Only the user can decide about a map in Java's format, with
//! `maps_without_epoch`.

use keyway_core::Restored;
use keyway_offsets::{HoleMap, Offset, Partition, Progress};
use keyway_rider::{Metadata, Rider, bound_of};

use super::RestorePolicy;
use crate::api::errors::stop::StopReason;
use crate::base::runbook;
use crate::config::resolved::{MapsWithoutEpoch, StartAt};
use crate::kafka::{Committed, LogRange, TopicPartition};

/// What the brokers report about a partition.
#[derive(Clone, Debug)]
pub(super) struct PartitionOffsets {
    pub(super) name: TopicPartition,
    pub(super) topic_id: Option<[u8; 16]>,
    pub(super) committed: Committed,
    pub(super) range: LogRange,
    /// The log's latest leader epoch, if the broker reports one.
    pub(super) leader_epoch: Option<i32>,
    /// The log's latest leader epoch, if the hole map lacks an epoch although the log's records have them.
    pub(super) missing_epoch: Option<i32>,
    /// The truncation offset, if the log was found to be truncated.
    pub(super) truncated_at: Option<i64>,
    /// True if the partition was created since the group first saw its topic.
    pub(super) is_new: bool,
    /// The first offset at the time of `StartAt::Timestamp`, if it was queried.
    pub(super) offset_at_timestamp: Option<i64>,
}

/// A partition's start position, and what to log about it.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    pub(super) restored: Restored,
    /// The leader epoch and end offset to validate against the log: below that offset, it must hold no record of a
    /// newer epoch.
    pub(super) epoch_bound: Option<(i32, i64)>,
    /// Why the offset metadata was discarded, if it was.
    pub(super) discarded: Option<Discarded>,
    /// True if the log ends below offsets in the commit. A new leader may not know its log end offset yet.
    pub(super) exceeds_log_end: bool,
    /// The offset from which the log is re-read because it was truncated.
    pub(super) truncated_at: Option<Offset>,
}

/// Why a commit's offset metadata was discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Discarded {
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

impl Discarded {
    /// Returns the error of a member that must not discard metadata.
    pub(super) fn into_stop_reason(self, offsets: &PartitionOffsets) -> StopReason {
        StopReason::BadMetadata {
            partition: offsets.name.clone(),
            offset: offsets.committed.offset.unwrap_or_default(),
            reason: self.reason,
            detail: self.detail,
        }
    }
}

const PAST_LOG_END: &str = "past_log_end";

impl PartitionOffsets {
    /// Decodes the offset metadata.
    fn metadata(&self, committed: Offset, policy: &RestorePolicy) -> Metadata {
        let partition = Partition {
            topic: &self.name.topic,
            topic_id: self.topic_id,
            number: self.name.partition,
        };
        let text = &self.committed.metadata;
        let mut read = Metadata::decode(Some(&partition), committed, text, policy.max_window);
        if policy.expects_rider {
            read.rider = read.expected_rider();
        }
        read
    }

    /// Returns true if the start depends on [`missing_epoch`](Self::missing_epoch).
    pub(super) fn needs_epoch_check(&self, policy: &RestorePolicy) -> bool {
        let has_map_in_log = |committed| {
            let progress = self.metadata(committed, policy).into_progress();
            let log = self.range.start..self.range.end;
            progress.is_ok_and(|it| it.map().span() > 0 && log.contains(&it.map().highest()))
        };
        self.committed.leader_epoch.is_none()
            && self.leader_epoch.is_some()
            && policy.maps_without_epoch != Some(MapsWithoutEpoch::Discard)
            && self
                .committed
                .offset
                .and_then(Offset::new)
                .is_some_and(has_map_in_log)
    }

    /// Returns true if there was a leader election since the commit. An election that loses records raises the epoch. A
    /// log that is shorter for any other reason is unrelated to the one that was read.
    fn has_newer_leader(&self) -> bool {
        self.committed.leader_epoch.is_some() && self.leader_epoch > self.committed.leader_epoch
    }
}

/// Chooses a partition's start offset.
pub(super) fn resolve(offsets: &PartitionOffsets, policy: &RestorePolicy) -> Resolution {
    if offsets.truncated_at.is_some_and(|offset| offset <= 0) {
        return restart_on_new_log(offsets, policy);
    }
    let Some(committed) = offsets.committed.offset.and_then(Offset::new) else {
        return Resolution::at(start_without_commit(offsets, policy));
    };
    let metadata = offsets.metadata(committed, policy);
    // One past the highest offset that the commit covers.
    let highest = metadata.map.as_ref().map(|decoded| {
        let whole = decoded.with_key_offsets.as_ref().map(Progress::map);
        whole.unwrap_or(&decoded.map).highest()
    });
    let reach = highest.map_or(committed.get(), |highest| committed.get().max(highest + 1));
    let exceeds_log_end = reach > offsets.range.end && offsets.truncated_at.is_none();
    let truncated_at = if exceeds_log_end && offsets.has_newer_leader() {
        Some(offsets.range.end)
    } else {
        offsets.truncated_at
    };
    if committed.get() > offsets.range.end && truncated_at.is_none() {
        return Resolution {
            discarded: Some(past_log_end(
                &format!("the committed offset is {committed}"),
                offsets,
            )),
            exceeds_log_end,
            truncated_at: None,
            ..restart_on_new_log(offsets, policy)
        };
    }
    let truncated_at = truncated_at.map(at);
    let (progress, rider, discarded) = usable_parts(metadata, truncated_at, offsets, policy);
    let resume_at = truncated_at.map_or(committed, |offset| committed.min(offset));
    let start = resume_at.max(at(offsets.range.start));
    // The member may commit a map before it has read a record. Without an epoch, the next owner would take that for a copy.
    let missing_epoch = offsets.missing_epoch.filter(|_| progress.is_some());
    Resolution {
        epoch_bound: epoch_bound(
            offsets,
            progress.as_ref().map(Progress::map),
            resume_at,
            start,
        ),
        restored: Restored {
            committed: Some(committed),
            start,
            progress,
            leader_epoch: offsets.committed.leader_epoch.or(missing_epoch),
            rider,
        },
        discarded,
        exceeds_log_end,
        truncated_at: truncated_at.filter(|offset| offset.get() < reach),
    }
}

/// Returns the usable parts of the metadata, and why its hole map is unusable, if it is.
fn usable_parts(
    metadata: Metadata,
    truncated_at: Option<Offset>,
    offsets: &PartitionOffsets,
    policy: &RestorePolicy,
) -> (Option<Progress>, Rider, Option<Discarded>) {
    let rider = metadata.rider.clone();
    let discarded = match usable_hole_map(metadata, truncated_at, offsets, policy) {
        Ok(progress) => return (progress, rider, None),
        Err(discarded) => discarded,
    };
    let rider = match rider {
        Rider::None => Rider::None,
        _ if discarded.reason == PAST_LOG_END => Rider::Unreadable,
        rider => rider,
    };
    (None, rider, Some(discarded))
}

/// Returns the leader epoch and end offset to validate, if the leader has changed since the commit. Otherwise
/// validation would cost a needless request to the leader.
fn epoch_bound(
    offsets: &PartitionOffsets,
    map: Option<&HoleMap>,
    resume_at: Offset,
    start: Offset,
) -> Option<(i32, i64)> {
    // The commit says nothing about records that were deleted unread, unless its hole map extends past them.
    let covered_end = map.map_or(resume_at.get(), |map| map.highest() + 1);
    let is_covered = start <= resume_at || covered_end > start.get();
    let committed = offsets.committed.leader_epoch;
    let is_new_leader = offsets.leader_epoch.is_some() && offsets.leader_epoch != committed;
    let needs_validation = offsets.truncated_at.is_none() && is_new_leader && is_covered;
    Some((committed.filter(|_| needs_validation)?, covered_end))
}

fn past_log_end(what: &str, offsets: &PartitionOffsets) -> Discarded {
    let end = offsets.range.end;
    Discarded {
        reason: PAST_LOG_END,
        detail: format!("{what}, past the log end {end}: this is a different log"),
    }
}

impl Resolution {
    fn at(restored: Restored) -> Self {
        Self {
            restored,
            epoch_bound: None,
            discarded: None,
            exceeds_log_end: false,
            truncated_at: None,
        }
    }
}

/// Starts from the beginning of a log that shares no record with the one that was read.
fn restart_on_new_log(offsets: &PartitionOffsets, policy: &RestorePolicy) -> Resolution {
    let start = at(offsets.range.start);
    let committed = offsets.committed.offset.and_then(Offset::new);
    let rider = committed.map_or(Rider::None, |committed| {
        offsets.metadata(committed, policy).rider
    });
    let restored = Restored {
        committed: None,
        start,
        progress: None,
        leader_epoch: None,
        // The committed rider belongs to the former log, so it is unusable.
        rider: match rider {
            Rider::None => Rider::None,
            _ => Rider::Unreadable,
        },
    };
    Resolution {
        truncated_at: Some(start),
        ..Resolution::at(restored)
    }
}

fn usable_hole_map(
    metadata: Metadata,
    truncated_at: Option<Offset>,
    offsets: &PartitionOffsets,
    policy: &RestorePolicy,
) -> Result<Option<Progress>, Discarded> {
    let progress = metadata.into_progress().map_err(|error| Discarded {
        reason: error.name(),
        detail: error.to_string(),
    })?;
    let progress = match truncated_at {
        Some(truncated_at) => progress.clip_above(truncated_at),
        None => progress,
    };
    let map = progress.map();
    if map.span() == 0 && progress.key_offsets().is_empty() {
        return Ok(None);
    }
    if map.highest() >= offsets.range.end {
        return Err(past_log_end(
            &format!("the hole map reaches to {}", map.highest()),
            offsets,
        ));
    }
    if offsets.committed.leader_epoch.is_none() && is_taken_for_copy(offsets, policy) {
        return Err(Discarded {
            reason: "no_leader_epoch",
            detail: "the commit carries no leader epoch, as after a copy from another cluster"
                .to_owned(),
        });
    }
    Ok(Some(progress))
}

/// Returns true if a hole map without a leader epoch must be discarded. Warns once of a map that only the user can decide about.
fn is_taken_for_copy(offsets: &PartitionOffsets, policy: &RestorePolicy) -> bool {
    if let Some(policy) = policy.maps_without_epoch {
        return policy == MapsWithoutEpoch::Discard;
    }
    if bound_of(&offsets.committed.metadata).is_some() {
        return offsets.missing_epoch.is_some();
    }
    WARN_MISSING_EPOCH.call_once(|| {
        tracing::warn!(
            runbook = runbook::METADATA_DISCARDED,
            "using a hole map without a leader epoch, as Java's engine writes them; if this group was copied \
             from another cluster set `maps_without_epoch` to `Discard`"
        );
    });
    false
}

static WARN_MISSING_EPOCH: std::sync::Once = std::sync::Once::new();

/// Returns the start position of a partition without a committed offset.
fn start_without_commit(offsets: &PartitionOffsets, policy: &RestorePolicy) -> Restored {
    let LogRange { start, end } = offsets.range;
    let from = match policy.start {
        StartAt::Latest if !offsets.is_new => end,
        StartAt::Timestamp(_) if !offsets.is_new => offsets.offset_at_timestamp.unwrap_or(end),
        _ => start,
    };
    Restored {
        committed: None,
        start: at(from),
        progress: None,
        leader_epoch: None,
        rider: Rider::None,
    }
}

/// Converts a broker's log offset.
fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap_or(Offset::ZERO)
}

#[cfg(test)]
mod tests {
    use keyway_offsets::{OffsetRange, encode};
    use keyway_rider::BadMetadata;

    use super::*;

    const POLICY: RestorePolicy = RestorePolicy {
        start: StartAt::Earliest,
        resets: crate::config::resolved::OffsetResets::Always,
        bad_metadata: BadMetadata::Ignore,
        maps_without_epoch: None,
        max_window: 1 << 28,
        expects_rider: false,
    };

    fn offsets(offset: Option<i64>, metadata: &[u8], range: (i64, i64)) -> PartitionOffsets {
        PartitionOffsets {
            name: TopicPartition::new("t", 3),
            topic_id: None,
            committed: Committed {
                offset,
                leader_epoch: Some(3),
                metadata: metadata.to_vec(),
            },
            range: LogRange {
                start: range.0,
                end: range.1,
            },
            leader_epoch: Some(3),
            missing_epoch: None,
            truncated_at: None,
            is_new: false,
            offset_at_timestamp: None,
        }
    }

    fn resolve(
        offsets: &PartitionOffsets,
        policy: &RestorePolicy,
    ) -> (Restored, Option<Discarded>) {
        let resolution = super::resolve(offsets, policy);
        (resolution.restored, resolution.discarded)
    }

    /// Returns the metadata of a hole map with base 100, highest offset 109 and a hole at 100.
    fn text() -> Vec<u8> {
        let map = HoleMap::new(at(100), 109, [OffsetRange::single(at(100))]).expect("a map");
        encode(&map).text.into_bytes()
    }

    #[test]
    fn start_at_applies_without_commit() {
        let offsets = offsets(None, b"", (20, 90));
        let start = |start| {
            resolve(&offsets, &RestorePolicy { start, ..POLICY })
                .0
                .start
                .get()
        };
        assert_eq!(start(StartAt::Earliest), 20);
        assert_eq!(start(StartAt::Latest), 90);
        assert_eq!(start(StartAt::Timestamp(5)), 90);
        let offset_at_timestamp = PartitionOffsets {
            offset_at_timestamp: Some(41),
            ..offsets.clone()
        };
        let policy = RestorePolicy {
            start: StartAt::Timestamp(5),
            ..POLICY
        };
        assert_eq!(resolve(&offset_at_timestamp, &policy).0.start.get(), 41);
    }

    /// Regression test: if `Latest` applied to every partition without a commit, records written before a member
    /// discovers a new partition would be skipped.
    #[test]
    fn new_partition_starts_at_log_start() {
        let offsets = PartitionOffsets {
            is_new: true,
            ..offsets(None, b"", (20, 90))
        };
        for start in [StartAt::Latest, StartAt::Timestamp(5), StartAt::Earliest] {
            let policy = RestorePolicy { start, ..POLICY };
            assert_eq!(resolve(&offsets, &policy).0.start.get(), 20, "{start:?}");
        }
    }

    #[test]
    fn commit_below_log_start_ignores_latest() {
        let policy = RestorePolicy {
            start: StartAt::Latest,
            ..POLICY
        };
        let (restored, discarded) = resolve(&offsets(Some(10), b"", (50, 200)), &policy);
        assert_eq!((restored.start.get(), discarded), (50, None));
    }

    #[test]
    fn map_within_log_is_used() {
        let (restored, discarded) = resolve(&offsets(Some(100), &text(), (0, 110)), &POLICY);
        assert_eq!(discarded, None);
        assert_eq!(
            restored
                .progress
                .expect("a map")
                .clipped()
                .highest_complete(),
            109
        );
    }

    /// Regression test: a hole map that extends past the log end offset must not be used.
    #[test]
    fn map_past_log_end_is_discarded() {
        let (restored, discarded) = resolve(&offsets(Some(100), &text(), (0, 109)), &POLICY);
        assert_eq!(discarded.expect("discarded").reason, PAST_LOG_END);
        assert_eq!(
            (restored.start.get(), restored.progress.is_none()),
            (100, true)
        );
    }

    /// Returns the metadata of a hole map with base 100, highest offset 109 and a hole at 100, plus a rider.
    fn metadata_with_rider() -> Vec<u8> {
        let map = HoleMap::new(at(100), 109, [OffsetRange::single(at(100))]).expect("a map");
        let rider = keyway_rider::RiderBytes::new(b"hi".to_vec()).expect("a rider");
        let map = keyway_rider::CommitMap::new(&map, &keyway_offsets::Limits::default());
        map.with(&keyway_rider::Offer::Rider(rider))
            .text
            .into_bytes()
    }

    #[test]
    fn rider_is_kept_unless_log_differs() {
        let rider = |committed, range| {
            resolve(
                &offsets(Some(committed), &metadata_with_rider(), range),
                &POLICY,
            )
            .0
            .rider
        };
        assert_eq!(rider(100, (0, 110)), Rider::Present(b"hi".to_vec()));
        assert_eq!(
            rider(100, (0, 109)),
            Rider::Unreadable,
            "the hole map extends past the log end"
        );
        assert_eq!(
            rider(100, (0, 99)),
            Rider::Unreadable,
            "the committed offset is past the log end"
        );
        let mut mirrored = offsets(Some(100), &metadata_with_rider(), (0, 200));
        mirrored.committed.leader_epoch = None;
        let policy = RestorePolicy {
            maps_without_epoch: Some(MapsWithoutEpoch::Discard),
            ..POLICY
        };
        let (restored, discarded) = resolve(&mirrored, &policy);
        assert_eq!(restored.rider, Rider::Present(b"hi".to_vec()));
        assert!(discarded.is_some() && restored.progress.is_none());
    }

    /// Regression test: reading must not continue at a committed offset beyond the log end offset.
    #[test]
    fn commit_past_log_end_is_ignored() {
        let (restored, discarded) = resolve(&offsets(Some(100), b"", (0, 99)), &POLICY);
        assert_eq!(discarded.expect("discarded").reason, PAST_LOG_END);
        assert_eq!((restored.committed, restored.start.get()), (None, 0));
    }

    #[test]
    fn foreign_metadata_is_identified() {
        for (metadata, reason) in [(&b"\xff\xfe"[..], "bad_text"), (b"AQ==", "kafka_streams")] {
            let (restored, discarded) = resolve(&offsets(Some(100), metadata, (0, 200)), &POLICY);
            assert_eq!(discarded.expect("discarded").reason, reason);
            assert_eq!(restored.start.get(), 100);
        }
    }

    /// Regression test: if a hole map were not checked against its partition, unprocessed records would count as
    /// complete.
    #[test]
    fn compact_map_is_bound_to_its_partition() {
        let map = HoleMap::new(at(100), 109, [OffsetRange::single(at(100))]).expect("a map");
        let (id, limits) = ([7; 16], keyway_offsets::Limits::default());
        let written_for = |topic_id| {
            let partition = Partition {
                topic: "t",
                topic_id,
                number: 3,
            };
            let map = keyway_rider::CommitMap::compact(&map, &limits, Some(&partition));
            map.with(&keyway_rider::Offer::Nothing).text
        };
        let read = |text: &str, committed, topic_id| {
            let offsets = PartitionOffsets {
                topic_id,
                ..offsets(Some(committed), text.as_bytes(), (0, 200))
            };
            let (restored, discarded) = resolve(&offsets, &POLICY);
            assert_eq!(restored.start.get(), committed);
            (
                restored.progress.as_ref().map(Progress::clipped),
                discarded.map(|discarded| discarded.reason),
            )
        };
        let (named, identified) = (written_for(None), written_for(Some(id)));
        assert_eq!(read(&named, 100, Some(id)), (Some(map.clone()), None));
        assert_eq!(read(&named, 100, None), (Some(map.clone()), None));
        assert_eq!(read(&identified, 100, Some(id)), (Some(map.clone()), None));
        for (text, committed, topic_id) in [
            (&named, 101, None),
            (&identified, 101, Some(id)),
            (&identified, 100, Some([8; 16])),
            (&identified, 100, None),
        ] {
            assert_eq!(read(text, committed, topic_id), (None, Some("bad_check")));
        }
    }

    #[test]
    fn map_without_epoch_follows_format_log_and_policy() {
        use MapsWithoutEpoch::{Accept, Discard};
        let map = HoleMap::new(at(100), 109, [OffsetRange::single(at(100))]).expect("a map");
        let compact = keyway_rider::CommitMap::compact(&map, &Default::default(), None);
        let compact = compact
            .with(&keyway_rider::Offer::Nothing)
            .text
            .into_bytes();
        for (text, missing_epoch, maps_without_epoch, is_used) in [
            (&compact, Some(3), None, false),
            (&compact, None, None, true),
            (&compact, Some(3), Some(Accept), true),
            (&compact, None, Some(Discard), false),
            (&text(), Some(3), None, true),
            (&text(), None, Some(Discard), false),
        ] {
            let mut offsets = offsets(Some(100), text, (0, 200));
            (offsets.committed.leader_epoch, offsets.missing_epoch) = (None, missing_epoch);
            let policy = RestorePolicy {
                maps_without_epoch,
                ..POLICY
            };
            let (restored, discarded) = resolve(&offsets, &policy);
            assert_eq!(restored.progress.is_some(), is_used);
            assert_eq!(restored.leader_epoch, missing_epoch.filter(|_| is_used));
            let reason = discarded.map(|discarded| discarded.reason);
            assert_eq!(reason, (!is_used).then_some("no_leader_epoch"));
        }
    }

    #[test]
    fn only_a_map_without_epoch_needs_the_log() {
        let needs_check = |text: &[u8], committed, log, range| {
            let mut offsets = offsets(Some(100), text, range);
            (offsets.committed.leader_epoch, offsets.leader_epoch) = (committed, log);
            offsets.needs_epoch_check(&POLICY)
        };
        assert!(needs_check(&text(), None, Some(3), (0, 200)));
        assert!(!needs_check(&text(), Some(3), Some(3), (0, 200)));
        assert!(!needs_check(&text(), None, None, (0, 200)));
        assert!(!needs_check(&text(), None, Some(3), (110, 200)));
        assert!(!needs_check(b"", None, Some(3), (0, 200)));
    }

    /// Resolves a commit with base 100, highest offset 109 and a hole at 100, in a log with a newer leader that was
    /// truncated at this offset.
    fn truncated_log(truncated_at: Option<i64>, range: (i64, i64)) -> Resolution {
        let offsets = PartitionOffsets {
            truncated_at,
            leader_epoch: Some(4),
            ..offsets(Some(100), &metadata_with_rider(), range)
        };
        super::resolve(&offsets, &POLICY)
    }

    /// Without clipping the hole map at the truncation offset, six new records would count as complete in the first
    /// case.
    #[test]
    fn truncation_clips_the_map() {
        let resolution = truncated_log(Some(104), (0, 300));
        let map = resolution.restored.progress.expect("a map").clipped();
        assert_eq!((map.base().get(), map.highest()), (100, 103));
        assert_eq!(resolution.truncated_at, Some(at(104)));
        assert_eq!(resolution.epoch_bound, None, "already validated");
        assert_eq!(resolution.restored.rider, Rider::Present(b"hi".to_vec()));

        let below = truncated_log(Some(60), (0, 300));
        assert_eq!(below.restored.start.get(), 60);
        assert_eq!((below.restored.progress, below.discarded), (None, None));

        let whole = truncated_log(Some(110), (0, 300));
        assert_eq!(
            whole.restored.progress.expect("a map").clipped().highest(),
            109
        );
        assert_eq!(whole.truncated_at, None);

        let deleted = truncated_log(Some(60), (80, 300));
        assert_eq!(deleted.restored.start.get(), 80);
    }

    /// After a leader election a shorter log was truncated. Treating it as an unrelated log would restart from offset
    /// 0.
    #[test]
    fn short_log_after_election_is_truncated() {
        let inside = truncated_log(None, (0, 105));
        assert_eq!(
            inside.restored.progress.expect("a map").clipped().highest(),
            104
        );
        assert_eq!(inside.epoch_bound, Some((3, 105)));
        assert!(inside.exceeds_log_end);
        let below = truncated_log(None, (0, 70));
        assert_eq!(below.restored.start.get(), 70);
        assert_eq!(
            below.epoch_bound,
            Some((3, 70)),
            "the log may have been truncated at a lower offset"
        );
    }

    #[test]
    fn recreated_log_starts_at_log_start() {
        for committed in [None, Some(100)] {
            let offsets = PartitionOffsets {
                truncated_at: Some(0),
                ..offsets(committed, &metadata_with_rider(), (20, 300))
            };
            let policy = RestorePolicy {
                start: StartAt::Latest,
                ..POLICY
            };
            let restored = super::resolve(&offsets, &policy).restored;
            assert_eq!((restored.committed, restored.start.get()), (None, 20));
            assert_eq!(restored.rider == Rider::Unreadable, committed.is_some());
        }
    }

    /// Validating every partition on every start would cost needless requests to the leader.
    #[test]
    fn validates_only_after_leader_change() {
        let epoch_bound = |committed: Option<i32>, log: Option<i32>, start: i64| {
            let mut offsets = offsets(Some(100), &text(), (start, 300));
            (offsets.committed.leader_epoch, offsets.leader_epoch) = (committed, log);
            super::resolve(&offsets, &POLICY).epoch_bound
        };
        assert_eq!(epoch_bound(Some(3), Some(3), 0), None);
        assert_eq!(epoch_bound(Some(3), Some(4), 0), Some((3, 110)));
        assert_eq!(
            epoch_bound(Some(3), Some(0), 0),
            Some((3, 110)),
            "an older leader epoch means a different log"
        );
        assert_eq!(epoch_bound(None, Some(4), 0), None);
        assert_eq!(
            epoch_bound(Some(3), None, 0),
            None,
            "the log's leader epoch is unknown"
        );
        assert_eq!(epoch_bound(Some(3), Some(4), 105), Some((3, 110)));
        assert_eq!(
            epoch_bound(Some(3), Some(4), 110),
            None,
            "the covered records were deleted"
        );
    }
}
