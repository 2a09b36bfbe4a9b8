//! Back-pressure: the buffer limits per partition and in total, and the hole map's size limit.

use std::time::Duration;

use crate::support::{COMMIT_INTERVAL, Fixture, RETRY_DELAY, map, pinned, pool};
use keyway_core::{CommitAnswer, PartitionSlot, Verdict};
use keyway_offsets::{Limits, ThresholdRatio};
use keyway_rider::MapFormat;

fn keys(count: usize) -> Vec<String> {
    (0..count).map(|key| format!("key-{key}")).collect()
}

fn records(keys: &[String], first: i64) -> Vec<(i64, &str)> {
    (first..)
        .zip(keys)
        .map(|(offset, key)| (offset, key.as_str()))
        .collect()
}

/// If `pause_if_full` did not pause the partition, it would keep being fetched at its limit.
#[test]
fn full_partition_resumes_at_a_quarter() {
    let mut config = pool(100);
    config.buffers.partition_records = 10;
    let mut fixture = Fixture::new(config);
    fixture.arrive(&records(&keys(9), 0));
    assert!(fixture.paused.is_empty());
    fixture.arrive(&[(9, "x")]);
    assert_eq!(fixture.paused, [PartitionSlot(0)]);
    for offset in 0..7 {
        fixture.done(&[offset]);
    }
    assert!(
        fixture.resumed.is_empty(),
        "three records are still buffered"
    );
    fixture.done(&[7]);
    assert_eq!(fixture.resumed, [PartitionSlot(0)]);
}

#[test]
fn byte_limit_pauses_partition() {
    let mut config = pool(100);
    config.buffers.partition_bytes = 30;
    let mut fixture = Fixture::new(config);
    fixture.arrive(&records(&keys(3), 0));
    assert_eq!(fixture.paused, [PartitionSlot(0)]);
}

/// Without the limit in `admitted`, all 30 records would be buffered.
#[test]
fn records_over_the_limit_are_not_accepted() {
    let mut config = pool(100);
    config.buffers.partition_records = 10;
    let mut fixture = Fixture::new(config);
    fixture.arrive(&records(&keys(30), 0));
    assert_eq!(fixture.not_accepted, [(0, 10)]);
    assert_eq!(fixture.paused, [PartitionSlot(0)]);
    assert_eq!(fixture.core.load(), (10, 10));
    for offset in 0..8 {
        fixture.done(&[offset]);
    }
    assert_eq!(fixture.resumed, [PartitionSlot(0)]);
    // Offset 10 was not accepted, so it is not treated as a gap: nothing above 9 counts as complete.
    assert_eq!(fixture.core.base(PartitionSlot(0)).get(), 8);
    fixture.arrive(&records(&keys(8), 10));
    assert_eq!(fixture.not_accepted, [(0, 10)]);
    let all: Vec<i64> = (8..18).collect();
    assert_eq!(fixture.running(), all);
}

#[test]
fn byte_limit_overshoots_by_one_record() {
    let mut config = pool(100);
    config.buffers.partition_bytes = 25;
    let mut fixture = Fixture::new(config);
    fixture.arrive(&records(&keys(30), 0));
    assert_eq!(
        fixture.not_accepted,
        [(0, 3)],
        "records have ten bytes each"
    );
}

#[test]
fn restored_completions_use_no_capacity() {
    let mut config = pool(100);
    config.buffers.partition_records = 2;
    let mut fixture = Fixture::with_gate(config, keyway_core::OpenGate, 1);
    fixture.assign(0, Some(0), Some(map(0, 9, &[0, 9])));
    fixture.arrive(&records(&keys(11), 0));
    assert_eq!(fixture.running(), [0, 9]);
    assert_eq!(fixture.not_accepted, [(0, 10)]);
}

