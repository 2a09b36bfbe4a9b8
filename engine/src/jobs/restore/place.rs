//! Decides where a partition starts, from the brokers' answers.

use keyway_core::Restored;
use keyway_offsets::{HoleMap, Offset, Partition};
use keyway_rider::{Metadata, Rider};

use super::RestorePolicy;
use crate::kafka::{Committed, LogRange, TopicPartition};
use crate::runbook;
use crate::settings::{MapsWithoutEpoch, StartAt};

/// The brokers' answers about a partition.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) name: TopicPartition,
    /// The topic's id, where the committed map is bound to one.
    pub(super) topic_id: Option<[u8; 16]>,
    pub(super) committed: Committed,
    pub(super) range: LogRange,
    /// The newest leader epoch of the log, if the broker gives one.
    pub(super) leader_epoch: Option<i32>,
    /// The offset from which the log was replaced, if it was found to be cut off.
    pub(super) cut: Option<i64>,
    /// True if the partition was created since the group first saw its topic.
    pub(super) is_new: bool,
    /// The first offset at the time of `StartAt::Timestamp`, if that was asked for.
    pub(super) at_time: Option<i64>,
}

/// The start of a partition, and what has to be logged about it.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) restored: Restored,
    /// The claim that the log has to confirm: it holds records of leader epochs up to this one, up to this offset.
    pub(super) claim: Option<(i32, i64)>,
    /// Metadata that is not used, and why.
    pub(super) discarded: Option<Discarded>,
    /// True if the log ends below offsets in the commit. A new leader may not know its log end yet.
    pub(super) ends_early: bool,
    /// The offset from which the log is read again, since it was cut off.
    pub(super) cut: Option<Offset>,
}

/// Metadata that is not used, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Discarded {
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

const PAST_LOG_END: &str = "past_log_end";

impl Facts {
    /// Reads the metadata beside the committed offset.
    fn metadata(&self, committed: Offset, policy: &RestorePolicy) -> Metadata {
        let partition = Partition {
            topic: &self.name.topic,
            topic_id: self.topic_id,
            number: self.name.partition,
        };
        let text = &self.committed.metadata;
        keyway_rider::read_for(&partition, committed, text, policy.max_window)
    }

    /// Returns true if there was an election since the commit. An election that loses records raises the epoch. A log
    /// that is shorter for any other reason holds nothing of the one that was read.
    fn has_newer_leader(&self) -> bool {
        self.committed.leader_epoch.is_some() && self.leader_epoch > self.committed.leader_epoch
    }
}

/// Decides where a partition starts.
pub(super) fn place(facts: &Facts, policy: &RestorePolicy) -> Place {
    if facts.cut.is_some_and(|cut| cut <= 0) {
        return another_log(facts, policy);
    }
    let Some(committed) = facts.committed.offset.and_then(Offset::new) else {
        return Place::at(first_start(facts, policy));
    };
    let metadata = facts.metadata(committed, policy);
    // One past the last offset that the commit speaks about.
    let highest = metadata.map.as_ref().map(|read| read.map.highest());
    let reach = highest.map_or(committed.get(), |highest| committed.get().max(highest + 1));
    let ends_early = reach > facts.range.end && facts.cut.is_none();
    let cut = match ends_early && facts.has_newer_leader() {
        true => Some(facts.range.end),
        false => facts.cut,
    };
    if committed.get() > facts.range.end && cut.is_none() {
        return Place {
            discarded: Some(past_log_end(
                &format!("the committed offset is {committed}"),
                facts,
            )),
            ends_early,
            cut: None,
            ..another_log(facts, policy)
        };
    }
    let cut = cut.map(at);
    let (map, rider, discarded) = usable(metadata, cut, facts, policy);
    let left = cut.map_or(committed, |cut| committed.min(cut));
    let start = left.max(at(facts.range.start));
    Place {
        claim: claim(facts, map.as_ref(), left, start),
        restored: Restored {
            committed: Some(committed),
            start,
            map,
            leader_epoch: facts.committed.leader_epoch,
            rider,
        },
        discarded,
        ends_early,
        cut: cut.filter(|cut| cut.get() < reach),
    }
}

/// Returns the parts of the metadata that can be used, and why its map can't.
fn usable(
    metadata: Metadata,
    cut: Option<Offset>,
    facts: &Facts,
    policy: &RestorePolicy,
) -> (Option<HoleMap>, Rider, Option<Discarded>) {
    let rider = metadata.rider.clone();
    let discarded = match map_of(metadata, cut, facts, policy) {
        Ok(map) => return (map, rider, None),
        Err(discarded) => discarded,
    };
    let rider = match rider {
        Rider::None => Rider::None,
        _ if discarded.reason == PAST_LOG_END => Rider::Unreadable,
        rider => rider,
    };
    (None, rider, Some(discarded))
}

