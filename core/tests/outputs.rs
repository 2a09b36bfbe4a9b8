//! Outputs: a record is complete when the broker has acknowledged them, here with lanes that wait for that.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::support::{COMMIT_INTERVAL, Fixture, RETRY_DELAY, at, batches, map, pinned, pool};
use keyway_core::{
    BatchConfig, CommitAnswer, CommitReason, Config, Exhausted, PartitionSlot, RetryPolicy, Shape,
    Verdict,
};

const SLOT: PartitionSlot = PartitionSlot(0);
const SECOND: Duration = Duration::from_secs(1);

/// Returns a configuration with one batch call at a time, in which a batch may have several records of a lane.
fn batches_of_a_lane() -> Config<u64> {
    let batch = BatchConfig {
        same_lane: true,
        ..BatchConfig::default()
    };
    batches(Shape::Pool { concurrency: 1 }, batch)
}

// The simulator checks the same behaviour with the mutant `PipelinedCompletesEarly`.
#[test]
fn record_completes_on_output_ack() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = Fixture::new(config);
        fixture.arrive(&[(0, "a"), (1, "b")]);
        fixture.done(&[1]);
        fixture.respond(CommitAnswer::Stored);
        fixture.send(&[0], 100);
        fixture.arrive(&[(2, "a")]);
        assert_eq!(
            fixture.running(),
            [0_i64; 0],
            "the record's lane is blocked"
        );
        fixture.advance_clock(COMMIT_INTERVAL);
        assert_eq!(*fixture.planned_map(), map(0, 1, &[0]));
        assert_eq!(fixture.core.status().partitions[0].sends_out, 1);
        assert_eq!(fixture.core.counters().completed, 1);
        fixture.ack_outputs(0);
        assert_eq!(fixture.running(), [2], "the lane continues at once");
        assert_eq!(fixture.core.status().partitions[0].sends_out, 0);
        assert_eq!(fixture.core.counters().sent, 1);
        fixture.done(&[2]);
        assert!(fixture.core.is_empty());
        assert_eq!(fixture.core.base(SLOT), at(3));
    }
}

// The simulator checks the same behaviour with the mutant `FailedSendForgotten`.
#[test]
fn failed_send_is_a_failed_attempt() {
    for config in [pool(4), pinned(2)] {
        let mut config = config;
        config.routes[0].retry = RetryPolicy {
            attempts: NonZeroU32::new(2),
            exhausted: Exhausted::DeadLetter,
            ..RetryPolicy::fixed(RETRY_DELAY)
        };
        let mut fixture = Fixture::new(config);
        fixture.arrive(&[(0, "a")]);
        fixture.send(&[0], 100);
        fixture.fail_outputs(0);
        assert_eq!(fixture.running(), [0_i64; 0], "the retry is not due yet");
        fixture.advance_clock(RETRY_DELAY);
        assert_eq!((fixture.running(), fixture.attempt(0)), (vec![0], 2));
        fixture.send(&[0], 100);
        fixture.fail_outputs(0);
        assert_eq!(
            fixture.dead_letters_in_flight(),
            [(0, 1)],
            "the record is dead-lettered after its last attempt"
        );
        let counters = fixture.core.counters();
        assert_eq!((counters.failed, counters.sends_failed), (2, 2));
        fixture.ack_dead_letter(0);
        assert!(fixture.core.is_empty());
    }
}

#[test]
fn pending_outputs_free_the_worker() {
    for config in [pool(1), pinned(1)] {
        let mut fixture = Fixture::new(config);
        fixture.arrive(&[(0, "a")]);
        fixture.send(&[0], 100);
        fixture.arrive(&[(1, "b"), (2, "c")]);
        assert_eq!(fixture.running()[0], 1, "another key takes the only worker");
        for offset in [1, 2] {
            fixture.done(&[offset]);
        }
        assert_eq!(fixture.offsets_being_sent(), [0]);
    }
}

