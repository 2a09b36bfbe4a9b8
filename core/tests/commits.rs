//! Commits: when they are planned, what they carry, and how responses are handled.

use std::time::Duration;

use crate::support::{COMMIT_BACKOFF, COMMIT_INTERVAL, Fixture, at, map, pinned};
use keyway_core::{CommitAnswer, CommitReason, PartitionSlot, Timestamp};
use keyway_offsets::{Limits, ThresholdRatio};

/// If `Core::assigned` did not schedule a commit, the start offset of a new group would not be stored.
#[test]
fn initial_position_is_committed_at_once() {
    let mut fixture = Fixture::with_gate(pinned(1), keyway_core::OpenGate, 1);
    fixture.assign_from(0, None, 70, None);
    assert!(fixture.core.next_deadline() <= fixture.now);
    fixture.advance_clock(Duration::ZERO);
    assert_eq!(fixture.planned_map(), &map(70, 69, &[]));
}

#[test]
fn restored_partition_is_clean() {
    let mut fixture = Fixture::new(pinned(1));
    assert_eq!(fixture.core.next_deadline(), Timestamp::NEVER);
    fixture.advance_clock(COMMIT_INTERVAL * 2);
    assert!(fixture.plans.is_empty());
    assert!(fixture.core.is_all_clean());
}

/// No commit would be planned if the restored hole map were not clipped at the log start offset, or if the clipped map
/// counted as already committed.
#[test]
fn advanced_log_start_is_committed() {
    let mut fixture = Fixture::with_gate(pinned(1), keyway_core::OpenGate, 1);
    fixture.assign_from(0, Some(5), 50, Some(map(5, 60, &[5, 55])));
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.planned_map(), &map(55, 60, &[55]));
}

/// No commit would be planned if log gaps were ignored (mutant `GapNotCommitted`), or if the tracker did not skip them.
#[test]
fn gap_before_complete_record_is_committed() {
    let mut fixture = Fixture::with_gate(pinned(1), keyway_core::OpenGate, 1);
    fixture.assign(0, Some(5), Some(map(5, 9, &[5, 8])));
    // Offset 5 was compacted away, and the restored hole map marks offset 6 as complete.
    fixture.arrive(&[(6, "a")]);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.planned_map(), &map(8, 9, &[8]));
}

/// No commit would be planned if log gaps were ignored (mutant `GapNotCommitted`), or without
/// `Tracker::complete_below`.
#[test]
fn position_without_record_is_committed() {
    let mut fixture = Fixture::new(pinned(1));
    let epoch = fixture.epochs[0];
    fixture.with(|core, now| core.position_reached(PartitionSlot(0), epoch, at(12), now));
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.planned_map(), &map(12, 11, &[]));
}

/// If the offset were read later than the hole map (mutant `BaseFromLater`), the first commit would be offset 2 without
/// a hole. If the response were taken to cover completions after the snapshot (`VersionAtAnswer`), there would be no
/// second commit.
#[test]
fn later_completions_go_into_next_plan() {
    let mut fixture = Fixture::new(pinned(4));
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c")]);
    fixture.done(&[1]);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.planned_map(), &map(0, 1, &[0]));
    // These completions race the commit, and then the partition goes idle.
    fixture.done(&[0]);
    fixture.done(&[2]);
    fixture.respond(CommitAnswer::Stored);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.planned_map(), &map(3, 2, &[]));
    fixture.respond(CommitAnswer::Stored);
    fixture.advance_clock(COMMIT_INTERVAL * 10);
    assert_eq!(fixture.plans.len(), 2);
    assert!(fixture.core.is_all_clean());
}

#[test]
fn one_plan_at_a_time() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a"), (1, "a")]);
    fixture.done(&[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.done(&[1]);
    fixture.advance_clock(COMMIT_INTERVAL * 5);
    assert_eq!(fixture.plans.len(), 1);
    assert_eq!(
        fixture.with(|core, now| core.commit_now(CommitReason::Requested, None, now)),
        None
    );
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(fixture.plans.len(), 2);
}

#[test]
fn duplicate_response_is_ignored() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "a")]);
    fixture.done(&[1]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    fixture.done(&[2]);
    fixture.respond(CommitAnswer::Stored);
    assert!(!fixture.core.is_all_clean());
}

