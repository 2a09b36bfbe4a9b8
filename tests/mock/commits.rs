//! Commits that are rejected, lost or late. No new records arrive meanwhile, since they could hide a missing retry.
//!
//! Needs the wall clock: the errors pass through librdkafka's own retries and timeouts.
//!
//! | error | handling | test |
//! |---|---|---|
//! | REBALANCE_IN_PROGRESS | retried after a backoff | `retried_after_rebalance_in_progress` |
//! | STALE_MEMBER_EPOCH | the same | `retried_after_stale_member_epoch` |
//! | NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE | the same | `retried_after_coordinator_errors` |
//! | ILLEGAL_GENERATION | the rebalance event decides | `retried_after_illegal_generation` |
//! | UNKNOWN_MEMBER_ID | the partitions are lost | `unknown_member_rejoins` |
//! | FENCED_MEMBER_EPOCH | the same | tested in `engine/src/kafka/tests/commits.rs`, since the mock broker has no KIP-848 members |
//! | FENCED_INSTANCE_ID | another member has its instance id, so this one stops | `fenced_instance_stops_engine` |
//! | OFFSET_METADATA_TOO_LARGE | a lower metadata limit is learned | `learns_broker_metadata_limit`, `broker/metadata_limit.rs` |
//! | GROUP_ or TOPIC_AUTHORIZATION_FAILED | the status shows it, and the commit is retried | `authorization_error_shows_and_clears` |
//! | no response, or the connection went down | it counts as neither stored nor failed | `lost_response_is_ambiguous`, `late_response_is_ambiguous` |
//! | anything else | retried | `retried_after_unknown_error` |
//!
//! The Kafka layer classifies the error codes, and the core decides what follows. The Kafka layer's own commit tests
//! show two more things: the assignment doesn't change between the epoch check and the request, and no member commits
//! without its member id.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{CommitMode, Failure, Outcome, Record, Status, StopReason};
use keyway_tests::count;

use crate::world::{Gate, Run, WAIT_TIMEOUT, World};

/// Runs ten records while commit requests fail with `faults`. Asserts that all records end up committed and none runs
/// again.
#[track_caller]
fn assert_recovers_from(faults: &[MockFault]) {
    let (world, gate) = (World::filled(10).with_short_sessions(), Gate::default());
    let run = start_and_commit(&world, &gate, Duration::from_secs(2));
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, faults);
    gate.open();
    assert_completes(&world, run);
}

/// Starts an engine, and waits until its start offset is committed. Its ten records wait at the gate.
fn start_and_commit(world: &World, gate: &Gate, commit_timeout: Duration) -> Run {
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .commit_timeout(commit_timeout)
            .handler(move |_: &Record| handler_gate.pass())
    });
    keyway_tests::wait::until("the first commit", WAIT_TIMEOUT, || world.committed(0));
    run
}

/// Waits until a partition has had uncommitted progress for longer than `time`.
fn until_uncommitted_for(run: &Run, time: Duration) {
    run.until_status("an unacknowledged commit", |status| {
        let mut parts = status.partitions.iter();
        parts.any(|part| part.uncommitted && part.uncommitted_for > Some(time))
    });
}

#[track_caller]
fn assert_completes(world: &World, run: Run) {
    run.until_done(10);
    // librdkafka's retries may outlast the session. The broker may then show offset 10 before a late commit overwrites
    // it, and the next assignment has nothing uncommitted until it reruns a record. Only the engine knows both.
    run.until_status("an acknowledged commit of offset 10", |status| {
        matches!(&status.partitions[..], [only] if count::exactly(only.committed, 10) && !only.uncommitted)
    });
    world.until_committed(10);
    run.stop();
    let again = world.start(|builder| builder.handler(|_: &Record| ()));
    again.until_assigned(1);
    world
        .broker
        .produce_numbered("t", 0, 10, 1)
        .expect("appended");
    again.until_done(1);
    let seen = again.seen.clone();
    again.stop();
    assert_eq!(seen.started(), [10], "nothing runs again");
}

/// Regression test: if the rejected commit counted as stored, offset 10 would never be committed (mutant
/// `RefusalForgotten`).
#[test]
fn retried_after_rebalance_in_progress() {
    assert_recovers_from(&[MockFault::RebalanceInProgress; 3]);
}

