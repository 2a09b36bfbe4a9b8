//! Back-pressure: the buffer limits per partition and in total.

use std::time::Duration;

use crate::support::{COMMIT_INTERVAL, Fixture, map, pool};
use keyway_core::PartitionSlot;

pub(crate) fn keys(count: usize) -> Vec<String> {
    (0..count).map(|key| format!("key-{key}")).collect()
}

pub(crate) fn records(keys: &[String], first: i64) -> Vec<(i64, &str)> {
    (first..)
        .zip(keys)
        .map(|(offset, key)| (offset, key.as_str()))
        .collect()
}

/// If `on_records` did not pause the partition, it would keep being fetched at its limit.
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
    for step in 1..=100 {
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
        fixture.store_commit_if_in_flight();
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

#[test]
fn busy_workers_do_not_stop_polling() {
    for (concurrency, keys, done_per_step) in [(2, 300, 1), (2, 300, 30), (100, 2, 30)] {
        let waited = time_until_reserve_opens(concurrency, keys, done_per_step);
        assert_eq!(
            waited,
            Duration::from_secs(1),
            "{concurrency} workers, {keys} keys"
        );
    }
}

/// A drain discards fetches, and nobody waits long for buffers that turn over in a second.
#[test]
fn quick_turnover_pauses_nothing() {
    assert_eq!(time_until_reserve_opens(2, 300, 70), Duration::MAX);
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
            if by_bytes {
                config.buffers.total_bytes = 20_000;
            } else {
                config.buffers.total_records = 2_000;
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
                fixture.store_commit_if_in_flight();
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

/// If the review did not check the paused partitions, they would wait for their own completions, which never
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

#[test]
fn queued_records_linger_from_second_visit() {
    let mut fixture = Fixture::new(pool(1));
    let lingering = |fixture: &mut Fixture| {
        let mut count = 0;
        fixture.core.for_each_long_lived(|_| count += 1);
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
