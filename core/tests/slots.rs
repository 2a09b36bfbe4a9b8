//! Slot reuse: a slot is freed once its partition has nothing in flight, and late events don't affect the next
//! partition.

use keyway_core::{CommitAnswer, Epoch, PartitionSlot, RouteId, SLOW_ATTEMPT, Verdict};

use crate::support::{COMMIT_INTERVAL, Fixture, at, map, pinned};

const SLOT: PartitionSlot = PartitionSlot(0);

/// Returns a fixture with one partition and no commit in flight.
fn fixture() -> Fixture {
    let mut fixture = Fixture::new(pinned(2));
    fixture.commit_first_record();
    fixture
}

fn transactional() -> Fixture {
    let mut config = pinned(2);
    config.commit.transactional = true;
    let mut fixture = Fixture::new(config);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture
}

/// Reports the partition in slot 0 as lost. Returns true if its slot could be freed.
fn lose_and_free(fixture: &mut Fixture) -> bool {
    fixture.with(|core, _| core.revoked(SLOT));
    try_free_slot(fixture)
}

fn try_free_slot(fixture: &mut Fixture) -> bool {
    fixture.core.free_slots(&[SLOT]) == [SLOT]
}

/// Assigns another partition to the freed slot.
fn reuse_slot(fixture: &mut Fixture) -> Epoch {
    assert_eq!(fixture.core.add_partition(RouteId(0)), Some(SLOT));
    fixture.assign(0, Some(0), None)
}

/// If slots were not reused, the next partition would get slot 1.
#[test]
fn slots_are_reused() {
    let mut fixture = fixture();
    assert!(lose_and_free(&mut fixture));
    for _ in 0..100 {
        reuse_slot(&mut fixture);
        assert!(lose_and_free(&mut fixture));
    }
}

#[test]
fn assigned_or_revoking_slot_is_not_freed() {
    let mut fixture = fixture();
    assert!(!try_free_slot(&mut fixture));
    fixture.with(|core, _| core.revoking(SLOT));
    assert!(!try_free_slot(&mut fixture));
    fixture.with(|core, _| core.revoked(SLOT));
    assert!(try_free_slot(&mut fixture));
}

/// The first assertion fails if the slot is freed while a worker has one of its records (mutant `SlotFreedEarly`).
#[test]
fn running_record_keeps_slot() {
    let mut fixture = fixture();
    fixture.arrive(&[(1, "a")]);
    assert!(!lose_and_free(&mut fixture));
    let other = fixture.core.add_partition(RouteId(0));
    assert_eq!(
        other,
        Some(PartitionSlot(1)),
        "the new partition gets another slot"
    );
    fixture.done(&[1]);
    assert_eq!(fixture.core.counters().late_results, 1);
    assert!(try_free_slot(&mut fixture));
}

#[test]
fn in_flight_dead_letter_keeps_slot() {
    let mut fixture = fixture();
    fixture.arrive(&[(1, "a")]);
    fixture.dead_letter(1);
    assert!(!lose_and_free(&mut fixture));
    fixture.ack_dead_letter(1);
    assert!(try_free_slot(&mut fixture));
}

#[test]
fn in_flight_outputs_keep_slot() {
    let mut fixture = fixture();
    fixture.arrive(&[(1, "a")]);
    fixture.report(0, &[1], false, |payload| Verdict::Outputs {
        payload,
        update: None,
        bytes: 10,
    });
    assert!(!lose_and_free(&mut fixture));
    fixture.ack_outputs(1);
    assert!(try_free_slot(&mut fixture));
}

/// If `free_slots` ignored the commit in flight, a slot would be freed before the commit's response arrives.
#[test]
fn in_flight_commit_keeps_slot() {
    let mut fixture = fixture();
    fixture.arrive(&[(1, "a")]);
    fixture.done(&[1]);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.planned_map(), &map(2, 1, &[]));
    assert!(!lose_and_free(&mut fixture));
    fixture.respond(CommitAnswer::Stored);
    assert!(try_free_slot(&mut fixture));
}

#[test]
fn in_flight_transaction_keeps_slot() {
    let mut fixture = transactional();
    fixture.arrive(&[(0, "a")]);
    fixture.stage(&[0], 10);
    fixture.advance_clock(COMMIT_INTERVAL);
    assert_eq!(fixture.offsets_in_transaction(), [0]);
    assert!(!lose_and_free(&mut fixture));
    fixture.respond(CommitAnswer::Stored);
    assert!(try_free_slot(&mut fixture));
    assert_eq!(
        (fixture.core.load(), fixture.core.output_bytes()),
        ((0, 0), 0)
    );
}

/// A pending command may refer to the slot. If the slot were freed first, its next partition would be paused instead.
#[test]
fn pending_command_keeps_slot() {
    let mut fixture = fixture();
    fixture.core.pause_by_user(SLOT);
    fixture.core.revoked(SLOT);
    assert!(!try_free_slot(&mut fixture));
    fixture.with(|_, _| ());
    assert!(try_free_slot(&mut fixture));
}

/// If epochs are not compared (`OldRecordsAccepted`), record 7 is dispatched.
#[test]
fn reused_slot_ignores_stale_records() {
    let mut fixture = fixture();
    let old = fixture.epochs[0];
    assert!(lose_and_free(&mut fixture));
    let new = reuse_slot(&mut fixture);
    assert!(old < new);
    assert!(!fixture.leases.holds(SLOT, old) && fixture.leases.holds(SLOT, new));
    fixture.arrive_under(0, old, &[(7, Some(b"a"))]);
    fixture.with(|core, now| core.position_reached(SLOT, old, at(9), now));
    assert!(fixture.running().is_empty());
    assert_eq!(fixture.core.base(SLOT), at(0));
}

/// If the slot stays in its previous route's queue, record 2 goes to that route's worker.
#[test]
fn reused_slot_uses_its_new_route() {
    let mut config = pinned(1);
    config.routes.push(config.routes[0].clone());
    let mut fixture = Fixture::with_partitions(config, 2);
    fixture.attempt_duration = SLOW_ATTEMPT * 2;
    fixture.arrive_at(1, &[(0, "a")]);
    fixture.done_at(1, &[0]);
    fixture.arrive_at(1, &[(1, "a")]);
    fixture.arrive(&[(0, "a")]);
    assert!(
        fixture.running().is_empty(),
        "the record waits for the only worker"
    );
    assert!(lose_and_free(&mut fixture));
    assert_eq!(fixture.core.add_partition(RouteId(1)), Some(SLOT));
    fixture.assign(0, Some(0), None);
    fixture.arrive(&[(0, "a")]);
    fixture.done_on_route(1, 0, 0);
    fixture.arrive(&[(1, "a"), (2, "b")]);
    assert_eq!(
        fixture.running(),
        [1],
        "the partition's new route has only one worker"
    );
    fixture.done_at(1, &[1]);
    assert_eq!(fixture.running(), [1]);
}
