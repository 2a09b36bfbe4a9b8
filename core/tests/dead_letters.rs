//! Dead letters: the record is complete only when the broker has acknowledged its dead letter.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::support::{COMMIT_INTERVAL, Fixture, at, batches, map, pinned, pool};
use keyway_core::{
    BatchConfig, CommitAnswer, CommitReason, Config, Exhausted, PartitionSlot, RetryPolicy, Shape,
    Timestamp, Verdict,
};

const SLOT: PartitionSlot = PartitionSlot(0);
const SECOND: Duration = Duration::from_secs(1);

/// Longer than any backoff of a dead letter.
const BEYOND_MAX_BACKOFF: Duration = Duration::from_secs(60);

fn dead_letter_after(attempts: u32, mut config: Config<u64>) -> Fixture {
    config.routes[0].retry = RetryPolicy {
        attempts: NonZeroU32::new(attempts),
        exhausted: Exhausted::DeadLetter,
        ..RetryPolicy::fixed(SECOND)
    };
    Fixture::new(config)
}

/// Returns the hole map that a commit would store at this moment.
fn committed_map(fixture: &mut Fixture) -> keyway_offsets::HoleMap {
    fixture.store_commit_if_in_flight();
    fixture.advance_clock(COMMIT_INTERVAL);
    let planned = fixture.planned_map().clone();
    fixture.store_commit_if_in_flight();
    planned
}

// The simulator checks the same behaviour with the mutant `LetterNotAwaited`.
#[test]
fn record_completes_on_dead_letter_ack() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = dead_letter_after(2, config);
        fixture.arrive(&[(0, "a"), (1, "b")]);
        fixture.done(&[1]);
        fixture.fail(&[0]);
        assert_eq!(
            fixture.dead_letters_in_flight(),
            [],
            "the record is retried before it is dead-lettered"
        );
        fixture.advance_clock(SECOND);
        fixture.fail(&[0]);
        assert_eq!(fixture.dead_letters_in_flight(), [(0, 1)]);
        assert_eq!(
            fixture.dead_letter_writes[&(0, 0)].at.attempt,
            2,
            "the dead letter has the number of attempts made"
        );
        fixture.arrive(&[(2, "a")]);
        assert_eq!(
            fixture.running(),
            [0_i64; 0],
            "the record's lane is blocked"
        );
        assert_eq!(committed_map(&mut fixture), map(0, 1, &[0]));
        assert_eq!(fixture.core.status().partitions[0].letters_out, 1);
        fixture.ack_dead_letter(0);
        assert_eq!(fixture.running(), [2], "the lane continues at once");
        assert_eq!(fixture.core.status().partitions[0].letters_out, 0);
        assert_eq!(fixture.core.counters().dead_letters, 1);
        fixture.done(&[2]);
        assert_eq!(committed_map(&mut fixture).base(), at(3));
        assert!(fixture.core.is_empty());
    }
}

#[test]
fn handler_can_dead_letter_or_give_up() {
    let mut fixture = dead_letter_after(5, pool(4));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    fixture.dead_letter(0);
    fixture.report(0, &[1], false, |payload| Verdict::GiveUp { payload });
    assert_eq!(
        fixture.dead_letters_in_flight(),
        [(0, 1), (1, 1)],
        "no further attempt"
    );
    assert_eq!(fixture.core.counters().failed, 2);
    // Under another policy, giving up applies that policy's action.
    let mut fixture = Fixture::new(pool(4));
    fixture.arrive(&[(0, "a")]);
    fixture.report(0, &[0], false, |payload| Verdict::GiveUp { payload });
    assert_eq!(fixture.core.status().partitions[0].on_hold, 1);
    assert_eq!(fixture.on_hold, [(0, false)], "the hold is reported");
    assert_eq!(fixture.dead_letters_in_flight(), []);
}

#[test]
fn missing_topic_puts_record_on_hold() {
    let mut config = pool(4);
    config.routes[0].dead_letters = false;
    let mut fixture = dead_letter_after(1, config);
    fixture.arrive(&[(0, "a")]);
    fixture.dead_letter(0);
    assert_eq!(fixture.dead_letters_in_flight(), []);
    assert_eq!(fixture.core.status().partitions[0].on_hold, 1);
    assert_eq!(fixture.on_hold, [(0, true)], "the hold is reported");
    assert!(!fixture.core.is_empty(), "the record stays incomplete");
}

