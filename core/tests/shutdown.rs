//! Graceful shutdown: drain, stop and the start limit.

use std::time::Duration;

use crate::support::{Fixture, RETRY_DELAY, at, map, pinned, pool};
use keyway_core::{CommitAnswer, CommitReason, PartitionSlot, StopCause, Timestamp, Verdict};

#[test]
fn drain_ends_when_all_records_ran() {
    let mut fixture = Fixture::new(pool(1));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    fixture.with(|core, now| core.begin_drain(now));
    assert!(!fixture.core.is_drained(fixture.now));
    fixture.done(&[0]);
    assert!(!fixture.core.is_drained(fixture.now), "1 runs");
    fixture.done(&[1]);
    assert!(fixture.core.is_drained(fixture.now) && fixture.core.is_empty());
}

/// If `is_drained` ignored retries, the core would count as drained although a retry is due before the deadline.
#[test]
fn drain_waits_for_due_retries() {
    let mut fixture = Fixture::new(pool(1));
    fixture.arrive(&[(0, "a")]);
    fixture.fail(&[0]);
    assert!(fixture.core.is_drained(fixture.now));
    assert!(!fixture.core.is_drained(fixture.now.after(RETRY_DELAY)));
}

#[test]
fn stop_starts_no_more_records() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.warm_up(0, 200);
    fixture.arrive(&[(200, "a"), (201, "b")]);
    fixture.with(|core, _| core.begin_stop());
    assert!(fixture.leases.is_stopping());
    fixture.arrive(&[(202, "c")]);
    fixture.done(&[200]);
    fixture.return_unstarted(&[201]);
    assert!(fixture.running().is_empty() && fixture.core.is_all_quiet());
    fixture.advance_clock(Duration::ZERO);
    fixture.store_commit_if_in_flight();
    while !fixture.core.is_all_clean() {
        fixture.with(|core, now| core.commit_now(CommitReason::Shutdown, None, now));
        fixture.respond(CommitAnswer::Stored);
    }
    assert_eq!(fixture.planned_map(), &map(201, 200, &[]));
}

#[test]
fn handler_stop_leaves_record_incomplete() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.report(0, &[0], false, |payload| Verdict::Stop {
        payload,
        reason: "enough".to_owned(),
    });
    let cause = StopCause::Handler {
        slot: PartitionSlot(0),
        offset: at(0),
        reason: "enough".to_owned(),
    };
    assert_eq!(fixture.stop, Some(cause));
    assert_eq!(
        fixture.core.next_deadline(),
        Timestamp::NEVER,
        "the record is not retried"
    );
    assert_eq!(fixture.core.status().partitions[0].map, map(0, -1, &[]));
}

#[test]
fn start_limit_is_enforced() {
    let mut fixture = Fixture::new(pool(8));
    fixture.with(|core, _| core.limit_starts(2));
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c")]);
    assert_eq!(fixture.running(), [0, 1]);
    fixture.done(&[1]);
    fixture.fail(&[0]);
    assert!(fixture.running().is_empty());
    assert!(!fixture.core.is_drained(fixture.now.after(RETRY_DELAY)));
    fixture.arrive(&[(3, "d")]);
    assert!(fixture.running().is_empty());
}

#[test]
fn retry_runs_at_the_start_limit() {
    let mut fixture = Fixture::new(pool(8));
    fixture.with(|core, _| core.limit_starts(1));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    fixture.fail(&[0]);
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [0]);
    assert_eq!(fixture.attempt(0), 2);
}

#[test]
fn returned_start_goes_to_waiting_record() {
    let mut fixture = Fixture::new(pool(8));
    fixture.with(|core, _| core.limit_starts(1));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    assert!(!fixture.core.is_drained(fixture.now));
    fixture.return_unstarted(&[0]);
    assert_eq!(fixture.running().len(), 1);
    let running = fixture.running();
    fixture.done(&running);
    assert!(
        fixture.core.is_drained(fixture.now),
        "the limit blocks the other record"
    );
}

#[test]
fn late_return_refunds_its_start() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.with(|core, _| core.limit_starts(1));
    fixture.arrive(&[(0, "a")]);
    let unstarted = fixture
        .at_workers
        .remove(&(0, 0))
        .expect("the record was dispatched");
    fixture.with(|core, _| core.revoked(PartitionSlot(0)));
    fixture.assign(0, Some(0), None);
    fixture.at_workers.insert((0, 0), unstarted);
    fixture.return_unstarted(&[0]);
    fixture.arrive(&[(0, "a")]);
    assert_eq!(fixture.running(), [0]);
}
