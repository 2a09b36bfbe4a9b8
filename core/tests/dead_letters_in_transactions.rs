//! Transactions in which the broker rejects dead letters while other records are fine.

use std::time::Duration;

use crate::support::{COMMIT_INTERVAL, Fixture, pinned};
use keyway_core::{CommitAnswer, KeyDeferral, PartitionSlot, RetryPolicy, Verdict};
use keyway_offsets::KeySelector;

const SECOND: Duration = Duration::from_secs(1);

/// If dead letters were retried one by one, each would abort a transaction. With hundreds of them, none would commit.
#[test]
fn rejected_dead_letters_retry_together() {
    let mut config = pinned(4);
    config.commit.transactional = true;
    let mut fixture = Fixture::new(config);
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "b"), (3, "c")]);
    fixture.report(0, &[1], false, |payload| Verdict::DeadLetter { payload });
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.reject(1);
    fixture.report(0, &[2], false, |payload| Verdict::DeadLetter { payload });
    fixture.done(&[3]);
    assert_eq!(fixture.core.status().partitions[0].letters_waiting, 2);
    while fixture.open_transaction.is_none() {
        fixture.advance_clock(COMMIT_INTERVAL / 10);
    }
    assert_eq!(
        fixture.offsets_in_transaction(),
        [3],
        "the dead letters don't block record 3"
    );
    fixture.respond(CommitAnswer::Stored);
    fixture.advance_clock(2 * SECOND);
    if fixture.open_transaction.is_none() {
        fixture.advance_clock(COMMIT_INTERVAL);
    }
    assert_eq!(
        fixture.offsets_in_transaction(),
        [1, 2],
        "the dead letters are retried together"
    );
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(fixture.core.counters().dead_letters, 2);
}

/// A dead letter stays staged when an earlier record is rolled back, and may be rolled back after it.
#[test]
fn rejected_dead_letter_keeps_its_place() {
    let mut config = pinned(1);
    config.commit.transactional = true;
    config.routes[0].retry = RetryPolicy::fixed(10 * SECOND);
    let mut fixture = Fixture::new(config);
    fixture.commit_first_record();
    fixture.arrive(&[(1, "a"), (2, "a")]);
    fixture.stage(&[1], 10);
    fixture.report(0, &[2], false, |payload| Verdict::DeadLetter { payload });
    for offset in [1, 2] {
        fixture.advance_clock(COMMIT_INTERVAL);
        fixture.reject(offset);
    }
    fixture.advance_clock(10 * SECOND);
    assert_eq!(fixture.running(), [1]);
    assert_eq!(fixture.core.status().partitions[0].letters_waiting, 1);
}

/// A key offset can't say that a record behind it is finished. After a truncation, the old commit must not hide that.
#[test]
fn truncation_keeps_the_floor_of_a_key() {
    let mut config = pinned(1);
    config.commit.transactional = true;
    config.hash_key = |_, _| Some(KeySelector::hash(b"a"));
    config.routes[0].keys = Some((KeySelector::Key, KeyDeferral::IfUseful));
    let (names, slot) = (config.lane_names.clone(), PartitionSlot(0));
    let mut fixture = Fixture::unassigned(config, 1);
    fixture.assign_from(0, Some(7), 0, None);
    fixture.arrive(&[(0, "a"), (1, "a")]);
    fixture.report(0, &[0], false, |payload| Verdict::DeadLetter { payload });
    fixture.done(&[1]);
    fixture.reject(0);
    fixture.advance_clock(SECOND / 5);
    fixture.with(|core, now| {
        core.toggle_deferral(slot, names.keyed(slot, b"a"), now);
    });
    assert_eq!(fixture.core.status().partitions[0].deferred, None);
}