/// Returns what the log has to confirm, if another leader has come since the commit. Without one it would cost a question to
/// the leader for nothing.
fn claim(facts: &Facts, map: Option<&HoleMap>, left: Offset, start: Offset) -> Option<(i32, i64)> {
    // The commit says nothing of records that were deleted before they were read, unless its map goes on behind them.
    let known_to = map.map_or(left.get(), |map| map.highest() + 1);
    let is_spoken_of = start <= left || known_to > start.get();
    let committed = facts.committed.leader_epoch;
    let is_another = facts.leader_epoch.is_some() && facts.leader_epoch != committed;
    let is_asked = facts.cut.is_none() && is_another && is_spoken_of;
    Some((committed.filter(|_| is_asked)?, known_to))
}

fn past_log_end(what: &str, facts: &Facts) -> Discarded {
    let end = facts.range.end;
    Discarded {
        reason: PAST_LOG_END,
        detail: format!("{what}, past the log end {end}: the log is another one"),
    }
}

impl Place {
    fn at(restored: Restored) -> Self {
        Self {
            restored,
            claim: None,
            discarded: None,
            ends_early: false,
            cut: None,
        }
    }
}

/// Starts a log anew of which no record is one that was read.
fn another_log(facts: &Facts, policy: &RestorePolicy) -> Place {
    let start = at(facts.range.start);
    let committed = facts.committed.offset.and_then(Offset::new);
    let rider = committed.map_or(Rider::None, |committed| {
        facts.metadata(committed, policy).rider
    });
    let restored = Restored {
        committed: None,
        start,
        map: None,
        leader_epoch: None,
        // The rider belonged to the other log.
        rider: match rider {
            Rider::None => Rider::None,
            _ => Rider::Unreadable,
        },
    };
    Place {
        cut: Some(start),
        ..Place::at(restored)
    }
}

fn map_of(
    metadata: Metadata,
    cut: Option<Offset>,
    facts: &Facts,
    policy: &RestorePolicy,
) -> Result<Option<HoleMap>, Discarded> {
    let map = metadata
        .map
        .map_err(|error| Discarded {
            reason: error.name(),
            detail: error.to_string(),
        })?
        .map;
    let map = match cut {
        Some(cut) => map.clip_above(cut),
        None => map,
    };
    if map.span() == 0 {
        return Ok(None);
    }
    if map.highest() >= facts.range.end {
        return Err(past_log_end(
            &format!("the hole map reaches to {}", map.highest()),
            facts,
        ));
    }
    if facts.committed.leader_epoch.is_none() {
        if policy.maps_without_epoch == MapsWithoutEpoch::Discard {
            return Err(Discarded {
                reason: "no_leader_epoch",
                detail: "the commit carries no leader epoch, as after a copy from another cluster"
                    .to_owned(),
            });
        }
        WITHOUT_EPOCH.call_once(|| {
            tracing::warn!(
                runbook = runbook::METADATA_DISCARDED,
                "a hole map without a leader epoch is used, as Java's engine writes them; if this group was \
                 copied from another cluster set `maps_without_epoch` to `Discard`"
            );
        });
    }
    Ok(Some(map))
}

static WITHOUT_EPOCH: std::sync::Once = std::sync::Once::new();

/// Returns the start of a partition without a commit.
fn first_start(facts: &Facts, policy: &RestorePolicy) -> Restored {
    let LogRange { start, end } = facts.range;
    let from = match policy.start {
        StartAt::Latest if !facts.is_new => end,
        StartAt::Timestamp(_) if !facts.is_new => facts.at_time.unwrap_or(end),
        _ => start,
    };
    Restored {
        committed: None,
        start: at(from),
        map: None,
        leader_epoch: None,
        rider: Rider::None,
    }
}

