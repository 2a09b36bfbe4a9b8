//! Transactions: a finished record is staged until its transaction, blocks no other, and is staged again after an
//! abort.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::support::{
    COMMIT_BACKOFF, COMMIT_INTERVAL, Fixture, RETRY_DELAY, at, batches, map, pinned, pool,
};
use keyway_core::{
    BatchConfig, CommitAnswer, CommitReason, Config, Exhausted, PartitionSlot, RetryPolicy, Shape,
    Verdict,
};
use keyway_offsets::{Limits, ThresholdRatio};

const SLOT: PartitionSlot = PartitionSlot(0);

fn transactional(config: Config<u64>) -> Config<u64> {
    let mut config = config;
    config.commit.transactional = true;
    config
}

/// Returns a fixture after its first transaction, so that the next is an interval away.
fn fixture(config: Config<u64>) -> Fixture {
    let mut fixture = Fixture::new(transactional(config));
    fixture.commit_first_record();
    fixture
}

/// If staged outputs blocked their lane until acknowledged, as `Verdict::Outputs` do, the second record of the lane
/// would not run.
#[test]
fn staged_record_does_not_block_its_lane() {
    for config in [pool(4), pinned(2)] {
        let mut fixture = fixture(config);
        fixture.arrive(&[(1, "a"), (2, "a")]);
        fixture.stage(&[1], 100);
        assert_eq!(fixture.running(), [2]);
        fixture.done(&[2]);
        assert_eq!(
            fixture.core.counters().completed,
            1,
            "only record 0 is complete"
        );
        let status = fixture.core.status();
        assert_eq!(
            (status.staged, status.output_bytes, status.records),
            (2, 100, 2)
        );
        fixture.advance_clock(COMMIT_INTERVAL);
        assert_eq!(
            (fixture.offsets_in_transaction(), fixture.planned_map()),
            (vec![1, 2], &map(3, 2, &[]))
        );
        fixture.respond(CommitAnswer::Stored);
        let (counters, status) = (fixture.core.counters(), fixture.core.status());
        assert_eq!((counters.completed, counters.sent), (3, 1));
        assert_eq!(
            (status.staged, status.output_bytes, status.records),
            (0, 0, 0)
        );
        assert!(fixture.core.is_clean(SLOT));
    }
}

/// Record 1 has outputs for a rejecting topic, and record 2 is in the same batch.
#[test]
fn accepted_outputs_are_staged_in_order_without_a_call() {
    let batch = BatchConfig {
        same_lane: true,
        ..BatchConfig::default()
    };
    let mut fixture = fixture(batches(Shape::Pool { concurrency: 1 }, batch));
    fixture.arrive(&[(1, "a"), (2, "a")]);
    let bytes = 100;
    fixture.report(0, &[1, 2], false, |payload| match payload {
        1 => Verdict::Outputs {
            payload,
            update: None,
            bytes,
        },
        _ => Verdict::Staged {
            payload,
            update: None,
            bytes,
        },
    });
    assert_eq!(fixture.core.status().staged, 0);
    fixture.hold_back_outputs(2);
    let waiting = fixture.outputs_in_flight.remove(&(0, 1)).expect("a send");
    fixture.with(|core, now| core.outputs_accepted(waiting, now));
    assert_eq!(fixture.running(), [2]);
    fixture.stage(&[2], bytes);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.offsets_in_transaction(), [1, 2]);
    assert_eq!(fixture.core.counters().sends_failed, 0);
}

// The simulator checks the same behaviour with the mutant `AbortIsStored`.
#[test]
fn aborted_records_lead_next_transaction() {
    let mut fixture = fixture(pool(4));
    fixture.arrive(&[(1, "a"), (2, "a"), (3, "b")]);
    fixture.stage(&[1], 100);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.stage(&[2], 100);
    fixture.respond(CommitAnswer::Repeat);
    assert_eq!(fixture.core.counters().completed, 1);
    fixture.stage(&[3], 100);
    fixture.advance_clock(COMMIT_BACKOFF);
    assert_eq!(
        (fixture.offsets_in_transaction(), fixture.planned_map()),
        (vec![1, 2, 3], &map(4, 3, &[]))
    );
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(fixture.core.counters().sent, 3);
    assert_eq!(fixture.core.output_bytes(), 0);
}

