//! A partition's backlog runs oldest first, and still flows past lanes that are blocked.

use std::collections::VecDeque;
use std::time::Duration;

use keyway_core::{Config, PartitionSlot, RetryPolicy, Timestamp};

use crate::support::{Fixture, pinned, pool, pool_with_ready_queue};

const RECORDS: i64 = 20_000;

/// Returns one of 3,000 keys, scattered like random ones.
fn scattered_key(offset: i64) -> i64 {
    let mixed = (offset as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ (mixed >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 33) as i64 % 3_000
}

/// Ends up to `max_attempts` attempts in dispatch order. `fails` chooses the records that fail, and `after_each` sees
/// each state.
fn run(
    fixture: &mut Fixture,
    max_attempts: usize,
    fails: impl Fn(i64) -> bool,
    mut after_each: impl FnMut(&Fixture),
) {
    let mut queued = VecDeque::new();
    for _ in 0..max_attempts {
        queued.extend(
            fixture
                .dispatched
                .drain(..)
                .flat_map(|dispatch| dispatch.offsets),
        );
        match queued.pop_front() {
            Some(offset) if fails(offset) => fixture.fail(&[offset]),
            Some(offset) => fixture.done(&[offset]),
            None => return,
        }
        after_each(fixture);
    }
}

/// If all records joined their lanes on arrival, records at the end of the buffer would run first.
#[test]
fn healthy_backlog_keeps_holes_near_the_base() {
    for config in [pinned(16), pool_with_ready_queue(16)] {
        let mut fixture = Fixture::new(config);
        fixture.arrive_range(0, 0..RECORDS, scattered_key);
        let mut widest = 0;
        run(
            &mut fixture,
            usize::MAX,
            |_| false,
            |fixture| {
                let newest = fixture.at_workers.keys().next_back();
                let base = fixture.core.base(PartitionSlot(0)).get();
                widest = widest.max(newest.map_or(0, |(_, offset)| offset - base));
            },
        );
        assert_eq!(fixture.core.base(PartitionSlot(0)).get(), RECORDS);
        assert!(
            widest < RECORDS / 4,
            "records ran {widest} offsets above the base"
        );
    }
}

#[test]
fn backlog_flows_past_a_failing_key() {
    let mut fixture = Fixture::new(pool(4));
    fixture.arrive_range(0, 0..2_000, |offset| offset % 100);
    run(&mut fixture, usize::MAX, |offset| offset % 100 == 0, |_| {});
    assert_eq!(fixture.core.counters().completed, 2_000 - 20);
}

/// Without backoff, the failing lanes are always ready.
#[test]
fn retries_do_not_starve_the_backlog() {
    let mut config: Config<u64> = pool(4);
    config.routes[0].retry = RetryPolicy::fixed(Duration::ZERO);
    let mut fixture = Fixture::new(config);
    fixture.arrive_range(0, 0..2_000, |offset| offset);
    run(&mut fixture, 2_500, |offset| offset < 50, |_| {});
    assert_eq!(fixture.core.counters().completed, 2_000 - 50);
}

/// Nothing is dispatched while the lease is expired, so nothing else would remove the partition from its route's queue.
#[test]
fn lost_backlog_does_not_delay_a_drain() {
    let mut config = pool(4);
    config.lease = Some(Duration::from_secs(1));
    let mut fixture = Fixture::new(config);
    fixture.arrive_range(0, 0..2_000, |offset| offset);
    fixture.core.revoked(PartitionSlot(0));
    assert!(
        fixture.core.is_empty()
            && fixture
                .core
                .is_drained(Timestamp::NEVER.before(Duration::from_secs(1)))
    );
}
