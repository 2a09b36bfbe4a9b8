//! Priority scheduling: hot lanes and live partitions pass the ready queue of a slow handler.

use std::time::Duration;

use keyway_core::{BatchConfig, Config, RouteId, Shape};

use crate::support::{Fixture, batches, pinned, pool, pool_with_ready_queue};

const CALL: Duration = Duration::from_millis(50);
const HOT: i64 = -1;

fn slow(config: Config<u64>, partitions: u32) -> Fixture {
    let mut fixture = Fixture::with_partitions(config, partitions);
    fixture.attempt_duration = CALL;
    fixture
}

/// Delivers a backlog to a partition, in which one key's records are evenly spread among `cold` unique keys.
fn backlog(fixture: &mut Fixture, slot: u32, hot: i64, cold: i64) {
    let all = hot + cold;
    fixture.arrive_range(slot, 0..all, |offset| {
        if offset * hot % all < hot {
            HOT
        } else {
            offset
        }
    });
}

/// Each of these runs 16 records at once.
fn shapes() -> [Config<u64>; 3] {
    let batch = BatchConfig {
        max_records: 4,
        ..BatchConfig::default()
    };
    [
        pool(16),
        pinned(16),
        batches(Shape::Pool { concurrency: 4 }, batch),
    ]
}

/// Asserts that partitions with these hot and cold records drain at 0.9 of what any schedule can reach.
#[track_caller]
fn assert_drains_at_limit(partitions: &[(i64, i64)]) {
    let all: i64 = partitions.iter().map(|(hot, cold)| hot + cold).sum();
    let limit = partitions
        .iter()
        .map(|(hot, _)| *hot)
        .fold(all / 16, i64::max);
    for (shape, config) in shapes().into_iter().enumerate() {
        let mut fixture = slow(config, partitions.len() as u32);
        for (slot, (hot, cold)) in (0..).zip(partitions) {
            backlog(&mut fixture, slot, *hot, *cold);
        }
        let mut rounds = 0;
        while !fixture.finish_calls().is_empty() {
            rounds += 1;
        }
        assert!(fixture.core.is_empty());
        assert!(
            9 * rounds <= 10 * limit,
            "shape {shape}, {} partitions: {rounds} rounds, not {limit}",
            partitions.len()
        );
    }
}

#[test]
fn hot_backlog_drains_at_the_limit() {
    for count in [1, 12, 48, 200] {
        let mut partitions = vec![(0, 9_400 / count); count as usize];
        partitions[0].0 = 600;
        assert_drains_at_limit(&partitions);
    }
}

#[test]
fn zipf_backlog_drains_at_the_limit() {
    assert_drains_at_limit(&Vec::from_iter((1..=48).map(|rank| (600 / rank, 150))));
}

#[test]
fn hot_key_need_not_be_in_largest_partition() {
    let mut partitions = [(0, 100); 48];
    (partitions[0], partitions[1]) = ((0, 4_700), (600, 100));
    assert_drains_at_limit(&partitions);
}

/// Twenty keys on 16 workers: the last four must start before the first are done.
#[test]
fn hot_keys_are_found_in_the_backlog() {
    let mut fixture = slow(pool(16), 1);
    fixture.arrive_range(0, 0..10_000, |offset| offset / 500);
    for _ in 0..10_000 / 16 * 10 / 9 {
        fixture.finish_calls();
    }
    assert!(fixture.core.is_empty());
}

/// Each needs four fifths of an equal share. Together that is more than the half of the workers that hot lanes leave.
#[test]
fn live_partitions_keep_their_share() {
    for config in shapes() {
        let mut fixture = slow(config, 13);
        for slot in 10..13 {
            fixture.arrive_range(slot, 0..3_000, |offset| {
                if offset % 4 == 0 { offset } else { offset % 4 }
            });
        }
        let mut done = 0;
        for round in 0..300 {
            for slot in 0..10 {
                fixture.arrive_range(slot, round..round + 1, |offset| offset);
            }
            done += fixture
                .finish_calls()
                .iter()
                .filter(|(slot, _)| *slot < 10)
                .count() as i64;
            assert!(
                done >= 10 * (round - 10),
                "{done} are done in round {round}"
            );
        }
    }
}

/// A round of the queue takes 50 calls of each worker.
#[test]
fn live_record_passes_many_backlogs() {
    let mut fixture = slow(pool(4), 201);
    (1..=200).for_each(|slot| backlog(&mut fixture, slot, 0, 20));
    fixture.finish_calls();
    fixture.finish_calls();
    fixture.arrive(&[(0, "live")]);
    fixture.finish_calls();
    assert_eq!(fixture.running(), [0]);
}

#[test]
fn partition_above_its_share_takes_turns() {
    let mut fixture = slow(pool(16), 2);
    backlog(&mut fixture, 1, 0, 5_000);
    let mut done = 0;
    for round in 0..200 {
        fixture.arrive_range(0, 14 * round..14 * (round + 1), |offset| offset);
        done += fixture
            .finish_calls()
            .iter()
            .filter(|(slot, _)| *slot == 0)
            .count();
    }
    assert!((1_500..1_700).contains(&done), "{done} of 3,200");
}

#[test]
fn hot_lanes_take_half_of_the_workers() {
    let mut fixture = slow(pool(16), 21);
    fixture.arrive_range(0, 0..16_000, |offset| offset % 16);
    (1..=20).for_each(|slot| backlog(&mut fixture, slot, 0, 100));
    for round in 0..100 {
        fixture.finish_calls();
        let hot = fixture.running().len();
        assert!(
            round < 30 || (8..=9).contains(&hot),
            "{hot} in round {round}"
        );
    }
}

/// The other worker's call hangs, so the hot lane's half of the workers is all that is left.
#[test]
pub(crate) fn hot_lane_starves_nobody() {
    let mut fixture = slow(pool(2), 3);
    fixture.arrive_at(2, &[(0, "hangs")]);
    backlog(&mut fixture, 0, 1_000, 0);
    for _ in 0..20 {
        fixture.done(&fixture.running());
    }
    backlog(&mut fixture, 1, 0, 100);
    for _ in 0..20 {
        fixture.done(&fixture.running());
    }
    assert_eq!(fixture.running_of(1), [0]);
}

#[test]
fn only_critical_lanes_suspend_lookahead() {
    for (millis, hot, has_lookahead) in [(5, 2_000, false), (5, 400, true), (1, 2_000, true)] {
        let mut fixture = slow(pool_with_ready_queue(16), 1);
        fixture.attempt_duration = Duration::from_millis(millis);
        backlog(&mut fixture, 0, hot, 10_000);
        for _ in 0..30 {
            fixture.finish_calls();
        }
        assert_eq!(
            fixture.core.lookahead(RouteId(0)) > 8,
            has_lookahead,
            "{millis} ms, {hot} hot"
        );
    }
}
