//! Consistent cuts: a gate requires that no completion is committed without all earlier ones, of any partition.

use crate::support::{COMMIT_BACKOFF, COMMIT_INTERVAL, Fixture, RETRY_DELAY, pinned, pool};
use keyway_core::{
    Admission, CommitAnswer, CommitReason, Config, Gate, IsComplete, PartitionSlot, StopCause,
};
use keyway_offsets::Offset;

/// A gate that admits everything and requires consistent cuts.
struct ConsistentCutGate;

impl Gate<u64> for ConsistentCutGate {
    fn admit(&mut self, _: PartitionSlot, _: Offset, _: &mut u64, _: IsComplete<'_>) -> Admission {
        Admission::Ready
    }

    fn keeps_cut(&self) -> bool {
        true
    }
}

/// Returns a fixture with two partitions, after its first commit.
fn fixture(config: Config<u64>) -> Fixture<ConsistentCutGate> {
    let mut fixture = Fixture::with_gate(config, ConsistentCutGate, 2);
    for slot in 0..2 {
        fixture.assign(slot, Some(0), None);
    }
    fixture.commit_first_record();
    fixture
}

fn complete_both_partitions(fixture: &mut Fixture<ConsistentCutGate>) {
    for slot in 0..2 {
        fixture.arrive_at(slot, &[(1, "a")]);
        fixture.done_at(slot, &[1]);
    }
    fixture.advance_clock(COMMIT_INTERVAL);
}

fn planned_slots(fixture: &Fixture<ConsistentCutGate>) -> Vec<u32> {
    let parts = fixture.last_plan().partitions.iter();
    parts.map(|part| part.slot.0).collect()
}

// The simulator checks the same behaviour with the mutant `SplitCut`.
#[test]
fn backoff_of_one_partition_delays_all() {
    let mut fixture = fixture(pinned(2));
    complete_both_partitions(&mut fixture);
    assert_eq!(planned_slots(&fixture), [0, 1]);
    fixture.respond(CommitAnswer::Repeat);
    fixture.arrive_at(1, &[(2, "b")]);
    fixture.done_at(1, &[2]);
    let planned = fixture.with(|core, now| {
        core.commit_now(CommitReason::Requested, None, now)
            .is_some()
    });
    assert!(!planned, "the rejected partitions are still backing off");
    fixture.advance_clock(COMMIT_BACKOFF);
    assert_eq!(planned_slots(&fixture), [0, 1]);
}

// The simulator checks the same behaviour with the mutant `TornCutStays`.
#[test]
fn partial_commit_is_repaired_at_once() {
    let mut fixture = fixture(pinned(2));
    complete_both_partitions(&mut fixture);
    let before = fixture.plans.len();
    fixture.respond_each(|slot| match slot {
        0 => CommitAnswer::Repeat,
        _ => CommitAnswer::Stored,
    });
    assert_eq!(
        fixture.plans.len(),
        before + 1,
        "the rest is resent without a backoff"
    );
    assert_eq!(planned_slots(&fixture), [0]);
    fixture.respond(CommitAnswer::Stored);
    assert!(fixture.core.is_all_clean());
}

#[test]
fn denied_partial_commit_stops_member() {
    let mut fixture = fixture(pinned(2));
    complete_both_partitions(&mut fixture);
    fixture.respond_each(|slot| match slot {
        0 => CommitAnswer::Denied,
        _ => CommitAnswer::Stored,
    });
    assert_eq!(
        fixture.stop,
        Some(StopCause::CutTorn {
            slot: PartitionSlot(0)
        })
    );
}

#[test]
fn revoke_commits_all_partitions() {
    let mut fixture = fixture(pinned(2));
    for slot in 0..2 {
        fixture.arrive_at(slot, &[(1, "a")]);
        fixture.done_at(slot, &[1]);
    }
    fixture.with(|core, _| core.revoking(PartitionSlot(1)));
    let revoked = [PartitionSlot(1)];
    fixture.with(|core, now| core.commit_now(CommitReason::Revoke, Some(&revoked), now));
    assert_eq!(planned_slots(&fixture), [0, 1]);
}

/// Returns a fixture in slow start, in which the outputs of two records fill their buffer.
fn in_slow_start() -> Fixture<ConsistentCutGate> {
    let mut config = pool(4);
    config.commit.transactional = true;
    config.buffers.output_bytes = 400;
    config.first_transaction_bytes = Some(100);
    let mut fixture = fixture(config);
    fixture.arrive(&[(1, "a"), (2, "b"), (3, "c")]);
    fixture
}

#[test]
fn transactions_pass_a_rejected_record() {
    let mut fixture = in_slow_start();
    fixture.stage(&[1], 1);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.reject(1);
    fixture.stage(&[2, 3], 200);
    fixture.advance_clock(COMMIT_BACKOFF);
    for offset in [2, 3] {
        assert_eq!(fixture.offsets_in_transaction(), [offset]);
        fixture.respond(CommitAnswer::Stored);
    }
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [1]);
}

/// No hole fits into the map, so only the failed record can make the others committable.
#[test]
fn uncommittable_outputs_make_way_in_slow_start() {
    let mut fixture = in_slow_start();
    fixture.fail(&[1]);
    fixture.stage(&[2, 3], 200);
    for _ in 0..100 {
        if fixture.open_transaction.is_some() {
            let has_hole = !fixture.offsets_in_transaction().is_empty();
            fixture.respond(if has_hole {
                CommitAnswer::TooLarge
            } else {
                CommitAnswer::Stored
            });
        }
        for offset in fixture.offsets_being_sent() {
            fixture.hold_back_outputs(offset);
        }
        fixture.advance_clock(COMMIT_INTERVAL);
    }
    assert!(
        fixture.running().contains(&1),
        "{:#?}",
        fixture.core.status()
    );
}