/// A pause discards prefetched records. If fetching stopped only at the end of the shared part, each partition would be
/// paused.
#[test]
fn even_load_fills_buffers_without_pauses() {
    for partitions in [2, 3, 4, 12, 100] {
        let mut config = pool(100);
        config.buffers.total_records = 1_000;
        let mut fixture = Fixture::with_partitions(config, partitions);
        let mut offset = 0;
        while !fixture.core.is_full() {
            for slot in 0..partitions {
                fixture.arrive_at(slot, &records(&keys(2), offset));
            }
            offset += 2;
        }
        assert_eq!(fixture.paused, [], "with {partitions} partitions");
        assert!(
            fixture.core.load().0 >= 600,
            "the buffers must be three fifths full, but the load is {:?}",
            fixture.core.load()
        );
    }
}

/// One compressed fetch may bring two fifths of the buffers for one partition. Pausing that would discard the next fetch.
#[test]
fn large_fetches_pause_no_partition_below_the_threshold() {
    for earlier in [100, 150, 190] {
        let mut config = pool(100);
        config.buffers.total_records = 1_000;
        config.buffers.partition_records = 500;
        let mut fixture = Fixture::with_partitions(config, 8);
        fixture.arrive_at(0, &records(&keys(earlier), 0));
        fixture.arrive_at(1, &records(&keys(600 - earlier - 1), 0));
        assert_eq!(fixture.paused, [], "{earlier}");
    }
}

/// Fills the buffers from two of eight partitions, and replaces each completed record at once, as the engine's polls do. Returns
/// the time until the reserve opens.
fn time_until_reserve_opens(concurrency: u32, keys_each: usize, done_per_step: usize) -> Duration {
    const STEP: Duration = Duration::from_millis(100);
    let mut config = pool(concurrency);
    config.buffers.total_records = 1_000;
    let mut fixture = Fixture::with_partitions(config, 8);
    let (keys, mut next) = (keys(keys_each), [0; 2]);
    let mut fetch_one = |fixture: &mut Fixture, slot: u32| {
        let offset = &mut next[slot as usize];
        fixture.arrive_at(slot, &[(*offset, &keys[*offset as usize % keys_each])]);
        *offset += 1;
    };
    (0..600).for_each(|record| fetch_one(&mut fixture, record % 2));
    for step in 1..=2_000 {
        assert!(fixture.core.is_full() && fixture.paused.is_empty());
        for _ in 0..done_per_step {
            let slot = u32::from(fixture.running_of(0).is_empty());
            fixture.done_at(slot, &fixture.running_of(slot)[..1]);
            fetch_one(&mut fixture, slot);
        }
        fixture.advance_clock(STEP);
        if !fixture.core.is_full() {
            return STEP * step;
        }
        if fixture.core.commit_in_flight().is_some() {
            fixture.respond(CommitAnswer::Stored);
        }
    }
    Duration::MAX
}

/// A few slow keys keep the buffers full while most workers are idle. If each completion restarted the wait, the other
/// partitions would not be fetched until these had no backlog left.
#[test]
fn slow_keys_do_not_starve_other_partitions() {
    for (keys, done_per_step) in [(1, 1), (2, 3), (8, 10)] {
        let waited = time_until_reserve_opens(100, keys, done_per_step);
        assert_eq!(waited, Duration::from_secs(1), "{keys} keys");
    }
}

/// Opening the reserve discards fetches. Behind busy workers or fast keys that gains only fairness, so it is rare.
#[test]
fn flowing_backlog_admits_others_after_three_minutes() {
    for (concurrency, keys, done_per_step) in [(2, 300, 1), (2, 300, 30), (100, 2, 30)] {
        let waited = time_until_reserve_opens(concurrency, keys, done_per_step);
        assert!(
            (180..=181).contains(&waited.as_secs()),
            "{concurrency} workers, {keys} keys, {done_per_step} per step: {waited:?}"
        );
    }
}