/// The first assertion fails if a commit without a response counts as stored (mutant `AmbiguousIsStored`). The second
/// fails if one acknowledged commit is enough (`AmbiguousNeedsOne`).
#[test]
fn unknown_result_needs_two_more_commits() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.done(&[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Unknown);
    for acknowledged in 1..=2 {
        assert!(
            !fixture.core.is_all_clean(),
            "the partition is clean before commit {acknowledged} of 2 is acknowledged"
        );
        fixture.advance_clock(COMMIT_INTERVAL);
        assert_eq!(fixture.plans.len(), 1 + acknowledged);
        assert_eq!(fixture.planned_map(), &map(1, 0, &[]));
        fixture.respond(CommitAnswer::Stored);
    }
    assert!(fixture.core.is_all_clean());
    fixture.advance_clock(COMMIT_INTERVAL * 10);
    assert_eq!(fixture.plans.len(), 3);
}

/// If a rejected commit counted as stored (mutant `RefusalForgotten`), no retry would be scheduled.
#[test]
fn retriable_error_retries_after_backoff() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.done(&[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Repeat);
    assert_eq!(
        fixture.core.next_deadline(),
        fixture.now.after(COMMIT_BACKOFF)
    );
    fixture.advance_clock(COMMIT_BACKOFF);
    assert_eq!(fixture.plans.len(), 2);
}

#[test]
fn denied_flag_clears_on_success() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.done(&[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Denied);
    assert!(fixture.core.status().partitions[0].commit_denied);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    assert!(!fixture.core.status().partitions[0].commit_denied);
    assert!(fixture.core.is_all_clean());
}

/// If `is_settled` ignored denied commits, revoking a deleted topic's partition would take the whole timeout.
#[test]
fn revoke_retries_denied_commit_once() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.done(&[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Denied);
    let slot = PartitionSlot(0);
    assert!(fixture.core.is_settled(slot) && !fixture.core.is_clean(slot));
    fixture.with(|core, _| core.revoking(slot));
    assert!(
        !fixture.core.is_settled(slot),
        "the ACL may have been granted since"
    );
    let plans = fixture.plans.len();
    fixture.with(|core, now| core.commit_now(CommitReason::Revoke, Some(&[slot]), now));
    assert_eq!(
        fixture.plans.len(),
        plans + 1,
        "the commit is retried at once"
    );
    assert!(!fixture.core.is_settled(slot), "the commit is in flight");
    fixture.respond(CommitAnswer::Denied);
    assert!(fixture.core.is_settled(slot) && fixture.core.is_all_settled());
    assert!(!fixture.core.is_committed(slot));
}

#[test]
fn commit_again_forces_a_commit() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.commit_first_record();
    fixture.with(|core, now| core.force_commit(now));
    fixture.advance_clock(Duration::ZERO);
    assert_eq!(fixture.planned_map(), &map(1, 0, &[]));
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_all_clean());
}

#[test]
fn only_rejected_partitions_are_resent() {
    let mut fixture = Fixture::with_partitions(pinned(2), 2);
    fixture.commit_first_record();
    fixture.arrive_at(0, &[(1, "a")]);
    fixture.arrive_at(1, &[(0, "a")]);
    fixture.done_at(0, &[1]);
    fixture.done_at(1, &[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.last_plan().partitions.len(), 2);
    fixture.respond_each(|slot| {
        if slot == 0 {
            CommitAnswer::Stored
        } else {
            CommitAnswer::Repeat
        }
    });
    fixture.advance_clock(COMMIT_BACKOFF);
    let slots: Vec<u32> = fixture
        .last_plan()
        .partitions
        .iter()
        .map(|partition| partition.slot.0)
        .collect();
    assert_eq!(slots, [1]);
}

#[test]
fn too_large_lowers_cap_and_retries() {
    let mut config = pinned(16);
    config.map_format = keyway_rider::MapFormat::Java;
    let mut fixture = Fixture::new(config);
    fixture.commit_first_record();
    fixture.arrive(&[(1, "slow")]);
    let others: Vec<i64> = (2..40).collect();
    for offset in others.iter().step_by(2) {
        fixture.arrive(&[(*offset, &format!("key-{offset}")), (*offset + 1, "slow")]);
        fixture.done(&[*offset]);
    }
    fixture.advance_clock(COMMIT_INTERVAL);
    let sent = fixture.last_plan().clone();
    fixture.respond(CommitAnswer::TooLarge);
    assert_eq!(fixture.core.counters().caps_learned, 1);
    fixture.advance_clock(Duration::ZERO);
    assert_eq!(fixture.plans.len(), 2, "the commit is retried at once");
    assert_eq!(fixture.last_plan().partitions, sent.partitions);
    assert!(fixture.last_plan().limits.cap_chars < sent.limits.cap_chars);
}

#[test]
fn partial_commit_leaves_others_due() {
    let mut fixture = Fixture::with_partitions(pinned(2), 2);
    fixture.commit_first_record();
    fixture.arrive_at(0, &[(1, "a")]);
    fixture.arrive_at(1, &[(0, "a")]);
    fixture.done_at(0, &[1]);
    fixture.done_at(1, &[0]);
    let only = [PartitionSlot(1)];
    let plan = fixture.with(|core, now| core.commit_now(CommitReason::Revoke, Some(&only), now));
    assert!(plan.is_some());
    assert_eq!(fixture.last_plan().partitions.len(), 1);
    fixture.respond(CommitAnswer::Stored);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.last_plan().partitions[0].slot, PartitionSlot(0));
}