/// If the rejected record were not marked incomplete again (`Tracker::reopen`), the base offset would stay at 2, and
/// the record would be lost from the hole map.
#[test]
fn rejected_output_rolls_the_base_back() {
    for config in [pool(4), pinned(2)] {
        let mut config = config;
        config.routes[0].retry = RetryPolicy {
            attempts: NonZeroU32::new(2),
            exhausted: Exhausted::Skip,
            ..RetryPolicy::fixed(RETRY_DELAY)
        };
        let mut fixture = fixture(config);
        fixture.arrive(&[(1, "a"), (2, "b")]);
        fixture.stage(&[1], 100);
        fixture.stage(&[2], 100);
        assert_eq!(fixture.core.base(SLOT), at(3));
        fixture.advance_clock(COMMIT_INTERVAL);
        fixture.reject(1);
        assert_eq!(fixture.core.base(SLOT), at(1));
        assert_eq!(fixture.running(), [0_i64; 0], "the retry is not due yet");
        fixture.advance_clock(RETRY_DELAY);
        assert_eq!((fixture.running(), fixture.attempt(1)), (vec![1], 2));
        fixture.advance_clock(COMMIT_BACKOFF);
        assert_eq!(
            (fixture.offsets_in_transaction(), fixture.planned_map()),
            (vec![2], &map(1, 2, &[1]))
        );
        fixture.respond(CommitAnswer::Stored);
        fixture.stage(&[1], 100);
        fixture.advance_clock(COMMIT_INTERVAL);
        fixture.reject(1);
        assert_eq!(fixture.skipped, [(1, 2)]);
        fixture.advance_clock(COMMIT_INTERVAL);
        fixture.respond(CommitAnswer::Stored);
        assert_eq!(fixture.core.counters().completed, 3);
        assert!(fixture.core.is_empty() && fixture.core.is_clean(SLOT));
    }
}

// The simulator checks the same behaviour with the mutant `LaterOutputsStay`.
#[test]
fn rejection_reruns_later_records_of_lane() {
    let mut fixture = fixture(pinned(1));
    fixture.warm_up(1, 600);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    fixture.arrive(&[(601, "a"), (602, "a"), (603, "b"), (604, "a")]);
    fixture.stage(&[601], 1);
    fixture.stage(&[602], 1);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.stage(&[603], 1);
    fixture.reject(601);
    // Record 602 had finished, and 604 is at its worker. Both rerun after record 601, without using an attempt.
    assert_eq!(fixture.offsets_being_sent(), [602]);
    fixture.hold_back_outputs(602);
    fixture.stage(&[604], 1);
    assert_eq!(fixture.offsets_being_sent(), [604]);
    fixture.hold_back_outputs(604);
    fixture.advance_clock(RETRY_DELAY);
    fixture.advance_clock(COMMIT_BACKOFF);
    assert_eq!(fixture.offsets_in_transaction(), [603]);
    fixture.respond(CommitAnswer::Stored);
    let mut attempts = Vec::new();
    for offset in [601, 602, 604] {
        attempts.push(fixture.attempt(offset));
        fixture.stage(&[offset], 1);
    }
    assert_eq!(attempts, [2, 1, 1]);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.offsets_in_transaction(), [601, 602, 604]);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_empty());
}

/// Rejects the output of record 1 before or after record 2 has ended with `verdict`.
#[track_caller]
fn reject_beside_later_record(
    fixture: &mut Fixture,
    is_rejected_first: bool,
    verdict: impl Fn(u64) -> Verdict<u64>,
) {
    fixture.arrive(&[(1, "a"), (2, "a")]);
    fixture.stage(&[1], 10);
    fixture.advance_clock(COMMIT_INTERVAL);
    if is_rejected_first {
        fixture.reject(1);
    }
    fixture.report(0, &[2], false, verdict);
    if !is_rejected_first {
        fixture.reject(1);
    }
}

#[test]
fn rolled_back_record_passes_a_later_hold() {
    let give_up = |payload| Verdict::GiveUp { payload };
    for is_rejected_first in [false, true] {
        for config in [pool(4), pinned(2)] {
            let mut fixture = fixture(config);
            reject_beside_later_record(&mut fixture, is_rejected_first, give_up);
            assert_eq!(fixture.core.status().partitions[0].on_hold, 0);
            fixture.advance_clock(RETRY_DELAY);
            assert_eq!(fixture.running().first(), Some(&1));
            fixture.stage(&[1], 10);
            fixture.report(0, &[2], false, give_up);
            assert_eq!(fixture.core.status().partitions[0].on_hold, 1);
            let given_up = fixture.with(|core, now| core.give_up_record(SLOT, at(2), now));
            assert!(given_up.is_some());
        }
    }
}