#[test]
fn dominant_partition_is_paused_alone() {
    let mut config = pool(100);
    config.buffers.total_records = 40;
    config.buffers.partition_records = 20;
    let mut fixture = Fixture::with_partitions(config, 8);
    fixture.arrive_at(0, &records(&keys(30), 0));
    assert_eq!(fixture.not_accepted, [(0, 20)], "half of the buffers");
    assert_eq!(fixture.paused, [PartitionSlot(0)]);
    assert!(!fixture.core.is_full());
    fixture.arrive_at(1, &records(&keys(6), 0));
    assert_eq!(fixture.paused, [PartitionSlot(0)]);
    fixture.arrive_at(1, &records(&keys(6), 6));
    assert_eq!(
        fixture.not_accepted,
        [(0, 20), (1, 9)],
        "the limit is three times the free part of the shared capacity of 32 records"
    );
}

#[test]
fn buffers_stay_full_until_a_completion() {
    let mut config = pool(100);
    config.buffers.total_records = 5;
    let mut fixture = Fixture::with_partitions(config, 3);
    for slot in 0..3 {
        assert!(!fixture.core.is_full());
        fixture.arrive_at(slot, &[(0, "a")]);
    }
    assert!(fixture.core.is_full());
    fixture.done(&[0]);
    assert!(!fixture.core.is_full());
}

/// Limits the buffers by records, then by bytes. Every partition has a backlog. Handlers of the stuck partitions never
/// finish; the others finish every record.
///
/// If the buffer reserve never opened, the stuck partitions would starve the others.
#[test]
fn stuck_partitions_never_starve_others() {
    for (stuck, partitions) in [(1, 2), (2, 4), (3, 4), (10, 12), (99, 100)] {
        for by_bytes in [false, true] {
            let mut config = pool(100_000);
            // Records have ten bytes each.
            match by_bytes {
                true => config.buffers.total_bytes = 20_000,
                false => config.buffers.total_records = 2_000,
            }
            let mut fixture = Fixture::with_partitions(config, partitions);
            let mut next = vec![0; partitions as usize];
            let mut done = vec![0; partitions as usize];
            for _ in 0..100 {
                for slot in 0..partitions {
                    let is_paused = fixture.is_paused(slot);
                    if is_paused || fixture.core.is_full() {
                        continue;
                    }
                    let first = next[slot as usize];
                    fixture.not_accepted.clear();
                    fixture.arrive_at(slot, &records(&keys(50), first));
                    let rest = fixture.not_accepted.first();
                    next[slot as usize] = rest.map_or(first + 50, |(_, offset)| *offset);
                }
                for slot in stuck..partitions {
                    let running = fixture.running_of(slot);
                    done[slot as usize] += running.len();
                    for offset in running {
                        fixture.done_at(slot, &[offset]);
                    }
                }
                fixture.advance_clock(COMMIT_INTERVAL);
                if fixture.core.commit_in_flight().is_some() {
                    fixture.respond(CommitAnswer::Stored);
                }
            }
            let case = format!("{stuck} of {partitions} stuck, by bytes: {by_bytes}");
            for slot in stuck..partitions {
                assert!(done[slot as usize] > 300, "{case}: {done:?}");
            }
            let (held, _) = fixture.core.load();
            assert!(held <= 2_000 + partitions as usize, "{case}: {held}");
        }
    }
}

/// If `review_buffers` did not check the paused partitions, they would wait for their own completions, which never
/// come.
#[test]
fn partition_resumes_when_others_drain() {
    let mut config = pool(100);
    config.buffers.total_records = 40;
    let mut fixture = Fixture::with_partitions(config, 3);
    fixture.arrive_at(0, &records(&keys(30), 0));
    fixture.arrive_at(1, &records(&keys(5), 0));
    fixture.arrive_at(1, &records(&keys(30), 5));
    fixture.arrive_at(2, &records(&keys(3), 0));
    fixture.arrive_at(2, &records(&keys(30), 3));
    assert_eq!(fixture.paused, [0, 1, 2].map(PartitionSlot));
    for offset in fixture.running_of(0) {
        fixture.done_at(0, &[offset]);
    }
    assert_eq!(fixture.resumed, [PartitionSlot(0)]);
    fixture.advance_clock(std::time::Duration::from_secs(1));
    assert_eq!(fixture.resumed, [0, 1, 2].map(PartitionSlot));
}