// The simulator checks the same behaviour with the mutant `FailedLetterForgotten`.
#[test]
fn failed_write_retries_with_backoff() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = dead_letter_after(1, config);
        fixture.arrive(&[(0, "a")]);
        fixture.fail(&[0]);
        fixture.arrive(&[(1, "a"), (2, "b")]);
        fixture.done(&[2]);
        let mut delays = Vec::new();
        for tries in 1..=12 {
            assert_eq!(fixture.dead_letters_in_flight(), [(0, tries)]);
            let failed_at = fixture.now;
            fixture.fail_dead_letter(0);
            assert_eq!(fixture.dead_letters_in_flight(), []);
            let status = fixture.core.status();
            let part = &status.partitions[0];
            assert_eq!((part.letters_out, part.letters_waiting), (0, 1));
            assert_eq!(
                fixture.running(),
                [0_i64; 0],
                "the record's lane is blocked"
            );
            while fixture.dead_letters_in_flight().is_empty() {
                fixture.now = fixture.core.next_deadline();
                fixture.store_commit_if_in_flight();
                fixture.advance_clock(Duration::ZERO);
            }
            delays.push(fixture.now.since(failed_at));
        }
        assert!(
            delays[0] <= SECOND / 2 && delays[0] >= SECOND / 4,
            "{delays:?}"
        );
        assert!(
            delays[11] <= 30 * SECOND && delays[11] >= 20 * SECOND,
            "{delays:?}"
        );
        assert_eq!(fixture.core.counters().dead_letters_failed, 12);
        fixture.ack_dead_letter(0);
        assert_eq!(fixture.running(), [1]);
    }
}

#[test]
fn pending_dead_letter_frees_the_worker() {
    for config in [pool(1), pinned(1)] {
        let mut fixture = dead_letter_after(1, config);
        fixture.arrive(&[(0, "a")]);
        fixture.fail(&[0]);
        fixture.arrive(&[(1, "b"), (2, "c")]);
        let running = fixture.running();
        assert_eq!(running[0], 1, "another key takes the only worker");
        for offset in [1, 2] {
            fixture.done(&[offset]);
        }
        assert_eq!(fixture.dead_letters_in_flight(), [(0, 1)]);
    }
}

#[test]
fn queued_records_follow_the_dead_letter() {
    let mut fixture = dead_letter_after(1, pinned(1));
    fixture.warm_up(0, 50);
    fixture.arrive(&[(50, "a"), (51, "a"), (52, "a")]);
    assert_eq!(fixture.running(), [50, 51, 52]);
    // The dead letter may be acknowledged before the rest of the lane has returned.
    fixture.dead_letter(50);
    fixture.ack_dead_letter(50);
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
    let last = fixture.dispatched.last().expect("a dispatch");
    assert_eq!(last.offsets, [51, 52]);
}

#[test]
fn batch_dead_letters_keep_lane_order() {
    let batch = BatchConfig {
        same_lane: true,
        ..BatchConfig::default()
    };
    let mut fixture = dead_letter_after(1, batches(Shape::Pool { concurrency: 1 }, batch));
    fixture.arrive(&[(0, "warm")]);
    fixture.arrive(&[(1, "a"), (2, "a"), (3, "a")]);
    fixture.done(&[0]);
    assert_eq!(fixture.running(), [1, 2, 3]);
    fixture.report(0, &[1, 2, 3], false, |payload| match payload {
        3 => Verdict::failed(payload, Some(BEYOND_MAX_BACKOFF)),
        _ => Verdict::DeadLetter { payload },
    });
    assert_eq!(
        fixture.dead_letters_in_flight(),
        [(1, 1), (2, 1), (3, 1)],
        "each dead letter is on its first write attempt"
    );
    fixture.ack_dead_letter(2);
    fixture.fail_dead_letter(3);
    fixture.fail_dead_letter(1);
    assert_eq!(fixture.running(), [0_i64; 0]);
    fixture.advance_clock(BEYOND_MAX_BACKOFF);
    assert_eq!(
        fixture.dead_letters_in_flight(),
        [(1, 2)],
        "the lane continues from its front"
    );
    fixture.ack_dead_letter(1);
    assert_eq!(fixture.dead_letters_in_flight(), [(3, 2)]);
    fixture.ack_dead_letter(3);
    assert!(fixture.core.is_empty());
}

#[test]
fn revoke_waits_only_for_in_flight_writes() {
    let mut fixture = dead_letter_after(1, pool(4));
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "b")]);
    fixture.fail(&[1]);
    fixture.fail(&[2]);
    fixture.fail_dead_letter(2);
    fixture.with(|core, _| core.revoking(SLOT));
    assert!(!fixture.core.is_quiet(SLOT));
    fixture.ack_dead_letter(1);
    assert!(
        fixture.core.is_quiet(SLOT),
        "the dead letter of record 2 only waits for a retry"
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
}

