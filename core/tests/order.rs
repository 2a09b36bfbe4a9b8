//! A lane's records run one after another, and a failing one blocks its own lane and nothing else.

use std::time::Duration;

use crate::support::{FAST_ATTEMPT, Fixture, RETRY_DELAY, pinned, pool};
use keyway_core::{Ordering, RouteId, SLOW_ATTEMPT, Verdict};

#[test]
fn pinned_lane_pipelines_its_records() {
    let mut fixture = Fixture::new(pinned(2));
    fixture.warm_up(0, 200);
    fixture.arrive(&[(200, "a")]);
    fixture.arrive(&[(201, "a"), (202, "a")]);
    assert_eq!(fixture.running(), [200, 201, 202]);
    assert_eq!(fixture.worker_of(200), fixture.worker_of(202));
}

#[test]
fn failure_blocks_only_its_lane() {
    let mut fixture = Fixture::new(pinned(2));
    fixture.warm_up(0, 200);
    fixture.arrive(&[(200, "a"), (201, "a"), (202, "b")]);
    fixture.fail(&[200]);
    fixture.arrive(&[(203, "a"), (204, "c")]);
    assert_eq!(
        fixture.running(),
        [201, 202, 204],
        "record 203 waits although record 201 is still at the worker"
    );
    assert!(
        fixture.reopened.is_empty(),
        "record 201 has not been returned yet"
    );
    fixture.return_unstarted(&[201]);
    assert_eq!(fixture.reopened.len(), 1);
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [200, 201, 202, 203, 204]);
    let last = &fixture.dispatched[fixture.dispatched.len() - 1];
    assert_eq!(last.offsets, [200, 201, 203], "returned records go first");
}

#[test]
fn retry_delay_occupies_no_worker() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a"), (1, "a")]);
    fixture.fail(&[0]);
    assert!(fixture.running().is_empty() || fixture.running() == [1]);
    if fixture.running() == [1] {
        fixture.return_unstarted(&[1]);
    }
    fixture.arrive(&[(2, "b")]);
    assert_eq!(fixture.running(), [2], "the only worker is free for others");
    fixture.done(&[2]);
    fixture.advance_clock(RETRY_DELAY - Duration::from_nanos(1));
    assert!(fixture.running().is_empty());
    assert_eq!(
        fixture.core.next_deadline(),
        fixture.now.after(Duration::from_nanos(1))
    );
    fixture.advance_clock(Duration::from_nanos(1));
    assert!(fixture.running().contains(&0));
    assert_eq!(fixture.attempt(0), 2);
}

#[test]
fn handler_delay_overrides_policy() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    let own = RETRY_DELAY * 3;
    fixture.report(0, &[0], false, |payload| {
        Verdict::failed(payload, Some(own))
    });
    fixture.advance_clock(RETRY_DELAY * 2);
    assert!(fixture.running().is_empty());
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [0]);
}

#[test]
fn attempt_number_grows_with_failures() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    for attempt in 1..=5 {
        assert_eq!(fixture.attempt(0), attempt);
        fixture.fail(&[0]);
        fixture.advance_clock(RETRY_DELAY);
    }
}

#[test]
fn unstarted_return_uses_no_attempt() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.return_unstarted(&[0]);
    assert_eq!(fixture.attempt(0), 1);
}

#[test]
fn slow_handlers_get_queue_depth_one() {
    let mut fixture = Fixture::new(pinned(2));
    fixture.attempt_duration = SLOW_ATTEMPT * 2;
    fixture.warm_up(0, 10);
    fixture.arrive(&[(10, "a"), (11, "a"), (12, "b"), (13, "c")]);
    assert_eq!(fixture.running(), [10, 12], "each worker has one record");
    assert_eq!(fixture.core.status().routes[0].depth, 1);
    fixture.done(&[12]);
    assert_eq!(fixture.running(), [10, 13]);
}

#[test]
fn work_behind_stuck_record_moves_away() {
    let mut fixture = Fixture::new(pinned(2));
    fixture.attempt_duration = Duration::from_micros(1);
    fixture.warm_up(0, 300);
    fixture.arrive(&[(300, "a"), (301, "a"), (302, "b"), (303, "c")]);
    let stuck = fixture.worker_of(300);
    assert_eq!(
        fixture.worker_of(303),
        stuck,
        "fast handlers queue on one worker"
    );
    fixture.take_back(&[301, 302, 303]);
    assert_eq!(
        fixture.running(),
        [300, 302, 303],
        "record 301 waits for its lane"
    );
    assert_ne!(fixture.worker_of(302), stuck);
    fixture.arrive(&[(304, "d"), (305, "a")]);
    assert_ne!(
        fixture.worker_of(304),
        stuck,
        "nothing is queued behind the stuck record"
    );
    fixture.done(&[300]);
    assert!(fixture.running().contains(&301));
    assert_eq!(fixture.core.counters().taken_back, 3);
}