/// Converts a log position of a broker.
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
        bad_metadata: BadMetadata::Ignore,
        maps_without_epoch: MapsWithoutEpoch::Accept,
        max_window: 1 << 28,
    };

    fn facts(offset: Option<i64>, metadata: &[u8], range: (i64, i64)) -> Facts {
        Facts {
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
            cut: None,
            is_new: false,
            at_time: None,
        }
    }

    fn place(facts: &Facts, policy: &RestorePolicy) -> (Restored, Option<Discarded>) {
        let place = super::place(facts, policy);
        (place.restored, place.discarded)
    }

    /// Returns the text of a map with base 100, highest offset 109 and a hole at 100.
    fn text() -> Vec<u8> {
        let map = HoleMap::new(at(100), 109, [OffsetRange::single(at(100))]).expect("a map");
        encode(&map).text.into_bytes()
    }

    #[test]
    fn without_a_commit_the_user_decides() {
        let facts = facts(None, b"", (20, 90));
        let start = |start| {
            place(&facts, &RestorePolicy { start, ..POLICY })
                .0
                .start
                .get()
        };
        assert_eq!(start(StartAt::Earliest), 20);
        assert_eq!(start(StartAt::Latest), 90);
        assert_eq!(start(StartAt::Timestamp(5)), 90);
        let at_time = Facts {
            at_time: Some(41),
            ..facts.clone()
        };
        let policy = RestorePolicy {
            start: StartAt::Timestamp(5),
            ..POLICY
        };
        assert_eq!(place(&at_time, &policy).0.start.get(), 41);
    }

    /// Fails with 90 if `Latest` applies to every partition without a commit: records written before a member noticed
    /// are then skipped.
    #[test]
    fn what_is_new_is_read_from_its_beginning_wherever_the_user_starts() {
        let facts = Facts {
            is_new: true,
            ..facts(None, b"", (20, 90))
        };
        for start in [StartAt::Latest, StartAt::Timestamp(5), StartAt::Earliest] {
            let policy = RestorePolicy { start, ..POLICY };
            assert_eq!(place(&facts, &policy).0.start.get(), 20, "{start:?}");
        }
    }

    #[test]
    fn latest_does_not_jump_over_a_committed_offset_below_the_log_start() {
        let policy = RestorePolicy {
            start: StartAt::Latest,
            ..POLICY
        };
        let (restored, discarded) = place(&facts(Some(10), b"", (50, 200)), &policy);
        assert_eq!((restored.start.get(), discarded), (50, None));
    }

    #[test]
    fn a_map_that_fits_is_used() {
        let (restored, discarded) = place(&facts(Some(100), &text(), (0, 110)), &POLICY);
        assert_eq!(discarded, None);
        assert_eq!(restored.map.expect("a map").highest_complete(), 109);
    }

    /// Fails if the log end is ignored: the map is then used.
    #[test]
    fn a_map_that_reaches_the_log_end_is_of_another_life() {
        let (restored, discarded) = place(&facts(Some(100), &text(), (0, 109)), &POLICY);
        assert_eq!(discarded.expect("discarded").reason, PAST_LOG_END);
        assert_eq!((restored.start.get(), restored.map.is_none()), (100, true));
    }

    /// Returns the same text with a rider.
    fn text_with_rider() -> Vec<u8> {
        let map = HoleMap::new(at(100), 109, [OffsetRange::single(at(100))]).expect("a map");
        let rider = keyway_rider::RiderBytes::new(b"hi".to_vec()).expect("a rider");
        let map = keyway_rider::CommitMap::new(&map, &keyway_offsets::Limits::default());
        map.with(&keyway_rider::Offer::Rider(rider))
            .text
            .into_bytes()
    }

    #[test]
    fn a_rider_is_handed_over_unless_it_is_of_another_log() {
        let rider = |committed, range| {
            place(&facts(Some(committed), &text_with_rider(), range), &POLICY)
                .0
                .rider
        };
        assert_eq!(rider(100, (0, 110)), Rider::Present(b"hi".to_vec()));
        assert_eq!(
            rider(100, (0, 109)),
            Rider::Unreadable,
            "its map reaches past the end"
        );
        assert_eq!(rider(100, (0, 99)), Rider::Unreadable, "its offset does");
        let mut mirrored = facts(Some(100), &text_with_rider(), (0, 200));
        mirrored.committed.leader_epoch = None;
        let policy = RestorePolicy {
            maps_without_epoch: MapsWithoutEpoch::Discard,
            ..POLICY
        };
        let (restored, discarded) = place(&mirrored, &policy);
        assert_eq!(restored.rider, Rider::Present(b"hi".to_vec()));
        assert!(discarded.is_some() && restored.map.is_none());
    }

    /// Fails if the log end is ignored: reading then continues at the committed offset.
    #[test]
    fn a_committed_offset_past_the_log_end_is_as_none() {
        let (restored, discarded) = place(&facts(Some(100), b"", (0, 99)), &POLICY);
        assert_eq!(discarded.expect("discarded").reason, PAST_LOG_END);
        assert_eq!((restored.committed, restored.start.get()), (None, 0));
    }

    #[test]
    fn text_of_another_program_is_named() {
        for (metadata, reason) in [(&b"\xff\xfe"[..], "bad_text"), (b"AQ==", "kafka_streams")] {
            let (restored, discarded) = place(&facts(Some(100), metadata, (0, 200)), &POLICY);
            assert_eq!(discarded.expect("discarded").reason, reason);
            assert_eq!(restored.start.get(), 100);
        }
    }

    /// Fails if the map is read without its partition: records that nobody has handled then count as finished.
    #[test]
    fn a_compact_map_is_used_only_where_it_was_committed() {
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
            let facts = Facts {
                topic_id,
                ..facts(Some(committed), text.as_bytes(), (0, 200))
            };
            let (restored, discarded) = place(&facts, &POLICY);
            assert_eq!(restored.start.get(), committed);
            (restored.map, discarded.map(|discarded| discarded.reason))
        };
        let (named, identified) = (written_for(None), written_for(Some(id)));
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

    /// Fails if the policy is ignored: the map is then used.
    #[test]
    fn a_mirrored_group_discards_maps_without_an_epoch() {
        let mut facts = facts(Some(100), &text(), (0, 200));
        facts.committed.leader_epoch = None;
        assert!(place(&facts, &POLICY).0.map.is_some());
        let policy = RestorePolicy {
            maps_without_epoch: MapsWithoutEpoch::Discard,
            ..POLICY
        };
        let (restored, discarded) = place(&facts, &policy);
        assert_eq!(discarded.expect("discarded").reason, "no_leader_epoch");
        assert!(restored.map.is_none());
    }

    /// Places a commit with base 100, highest 109 and hole 100 in a log with a newer leader that was cut off here.
    fn cut_at(cut: Option<i64>, range: (i64, i64)) -> Place {
        let facts = Facts {
            cut,
            leader_epoch: Some(4),
            ..facts(Some(100), &text_with_rider(), range)
        };
        super::place(&facts, &POLICY)
    }

    /// The first case fails if the map is used as it was committed: six new records then count as finished.
    #[test]
    fn of_a_log_that_was_cut_off_only_what_is_left_counts_as_complete() {
        let place = cut_at(Some(104), (0, 300));
        let map = place.restored.map.expect("a map");
        assert_eq!((map.base().get(), map.highest()), (100, 103));
        assert_eq!(place.cut, Some(at(104)));
        assert_eq!(place.claim, None, "it was asked");
        assert_eq!(place.restored.rider, Rider::Present(b"hi".to_vec()));

        let below = cut_at(Some(60), (0, 300));
        assert_eq!(below.restored.start.get(), 60);
        assert_eq!((below.restored.map, below.discarded), (None, None));

        let whole = cut_at(Some(110), (0, 300));
        assert_eq!(whole.restored.map.expect("a map").highest(), 109);
        assert_eq!(whole.cut, None);

        let deleted = cut_at(Some(60), (80, 300));
        assert_eq!(deleted.restored.start.get(), 80);
    }

    /// Fails with a start at 0 if the log counts as another one, as it does without an election.
    #[test]
    fn a_log_that_ends_early_after_an_election_was_cut_off() {
        let inside = cut_at(None, (0, 105));
        assert_eq!(inside.restored.map.expect("a map").highest(), 104);
        assert_eq!(inside.claim, Some((3, 105)));
        assert!(inside.ends_early);
        let below = cut_at(None, (0, 70));
        assert_eq!(below.restored.start.get(), 70);
        assert_eq!(
            below.claim,
            Some((3, 70)),
            "it may have been cut further down"
        );
    }

    #[test]
    fn a_log_of_which_nothing_was_read_is_read_from_its_beginning() {
        for committed in [None, Some(100)] {
            let facts = Facts {
                cut: Some(0),
                ..facts(committed, &text_with_rider(), (20, 300))
            };
            let policy = RestorePolicy {
                start: StartAt::Latest,
                ..POLICY
            };
            let restored = super::place(&facts, &policy).restored;
            assert_eq!((restored.committed, restored.start.get()), (None, 20));
            assert_eq!(restored.rider == Rider::Unreadable, committed.is_some());
        }
    }

    /// Asking for each partition at each start would cost a question to the leader for nothing.
    #[test]
    fn the_log_is_asked_only_where_another_leader_has_come() {
        let claim = |committed: Option<i32>, log: Option<i32>, start: i64| {
            let mut facts = facts(Some(100), &text(), (start, 300));
            (facts.committed.leader_epoch, facts.leader_epoch) = (committed, log);
            super::place(&facts, &POLICY).claim
        };
        assert_eq!(claim(Some(3), Some(3), 0), None);
        assert_eq!(claim(Some(3), Some(4), 0), Some((3, 110)));
        assert_eq!(claim(Some(3), Some(0), 0), Some((3, 110)), "another log");
        assert_eq!(claim(None, Some(4), 0), None);
        assert_eq!(claim(Some(3), None, 0), None, "not known");
        assert_eq!(claim(Some(3), Some(4), 105), Some((3, 110)));
        assert_eq!(claim(Some(3), Some(4), 110), None, "deleted, and not read");
    }
}