/// librdkafka retries a commit after these errors by itself, for longer than the engine waits. On a busy machine, such
/// a retry can overwrite later commits.
#[test]
fn retried_after_coordinator_errors() {
    assert_recovers_from(&[
        MockFault::NotCoordinator,
        MockFault::CoordinatorLoading,
        MockFault::CoordinatorNotAvailable,
    ]);
}

/// Regression test: if the rejected commit counted as stored, offset 10 would never be committed (mutant
/// `RefusalForgotten`).
#[test]
fn retried_after_stale_member_epoch() {
    assert_recovers_from(&[MockFault::StaleMember; 3]);
}

/// Regression test: if the rejected commit counted as stored, offset 10 would never be committed (mutant
/// `RefusalForgotten`).
#[test]
fn retried_after_unknown_error() {
    assert_recovers_from(&[MockFault::Unknown; 3]);
}

/// librdkafka retries a commit twice after a disconnect. If the commit then counted as stored, the status would not
/// show it as pending and the engine would never retry it (mutant `AmbiguousIsStored`).
#[test]
fn lost_response_is_ambiguous() {
    let (world, gate) = (World::filled(10).with_short_sessions(), Gate::default());
    let run = start_and_commit(&world, &gate, Duration::from_millis(500));
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, &[MockFault::Disconnect; 1_000]);
    gate.open();
    until_uncommitted_for(&run, Duration::from_secs(2));
    world.broker.clear_faults(MockRequest::OffsetCommit);
    assert_completes(&world, run);
}

/// Regression test: if the client's partitions-lost event were ignored, offset 10 would never be committed.
#[test]
fn retried_after_illegal_generation() {
    assert_recovers_from(&[MockFault::IllegalGeneration]);
}

/// Regression test: if the client's partitions-lost event were ignored, the partitions would never be reassigned.
#[test]
fn unknown_member_rejoins() {
    let world = World::filled(10).with_short_sessions();
    let gate = Gate::default();
    let handler_gate = gate.clone();
    let run = world.start(|builder| builder.handler(move |_: &Record| handler_gate.pass()));
    keyway_tests::wait::until("the first commit", WAIT_TIMEOUT, || world.committed(0));
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, &[MockFault::UnknownMember]);
    gate.open();
    keyway_tests::wait::until("the partition loss", WAIT_TIMEOUT, || {
        (run.seen.lost() == 1).then_some(())
    });
    keyway_tests::wait::until("the reassignment", WAIT_TIMEOUT, || {
        count::exactly(run.seen.assigned(), 2).then_some(())
    });
    world.until_committed(10);
    run.stop();
}

/// Regression test: if a fatal client error were only logged, the engine would never stop.
#[test]
fn fenced_instance_stops_engine() {
    let world = World::filled(10);
    let gate = Gate::default();
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .property("group.instance.id", "one")
            .handler(move |_: &Record| handler_gate.pass())
    });
    keyway_tests::wait::until("the first commit", WAIT_TIMEOUT, || world.committed(0));
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, &[MockFault::FencedInstance]);
    gate.open();
    let end = keyway_tests::wait::until("the engine to stop", WAIT_TIMEOUT, || run.engine.ended());
    assert!(matches!(end, Err(StopReason::Client(_))), "{end:?}");
    assert_eq!(
        world.committed(0),
        Some((0, String::new())),
        "nothing more is committed"
    );
}

/// Regression test: if the rejected commit counted as stored, offset 10 would never be committed (mutant
/// `RefusalForgotten`).
#[test]
fn authorization_error_shows_and_clears() {
    for acl_error in [MockFault::GroupDenied, MockFault::TopicDenied] {
        assert_acl_error_clears(acl_error);
    }
}