fn limits_with_threshold(threshold: usize) -> Limits {
    let mut limits = Limits::new(4096, ThresholdRatio::default());
    limits.threshold_chars = threshold;
    limits
}

/// Returns a fixture in which every second of the first `count` records is done, so that the map has many holes.
fn fixture_with_holes(config: keyway_core::CoreConfig, count: i64) -> Fixture {
    let mut fixture = Fixture::new(config);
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
    let mut fixture = Fixture::with_gate(config, keyway_core::OpenGate, 1);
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
    let mut fixture = Fixture::with_gate(config, keyway_core::OpenGate, 1);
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
        fixture.report(0, &offsets, false, |offset| match stuck(offset as i64) {
            true => Verdict::Failed {
                payload: offset,
                after: Some(std::time::Duration::from_secs(3_600)),
            },
            false => Verdict::Done,
        });
    }
}

/// Returns whether the record has the stuck key, and its key. The keys are pseudo-random, so no encoding of the map is
/// short.
fn key_of(offset: i64) -> (bool, String) {
    match pseudo_random(offset) % 8 < 3 {
        true => (true, "stuck".to_owned()),
        false => (false, (offset % 100).to_string()),
    }
}

/// Returns each of `cases` with each format of the map.
fn in_both_formats<T: Copy>(cases: &[T]) -> impl Iterator<Item = (MapFormat, T)> {
    let formats = [MapFormat::Java, MapFormat::Compact].into_iter();
    formats.flat_map(move |format| cases.iter().map(move |case| (format, *case)))
}

/// Returns a fixture with one assigned partition, whose maps have this format.
fn fixture_with_format(format: MapFormat, config: keyway_core::CoreConfig) -> Fixture {
    let mut fixture = Fixture::with_gate(config, keyway_core::OpenGate, 1);
    fixture.core.set_map_format(format);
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
            let records: Vec<_> = records
                .iter()
                .map(|(at, key)| (*at, key.as_str()))
                .collect();
            fixture.arrive(&records);
            fail_stuck_key_only(&mut fixture, |offset| key_of(offset).0);
            fixture.advance_clock(COMMIT_INTERVAL);
            if fixture.core.commit_in_flight().is_some() {
                fixture.respond(CommitAnswer::Stored);
            }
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
    let mut fixture = Fixture::new(config);
    fixture.commit_first_record();
    let every_other: Vec<(i64, String)> =
        (0..80).map(|n| (2 * n + 2, format!("key-{n}"))).collect();
    let records: Vec<_> = every_other
        .iter()
        .map(|(at, key)| (*at, key.as_str()))
        .collect();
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
            let records: Vec<_> = records
                .iter()
                .map(|(at, key)| (*at, key.as_str()))
                .collect();
            fixture.arrive(&records);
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
            if fixture.core.commit_in_flight().is_some() {
                fixture.respond(CommitAnswer::Stored);
            }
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
                if fixture.core.commit_in_flight().is_some() {
                    fixture.respond(CommitAnswer::Stored);
                }
            }
        }
        fixture.advance_clock(COMMIT_INTERVAL);
        if fixture.core.commit_in_flight().is_some() {
            fixture.respond(CommitAnswer::Stored);
        }
        assert_eq!(
            fixture.core.counters().maps_stripped,
            0,
            "{format:?}, holes {apart} apart"
        );
    }
}

#[test]
fn queued_records_linger_from_second_visit() {
    let mut fixture = Fixture::new(pool(1));
    let lingering = |fixture: &mut Fixture| {
        let mut count = 0;
        fixture.core.visit_lingering(|_| count += 1);
        count
    };
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c")]);
    assert_eq!(lingering(&mut fixture), 0);
    fixture.arrive(&[(3, "b")]);
    assert_eq!(
        lingering(&mut fixture),
        2,
        "record 0 is running, and record 3 is new"
    );
    assert_eq!(lingering(&mut fixture), 3);
}
