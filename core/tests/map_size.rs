//! Back-pressure from the hole map's size limit.

use crate::back_pressure::{keys, records};
use crate::support::{COMMIT_INTERVAL, Fixture, RETRY_DELAY, map, pinned, pool};
use keyway_core::{CommitAnswer, Verdict};
use keyway_offsets::{Limits, ThresholdRatio};
use keyway_rider::MapFormat;

fn borrowed(records: &[(i64, String)]) -> Vec<(i64, &str)> {
    Vec::from_iter(records.iter().map(|(at, key)| (*at, key.as_str())))
}

fn limits_with_threshold(threshold: usize) -> Limits {
    let mut limits = Limits::new(4096, ThresholdRatio::default());
    limits.threshold_chars = threshold;
    limits
}

/// Returns a fixture in which every second of the first `count` records is done, so that the map has many holes.
fn fixture_with_holes(config: keyway_core::Config<u64>, count: i64) -> Fixture {
    let mut fixture = fixture_with_format(MapFormat::Java, config);
    fixture.commit_first_record();
    fixture.arrive(&records(&keys(count as usize), 1));
    for offset in (2..=count).step_by(2) {
        fixture.done(&[offset]);
    }
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture
}

/// Without the threshold, the partition would not be blocked. If the lowest hole were blocked too (mutant
/// `MapHoldsLowest`), record 1 would never run again. If blocked lanes were never requeued (`BehindMapForgotten`),
/// record 41 would never run.
#[test]
fn large_map_blocks_only_higher_offsets() {
    let mut config = pool(64);
    config.limits = limits_with_threshold(8);
    let mut fixture = fixture_with_holes(config, 40);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.is_blocked_by_map());
    fixture.arrive(&[(41, "new")]);
    assert!(!fixture.running().contains(&41));
    // A record below the highest complete one may still be retried.
    fixture.fail(&[1]);
    fixture.advance_clock(RETRY_DELAY);
    assert!(fixture.running().contains(&1));
    for offset in (1..40).step_by(2) {
        fixture.done(&[offset]);
    }
    assert!(
        !fixture.is_blocked_by_map(),
        "the map is measured when nothing is running"
    );
    assert!(fixture.running().contains(&41));
}