#[test]
fn queued_records_follow_the_outputs() {
    let mut fixture = Fixture::new(pinned(1));
    fixture.warm_up(0, 50);
    fixture.arrive(&[(50, "a"), (51, "a"), (52, "a")]);
    assert_eq!(fixture.running(), [50, 51, 52]);
    // The acknowledgement may arrive before the rest of the lane has returned.
    fixture.send(&[50], 100);
    fixture.ack_outputs(50);
    assert_eq!(
        fixture.running(),
        [51, 52],
        "records 51 and 52 are still at the worker from the first dispatch"
    );
    let reopened = fixture.reopened.len();
    fixture.return_unstarted(&[51, 52]);
    assert_eq!(
        fixture.reopened.len(),
        reopened + 1,
        "the lane is reopened at the worker"
    );
    assert_eq!(fixture.running(), [51, 52]);
    // The acknowledgement may also arrive after the rest of the lane has returned.
    fixture.send(&[51], 100);
    fixture.return_unstarted(&[52]);
    assert_eq!(fixture.running(), [0_i64; 0]);
    fixture.ack_outputs(51);
    assert_eq!(fixture.running(), [52]);
}

#[test]
fn held_back_record_uses_no_attempt() {
    let mut config = batches_of_a_lane();
    config.routes[0].retry = RetryPolicy {
        attempts: NonZeroU32::new(2),
        exhausted: Exhausted::Skip,
        ..RetryPolicy::fixed(RETRY_DELAY)
    };
    let mut fixture = Fixture::new(config);
    fixture.arrive(&[(0, "warm")]);
    fixture.arrive(&[(1, "a"), (2, "a"), (3, "b")]);
    fixture.done(&[0]);
    fixture.send(&[1, 2, 3], 100);
    assert_eq!(fixture.offsets_being_sent(), [1, 2, 3], "together");
    fixture.hold_back_outputs(2);
    fixture.fail_outputs(1);
    fixture.fail_outputs(3);
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [1, 3], "a rewound lane starts slowly");
    fixture.send(&[1, 3], 100);
    fixture.fail_outputs(1);
    fixture.fail_outputs(3);
    // Records 1 and 3 have used up their attempts. Record 2 never failed, and is still on its first attempt.
    assert_eq!(fixture.attempt(2), 1);
    assert_eq!(fixture.skipped, [(1, 2), (3, 2)]);
    assert_eq!(fixture.running(), [2]);
    fixture.send(&[2], 100);
    fixture.ack_outputs(2);
    assert!(fixture.core.is_empty());
}

#[test]
fn output_limit_blocks_new_starts() {
    for config in [pool(4), pinned(2)] {
        let mut config = config;
        config.buffers.output_bytes = 100;
        let mut fixture = Fixture::new(config);
        fixture.arrive(&[(0, "a"), (1, "b")]);
        fixture.send(&[0], 60);
        fixture.arrive(&[(2, "c")]);
        fixture.send(&[1], 60);
        fixture.arrive(&[(3, "d"), (4, "a")]);
        fixture.done(&[2]);
        assert_eq!(fixture.running(), [0_i64; 0], "120 of 100");
        assert!(
            !fixture.core.is_drained(fixture.now),
            "records are still waiting"
        );
        fixture.fail_outputs(1);
        assert_eq!(fixture.running(), [3], "60 of 100");
        fixture.ack_outputs(0);
        assert_eq!(fixture.running(), [3, 4]);
        fixture.done(&[3, 4]);
        fixture.advance_clock(RETRY_DELAY);
        fixture.done(&[1]);
        assert!(fixture.core.is_empty());
    }
}

#[test]
fn revoke_and_stop_wait_for_outputs() {
    let mut fixture = Fixture::new(pool(4));
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "b")]);
    fixture.send(&[1], 100);
    fixture.send(&[2], 100);
    fixture.with(|core, _| core.revoking(SLOT));
    fixture.ack_outputs(1);
    assert!(!fixture.core.is_quiet(SLOT));
    fixture.fail_outputs(2);
    assert!(
        fixture.core.is_quiet(SLOT),
        "record 2 is not retried by this member"
    );
    let plan = fixture.with(|core, now| core.commit_now(CommitReason::Revoke, Some(&[SLOT]), now));
    assert!(plan.is_some());
    assert_eq!(
        fixture.planned_map().base(),
        at(2),
        "record 2 is not complete"
    );
    fixture.respond(CommitAnswer::Stored);
    fixture.with(|core, _| core.revoked(SLOT));
    assert_eq!(fixture.core.load(), (0, 0));

    fixture.assign(0, Some(2), None);
    // A backoff outlasts its assignment.
    fixture.advance_clock(crate::support::RETRY_DELAY);
    fixture.arrive(&[(2, "b")]);
    fixture.with(|core, _| core.begin_stop());
    fixture.send(&[2], 100);
    assert!(!fixture.core.is_all_quiet());
    fixture.ack_outputs(2);
    assert!(fixture.core.is_all_quiet());
    assert_eq!(fixture.core.base(SLOT), at(3));
}