fn assert_acl_error_clears(acl_error: MockFault) {
    let world = World::filled(10);
    let gate = Gate::default();
    let handler_gate = gate.clone();
    let run = world.start(|builder| builder.handler(move |_: &Record| handler_gate.pass()));
    keyway_tests::wait::until("the first commit", WAIT_TIMEOUT, || world.committed(0));
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, &[acl_error; 30]);
    gate.open();
    run.until_status("the authorization error", |status| {
        status
            .partitions
            .iter()
            .any(|partition| partition.commit_denied)
    });
    world.broker.clear_faults(MockRequest::OffsetCommit);
    world.until_committed(10);
    run.until_status("the authorization error to clear", |status| {
        status
            .partitions
            .iter()
            .all(|partition| !partition.commit_denied)
    });
    run.stop();
}

/// Regression test: if the engine ignored OFFSET_METADATA_TOO_LARGE, its metadata limit would never drop (mutant
/// `LearnedCapIgnored`).
#[test]
fn learns_broker_metadata_limit() {
    let world = World::of(1);
    world.produce(400, 400);
    let run = world.start(|builder| {
        builder
            .map_format(keyway::MapFormat::Java)
            .handler(|record: &Record| {
                // Pseudo-random holes, so that the hole map is long.
                if (record.offset() * 7_919 % 97) < 40 {
                    Outcome::Failed(Failure::retry_after(Duration::from_secs(3600), "again"))
                } else {
                    Outcome::Done
                }
            })
    });
    let clean = |status: &Status| {
        status.partitions.len() == 1 && !status.partitions[0].uncommitted && status.running == 0
    };
    run.until_status("all committed", |status| {
        count::exactly(status.completed + status.retries as u64, 400)
            && count::more_than(status.completed, 200)
            && clean(status)
    });
    let (_, metadata) = world.committed(0).expect("a commit");
    let before = run.status().metadata_limit;
    assert!(
        metadata.len() > 40 && metadata.len() <= before,
        "{metadata}"
    );
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, &[MockFault::MetadataTooLarge]);
    world
        .broker
        .produce_numbered("t", 0, 400, 3)
        .expect("appended");
    run.until_status("a smaller limit, and a commit within it", |status| {
        clean(status) && status.metadata_limit < before
    });
    let learned = run.status().metadata_limit;
    assert!(learned < metadata.len() + 40, "{learned}");
    let (offset, metadata) = world.committed(0).expect("a commit");
    assert!(
        offset == 0 && metadata.len() <= learned,
        "{offset} {metadata}"
    );
    run.stop();
}

/// Each response is a rejection that arrives after the commit timeout. If the commit counted as stored, the status
/// would not show it as pending and the engine would never retry it (mutant `AmbiguousIsStored`).
#[test]
fn late_response_is_ambiguous() {
    let (world, gate) = (World::filled(10).with_short_sessions(), Gate::default());
    let run = start_and_commit(&world, &gate, Duration::from_millis(300));
    world.broker.fail_requests(
        MockRequest::OffsetCommit,
        &[MockFault::RebalanceInProgress; 1_000],
    );
    let late = Duration::from_secs(1);
    world.broker.set_round_trip(1, late).expect("a broker");
    gate.open();
    until_uncommitted_for(&run, 2 * late);
    world.broker.clear_faults(MockRequest::OffsetCommit);
    world
        .broker
        .set_round_trip(1, Duration::ZERO)
        .expect("a broker");
    assert_completes(&world, run);
}

#[test]
fn synchronous_mode_needs_no_interval() {
    let world = World::filled(50);
    let run = world.start(|builder| {
        builder
            .commit_mode(CommitMode::Synchronous)
            .handler(|record: &Record| match record.offset() {
                49 => Outcome::Failed(Failure::retry_after(Duration::from_secs(3600), "again")),
                _ => Outcome::Done,
            })
    });
    run.until_done(49);
    keyway_tests::wait::until("the commit", Duration::from_secs(5), || {
        world.committed(0).filter(|(offset, _)| *offset == 49)
    });
    run.stop();
}

#[test]
fn explicit_commit_returns_when_stored() {
    let world = World::filled(10);
    let run = world.start(|builder| {
        builder
            .commit_interval(Duration::from_secs(3600))
            .handler(|_: &Record| ())
    });
    run.until_done(10);
    run.until_status("all complete", |status| {
        count::exactly(status.completed, 10)
    });
    run.engine.commit(WAIT_TIMEOUT).expect("acknowledged");
    assert_eq!(world.committed(0), Some((10, String::new())));
    run.stop();
}
