//! Partitions paused by the user.

use crate::support::{COMMIT_INTERVAL, Fixture, at, batches, pinned, pool};
use keyway_core::{BatchConfig, Config, PartitionSlot, Shape};

const SLOT: PartitionSlot = PartitionSlot(0);

fn execution_models() -> [Config<u64>; 3] {
    let batch = batches(Shape::Pool { concurrency: 4 }, BatchConfig::default());
    [pool(4), pinned(2), batch]
}

fn pause(fixture: &mut Fixture) {
    fixture.with(|core, _| core.pause_by_user(SLOT));
}

fn resume(fixture: &mut Fixture) {
    fixture.with(|core, now| core.resume_by_user(SLOT, now));
}

#[test]
fn pause_finishes_only_running_records() {
    for config in execution_models() {
        let mut fixture = Fixture::with_partitions(config, 2);
        fixture.arrive(&[(0, "a")]);
        pause(&mut fixture);
        assert_eq!(fixture.paused, [SLOT]);
        fixture.arrive(&[(1, "a"), (2, "b")]);
        fixture.arrive_at(1, &[(0, "c")]);
        assert_eq!(fixture.running(), [0]);
        assert_eq!(fixture.running_of(1), [0], "the other partition continues");
        fixture.done(&[0]);
        assert_eq!(fixture.running(), [0_i64; 0]);
        fixture.store_commit_if_in_flight();
        fixture.advance_clock(COMMIT_INTERVAL);
        assert_eq!(fixture.planned_map().base(), at(1));
        assert!(fixture.core.status().partitions[0].paused_by_user);
        resume(&mut fixture);
        assert_eq!(fixture.resumed, [SLOT]);
        assert_eq!(fixture.running(), [1, 2]);
        fixture.done(&[1]);
        fixture.done(&[2]);
        fixture.done_at(1, &[0]);
        assert!(fixture.core.is_empty());
    }
}

#[test]
fn pause_stops_pipelining() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.warm_up(0, 64);
    fixture.arrive(&[(64, "a"), (65, "a")]);
    assert_eq!(fixture.running(), [64, 65]);
    pause(&mut fixture);
    fixture.arrive(&[(66, "a")]);
    fixture.done(&[64, 65]);
    assert_eq!(fixture.running(), [0_i64; 0]);
    resume(&mut fixture);
    assert_eq!(fixture.running(), [66]);
}

#[test]
fn user_and_buffer_pauses_are_independent() {
    let mut config = pool(100);
    config.buffers.partition_records = 4;
    let mut fixture = Fixture::new(config);
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c"), (3, "d")]);
    assert_eq!(
        fixture.paused,
        [SLOT],
        "the partition is paused by back-pressure"
    );
    pause(&mut fixture);
    for offset in 0..4 {
        fixture.done(&[offset]);
    }
    assert!(fixture.resumed.is_empty(), "the user's pause still applies");
    resume(&mut fixture);
    assert_eq!(fixture.resumed, [SLOT]);

    fixture.arrive(&[(4, "a"), (5, "b"), (6, "c"), (7, "d")]);
    pause(&mut fixture);
    resume(&mut fixture);
    assert_eq!(fixture.resumed, [SLOT], "back-pressure still applies");
    for offset in 4..8 {
        fixture.done(&[offset]);
    }
    assert_eq!(fixture.resumed, [SLOT, SLOT]);
    assert_eq!(fixture.paused, [SLOT, SLOT]);
}

#[test]
fn new_assignment_is_not_paused() {
    let mut fixture = Fixture::new(pool(4));
    pause(&mut fixture);
    fixture.core.revoked(SLOT);
    fixture.assign(0, Some(0), None);
    fixture.arrive(&[(0, "a")]);
    assert_eq!(fixture.running(), [0]);
    // Resuming a partition that is not paused does nothing.
    resume(&mut fixture);
    assert!(fixture.resumed.is_empty());
}
