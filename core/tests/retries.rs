//! Retries: the backoff between attempts, and the action after the last one.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::support::{COMMIT_INTERVAL, Fixture, at, batches, pinned, pool};
use keyway_core::{
    BatchConfig, CommitAnswer, Config, Exhausted, PartitionSlot, RetryPolicy, Shape, StopCause,
    Timestamp,
};

const SECOND: Duration = Duration::from_secs(1);

fn policy(attempts: u32, exhausted: Exhausted) -> RetryPolicy {
    RetryPolicy {
        attempts: NonZeroU32::new(attempts),
        exhausted,
        ..RetryPolicy::fixed(SECOND)
    }
}

fn with_policy(mut config: Config<u64>, policy: RetryPolicy) -> Fixture {
    config.routes[0].retry = policy;
    Fixture::new(config)
}

/// Returns the delays before the retries of record 0.
fn delays(fixture: &mut Fixture, attempts: usize) -> Vec<Duration> {
    let mut delays = Vec::new();
    for _ in 0..attempts {
        let failed_at = fixture.now;
        fixture.fail(&[0]);
        let due = fixture.core.next_deadline();
        delays.push(due.since(failed_at));
        fixture.now = due;
        fixture.advance_clock(Duration::ZERO);
        assert_eq!(fixture.running(), [0], "the retry starts when due");
    }
    delays
}

/// If a retry ran early (mutant `RetryNotDue`), the deadline would still be due after a tick. Without the max delay,
/// the last two delays would be 27 s and 81 s. If the attempt number did not grow, each delay would be 1 s.
#[test]
fn backoff_grows_up_to_max() {
    let policy = RetryPolicy {
        factor: 3.0,
        max: 20 * SECOND,
        ..RetryPolicy::fixed(SECOND)
    };
    let mut fixture = with_policy(pool(1), policy);
    fixture.arrive(&[(0, "a")]);
    let delays = delays(&mut fixture, 5);
    assert_eq!(delays, [1, 3, 9, 20, 20].map(Duration::from_secs));
}

/// Without jitter, all retries start at once.
#[test]
fn jitter_spreads_and_only_shortens_delays() {
    let policy = RetryPolicy {
        jitter: 0.5,
        ..RetryPolicy::fixed(SECOND)
    };
    let mut fixture = with_policy(pool(64), policy);
    let keys: Vec<String> = (0..50).map(|key| key.to_string()).collect();
    let records: Vec<_> = (0..).zip(keys.iter().map(String::as_str)).collect();
    fixture.arrive(&records);
    let failed_at = fixture.now;
    for (offset, _) in &records {
        fixture.fail(&[*offset]);
    }
    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < 50 {
        let due = fixture.core.next_deadline();
        let delay = due.since(failed_at);
        assert!(delay >= SECOND / 2 && delay <= SECOND, "{delay:?}");
        fixture.now = due;
        fixture.advance_clock(Duration::ZERO);
        let before = seen.len();
        seen.extend(fixture.running());
        assert!(
            seen.len() - before <= 2,
            "the retries must not all start at once"
        );
    }
}

/// If a failure with the handler's own delay did not raise the attempt number, the second failure would not be the
/// last.
#[test]
fn attempt_with_handler_delay_counts() {
    let mut fixture = with_policy(pool(1), policy(2, Exhausted::Skip));
    fixture.arrive(&[(0, "a")]);
    fixture.report(0, &[0], false, |payload| {
        keyway_core::Verdict::failed(payload, Some(5 * SECOND))
    });
    assert_eq!(fixture.core.next_deadline(), fixture.now.after(5 * SECOND));
    fixture.advance_clock(5 * SECOND);
    fixture.fail(&[0]);
    assert_eq!(fixture.skipped, [(0, 2)]);
}