#[test]
fn stale_response_leaves_partition_dirty() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.arrive(&[(0, "a")]);
    fixture.done(&[0]);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.with(|core, _| core.revoked(PartitionSlot(0)));
    fixture.assign(0, Some(0), None);
    fixture.arrive(&[(0, "a")]);
    fixture.done(&[0]);
    fixture.respond(CommitAnswer::Stored);
    assert!(!fixture.core.is_all_clean());
}

#[test]
fn zero_window_allows_lowest_record() {
    let mut config = pinned(1);
    config.limits = Limits::new(100, ThresholdRatio::default()).with_max_window(0);
    let mut fixture = Fixture::new(config);
    assert!(!fixture.is_blocked_by_map());
    fixture.arrive(&[(0, "a")]);
    assert_eq!(fixture.running(), [0]);
}

#[test]
fn uncommitted_age_is_oldest_completion() {
    let mut fixture = Fixture::new(pinned(1));
    let since = |fixture: &Fixture| fixture.core.status().partitions[0].uncommitted_since;
    fixture.commit_first_record();
    assert_eq!(since(&fixture), None);
    fixture.arrive(&[(1, "a"), (2, "b"), (3, "c")]);
    let first = fixture.now;
    fixture.done(&[1]);
    fixture.advance_clock(COMMIT_INTERVAL / 4);
    fixture.done(&[2]);
    assert_eq!(since(&fixture), Some(first));
    fixture.advance_clock(COMMIT_INTERVAL);
    let planned = fixture.now;
    fixture.advance_clock(COMMIT_INTERVAL / 4);
    fixture.done(&[3]);
    assert_eq!(
        since(&fixture),
        Some(first),
        "the commit is not acknowledged yet"
    );
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(
        since(&fixture),
        Some(planned),
        "a lower bound for completions after the snapshot"
    );
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(since(&fixture), None);
}

/// A pending commit is timed from its first attempt, not from the oldest uncommitted completion (`uncommitted_since`).
/// The latter also includes records that did not fit into any transaction.
#[test]
fn commit_is_due_from_plan_until_stored() {
    let mut fixture = Fixture::new(pinned(2));
    let due = |fixture: &Fixture| fixture.core.due_commits().collect::<Vec<_>>();
    fixture.commit_first_record();
    fixture.arrive(&[(1, "slow")]);
    fixture.advance_clock(COMMIT_INTERVAL * 100);
    assert_eq!(
        due(&fixture),
        [],
        "a long-running record makes no commit due"
    );
    fixture.done(&[1]);
    let first = vec![(PartitionSlot(0), fixture.now)];
    for answer in [
        CommitAnswer::Repeat,
        CommitAnswer::Denied,
        CommitAnswer::Superseded,
    ] {
        assert_eq!(
            due(&fixture),
            first,
            "the commit is pending since its first attempt"
        );
        fixture.respond(answer);
        assert_eq!(due(&fixture), first, "{answer:?}");
        fixture.advance_clock(COMMIT_INTERVAL);
    }
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(due(&fixture), []);
    fixture.arrive(&[(2, "a")]);
    fixture.done(&[2]);
    fixture.advance_clock(COMMIT_INTERVAL);
    let first = due(&fixture);
    fixture.respond(CommitAnswer::Unknown);
    assert!(first.len() == 1 && due(&fixture) == first, "{first:?}");
    fixture.with(|core, _| core.revoked(PartitionSlot(0)));
    assert_eq!(due(&fixture), []);
}
