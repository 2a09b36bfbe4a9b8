//! The hole map's format: the length that back-pressure measures, and the fallback to Java's format after the broker
//! has rejected compact metadata.

use std::time::Duration;

use keyway_core::{CommitAnswer, CommitFinished, PartitionAnswer};
use keyway_offsets::{DEFAULT_CAP_CHARS, HoleMap, Limits};
use keyway_rider::{CommitMap, MapFormat, Offer};

use crate::map_size::pseudo_random;
use crate::support::{COMMIT_INTERVAL, Fixture, map, pool};

/// Returns a hole map in which offset 0 and a random half of the other offsets are holes.
fn random_map(span: i64) -> HoleMap {
    let is_hole = |at: &i64| *at == 0 || pseudo_random(*at).is_multiple_of(2);
    let holes: Vec<i64> = (0..span - 1).filter(is_hole).collect();
    map(0, span - 1, &holes)
}

/// Returns a fixture whose partitions each have a restored map of `span` offsets, and a plan in flight.
fn with_commit_in_flight(format: MapFormat, partitions: u32, span: i64) -> Fixture {
    let mut config = pool(64);
    config.map_format = format;
    let mut fixture = Fixture::unassigned(config, partitions);
    for slot in 0..partitions {
        fixture.assign(slot, Some(0), Some(random_map(span)));
        fixture.arrive_at(slot, &[(0, "key")]);
        fixture.done_at(slot, &[0]);
    }
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture
}

fn metadata_limit(fixture: &Fixture) -> usize {
    fixture.core.status().limits.cap_chars
}

#[test]
fn back_pressure_measures_encoded_map() {
    // A span of 40,000 offsets takes 5,000 bytes: over the metadata limit in Java's format, but under the threshold in
    // the compact format.
    for (span, is_blocked) in [(40_000, false), (50_000, true)] {
        let mut fixture = with_commit_in_flight(MapFormat::Compact, 1, span);
        let plan = fixture.last_plan();
        let map = CommitMap::in_format(MapFormat::Compact, fixture.planned_map(), &plan.limits);
        let chars = map.with(&Offer::Nothing).text.chars().count();
        fixture.respond(CommitAnswer::Stored);
        assert_eq!(fixture.core.status().partitions[0].map_chars, chars);
        assert_eq!(fixture.is_blocked_by_map(), is_blocked);
        assert_eq!(fixture.core.counters().maps_stripped, 0);
    }
}

/// Returns how many records start at once in a partition without holes.
fn initial_window_size(limits: Limits) -> i64 {
    let mut config = pool(100_000);
    config.limits = limits;
    config.map_format = MapFormat::Compact;
    let mut fixture = Fixture::unassigned(config, 1);
    fixture.assign(0, Some(0), None);
    let keys: Vec<String> = (0..16 * limits.cap_chars)
        .map(|key| key.to_string())
        .collect();
    let records: Vec<(i64, &str)> = (0..).zip(keys.iter().map(String::as_str)).collect();
    fixture.arrive(&records);
    fixture.running().len() as i64
}

#[test]
fn any_holes_in_the_first_window_fit() {
    // Each pattern computes a run's length from its index and a random number.
    let patterns: [fn(i64, u64) -> u64; 7] = [
        |_, random| 1 + u64::from(random.trailing_zeros()),
        |_, random| 1 + random % 2,
        |_, random| 1 + random % 4,
        |_, random| [1, 1, 1, 1, 2, 2, 3, 7][random as usize % 8],
        |_, random| [1, 1, 1, 2, 2, 3, 4, 16 + random % 3][(random >> 8) as usize % 8],
        // The distribution switches each time the range coder has adapted to it.
        |run, random| match run / 200 % 2 {
            0 => 1 + u64::from(random.trailing_zeros()),
            _ => 1,
        },
        |run, random| 1 + (run as u64 / 64 % 2) + u64::from(random.trailing_zeros() / 2),
    ];
    for cap in [64, 400, DEFAULT_CAP_CHARS] {
        let limits = Limits::default().lowered_to(cap);
        let span = initial_window_size(limits);
        assert!(cap < DEFAULT_CAP_CHARS || span == 54_158, "{span}");
        for (number, pattern) in patterns.iter().enumerate() {
            let (mut holes, mut at, mut run) = (Vec::new(), 0, 0);
            while at < span - 1 {
                let end = (at + pattern(run, pseudo_random(run)) as i64).min(span - 1);
                holes.extend((at..end).filter(|_| run % 2 == 0));
                (at, run) = (end, run + 1);
            }
            let map = CommitMap::compact(&map(0, span - 1, &holes), &limits, None);
            assert!(!map.is_stripped(), "pattern {number} under a cap of {cap}");
        }
    }
}

#[test]
fn rejected_dense_text_falls_back_to_java() {
    // Both partitions of the commit are rejected, and neither rejection may lower the metadata limit.
    let mut fixture = with_commit_in_flight(MapFormat::Compact, 2, 21_000);
    assert!(!fixture.is_blocked_by_map());
    fixture.respond(CommitAnswer::TooLarge);
    assert_eq!(fixture.core.map_format(), MapFormat::Java);
    assert_eq!(metadata_limit(&fixture), DEFAULT_CAP_CHARS);
    assert!(
        fixture.is_blocked_by_map(),
        "the hole map is measured again in Java's Base64 format"
    );
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_all_committed());
    assert_eq!(fixture.core.counters().maps_stripped, 0);
}

/// Rejects the commit in flight as too large, and reports the broker's measured metadata limit.
fn reject_with_cap(fixture: &mut Fixture, takes: usize) {
    let mut finished = CommitFinished::aborted(fixture.last_plan());
    finished.partitions[0] = PartitionAnswer {
        answer: CommitAnswer::TooLarge,
        takes: Some(takes),
        ..finished.partitions[0]
    };
    fixture.with(|core, now| core.commit_finished(&finished, now));
    fixture.advance_clock(Duration::from_secs(1));
}

#[test]
fn measured_cap_keeps_the_format() {
    let mut fixture = with_commit_in_flight(MapFormat::Compact, 1, 21_000);
    reject_with_cap(&mut fixture, 1_024);
    assert_eq!(
        (fixture.core.map_format(), metadata_limit(&fixture)),
        (MapFormat::Compact, 1_024)
    );
}

#[test]
fn lower_cap_ends_the_fallback() {
    // The hole map takes about 1,400 characters in the compact format.
    let mut fixture = with_commit_in_flight(MapFormat::Compact, 1, 21_000);
    fixture.respond(CommitAnswer::TooLarge);
    fixture.advance_clock(COMMIT_INTERVAL);
    reject_with_cap(&mut fixture, 3_400);
    assert_eq!(fixture.core.map_format(), MapFormat::Java);
    reject_with_cap(&mut fixture, 1_024);
    assert_eq!(fixture.core.map_format(), MapFormat::Compact);
}

#[test]
fn configured_java_format_stays() {
    let mut fixture = with_commit_in_flight(MapFormat::Java, 1, 21_000);
    fixture.respond(CommitAnswer::TooLarge);
    assert!(metadata_limit(&fixture) < DEFAULT_CAP_CHARS);
    assert_eq!(fixture.core.map_format(), MapFormat::Java);
}
