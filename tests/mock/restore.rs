//! Restoring assigned partitions while offset requests fail.
//!
//! Needs the wall clock: the errors pass through librdkafka.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{Failure, Keyway, NotReady, Outcome, Record, StopReason};
use keyway_tests::wait;

use crate::world::{Gate, Run, WAIT_TIMEOUT, World};

/// Creates a group that has done all of ten records except the fourth and the seventh.
fn world_with_holes() -> World {
    let world = World::filled(10).with_short_sessions();
    let run = world.start(|builder| {
        builder.handler(|record: &Record| match record.offset() {
            3 | 6 => Outcome::Failed(Failure::retry_after(Duration::from_secs(3600), "again")),
            _ => Outcome::Done,
        })
    });
    run.until_done(8);
    run.stop();
    let (offset, metadata) = world.committed(0).expect("a commit");
    assert!(offset == 3 && !metadata.is_empty());
    world
}

/// Asserts that exactly the two missing records run.
#[track_caller]
fn assert_only_holes_run(world: &World) {
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_done(2);
    let mut started = run.seen.started();
    started.sort_unstable();
    run.stop();
    assert_eq!(started, [3, 6]);
    world.until_committed(10);
}

/// Regression test: if the restored hole map were ignored, all records from 3 to 9 would run again (mutant
/// `RestoredMapIgnored`).
#[test]
fn only_holes_are_rerun() {
    assert_only_holes_run(&world_with_holes());
}

/// Regression test: if a failed OffsetFetch counted as "nothing committed", all ten records would run again. If it were
/// not retried, none would run.
#[test]
fn failed_offset_fetch_is_retried() {
    let world = world_with_holes();
    let faults = [
        MockFault::CoordinatorLoading,
        MockFault::NotCoordinator,
        MockFault::Unknown,
        MockFault::Disconnect,
        MockFault::Unknown,
    ];
    world
        .broker
        .fail_requests(MockRequest::OffsetFetch, &faults);
    assert_only_holes_run(&world);
}

/// Regression test: if a failed ListOffsets request were not retried, no record would run.
#[test]
fn failed_list_offsets_is_retried() {
    let world = world_with_holes();
    let faults = [
        MockFault::Unknown,
        MockFault::Disconnect,
        MockFault::Unknown,
    ];
    world
        .broker
        .fail_requests(MockRequest::ListOffsets, &faults);
    assert_only_holes_run(&world);
}

// Regression test: unless the restore passes its error on, the status would show the member as restoring without saying
// why.
#[test]
fn stalled_restore_reports_error() {
    let world = world_with_holes();
    world
        .broker
        .fail_requests(MockRequest::OffsetFetch, &[MockFault::Unknown; 100]);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_status("the restore error", |status| {
        let mut not_ready = status.health.not_ready.iter();
        not_ready.any(|why| matches!(why, NotReady::Restoring { error: Some(_), .. }))
    });
    world.broker.clear_faults(MockRequest::OffsetFetch);
    run.until_status("recovery", |status| status.health.is_ready());
    run.stop();
}

/// Regression test: if the OffsetFetch didn't wait for the in-flight commit, the first record would run again, although
/// that commit covers it.
#[test]
fn reset_waits_for_in_flight_commit() {
    assert_reset_waits_for_commit(WAIT_TIMEOUT);
}

/// Regression test: the OffsetFetch must wait even for a commit that has timed out, since the client still sends that
/// commit.
#[test]
fn reset_waits_for_timed_out_commit() {
    assert_reset_waits_for_commit(Duration::from_millis(100));
}

fn assert_reset_waits_for_commit(timeout: Duration) {
    let (world, gate) = (World::of(1), Gate::default());
    // All records share a key, so any commit with progress covers the first record.
    world.produce(10, 1);
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .commit_timeout(timeout)
            // librdkafka sends a commit at most six times. With the default backoff it would give up within a second.
            .property("retry.backoff.ms", "5000")
            .property("retry.backoff.max.ms", "5000")
            .handler(move |_: &Record| handler_gate.pass())
    });
    wait::until("the first commit", WAIT_TIMEOUT, || world.committed(0));
    let faults = [MockFault::NotCoordinator; 1_000];
    world
        .broker
        .fail_requests(MockRequest::OffsetCommit, &faults);
    gate.open();
    run.until_done(10);
    run.until_status("an unacknowledged commit", |status| {
        let mut parts = status.partitions.iter();
        parts.any(|part| part.uncommitted_for > Some(Duration::from_millis(500)))
    });
    world
        .broker
        .fail_requests(MockRequest::Fetch, &[MockFault::OffsetOutOfRange]);
    run.until_status("the partition to be reset", |status| {
        let mut not_ready = status.health.not_ready.iter();
        not_ready.any(|why| matches!(why, NotReady::Restoring { .. }))
    });
    world.broker.clear_faults(MockRequest::OffsetCommit);
    run.until_status("readiness", |status| status.health.is_ready());
    world
        .broker
        .produce_numbered("t", 0, 10, 1)
        .expect("appended");
    world.until_committed(11);
    let started = run.seen.started();
    run.stop();
    let first = started.iter().filter(|offset| **offset == 0);
    assert_eq!(first.count(), 1, "{started:?}");
}

#[test]
fn auto_offset_reset_applies_without_commit() {
    let world = World::filled(5);
    let start = |reset: &str| {
        let builder = Keyway::builder(world.client())
            .group(reset)
            .topics(["t"])
            .property("auto.offset.reset", reset);
        Run::of(builder.handler(|_: &Record| ()))
    };
    let (earliest, latest) = (start("earliest"), start("latest"));
    latest.until_assigned(1);
    earliest.until_assigned(1);
    world
        .broker
        .produce_numbered("t", 0, 5, 1)
        .expect("appended");
    earliest.until_done(6);
    latest.until_done(1);
    assert_eq!(latest.seen.started(), [5]);
    earliest.stop();
    latest.stop();
}

/// Regression test: if the `bad_metadata` policy were ignored, the engine would not stop and the test would time out.
#[test]
fn foreign_metadata_is_ignored_or_stops() {
    let world = World::filled(5).with_short_sessions();
    world.commit_as_non_member("g", 0, 2, "not a hole map");
    let run = world.start(|builder| {
        builder
            .bad_metadata(keyway::BadMetadata::Fail)
            .handler(|_: &Record| ())
    });
    let reason = run.end().expect_err("an unrequested stop");
    assert!(
        matches!(reason, StopReason::BadMetadata { offset: 2, .. }),
        "{reason}"
    );
    assert_eq!(run.seen.started(), [0_i64; 0]);
    assert_eq!(
        world.committed(0),
        Some((2, "not a hole map".to_owned())),
        "the commit is unchanged"
    );
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_done(3);
    world.until_committed(5);
    run.stop();
}
