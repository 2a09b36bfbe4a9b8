//! The hole map's encoding against a broker: an offset translated by mirroring, and a broker that rejects the dense
//! (non-ASCII) encoding.
//!
//! Needs the wall clock: commits pass through librdkafka.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{CommitMode, Failure, Outcome, Record};
use keyway_offsets::DEFAULT_CAP_CHARS;
use keyway_tests::{count, telemetry, wait};

use crate::world::{Gate, Run, WAIT_TIMEOUT, World};

const STUCK_OFFSET: i64 = 5;

fn all_but_stuck(record: &Record) -> Outcome {
    match record.offset() {
        STUCK_OFFSET => Outcome::Failed(Failure::retry_after(Duration::from_secs(3_600), "stuck")),
        _ => Outcome::Done,
    }
}

#[test]
fn shifted_commit_runs_the_unfinished_record() {
    let world = World::filled(10);
    let run = world.start(|builder| builder.handler(all_but_stuck));
    run.until_done(9);
    run.stop();
    let (offset, text) = world.committed(0).expect("a commit");
    assert_eq!(offset, STUCK_OFFSET);

    // Commit what MirrorMaker 2 would write: a lower offset with the same metadata.
    world.commit_as_non_member("mirrored", 0, STUCK_OFFSET - 2, &text);
    let builder = world.builder().group("mirrored");
    let run = Run::of(builder.handler(|_: &Record| ()));
    run.until_status("the end of the log", |status| {
        status
            .partitions
            .iter()
            .any(|part| count::exactly(part.base, 10))
    });
    assert_eq!(
        run.seen.done().len(),
        7,
        "everything from the committed offset runs"
    );
    run.stop();
}

#[test]
fn rejected_dense_text_falls_back_to_java() {
    telemetry::keep();
    let interval = Duration::from_millis(100);
    for (mode, request) in [
        (CommitMode::Periodic(interval), MockRequest::OffsetCommit),
        (
            CommitMode::Transactional(interval),
            MockRequest::TxnOffsetCommit,
        ),
    ] {
        let world = World::filled(10);
        let gate = Gate::default();
        let handler_gate = gate.clone();
        let run = world.start(|builder| {
            let builder = builder.commit_mode(mode).supplier_timeout(WAIT_TIMEOUT);
            let builder = builder.rider(|_| Some(vec![7; 3_000]));
            builder.handler(move |record: &Record| {
                handler_gate.pass();
                all_but_stuck(record)
            })
        });
        let last_commit = || crate::riders::commits(&run, 0).pop();
        let (_, first) = wait::until("the initial commit", WAIT_TIMEOUT, last_commit);
        assert!(!first.is_ascii() && first.len() > DEFAULT_CAP_CHARS);

        world
            .broker
            .fail_requests(request, &[MockFault::MetadataTooLarge]);
        gate.open();
        let (_, text) = wait::until("a commit of the hole", WAIT_TIMEOUT, || {
            last_commit().filter(|(offset, _)| *offset == STUCK_OFFSET)
        });
        assert!(text.is_ascii() && text.len() > 4_000, "{mode:?}: {text}");
        assert_eq!(run.status().metadata_limit, DEFAULT_CAP_CHARS);
        run.stop();
    }
    assert!(!telemetry::logged(&["WARN", "falling back to Java's map format"]).is_empty());
}
