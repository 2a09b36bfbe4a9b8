//! Pipelined outputs, and the settings that they combine with.

use keyway::testing::{TestCluster, TestRecord};
use keyway::{BuildError, Builder, CommitMode, Exhausted, Outcome, Record, Retry, Route};

use super::world::{SECOND, committed_offset, echo, engine, output_values};

fn base_builder() -> Builder {
    super::world::base_builder()
        .pipeline_outputs()
        .retry(Retry::every(SECOND).attempts(3, Exhausted::Skip))
}

fn handle(record: &Record) -> Outcome {
    match record.value() {
        Some(b"skip") => Outcome::Skip,
        Some(b"none") => Outcome::Done,
        _ => echo(record).into(),
    }
}

fn handle_all(records: Vec<Record>) -> Vec<Outcome> {
    records.iter().map(handle).collect()
}

#[test]
fn every_handler_keeps_its_outputs_in_order() {
    for builder in [
        base_builder().handler(handle),
        base_builder().async_handler(|record: Record| async move { handle(&record) }),
        base_builder()
            .batch_handler(handle_all)
            .batch_same_lane(true),
        base_builder()
            .handler(handle)
            .commit_mode(CommitMode::Transactional(SECOND)),
    ] {
        let mut engine = engine(builder);
        engine
            .feed_all(
                "t",
                0,
                ["0", "skip", "2", "none", "4"].map(|value| ("a", value)),
            )
            .advance(2 * SECOND);
        assert_eq!(
            (output_values(&engine), committed_offset(&engine, 0)),
            (vec!["0", "2", "4"], Some(5))
        );
        let report = engine.stop(SECOND).expect("a graceful shutdown");
        assert_eq!((report.records, report.failed), (5, 0));
    }
}

#[test]
fn rejected_output_reruns_its_successors() {
    let mut engine = engine(
        base_builder()
            .batch_handler(handle_all)
            .batch_same_lane(true)
            .batch_wait(SECOND / 10),
    );
    engine.refuse_outputs_where(|output| output.value.as_deref() == Some(b"1"));
    engine
        .feed_all("t", 0, ["0", "1", "skip", "3"].map(|value| ("a", value)))
        .advance(SECOND / 2)
        .commit();
    assert_eq!(output_values(&engine), ["0", "3"]);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!((commit.offset, commit.map.span()), (1, 0));
    engine.refuse_outputs(false).advance(3 * SECOND);
    assert_eq!(output_values(&engine), ["0", "3", "1", "3"]);
    let report = engine.stop(SECOND).expect("a graceful shutdown");
    assert_eq!((report.records, report.failed), (4, 1));
}

/// The rejected record expires as any retry does. So does a record that has never run.
#[test]
fn rerun_is_not_shed() {
    let mut engine = engine(
        base_builder()
            .batch_handler(handle_all)
            .batch_same_lane(true)
            .batch_wait(SECOND / 10)
            .expire_after(SECOND / 2, Exhausted::Skip),
    );
    engine.refuse_outputs_where(|output| output.value.as_deref() == Some(b"0"));
    let record = |value| {
        TestRecord::new("t", 0)
            .key("a")
            .value(value)
            .timestamp(TestCluster::new().wall_millis())
    };
    for value in ["0", "1", "2"] {
        engine.feed_record(record(value));
    }
    engine.advance(SECOND / 5);
    assert_eq!(output_values(&engine), ["1", "2"]);
    engine.feed_record(record("3")).advance(3 * SECOND).commit();
    assert_eq!(
        (output_values(&engine), committed_offset(&engine, 0)),
        (vec!["1", "2", "1", "2"], Some(4))
    );
}

#[test]
fn keyed_state_is_rejected_without_transactions() {
    let keyed = || {
        base_builder().route(Route::keyed(
            |_: &Record| Ok(0_u64),
            |_: &mut u64, record: &Record| echo(record),
        ))
    };
    let error = keyed().build().expect_err("a conflict");
    assert!(
        matches!(
            error,
            BuildError::Conflict {
                setting: "pipeline_outputs",
                ..
            }
        ),
        "{error}"
    );
    let mut engine = engine(keyed().commit_mode(CommitMode::Transactional(SECOND)));
    assert_eq!(
        output_values(engine.feed("t", 0, "a", "0").advance(2 * SECOND)),
        ["0"]
    );
}