#[test]
fn returned_records_are_reordered() {
    let mut fixture = Fixture::new(pinned(2));
    fixture.warm_up(0, 200);
    fixture.arrive(&[(200, "a"), (201, "a"), (202, "a"), (203, "a")]);
    fixture.fail(&[200]);
    fixture.return_unstarted(&[203]);
    fixture.arrive(&[(204, "a")]);
    fixture.return_unstarted(&[202]);
    fixture.return_unstarted(&[201]);
    fixture.advance_clock(RETRY_DELAY);
    let last = &fixture.dispatched[fixture.dispatched.len() - 1];
    assert_eq!(last.offsets, [200, 201, 202, 203, 204]);
}

#[test]
fn partition_ordering_is_sequential() {
    let mut fixture = Fixture::new(pool(4));
    fixture.ordering = Ordering::Partition;
    fixture.attempt_duration = SLOW_ATTEMPT * 2;
    fixture.warm_up(0, 10);
    fixture.arrive(&[(10, "a"), (11, "b")]);
    assert_eq!(fixture.running(), [10]);
    fixture.done(&[10]);
    assert_eq!(fixture.running(), [11]);
}

#[test]
fn unordered_runs_equal_keys_concurrently() {
    let mut fixture = Fixture::new(pool(4));
    fixture.ordering = Ordering::Unordered;
    fixture.arrive(&[(0, "a"), (1, "a"), (2, "a")]);
    assert_eq!(fixture.running(), [0, 1, 2]);
}

#[test]
fn null_keys_are_unordered_empty_keys_not() {
    let mut fixture = Fixture::new(pool(8));
    fixture.attempt_duration = SLOW_ATTEMPT * 2;
    fixture.warm_up(0, 10);
    let epoch = fixture.epochs[0];
    fixture.arrive_under(
        0,
        epoch,
        &[(10, None), (11, None), (12, Some(b"")), (13, Some(b""))],
    );
    assert_eq!(fixture.running(), [10, 11, 12]);
}

/// Without round-robin, the hot partition would stay at the front of the queue, and the other would get no worker.
#[test]
fn hot_partition_does_not_starve_another() {
    let mut fixture = Fixture::with_partitions(pool(1), 2);
    fixture.attempt_duration = FAST_ATTEMPT;
    let keys: Vec<String> = (0..100).map(|key| format!("key-{key}")).collect();
    let hot: Vec<(i64, &str)> = keys
        .iter()
        .enumerate()
        .map(|(i, key)| (i as i64, key.as_str()))
        .collect();
    fixture.arrive_at(0, &hot);
    fixture.arrive_at(1, &[(0, "a"), (1, "b")]);
    fixture.done(&[0]);
    assert_eq!(
        fixture.running_of(0),
        [1],
        "partition 0 was first in the queue"
    );
    fixture.done(&[1]);
    assert_eq!(fixture.running_of(1), [0], "partition 1 is served next");
}

/// A pinned worker that is refilled with its lane after each report would run all 5,000 records first.
#[test]
fn hot_lane_yields_its_worker() {
    for (config, slot) in [(pinned(1), 0), (pinned(1), 1), (pool(1), 1)] {
        let mut fixture = Fixture::with_partitions(config, 2);
        fixture.warm_up(0, 200);
        fixture.arrive_range(0, 200..5_200, |_| 0);
        fixture.arrive_at(slot, &[(5_200, "b")]);
        let depth = fixture.core.status().routes[0].depth as usize;
        let mut overtakers = 0;
        while !fixture.running_of(slot).contains(&5_200) {
            // The lane keeps a record in flight, if the route pipelines it.
            let running = fixture.running();
            let done = if fixture.core.workers(RouteId(0)) > 0 {
                running.len().div_ceil(2)
            } else {
                running.len()
            };
            overtakers += done;
            fixture.done(&running[..done]);
        }
        assert!(
            overtakers <= 3 * depth,
            "{overtakers} at a depth of {depth}"
        );
    }
}
