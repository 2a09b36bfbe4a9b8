//! The encoding of the hole map in offset metadata.

use keyway::testing::{Commit, TestEngine};
use keyway::{Builder, CommitMode, Failure, MapFormat, Ordering, Outcome, Record};
use keyway_offsets::{Bound, DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::{TextFormat, bound_of, read};

use super::world::{SECOND, base_builder};

const COMMIT_MODES: [CommitMode; 2] = [
    CommitMode::Periodic(SECOND),
    CommitMode::Transactional(SECOND),
];

fn builder(mode: CommitMode) -> Builder {
    base_builder()
        .ordering(Ordering::Unordered)
        .commit_mode(mode)
}

/// Runs `records` records and returns the resulting commit. Records whose offset matches `is_stuck` keep failing.
fn commit_after_run(builder: Builder, records: usize, is_stuck: fn(i64) -> bool) -> Commit {
    let builder = builder.handler(move |record: &Record| {
        if is_stuck(record.offset()) {
            Outcome::Failed(Failure::retry_after(3_600 * SECOND, "stuck"))
        } else {
            Outcome::Done
        }
    });
    let mut engine = TestEngine::new(builder).expect("valid settings");
    engine.feed_all("t", 0, (0..records).map(|_| ("k", "v")));
    engine.advance(60 * SECOND);
    engine.committed("t", 0).expect("a commit")
}

#[test]
fn default_map_is_bound_to_its_offset() {
    for mode in COMMIT_MODES {
        let commit = commit_after_run(builder(mode), 10, |offset| offset == 3);
        let text = commit.metadata.as_bytes();
        assert_eq!((commit.offset, bound_of(text)), (3, Some(Bound::Offset)));
        let shifted = read(Offset::ZERO, text, DEFAULT_MAX_WINDOW);
        assert_eq!(shifted.map.expect_err("shifted").name(), "bad_check");
    }
}

#[test]
fn java_format_is_configurable() {
    for mode in COMMIT_MODES {
        let builder = builder(mode).map_format(MapFormat::Java);
        let commit = commit_after_run(builder, 10, |offset| offset == 3);
        let base = commit.map.base();
        let found = read(base, commit.metadata.as_bytes(), DEFAULT_MAX_WINDOW);
        assert_eq!((commit.offset, found.format), (3, TextFormat::Base64));
    }
}

#[test]
fn compact_map_holds_more_holes() {
    // Half of the offsets are stuck, chosen pseudo-randomly.
    let is_stuck = |offset: i64| {
        let mixed = (offset as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed ^ (mixed >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 63 == 0
    };
    for mode in COMMIT_MODES {
        let holes = |format| {
            let builder = builder(mode).metadata_limit(200).map_format(format);
            let commit = commit_after_run(builder, 4_000, is_stuck);
            assert!(commit.metadata.chars().count() <= 200);
            commit.map.hole_count()
        };
        let (java, compact) = (holes(MapFormat::Java), holes(MapFormat::Compact));
        assert!(java > 0 && compact > java * 3 / 2, "{java}, {compact}");
    }
}