#[test]
fn max_window_blocks_higher_offsets() {
    let mut config = pool(64);
    config.limits = Limits::default().with_max_window(10);
    let mut fixture = Fixture::new(config);
    fixture.commit_first_record();
    fixture.arrive(&records(&keys(40), 1));
    assert_eq!(fixture.running(), (1..=10).collect::<Vec<_>>());
    fixture.done(&[10]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.is_blocked_by_map());
    fixture.done(&[1]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(
        fixture.running(),
        (2..=11).filter(|n| *n != 10).collect::<Vec<_>>()
    );
}

#[test]
fn oversized_map_is_stripped_and_counted() {
    // The restored hole map was written under a larger metadata limit: this member would never let it grow so long.
    let mut config = pool(64);
    config.limits = Limits::new(8, ThresholdRatio::default());
    let holes: Vec<i64> = (0..40).step_by(2).collect();
    config.map_format = MapFormat::Java;
    let mut fixture = Fixture::unassigned(config, 1);
    fixture.assign(0, Some(0), Some(map(0, 39, &holes)));
    fixture.arrive(&records(&keys(1), 0));
    fixture.done(&[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(fixture.core.counters().maps_stripped, 1);
    assert!(fixture.is_blocked_by_map());
}

#[test]
fn compacted_holes_block_nothing() {
    let mut config = pinned(2);
    config.limits = limits_with_threshold(8);
    let holes: Vec<i64> = (0..40).step_by(2).collect();
    config.map_format = MapFormat::Java;
    let mut fixture = Fixture::unassigned(config, 1);
    fixture.assign(0, Some(0), Some(map(0, 39, &holes)));
    assert!(fixture.is_blocked_by_map());
    // Compaction removed the records in the holes. The first remaining record is above the hole map, and no running
    // record could unblock it.
    fixture.arrive(&[(40, "a")]);
    assert_eq!(fixture.running(), [40]);
}

/// Returns a pseudo-random number: the finalizer of `SplitMix64`.
pub(crate) fn pseudo_random(number: i64) -> u64 {
    let mut mixed = (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Finishes all attempts, newest first: records of the stuck key fail, and the others succeed.
fn fail_stuck_key_only(fixture: &mut Fixture, stuck: impl Fn(i64) -> bool) {
    let mut by_worker: std::collections::BTreeMap<_, Vec<i64>> = std::collections::BTreeMap::new();
    for ((_, offset), (worker, _)) in fixture.at_workers.iter().rev() {
        by_worker.entry(*worker).or_default().push(*offset);
    }
    for offsets in by_worker.into_values() {
        fixture.report(0, &offsets, false, |offset| {
            if stuck(offset as i64) {
                Verdict::failed(offset, Some(std::time::Duration::from_secs(3_600)))
            } else {
                Verdict::Done
            }
        });
    }
}

/// Returns whether the record has the stuck key, and its key. The keys are pseudo-random, so no encoding of the map is
/// short.
fn key_of(offset: i64) -> (bool, String) {
    if pseudo_random(offset) % 8 < 3 {
        (true, "stuck".to_owned())
    } else {
        (false, (offset % 100).to_string())
    }
}

/// Returns each of `cases` with each format of the map.
fn in_both_formats<T: Copy>(cases: &[T]) -> impl Iterator<Item = (MapFormat, T)> {
    let formats = [MapFormat::Java, MapFormat::Compact].into_iter();
    formats.flat_map(move |format| cases.iter().map(move |case| (format, *case)))
}

/// Returns a fixture with one assigned partition, whose maps have this format.
fn fixture_with_format(format: MapFormat, mut config: keyway_core::Config<u64>) -> Fixture {
    config.map_format = format;
    let mut fixture = Fixture::unassigned(config, 1);
    fixture.assign(0, Some(0), None);
    fixture
}

/// Without the horizon (mutant `NoHorizon`), 10 hole maps would be dropped from commits under a metadata limit of 64.
#[test]
fn stuck_key_never_overflows_the_cap() {
    for (format, cap) in in_both_formats(&[64, 400, 2_000, 4_096]) {
        let mut config = pinned(4);
        config.limits = Limits::new(cap, ThresholdRatio::default());
        let mut fixture = fixture_with_format(format, config);
        // Handlers are so fast that a worker is given thousands of records at once.
        fixture.attempt_duration = std::time::Duration::from_nanos(50);
        let mut offset = 0;
        let mut was_blocked = false;
        for _ in 0..60 {
            let records: Vec<(i64, String)> = (offset..offset + 1_000)
                .map(|offset| (offset, key_of(offset).1))
                .collect();
            offset += 1_000;
            fixture.arrive(&borrowed(&records));
            fail_stuck_key_only(&mut fixture, |offset| key_of(offset).0);
            fixture.advance_clock(COMMIT_INTERVAL);
            fixture.store_commit_if_in_flight();
            was_blocked |= fixture.is_blocked_by_map();
        }
        assert_eq!(
            fixture.core.counters().maps_stripped,
            0,
            "{format:?} under a cap of {cap}"
        );
        // Under so small a metadata limit, the horizon blocks new records before a compact map reaches the threshold.
        let is_at_horizon = (format, cap) == (MapFormat::Compact, 64)
            && fixture.core.status().partitions[0].lanes_behind_map > 0;
        assert!(
            was_blocked || is_at_horizon,
            "{format:?} under a cap of {cap}"
        );
    }
}

#[test]
fn log_gaps_do_not_unblock_higher_offsets() {
    // A transaction marker follows each record, so the highest gap is above all running records.
    let mut config = pool(64);
    config.limits = limits_with_threshold(8);
    let mut fixture = fixture_with_format(MapFormat::Java, config);
    fixture.commit_first_record();
    let every_other: Vec<(i64, String)> =
        (0..80).map(|n| (2 * n + 2, format!("key-{n}"))).collect();
    let records = borrowed(&every_other);
    fixture.arrive(&records[..40]);
    for n in (2..40).step_by(2) {
        fixture.done(&[records[n].0]);
    }
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.is_blocked_by_map());
    fixture.arrive(&records[40..]);
    let above = records[40].0;
    assert!(fixture.running().iter().all(|offset| *offset < above));
}

/// One record in `apart` has its own slow key, and the others are fast. Then half of the slow ones finish, in random
/// order. Regular holes compress to nothing, but back-pressure must not assume that they stay regular.
#[test]
fn regular_holes_never_overflow_the_cap() {
    for (format, apart) in in_both_formats(&[2, 20, 64, 101, 1_000]) {
        let mut fixture = fixture_with_format(format, pinned(4));
        fixture.attempt_duration = std::time::Duration::from_nanos(50);
        let is_slow = |offset: i64| offset % apart == 0;
        let mut offset = 0;
        let mut before = -1;
        // Run until nothing more starts, or up to an offset limit that bounds the test's time.
        while offset < 2_000_000 && before != fixture.core.counters().completed as i64 {
            before = fixture.core.counters().completed as i64;
            let records: Vec<(i64, String)> = (offset..offset + 20_000)
                .map(|at| {
                    (
                        at,
                        if is_slow(at) {
                            at.to_string()
                        } else {
                            (at % 97).to_string() + "fast"
                        },
                    )
                })
                .collect();
            offset += 20_000;
            fixture.arrive(&borrowed(&records));
            loop {
                let fast: Vec<i64> = fixture
                    .running()
                    .into_iter()
                    .filter(|at| !is_slow(*at))
                    .collect();
                if fast.is_empty() {
                    break;
                }
                let mut by_worker: std::collections::BTreeMap<_, Vec<i64>> = Default::default();
                for at in fast {
                    by_worker.entry(fixture.worker_of(at)).or_default().push(at);
                }
                for offsets in by_worker.into_values() {
                    fixture.done(&offsets);
                }
            }
            fixture.advance_clock(COMMIT_INTERVAL);
            fixture.store_commit_if_in_flight();
        }
        let mut slow: Vec<i64> = fixture
            .running()
            .into_iter()
            .filter(|at| is_slow(*at))
            .collect();
        slow.sort_by_key(|at| pseudo_random(*at));
        slow.truncate(slow.len() / 2);
        for (number, at) in slow.into_iter().enumerate() {
            fixture.done(&[at]);
            if number % 256 == 0 {
                fixture.advance_clock(COMMIT_INTERVAL);
                fixture.store_commit_if_in_flight();
            }
        }
        fixture.advance_clock(COMMIT_INTERVAL);
        fixture.store_commit_if_in_flight();
        assert_eq!(
            fixture.core.counters().maps_stripped,
            0,
            "{format:?}, holes {apart} apart"
        );
    }
}