#[test]
fn stale_output_response_is_dropped() {
    for is_sent in [true, false] {
        let mut fixture = Fixture::new(pool(4));
        fixture.arrive(&[(0, "a")]);
        fixture.send(&[0], 100);
        fixture.with(|core, _| core.revoked(SLOT));
        fixture.assign(0, Some(0), None);
        fixture.arrive(&[(0, "a"), (1, "b")]);
        assert_eq!(fixture.running(), [1], "the lane's outputs are in flight");
        assert_eq!(fixture.core.status().partitions[0].stale_lanes, 1);
        if is_sent {
            fixture.ack_outputs(0);
        } else {
            fixture.fail_outputs(0);
        }
        assert_eq!(fixture.core.counters().late_results, 1);
        assert_eq!(fixture.core.counters().sent, 0);
        assert_eq!(fixture.running(), [0, 1], "the record runs again");
        fixture.done(&[0, 1]);
        assert_eq!(fixture.core.load(), (0, 0));
    }
}

#[test]
fn revokes_with_outputs_leak_nothing() {
    let mut config = pinned(3);
    config.buffers.output_bytes = 250;
    let mut fixture = Fixture::new(config);
    for round in 0..1_000_i64 {
        fixture.arrive(&[(0, "a"), (1, "b"), (2, "a"), (3, "c")]);
        for offset in fixture.running() {
            if (round + offset) % 3 != 0 {
                fixture.send(&[offset], 100);
            }
        }
        if let (Some(offset), 0) = (fixture.offsets_being_sent().first(), round % 2) {
            fixture.fail_outputs(*offset);
        }
        fixture.with(|core, _| core.revoking(SLOT));
        let still = fixture.running();
        fixture.return_unstarted(&still);
        if round % 5 == 0 {
            // Some responses arrive after the revoke.
            fixture.with(|core, _| core.revoked(SLOT));
        }
        for offset in fixture.offsets_being_sent() {
            match offset % 2 {
                0 => fixture.ack_outputs(offset),
                _ => fixture.fail_outputs(offset),
            }
        }
        assert!(fixture.core.is_quiet(SLOT));
        fixture.with(|core, _| core.revoked(SLOT));
        assert_eq!(fixture.core.load(), (0, 0), "round {round}");
        assert!(fixture.core.is_all_quiet());
        fixture.assign(0, Some(0), None);
        // A backoff outlasts its assignment.
        fixture.advance_clock(crate::support::RETRY_DELAY);
    }
    assert_eq!(fixture.core.status().lanes, 0);
    fixture.arrive(&[(0, "a")]);
    assert_eq!(fixture.running(), [0], "the output capacity is free again");
    fixture.advance_clock(SECOND);
}

#[test]
fn outputs_behind_failure_are_held_back() {
    let mut fixture = Fixture::new(batches_of_a_lane());
    fixture.arrive(&[(0, "warm")]);
    fixture.arrive(&[(1, "a"), (2, "a"), (3, "b")]);
    fixture.done(&[0]);
    fixture.report(0, &[1, 2, 3], false, |payload| match payload {
        1 => Verdict::failed(payload, None),
        _ => Verdict::Outputs {
            payload,
            update: None,
            bytes: 100,
        },
    });
    let held_back = |fixture: &Fixture| {
        let held_back = fixture
            .outputs_in_flight
            .iter()
            .filter(|(_, sending)| sending.held_back);
        held_back
            .map(|((_, offset), _)| *offset)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (fixture.offsets_being_sent(), held_back(&fixture)),
        (vec![2, 3], vec![2])
    );
    fixture.hold_back_outputs(2);
    fixture.ack_outputs(3);
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [1, 2]);
    fixture.send(&[1, 2], 100);
    assert_eq!(held_back(&fixture), [0_i64; 0]);
    fixture.ack_outputs(1);
    fixture.ack_outputs(2);
    assert!(fixture.core.is_empty());
}

