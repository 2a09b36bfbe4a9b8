//! Transactions borrow the capacity for large records: staged records always, and outputs while transactions are quick.

use keyway_core::{BufferConfig, CommitAnswer, Config, PartitionSlot, Verdict};

use crate::support::{COMMIT_INTERVAL, Fixture, pool};

/// The fixture's records have 10 bytes. So a partition may buffer 150, and the loan has 200 and 1,000 bytes of outputs.
fn config(loan_bytes: usize) -> Config<u64> {
    let mut config = pool(1);
    config.commit.transactional = true;
    config.buffers = BufferConfig {
        partition_records: 150,
        partition_bytes: 1_500,
        total_records: 300,
        total_bytes: 3_000,
        output_bytes: 1_000,
        loan_bytes,
    };
    config
}

/// Delivers and stages records of slot 0 until one can't be fetched or started. Returns the number of staged records.
fn stage_backlog(fixture: &mut Fixture, output_bytes: u32) -> usize {
    while !fixture.core.is_full() && fixture.paused.is_empty() {
        if fixture.running().is_empty() {
            let offset = fixture.core.position(PartitionSlot(0)).get();
            fixture.arrive(&[(offset, "a")]);
        }
        let running = fixture.running();
        if running.is_empty() {
            break;
        }
        fixture.stage(&running, output_bytes);
    }
    fixture.core.status().staged
}

#[test]
fn staged_records_borrow_and_spare_live_partitions() {
    for (loan_bytes, records) in [(0, 150), (3_000, 350)] {
        let mut fixture = Fixture::with_partitions(config(loan_bytes), 2);
        assert_eq!(stage_backlog(&mut fixture, 1), records);
        assert!(!fixture.core.is_full() && !fixture.core.is_overdrawn());
        fixture.arrive_range(1, 0..20, |offset| offset);
        assert_eq!(fixture.not_accepted, []);
        assert_eq!(fixture.paused, [PartitionSlot(0)]);
        fixture.report(1, &[0], false, |_| Verdict::Done);
    }
}

#[test]
fn unfinished_records_borrow_nothing() {
    let mut fixture = Fixture::with_partitions(config(3_000), 2);
    fixture.arrive_range(0, 0..200, |offset| offset);
    assert_eq!(fixture.not_accepted, [(0, 150)]);
}

/// The transaction of an ended assignment repays its loan, and not that of the next one.
#[test]
fn loan_outlasts_its_assignment() {
    let mut fixture = Fixture::with_partitions(config(3_000), 2);
    stage_backlog(&mut fixture, 1);
    fixture.respond(CommitAnswer::Stored);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.with(|core, _| core.revoked(PartitionSlot(0)));
    fixture.assign(0, Some(1), None);
    fixture.paused.clear();
    fixture.arrive(&[(1, "a")]);
    fixture.stage(&[1], 1);
    fixture.respond(CommitAnswer::Stored);
    assert_eq!(stage_backlog(&mut fixture, 1), 350);
}

/// Returns a member whose first transaction is in flight, with one output of this size.
fn with_transaction(bytes: u32) -> Fixture {
    let mut fixture = Fixture::new(config(3_000));
    fixture.arrive(&[(0, "a")]);
    fixture.stage(&[0], bytes);
    fixture
}

#[test]
fn outputs_borrow_after_a_large_and_quick_transaction() {
    for (bytes, is_quick, records) in [(400, true, 20), (300, true, 10), (400, false, 10)] {
        let mut fixture = with_transaction(bytes);
        if is_quick {
            fixture.commit_quickly();
        } else {
            fixture.respond(CommitAnswer::Stored);
        }
        assert_eq!(stage_backlog(&mut fixture, 100), records);
    }
}

#[test]
fn slower_transaction_ends_the_loan() {
    let mut fixture = with_transaction(400);
    fixture.commit_quickly();
    let mut sizes = Vec::new();
    for is_quick in [true, true, true, true, false, false, false] {
        stage_backlog(&mut fixture, 100);
        sizes.push(fixture.offsets_in_transaction().len());
        if is_quick {
            fixture.commit_quickly();
        } else {
            fixture.respond(CommitAnswer::Stored);
        }
    }
    assert_eq!(sizes, [3, 5, 7, 10, 10, 10, 3]);
    assert_eq!(stage_backlog(&mut fixture, 100), 10);
}