/// An early call would ignore a `Retry-After`, and use an attempt.
#[test]
fn rollback_keeps_a_later_backoff() {
    let backoff = 100 * RETRY_DELAY;
    for is_rejected_first in [false, true] {
        for config in [pool(4), pinned(2)] {
            let mut fixture = fixture(config);
            reject_beside_later_record(&mut fixture, is_rejected_first, |payload| {
                let after = Some(backoff);
                Verdict::failed(payload, after)
            });
            fixture.advance_clock(backoff - RETRY_DELAY);
            assert_eq!(fixture.running(), []);
            fixture.advance_clock(RETRY_DELAY);
            fixture.stage(&[1], 10);
            assert_eq!(fixture.attempt(2), 2);
        }
    }
}

// The simulator checks the same behaviour with the mutant `CoverWithoutRoom`.
#[test]
fn transaction_is_limited_by_hole_map() {
    let mut config = pool(1_000);
    config.limits = Limits::new(24, ThresholdRatio::new(1.0).expect("a ratio"));
    let mut fixture = fixture(config);
    let records: Vec<(i64, String)> = (1..400)
        .map(|offset| (offset, offset.to_string()))
        .collect();
    let records: Vec<(i64, &str)> = records.iter().map(|(at, key)| (*at, &**key)).collect();
    fixture.arrive(&records);
    // Finish every second record that back-pressure lets run. A transaction includes only as many as fit into a hole
    // map of 24 characters.
    let mut covered = 0;
    for _ in 0..20 {
        let running = fixture.running();
        let odd: Vec<i64> = running.iter().copied().filter(|at| at % 2 == 0).collect();
        odd.iter().for_each(|offset| fixture.stage(&[*offset], 1));
        fixture.advance_clock(COMMIT_INTERVAL);
        if fixture.open_transaction.is_some() {
            let text =
                keyway_rider::CommitMap::new(fixture.planned_map(), &fixture.last_plan().limits);
            assert!(!text.is_stripped(), "{:?}", fixture.planned_map());
            covered += fixture.offsets_in_transaction().len();
            fixture.respond(CommitAnswer::Stored);
        }
    }
    assert!(covered > 0, "some records were committed");
    let mut rounds = 0;
    while !fixture.core.is_empty() {
        rounds += 1;
        assert!(rounds < 1_000, "{:#?}", fixture.core.status());
        let running = fixture.running();
        running
            .iter()
            .for_each(|offset| fixture.stage(&[*offset], 1));
        if fixture.open_transaction.is_some() {
            fixture.respond(CommitAnswer::Stored);
        }
        fixture.advance_clock(COMMIT_INTERVAL);
    }
    assert_eq!(
        (fixture.core.output_bytes(), fixture.core.counters().sent),
        (0, 399)
    );
}

/// A commit starts at once when a quarter of the output limit is staged.
#[test]
fn filling_buffers_commit_early() {
    let mut config = pool(4);
    config.buffers.output_bytes = 400;
    let mut fixture = fixture(config);
    fixture.arrive(&[(1, "a"), (2, "b")]);
    fixture.stage(&[1], 99);
    assert_eq!(fixture.offsets_in_transaction(), [0_i64; 0]);
    fixture.stage(&[2], 1);
    assert_eq!(fixture.offsets_in_transaction(), [1, 2]);
}

