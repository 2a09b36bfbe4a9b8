//! A busy key does not pay a batch's linger time for each of its records.

use std::time::Duration;

use keyway_core::{BatchConfig, Shape};

use crate::support::{Fixture, batches};

const CALL: Duration = Duration::from_millis(10);
/// The linger time, in calls.
const WAIT: i64 = 100;
const RECORDS: i64 = 60 * WAIT;

fn lingering(same_lane: bool) -> Fixture {
    let batch = BatchConfig {
        max_records: 500,
        wait: CALL * WAIT as u32,
        same_lane,
        ..BatchConfig::default()
    };
    let mut fixture = Fixture::new(batches(Shape::Pool { concurrency: 4 }, batch));
    fixture.attempt_duration = CALL;
    fixture
}

/// Delivers a record in each call's time. Returns the max latency in calls, and the number of batches.
fn run_live(same_lane: bool, key_of: impl Fn(i64) -> i64) -> (i64, i64) {
    let (mut fixture, mut latency) = (lingering(same_lane), 0);
    for now in 0..RECORDS {
        fixture.arrive_range(0, now..now + 1, &key_of);
        for (_, offset) in fixture.finish_calls() {
            latency = latency.max(now - offset);
        }
    }
    (latency, fixture.dispatched.len() as i64)
}

fn one_in(records: i64) -> impl Fn(i64) -> i64 {
    move |offset| if offset % records == 0 { 0 } else { offset }
}

#[test]
fn stored_backlog_lingers_once() {
    let mut fixture = lingering(false);
    fixture.arrive_range(0, 0..240, |offset| offset.max(39));
    let done: usize = (0..WAIT + 40).map(|_| fixture.finish_calls().len()).sum();
    assert_eq!(done, 240);
}

#[test]
fn busy_key_stays_within_three_waits() {
    for records in [2, 20, 50, 80] {
        let (latency, batches) = run_live(false, one_in(records));
        assert!(latency <= 3 * WAIT, "one in {records}: {latency}");
        assert!(
            (50..=RECORDS / records).contains(&batches),
            "one in {records}: {batches}"
        );
    }
}

#[test]
fn other_batches_keep_their_size() {
    for (_, batches) in [
        run_live(true, one_in(20)),
        run_live(false, |offset| offset / 3),
    ] {
        assert!(batches.abs_diff(RECORDS / WAIT) <= 1, "{batches}");
    }
}