/// Without an attempt limit, the record would not be skipped. If the core missed that the worker stops running a lane
/// after a failure, the lane would never be reopened.
#[test]
fn exhausted_record_is_skipped() {
    for (config, is_pinned) in [(pool(4), false), (pinned(1), true)] {
        let mut fixture = with_policy(config, policy(2, Exhausted::Skip));
        fixture.arrive(&[(0, "a"), (1, "a")]);
        if fixture.running() == [0, 1] {
            // Both records are at one worker, so the record behind the failure is returned unstarted.
            fixture.report(0, &[0, 1], false, |payload| match payload {
                0 => keyway_core::Verdict::failed(payload, None),
                _ => keyway_core::Verdict::Returned { payload },
            });
        } else {
            fixture.fail(&[0]);
        }
        fixture.advance_clock(SECOND);
        assert_eq!(fixture.attempt(0), 2);
        if fixture.running() == [0, 1] {
            fixture.report(0, &[0, 1], false, |payload| match payload {
                0 => keyway_core::Verdict::failed(payload, None),
                _ => keyway_core::Verdict::Returned { payload },
            });
        } else {
            fixture.fail(&[0]);
        }
        assert_eq!(fixture.skipped, [(0, 2)]);
        assert_eq!(fixture.running(), [1], "the lane continues at once");
        assert_eq!(
            fixture.reopened.len(),
            if is_pinned { 2 } else { 0 },
            "the lane is reopened at its worker after each of the two failures"
        );
        fixture.done(&[1]);
        fixture.store_commit_if_in_flight();
        fixture.advance_clock(COMMIT_INTERVAL);
        assert_eq!(
            fixture.planned_map().base(),
            at(2),
            "the skipped record counts as complete"
        );
        assert_eq!(fixture.core.counters().exhausted, 1);
        assert!(fixture.core.is_empty());
    }
}

/// If a record on hold were retried like other failures, record 0 and then record 3 would run.
#[test]
fn hold_blocks_its_lane_but_not_a_drain() {
    let mut fixture = with_policy(pool(4), policy(1, Exhausted::Hold));
    fixture.arrive(&[(0, "a"), (2, "b")]);
    fixture.fail(&[0]);
    fixture.arrive(&[(3, "a")]);
    fixture.done(&[2]);
    fixture.advance_clock(1_000 * SECOND);
    assert_eq!(fixture.running(), [0_i64; 0]);
    assert_eq!(fixture.core.status().partitions[0].on_hold, 1);
    assert!(fixture.core.is_idle() && !fixture.core.is_empty());
    assert!(fixture.core.is_drained(Timestamp::NEVER.min(fixture.now)));
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(
        fixture.core.next_deadline(),
        Timestamp::NEVER,
        "no timer is set for a record on hold"
    );
    // The partition's next owner tries the record again.
    fixture.core.revoked(PartitionSlot(0));
    fixture.assign(0, Some(0), None);
    fixture.arrive(&[(0, "a")]);
    assert_eq!((fixture.running(), fixture.attempt(0)), (vec![0], 1));
    assert_eq!(fixture.core.status().partitions[0].on_hold, 0);
}

#[test]
fn exhausted_record_can_stop_member() {
    let mut fixture = with_policy(pool(4), policy(1, Exhausted::Stop));
    fixture.arrive(&[(0, "a")]);
    fixture.fail(&[0]);
    let cause = StopCause::Exhausted {
        slot: PartitionSlot(0),
        offset: at(0),
        attempts: 1,
    };
    assert_eq!(fixture.stop, Some(cause));
    assert!(!fixture.core.is_empty(), "the record stays incomplete");
}

/// If the last attempt of a whole batch counted for each of its records, all four would be skipped.
#[test]
fn batch_record_is_exhausted_only_alone() {
    let batch = BatchConfig {
        max_records: 4,
        ..BatchConfig::default()
    };
    let config = batches(Shape::Pool { concurrency: 1 }, batch);
    let mut fixture = with_policy(config, policy(1, Exhausted::Skip));
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c"), (3, "d")]);
    // Record 2 fails every batch that it is in.
    for _ in 0..20 {
        let running = fixture.running();
        match running.as_slice() {
            [] => fixture.advance_clock(SECOND),
            offsets if offsets.contains(&2) => fixture.fail_batch(offsets),
            offsets => fixture.done(offsets),
        }
        if fixture.core.is_empty() {
            break;
        }
    }
    assert!(fixture.core.is_empty());
    assert_eq!(
        fixture
            .skipped
            .iter()
            .map(|(offset, _)| *offset)
            .collect::<Vec<_>>(),
        [2]
    );
}

/// If records on hold were retried, 953 attempts would fail instead of 60.
#[test]
fn core_is_idle_when_all_are_on_hold() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = with_policy(config, policy(3, Exhausted::Hold));
        let keys: Vec<String> = (0..20).map(|key| key.to_string()).collect();
        let records: Vec<_> = (0..).zip(keys.iter().map(String::as_str)).collect();
        fixture.arrive(&records);
        for _ in 0..1_000 {
            match fixture.running().first() {
                Some(offset) => fixture.fail(&[*offset]),
                None if fixture.core.next_deadline() == Timestamp::NEVER => break,
                None => {
                    fixture.now = fixture.core.next_deadline();
                    fixture.advance_clock(Duration::ZERO);
                }
            }
        }
        assert_eq!(fixture.core.counters().failed, 60);
        assert!(fixture.core.is_idle());
    }
}