/// The commits of slot 0 are denied, and those of slot 1 are not.
#[test]
fn denied_partition_leaves_capacity_for_others() {
    for (bytes, is_suspended) in [(200, false), (400, true)] {
        let mut config = transactional(pool(1));
        config.buffers.output_bytes = 400;
        let mut fixture = Fixture::with_partitions(config, 2);
        fixture.arrive(&[(0, "a")]);
        fixture.stage(&[0], bytes);
        fixture.respond(CommitAnswer::Denied);
        if !is_suspended {
            assert_eq!(fixture.core.status().staged, 1);
            continue;
        }
        fixture.hold_back_outputs(0);
        fixture.arrive(&[(1, "b")]);
        fixture.arrive_at(1, &[(0, "c")]);
        assert_eq!(Vec::from_iter(fixture.at_workers.keys()), [&(1, 0)]);
        fixture.report(1, &[0], false, |_| Verdict::Done);
        fixture.advance_clock(COMMIT_INTERVAL);
        fixture.respond_each(|slot| [CommitAnswer::Denied, CommitAnswer::Stored][slot as usize]);
        assert!(fixture.at_workers.is_empty());
        assert_eq!(fixture.core.counters().completed, 1);

        fixture.advance_clock(COMMIT_INTERVAL);
        fixture.respond(CommitAnswer::Stored);
        assert_eq!(fixture.running(), [0]);
    }
}

#[test]
fn lost_partition_drops_staged_records() {
    let mut fixture = fixture(pool(4));
    fixture.arrive(&[(1, "a"), (2, "b")]);
    fixture.stage(&[1], 100);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.stage(&[2], 50);
    fixture.with(|core, _| core.revoked(SLOT));
    assert_eq!(
        fixture.core.output_bytes(),
        100,
        "the transaction is still in flight"
    );
    fixture.assign(0, Some(1), None);
    fixture.respond(CommitAnswer::Stored);
    let status = fixture.core.status();
    assert_eq!(
        (status.staged, status.output_bytes, status.records),
        (0, 0, 0)
    );
    assert_eq!(
        fixture.core.base(SLOT),
        at(1),
        "the new assignment begins where it was restored"
    );
}

#[test]
fn revoke_commits_staged_records() {
    let mut fixture = fixture(pool(4));
    fixture.arrive(&[(1, "a"), (2, "b")]);
    fixture.stage(&[1], 100);
    fixture.with(|core, _| core.revoking(SLOT));
    fixture.stage(&[2], 100);
    assert!(fixture.core.is_quiet(SLOT) && !fixture.core.is_clean(SLOT));
    let planned =
        fixture.with(|core, now| core.commit_now(CommitReason::Revoke, Some(&[SLOT]), now));
    assert!(planned.is_some());
    assert_eq!(fixture.offsets_in_transaction(), [1, 2]);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_clean(SLOT));
    fixture.with(|core, _| core.revoked(SLOT));
    assert!(fixture.core.is_empty());
}

/// A rejected dead letter blocks its lane, and is staged again after a backoff.
#[test]
fn rejected_dead_letter_blocks_its_lane() {
    let mut fixture = fixture(pinned(1));
    fixture.arrive(&[(1, "a"), (2, "a")]);
    fixture.report(0, &[1], false, |payload| Verdict::DeadLetter { payload });
    assert!(
        fixture.dead_letter_writes.is_empty(),
        "the dead letter is staged, not written directly"
    );
    fixture.stage(&[2], 10);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.reject(1);
    fixture.hold_back_outputs(2);
    assert_eq!(fixture.core.status().partitions[0].letters_waiting, 1);
    fixture.advance_clock(Duration::from_secs(1));
    assert_eq!(fixture.core.status().partitions[0].letters_waiting, 0);
    assert_eq!(fixture.running(), [2]);
    fixture.stage(&[2], 10);
    fixture.advance_clock(COMMIT_INTERVAL);
    if fixture.open_transaction.is_none() {
        fixture.advance_clock(COMMIT_INTERVAL);
    }
    while !fixture.core.is_empty() {
        fixture.respond(CommitAnswer::Stored);
        fixture.advance_clock(COMMIT_INTERVAL);
    }
    let counters = fixture.core.counters();
    assert_eq!(
        (counters.dead_letters, counters.sent, counters.completed),
        (1, 1, 3)
    );
}

