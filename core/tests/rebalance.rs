//! Rebalances: a revoked or lost partition leaves only its running attempts behind, and those block only their own
//! lanes.

use crate::support::{COMMIT_INTERVAL, Fixture, RETRY_DELAY, map, pinned, pool};
use keyway_core::{CommitAnswer, CommitReason, PartitionSlot, SLOW_ATTEMPT, Verdict};

const SLOT: PartitionSlot = PartitionSlot(0);

/// If the partition's lease did not end, the worker would keep starting records. If records at workers were not
/// counted, the revoke would not wait for them.
#[test]
fn revoke_commits_running_records() {
    let mut fixture = Fixture::new(pool(1));
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "b")]);
    fixture.with(|core, _| core.revoking(SLOT));
    assert!(
        !fixture.leases.holds(SLOT, fixture.epochs[0]),
        "workers see the revoke at once"
    );
    assert!(!fixture.core.is_quiet(SLOT));
    fixture.done(&[1]);
    assert!(fixture.core.is_quiet(SLOT));
    assert!(fixture.running().is_empty(), "record 2 is not started");
    let plan = fixture.with(|core, now| core.commit_now(CommitReason::Revoke, Some(&[SLOT]), now));
    assert!(plan.is_some());
    assert_eq!(fixture.planned_map(), &map(2, 1, &[]));
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_clean(SLOT));
    fixture.with(|core, _| core.revoked(SLOT));
    assert_eq!(fixture.core.load(), (0, 0));
    assert_eq!(fixture.core.status().lanes, 0);
}

#[test]
fn revoke_drops_unstarted_records() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.warm_up(0, 200);
    fixture.arrive(&[(200, "a"), (201, "a")]);
    fixture.with(|core, _| core.revoking(SLOT));
    fixture.return_unstarted(&[200, 201]);
    assert_eq!(fixture.core.load(), (0, 0));
    assert!(fixture.core.is_quiet(SLOT));
}

/// If each assignment had its own lanes (mutant `StaleLaneIgnored`), the record would run twice concurrently. If a late
/// result did not requeue its lane, the record would never run again.
#[test]
fn late_result_is_dropped_and_record_reruns() {
    let mut fixture = Fixture::new(pinned(2));
    fixture.arrive(&[(0, "a")]);
    let late = fixture
        .at_workers
        .remove(&(0, 0))
        .expect("the record is running");
    fixture.with(|core, _| core.revoked(SLOT));
    fixture.assign(0, Some(0), None);
    fixture.arrive(&[(0, "a")]);
    assert!(
        fixture.running().is_empty(),
        "its lane is still busy with the previous assignment"
    );
    assert_eq!(fixture.core.status().partitions[0].stale_lanes, 1);
    fixture.at_workers.insert((0, 0), late);
    fixture.done(&[0]);
    assert_eq!(fixture.core.counters().late_results, 1);
    assert_eq!(
        fixture.core.status().partitions[0].map,
        map(0, -1, &[]),
        "the late result did not count"
    );
    assert_eq!(fixture.running(), [0], "the lane is free again");
}

#[test]
fn stale_lane_blocks_only_itself() {
    let mut fixture = Fixture::new(pinned(2));
    fixture.arrive(&[(0, "a")]);
    let late = fixture
        .at_workers
        .remove(&(0, 0))
        .expect("the record is running");
    fixture.with(|core, _| core.revoked(SLOT));
    fixture.assign(0, Some(0), None);
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "a")]);
    assert_eq!(fixture.running(), [1]);
    fixture.done(&[1]);
    fixture.at_workers.insert((0, 0), late);
    // A failure of the old attempt does not delay the new one.
    fixture.fail(&[0]);
    assert_eq!(
        fixture.reopened.len(),
        1,
        "the worker had closed the lane and must reopen it"
    );
    assert!(fixture.running().contains(&0));
}

#[test]
fn stale_records_are_dropped() {
    let mut fixture = Fixture::new(pinned(1));
    let old = fixture.epochs[0];
    fixture.with(|core, _| core.revoked(SLOT));
    fixture.assign(0, Some(0), None);
    fixture.arrive_under(0, old, &[(7, Some(b"a"))]);
    assert!(fixture.running().is_empty());
    fixture.arrive(&[(0, "a")]);
    assert_eq!(
        fixture.running(),
        [0],
        "the stale record 7 did not advance the tracker"
    );
}

#[test]
fn stale_retry_does_not_delay_new_assignment() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.fail(&[0]);
    fixture.with(|core, _| core.revoked(SLOT));
    // With the same commit, the attempts and their backoff would outlast the assignment.
    fixture.assign(0, None, None);
    fixture.arrive(&[(0, "a")]);
    assert_eq!(fixture.running(), [0]);
    assert_eq!(fixture.attempt(0), 1, "the attempt count is reset");
    fixture.done(&[0]);
    fixture.advance_clock(RETRY_DELAY * 2);
    assert!(fixture.running().is_empty());
}

#[test]
fn loss_leaves_other_partitions_alone() {
    let mut fixture = Fixture::with_partitions(pinned(2), 2);
    fixture.arrive_at(0, &[(0, "a")]);
    fixture.arrive_at(1, &[(0, "a")]);
    fixture.with(|core, _| core.revoked(SLOT));
    fixture.done_at(1, &[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.last_plan().partitions.len(), 1);
    assert_eq!(fixture.last_plan().partitions[0].slot, PartitionSlot(1));
}

/// Detects leaks in the buffer accounting. If queued records stayed counted (mutant `RevokedStillCounted`), round 1
/// would leak 3 records; if records returned unstarted did, it would leak 1. If late results stayed counted, round 0
/// would leak 3. If lanes were not freed, 2 would remain at the end.
#[test]
fn repeated_revokes_leak_nothing() {
    let mut fixture = Fixture::with_partitions(pinned(3), 2);
    fixture.attempt_duration = SLOW_ATTEMPT * 2;
    for round in 0..1_000_i64 {
        // A backoff outlasts its assignment.
        fixture.advance_clock(RETRY_DELAY);
        fixture.arrive_at(0, &[(0, "a"), (1, "b"), (2, "a"), (3, "c")]);
        let running = fixture.running();
        match round % 4 {
            0 => fixture.done(&running[..1]),
            1 => fixture.fail(&running[..1]),
            2 => fixture.report(0, &running[..1], false, |_| Verdict::Skipped),
            _ => fixture.return_unstarted(&running[..1]),
        }
        fixture.with(|core, _| core.revoking(SLOT));
        let still = fixture.running();
        if round % 5 == 0 {
            // The revoke does not wait, so the running records finish late.
            fixture.with(|core, _| core.revoked(SLOT));
        }
        fixture.return_unstarted(&still);
        assert!(fixture.core.is_quiet(SLOT));
        fixture.with(|core, _| core.revoked(SLOT));
        assert_eq!(fixture.core.load(), (0, 0), "round {round}");
        fixture.assign(0, Some(0), None);
    }
    let status = fixture.core.status();
    assert_eq!((status.records, status.running, status.lanes), (0, 0, 0));
}

#[test]
fn each_assignment_has_a_new_epoch() {
    let mut fixture = Fixture::with_partitions(pinned(1), 2);
    let before = fixture.epochs.clone();
    let after = fixture.assign(0, Some(0), None);
    assert!(before.iter().all(|epoch| *epoch < after));
    assert!(fixture.leases.holds(SLOT, after) && !fixture.leases.holds(SLOT, before[0]));
}