// If the estimated outputs of hanging calls counted against the output limit for idle workers, no record would ever
// start.
#[test]
fn hanging_call_does_not_block_starts() {
    for config in [pool(2), pinned(2)] {
        let mut config = config;
        config.buffers.output_bytes = 100;
        let mut fixture = Fixture::new(config);
        for offset in 0..10 {
            fixture.arrive(&[(offset, "large")]);
            fixture.send(&[offset], 150);
            fixture.ack_outputs(offset);
        }
        fixture.arrive(&[(10, "hangs")]);
        fixture.arrive(&[(11, "a"), (12, "b")]);
        assert_eq!(fixture.running(), [10, 11], "only one more record starts");
        fixture.send(&[11], 150);
        assert_eq!(fixture.running(), [10], "150 of 100");
        fixture.ack_outputs(11);
        assert_eq!(fixture.running(), [10, 12]);
    }
}

// Regression test: records are not returned to their lane during a revoke. If holding back outputs depended on such
// records, these outputs would be sent out of order.
#[test]
fn outputs_are_held_back_during_revoke() {
    let mut fixture = Fixture::new(batches_of_a_lane());
    fixture.arrive(&[(0, "warm")]);
    fixture.arrive(&[(1, "a"), (2, "a")]);
    fixture.done(&[0]);
    fixture.with(|core, _| core.revoking(SLOT));
    fixture.report(0, &[1, 2], false, |payload| match payload {
        1 => Verdict::failed(payload, None),
        _ => Verdict::Outputs {
            payload,
            update: None,
            bytes: 100,
        },
    });
    assert!(fixture.outputs_in_flight[&(0, 2)].held_back);
    fixture.hold_back_outputs(2);
    assert!(fixture.core.is_quiet(SLOT));
    assert_eq!(fixture.core.base(SLOT), at(1), "neither record is complete");
}

/// Runs records 1 to 3 of one key and record 4 of another in one batch. All but the first succeed without outputs.
fn succeed_behind(
    first: fn(u64) -> Verdict<u64>,
    exhausted: Exhausted,
    is_revoked: bool,
) -> Fixture {
    let mut config = batches_of_a_lane();
    config.routes[0].dead_letters = true;
    config.routes[0].retry.exhausted = exhausted;
    let mut fixture = Fixture::new(config);
    fixture.arrive(&[(0, "warm")]);
    fixture.arrive(&[(1, "a"), (2, "a"), (3, "a"), (4, "b")]);
    fixture.done(&[0]);
    if is_revoked {
        fixture.with(|core, _| core.revoking(SLOT));
    }
    fixture.report(0, &[1, 2, 3, 4], false, |payload| match payload {
        1 => first(payload),
        _ => Verdict::Staged {
            payload,
            update: None,
            bytes: 0,
        },
    });
    fixture
}

#[test]
fn successes_behind_a_retry_rerun() {
    let fail = |payload| Verdict::failed(payload, Some(RETRY_DELAY));
    let mut fixture = succeed_behind(fail, Exhausted::Hold, false);
    assert_eq!(fixture.core.counters().completed, 2);
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [1, 2, 3]);
    assert_eq!([1, 2, 3].map(|offset| fixture.attempt(offset)), [2, 1, 1]);

    let revoked = succeed_behind(fail, Exhausted::Hold, true);
    assert!(revoked.core.is_quiet(SLOT));
    assert_eq!(revoked.core.counters().completed, 2);
}

#[test]
fn successes_wait_for_a_hold_or_a_dead_letter() {
    for (exhausted, completed) in [
        (Exhausted::Hold, 2),
        (Exhausted::DeadLetter, 2),
        (Exhausted::Skip, 5),
    ] {
        let fixture = succeed_behind(|payload| Verdict::GiveUp { payload }, exhausted, false);
        assert_eq!(
            fixture.core.counters().completed,
            completed,
            "{exhausted:?}"
        );
    }
}