/// If a slow transaction did not limit the size of the next (`Speed::TooSlow`), each would include all
/// eight records, and none would ever commit.
#[test]
fn transaction_size_adapts_to_duration() {
    let mut fixture = fixture(pool(16));
    let keys: Vec<String> = (1..=8).map(|offset| offset.to_string()).collect();
    let records: Vec<(i64, &str)> = (1..=8).zip(keys.iter().map(String::as_str)).collect();
    fixture.arrive(&records);
    // The size limit selects records in completion order, not offset order.
    for offset in [2, 1, 3, 4, 5, 6, 7, 8] {
        fixture.stage(&[offset], 100);
    }
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.offsets_in_transaction().len(), 8);
    for carried in [vec![1, 2, 3, 4], vec![1, 2], vec![2], vec![2]] {
        fixture.abort_as_slow();
        fixture.advance_clock(COMMIT_BACKOFF);
        assert_eq!(
            fixture.offsets_in_transaction(),
            carried,
            "at least one record is included"
        );
    }
    for carried in [vec![1], vec![3, 4], vec![5, 6, 7, 8]] {
        fixture.commit_quickly();
        assert_eq!(
            fixture.offsets_in_transaction(),
            carried,
            "the next transaction starts without waiting for the interval"
        );
    }
    fixture.commit_quickly();
    assert!(fixture.core.is_empty() && fixture.core.is_clean(SLOT));
}

/// If `first_over_limit` counted partitions whose hole map did not fit, the second partition would wait for the first
/// forever.
#[test]
fn oversized_map_blocks_no_other_partition() {
    let mut fixture = Fixture::with_partitions(transactional(pool(16)), 2);
    fixture.commit_first_record();
    fixture.arrive(&[(1, "slow"), (2, "a"), (3, "b")]);
    fixture.arrive_at(1, &[(0, "c")]);
    fixture.stage(&[2], 100);
    fixture.stage(&[3], 100);
    fixture.report(1, &[0], false, |payload| Verdict::Staged {
        payload,
        update: None,
        bytes: 100,
    });
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.abort_as_slow();
    let mut rejections = 0;
    for _ in 0..100 {
        fixture.advance_clock(COMMIT_INTERVAL);
        let Some(carried) = &fixture.open_transaction else {
            continue;
        };
        let has_first_slot = carried
            .iter()
            .flatten()
            .any(|staged| staged.at.slot == SLOT);
        rejections += usize::from(has_first_slot);
        // Eventually even the shortest map exceeds the learned cap.
        fixture.respond_each(|slot| match (has_first_slot, slot) {
            (true, 0) => CommitAnswer::TooLarge,
            (true, _) => CommitAnswer::Repeat,
            (false, _) => CommitAnswer::Stored,
        });
    }
    assert!(rejections > 0 && !fixture.core.is_clean(SLOT));
    assert!(
        fixture.core.is_clean(PartitionSlot(1)),
        "{:#?}",
        fixture.core.status()
    );
}

/// If unwritable records were planned into transactions again and again, `is_settled` would never be true, and shutdown
/// would wait for the partition.
#[test]
fn disabled_writes_commit_only_the_prefix() {
    let mut fixture = fixture(pool(4));
    fixture.arrive(&[(1, "a"), (2, "b"), (3, "c")]);
    fixture.done(&[1]);
    fixture.stage(&[2], 100);
    fixture.done(&[3]);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.offsets_in_transaction(), [1, 2, 3]);
    fixture.with(|core, _| core.disable_writes());
    fixture.respond(CommitAnswer::Repeat);
    fixture.advance_clock(COMMIT_BACKOFF);
    assert_eq!(
        (fixture.offsets_in_transaction(), fixture.planned_map()),
        (vec![1], &map(2, 1, &[]))
    );
    fixture.respond(CommitAnswer::Stored);
    let planned = fixture.with(|core, now| core.commit_now(CommitReason::Shutdown, None, now));
    assert_eq!(planned, None);
    assert!(fixture.core.is_settled(SLOT) && !fixture.core.is_clean(SLOT));
}

/// The older records of a partition that commits nothing must not use up the size limit.
#[test]
fn backoff_leaves_the_size_limit_to_others() {
    let mut config = transactional(pool(4));
    config.commit.interval = Duration::ZERO;
    config.first_transaction_bytes = Some(100);
    let mut fixture = Fixture::with_partitions(config, 2);
    fixture.arrive(&[(0, "a"), (1, "b")]);
    fixture.stage(&[0], 100);
    fixture.stage(&[1], 100);
    fixture.respond(CommitAnswer::Repeat);
    fixture.arrive_at(1, &[(0, "c")]);
    fixture.done_at(1, &[0]);
    fixture.with(|core, now| core.commit_now(CommitReason::Periodic, None, now));
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(fixture.core.counters().completed, 1);
    assert!(fixture.open_transaction.is_none());
}
