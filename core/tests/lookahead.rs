//! The lookahead of a pool with a ready queue. The simulator tests its recall.

use std::time::Duration;

use keyway_core::{RateLimitDecision, RateLimitPolicy, RouteId, TaskRef, Timestamp};

use crate::support::{Fixture, pool, pool_with_ready_queue};

const CONCURRENCY: u32 = 4;

/// The first offset after the warm-up.
const FIRST: i64 = 1_000;

/// Returns a member with two partitions that knows how long its calls take.
fn warm_pool(call: Duration) -> Fixture {
    let mut fixture = Fixture::with_partitions(pool_with_ready_queue(CONCURRENCY), 2);
    fixture.attempt_duration = call;
    fixture.warm_up(0, FIRST);
    fixture
}

fn dispatched_of_backlog(fixture: &mut Fixture) -> usize {
    fixture.arrive_range(0, FIRST..FIRST + 20_000, |offset| offset);
    fixture.running().len()
}

#[test]
fn lookahead_lasts_five_milliseconds() {
    for (micros, ahead) in [(1_000, 20), (7_000, 2), (100_000, 0)] {
        let mut fixture = warm_pool(Duration::from_micros(micros));
        assert_eq!(
            dispatched_of_backlog(&mut fixture),
            4 + ahead,
            "{micros} µs"
        );
    }
}

#[test]
fn lookahead_is_bounded() {
    let mut fixture = warm_pool(Duration::ZERO);
    fixture.core.set_concurrency(RouteId(0), 1_000, fixture.now);
    // The map lets the lookahead's records complete in any order.
    assert_eq!(dispatched_of_backlog(&mut fixture), 1_000 + 16_384);
}

#[test]
fn no_lookahead_before_the_first_result() {
    let mut fixture = Fixture::new(pool_with_ready_queue(CONCURRENCY));
    assert_eq!(dispatched_of_backlog(&mut fixture), 4);
}

#[test]
fn no_lookahead_without_a_ready_queue() {
    let mut fixture = Fixture::new(pool(CONCURRENCY));
    fixture.warm_up(0, FIRST);
    assert_eq!(dispatched_of_backlog(&mut fixture), 4);
}

#[test]
fn no_lookahead_under_a_rate_limit() {
    #[derive(Debug)]
    struct Generous;
    impl RateLimitPolicy<u64> for Generous {
        fn turn(&mut self, _: &TaskRef, _: &u64, _: u8, _: Timestamp) -> RateLimitDecision {
            RateLimitDecision::Start
        }
    }
    let mut fixture = warm_pool(Duration::from_millis(1));
    fixture.core.set_rate_limiter(Some(Box::new(Generous)));
    assert_eq!(dispatched_of_backlog(&mut fixture), 4);
}

#[test]
fn quiet_partition_does_not_wait_for_a_refill() {
    let mut fixture = warm_pool(Duration::from_millis(1));
    dispatched_of_backlog(&mut fixture);
    fixture.arrive_range(1, 0..100, |offset| offset);
    assert_eq!(fixture.running_of(1), [0, 1], "half of the workers");
}

#[test]
fn run_lasts_ten_milliseconds() {
    let mut fixture = warm_pool(Duration::from_millis(1));
    fixture.arrive_range(0, FIRST..FIRST + 100, |_| 0);
    assert_eq!(fixture.running(), Vec::from_iter(FIRST..FIRST + 10));
}
