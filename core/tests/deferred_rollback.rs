//! A rollback discards a deferred key's later records. They keep their used attempts when they are read again.

use keyway_core::{
    Arrival, CommitAnswer, CommitReason, KeyDeferral, LaneNames, PartitionSlot, SLOW_ATTEMPT,
};
use keyway_offsets::KeySelector;

use crate::support::{COMMIT_INTERVAL, Fixture, RETRY_DELAY, at, pool};

const SLOT: PartitionSlot = PartitionSlot(0);
const KEY: &str = "deferred";

fn key_hash() -> u64 {
    KeySelector::hash(KEY.as_bytes())
}

/// Delivers the key's records 1 and 2, defers the key, and stages record 1.
fn stage_first(fixture: &mut Fixture) {
    fixture.arrive(&[(1, KEY), (2, KEY)]);
    let lane = LaneNames::new(1).hashed(SLOT, key_hash());
    fixture.with(|core, now| core.toggle_deferral(SLOT, lane, now));
    assert_eq!(fixture.core.slots_with_deferred_keys().len(), 1);
    fixture.stage(&[1], 10);
}

/// Returns a fixture in which record 1 is staged, and record 2 waits for its third attempt.
fn after_two_failures() -> Fixture {
    let mut config = pool(4);
    config.commit.transactional = true;
    config.hash_key = |_, _| Some(key_hash());
    config.routes[0].keys = Some((KeySelector::Key, KeyDeferral::IfUseful));
    let mut fixture = Fixture::unassigned(config, 1);
    // After fast calls, both records would be dispatched at once.
    fixture.attempt_duration = 2 * SLOW_ATTEMPT;
    fixture.assign(0, Some(0), None);
    fixture.commit_first_record();
    stage_first(&mut fixture);
    fixture.fail(&[2]);
    fixture.advance_clock(RETRY_DELAY);
    fixture.fail(&[2]);
    fixture
}

fn reject_first(fixture: &mut Fixture) {
    fixture.with(|core, now| core.commit_now(CommitReason::Periodic, None, now));
    fixture.reject(1);
}

/// Completes record 1, and reads record 2 from the log. Returns the attempt with which that starts.
fn attempt_after_catch_up(mut fixture: Fixture) -> u32 {
    fixture.advance_clock(RETRY_DELAY);
    fixture.stage(&[1], 10);
    fixture.advance_clock(COMMIT_INTERVAL);
    fixture.respond(CommitAnswer::Stored);
    let leader_epoch = fixture.leader_epoch;
    fixture.with(|core, now| {
        let mut read = core.next_catch_up(now).expect("record 2 was discarded");
        read.offer(at(2), leader_epoch, Some(key_hash()), |lane| Arrival {
            offset: at(2),
            lane,
            bytes: 10,
            leader_epoch,
            payload: 2,
        });
        core.catch_up_finished(read, now);
    });
    fixture.attempt(2)
}

#[test]
fn waiting_record_keeps_attempts() {
    let mut fixture = after_two_failures();
    reject_first(&mut fixture);
    assert_eq!(attempt_after_catch_up(fixture), 3);
}

#[test]
fn restored_record_keeps_attempts() {
    let mut fixture = after_two_failures();
    fixture.with(|core, _| core.revoked(SLOT));
    fixture.assign(0, Some(1), None);
    stage_first(&mut fixture);
    assert_eq!(fixture.running(), [], "the backoff is restored");
    reject_first(&mut fixture);
    assert_eq!(attempt_after_catch_up(fixture), 3);
}

#[test]
fn in_flight_record_keeps_attempts() {
    let mut fixture = after_two_failures();
    fixture.advance_clock(RETRY_DELAY);
    reject_first(&mut fixture);
    fixture.stage(&[2], 10);
    assert_eq!(attempt_after_catch_up(fixture), 3);
}

#[test]
fn staged_record_keeps_attempts() {
    let mut fixture = after_two_failures();
    fixture.advance_clock(RETRY_DELAY);
    fixture.stage(&[2], 10);
    reject_first(&mut fixture);
    assert_eq!(attempt_after_catch_up(fixture), 3);
}