#[test]
fn stale_dead_letter_response_is_dropped() {
    for is_written in [true, false] {
        let mut fixture = dead_letter_after(1, pool(4));
        fixture.arrive(&[(0, "a")]);
        fixture.fail(&[0]);
        fixture.with(|core, _| core.revoked(SLOT));
        fixture.assign(0, Some(0), None);
        fixture.arrive(&[(0, "a"), (1, "b")]);
        assert_eq!(
            fixture.running(),
            [1],
            "the lane's dead letter is still in flight"
        );
        assert_eq!(fixture.core.status().partitions[0].stale_lanes, 1);
        if is_written {
            fixture.ack_dead_letter(0);
        } else {
            fixture.fail_dead_letter(0);
        }
        assert_eq!(fixture.core.counters().late_results, 1);
        assert_eq!(fixture.core.counters().dead_letters, 0);
        assert_eq!(fixture.running(), [0, 1], "the record runs again");
        assert_eq!(fixture.dead_letters_in_flight(), []);
        fixture.done(&[0, 1]);
        assert_eq!(fixture.core.load(), (0, 0));
    }
}

/// If `is_all_quiet` ignored dead letters, the second dead letter would be abandoned in flight at shutdown.
#[test]
fn stop_awaits_writes_without_retrying() {
    let mut fixture = dead_letter_after(1, pool(4));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    fixture.fail(&[0]);
    fixture.with(|core, _| core.begin_stop());
    assert!(!fixture.core.is_all_quiet());
    fixture.fail_dead_letter(0);
    assert!(!fixture.core.is_all_quiet(), "1 runs");
    fixture.fail(&[1]);
    assert_eq!(
        fixture.dead_letters_in_flight(),
        [(1, 1)],
        "a record that was running at the stop is still dead-lettered"
    );
    assert!(
        !fixture.core.is_all_quiet(),
        "the dead letter of record 1 is in flight"
    );
    fixture.ack_dead_letter(1);
    assert!(fixture.core.is_all_quiet());
    fixture.advance_clock(BEYOND_MAX_BACKOFF);
    assert_eq!(fixture.dead_letters_in_flight(), []);
    assert!(fixture.core.next_deadline() > fixture.now, "no busy loop");
    assert_eq!(
        fixture.core.load().0,
        1,
        "record 0 is incomplete, and will be read again"
    );
}

/// If `is_all_quiet` ignores dead letters, the core is drained while one is in flight. If `is_drained` ignores retries,
/// it is drained although a retry is due before the deadline.
#[test]
fn drain_waits_for_due_dead_letter() {
    let mut fixture = dead_letter_after(1, pool(4));
    fixture.arrive(&[(0, "a")]);
    fixture.fail(&[0]);
    assert!(!fixture.core.is_drained(fixture.now) && !fixture.core.is_idle());
    fixture.fail_dead_letter(0);
    assert!(fixture.core.is_drained(fixture.now));
    assert!(!fixture.core.is_drained(fixture.now.after(SECOND)));
    assert!(!fixture.core.is_idle(), "a retry is still scheduled");
    fixture.advance_clock(SECOND);
    fixture.ack_dead_letter(0);
    assert!(fixture.core.is_drained(Timestamp::NEVER.min(fixture.now)) && fixture.core.is_idle());
}

#[test]
fn revokes_with_dead_letters_leak_nothing() {
    let mut fixture = dead_letter_after(1, pinned(3));
    for round in 0..1_000_i64 {
        fixture.arrive(&[(0, "a"), (1, "b"), (2, "a"), (3, "c")]);
        let running = fixture.running();
        for offset in &running {
            if (round + offset) % 3 != 0 {
                fixture.dead_letter(*offset);
            }
        }
        let dead_letters_in_flight = fixture.dead_letters_in_flight();
        if let (Some((offset, _)), 0) = (dead_letters_in_flight.first(), round % 2) {
            fixture.fail_dead_letter(*offset);
        }
        fixture.with(|core, _| core.revoking(SLOT));
        let still = fixture.running();
        fixture.return_unstarted(&still);
        if round % 5 == 0 {
            // Some responses arrive after the revoke.
            fixture.with(|core, _| core.revoked(SLOT));
        }
        for (offset, _) in fixture.dead_letters_in_flight() {
            match offset % 2 {
                0 => fixture.ack_dead_letter(offset),
                _ => fixture.fail_dead_letter(offset),
            }
        }
        assert!(fixture.core.is_quiet(SLOT));
        fixture.with(|core, _| core.revoked(SLOT));
        assert_eq!(fixture.core.load(), (0, 0), "round {round}");
        assert!(fixture.core.is_all_quiet());
        fixture.assign(0, Some(0), None);
    }
    assert_eq!(fixture.core.status().lanes, 0);
}
