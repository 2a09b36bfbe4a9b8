//! Runs: consecutive successes that a worker reports as a count.

use std::time::Duration;

use keyway_core::{PartitionSlot, Verdict};

use crate::support::{Fixture, pinned};

/// Returns a fixture in which one worker has records 300 to 307, and two keys occur twice.
fn with_backlogged_worker() -> Fixture {
    let mut fixture = Fixture::new(pinned(2));
    fixture.attempt_duration = Duration::from_micros(1);
    fixture.warm_up(0, 300);
    let keys = ["a", "b", "a", "c", "d", "b", "e", "f"];
    let records: Vec<_> = (300..).zip(keys).collect();
    fixture.arrive(&records);
    assert_eq!(fixture.running().len(), 8);
    let worker = fixture.worker_of(300);
    assert!((300..308).all(|offset| fixture.worker_of(offset) == worker));
    fixture
}

fn base_offset(fixture: &Fixture) -> i64 {
    fixture.core.base(PartitionSlot(0)).get()
}

#[test]
fn run_completes_records_before_a_failure() {
    let mut fixture = with_backlogged_worker();
    fixture.report_successes(&[300, 301, 302], Some(303));
    assert_eq!(base_offset(&fixture), 303);
    assert_eq!(fixture.core.counters().failed, 1);
    fixture.report_successes(&[304, 305, 306, 307], None);
    assert_eq!(base_offset(&fixture), 303, "record 303 waits for its retry");
    assert_eq!(fixture.core.counters().completed, 307);
}

#[test]
fn run_excludes_taken_back_records() {
    let mut fixture = with_backlogged_worker();
    fixture.take_back(&[303, 304, 305, 306, 307]);
    fixture.report_successes(&[300, 301, 302], None);
    assert_eq!(base_offset(&fixture), 303);
}

#[test]
fn stale_run_is_ignored() {
    let mut fixture = with_backlogged_worker();
    fixture.core.revoked(PartitionSlot(0));
    fixture.assign(0, Some(300), None);
    fixture.report_successes(&[300, 301, 302, 303], None);
    assert_eq!(base_offset(&fixture), 300);
    assert_eq!(fixture.core.counters().late_results, 4);
}

#[test]
fn runs_and_single_results_interleave() {
    let mut fixture = with_backlogged_worker();
    fixture.report(0, &[300], false, |_| Verdict::Skipped);
    fixture.report_successes(&[301, 302], None);
    fixture.done(&[303]);
    fixture.report_successes(&[304, 305, 306, 307], None);
    assert_eq!(base_offset(&fixture), 308);
}
