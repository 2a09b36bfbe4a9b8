//! Keys that run ahead of their outputs, and those that wait.

use std::sync::{Arc, Mutex};

use keyway::hooks::Stored;
use keyway::testing::{AttemptOutcome, TestCluster, TestEngine, TestRecord};
use keyway::{Builder, CommitMode, Exhausted, Observer, Outcome, Record, Retry, Route};

use super::world::{SECOND, committed_offset, echo, engine, output_values};

fn base_builder() -> Builder {
    super::world::base_builder().retry(Retry::every(SECOND).attempts(3, Exhausted::Skip))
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

fn every_handler() -> [Builder; 3] {
    [
        base_builder().handler(handle),
        base_builder().async_handler(|record: Record| async move { handle(&record) }),
        base_builder()
            .batch_handler(handle_all)
            .batch_same_lane(true),
    ]
}

/// Feeds records of one key, and lets them run.
fn feed(engine: &mut TestEngine, key: &str, values: &[&str]) {
    for value in values {
        let record = TestRecord::new("t", 0).key(key).value(*value);
        engine.feed_record(record.timestamp(TestCluster::new().wall_millis()));
    }
    engine.advance(SECOND / 4);
}

/// Returns an engine whose output topic has acknowledged the record at offset 0.
fn acknowledged(builder: Builder) -> TestEngine {
    let mut engine = engine(builder);
    feed(&mut engine, "first", &["first"]);
    engine
}

fn reject(engine: &mut TestEngine, value: &'static str) {
    engine.refuse_outputs_where(move |output| output.value.as_deref() == Some(value.as_bytes()));
}

/// Logs starts, completions and commits.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<(&'static str, i64)>>>);

impl Calls {
    fn add(&self, call: &'static str, offset: i64) {
        self.0.lock().expect("no panic").push((call, offset));
    }

    fn position(&self, call: &'static str, offset: i64) -> usize {
        let calls = self.0.lock().expect("no panic");
        let found = calls.iter().position(|its| *its == (call, offset));
        found.expect("the observer was called")
    }
}

impl Observer for Calls {
    fn started(&self, record: &Record) {
        self.add("started", record.offset());
    }

    fn done(&self, record: &Record) {
        self.add("done", record.offset());
    }

    fn stored(&self, commit: &Stored<'_>) {
        self.add("stored", commit.offset());
    }
}

#[test]
fn every_handler_keeps_its_outputs_in_order() {
    let transactional = base_builder()
        .handler(handle)
        .commit_mode(CommitMode::Transactional(SECOND));
    for builder in every_handler().into_iter().chain([transactional]) {
        let mut engine = acknowledged(builder);
        feed(&mut engine, "a", &["1", "skip", "3", "none", "5"]);
        engine.advance(2 * SECOND);
        assert_eq!(
            (output_values(&engine), committed_offset(&engine, 0)),
            (vec!["first", "1", "3", "5"], Some(6))
        );
        let report = engine.stop(SECOND).expect("a graceful shutdown");
        assert_eq!((report.records, report.failed), (6, 0));
    }
}

/// The rejected record is also the first that runs ahead, so the results behind it are the first to keep their payloads.
#[test]
fn successors_of_a_rejection_rerun_without_failing() {
    for builder in every_handler() {
        let mut engine = acknowledged(builder);
        // A worker gets long runs of a key once most calls have not waited for outputs.
        engine.feed_all("t", 1, [("warm", "none"); 20]);
        let before = engine.advance(SECOND).attempts().len();
        reject(&mut engine, "1");
        feed(&mut engine, "a", &["1", "none", "skip", "4"]);
        let first_calls = engine.order_of("a");
        assert!(first_calls.starts_with(&[1, 2]), "{first_calls:?}");
        assert_eq!(output_values(engine.commit()), ["first"]);
        let commit = engine.committed("t", 0).expect("a commit");
        assert_eq!((commit.offset, commit.map.span()), (1, 0));

        engine.refuse_outputs(false).advance(3 * SECOND);
        assert_eq!(output_values(&engine), ["first", "1", "4"]);
        let attempts = engine
            .attempts()
            .into_iter()
            .skip(before + first_calls.len());
        assert_eq!(
            Vec::from_iter(attempts.map(|attempt| (attempt.id.offset, attempt.number))),
            [(1, 2), (2, 1), (3, 1), (4, 1)]
        );
        let outcomes = engine.outcomes().into_iter().skip(before);
        let outcomes = Vec::from_iter(outcomes.map(|(id, outcome)| (id.offset, outcome)));
        assert!(
            matches!(
                outcomes[..],
                [
                    (1, AttemptOutcome::Failed(_)),
                    (1, AttemptOutcome::Done),
                    (2, AttemptOutcome::Done),
                    (3, AttemptOutcome::Skipped),
                    (4, AttemptOutcome::Done)
                ]
            ),
            "{outcomes:?}"
        );
    }
}

#[test]
fn done_precedes_the_commit() {
    let calls = Calls::default();
    let builder = base_builder().handler(handle).observer(calls.clone());
    let mut engine = acknowledged(builder.commit_mode(CommitMode::Synchronous));
    feed(&mut engine, "a", &["1", "none"]);
    assert!(calls.position("started", 2) < calls.position("done", 1));
    assert!(calls.position("done", 1) < calls.position("done", 2));
    assert!(calls.position("done", 2) < calls.position("stored", 3));
}

#[test]
fn keys_wait_until_their_topic_acknowledges() {
    let mut engine = engine(base_builder().handler(handle));
    // Returns the number of calls that a new key makes while the topic is missing.
    let calls_while_missing = |engine: &mut TestEngine, key| {
        feed(engine.refuse_outputs(true), key, &["0", "1", "2"]);
        engine.order_of(key).len()
    };
    assert_eq!(calls_while_missing(&mut engine, "before the first ack"), 1);
    engine.refuse_outputs(false).advance(2 * SECOND);
    assert_eq!(calls_while_missing(&mut engine, "after an ack"), 3);
    assert_eq!(calls_while_missing(&mut engine, "after a rejection"), 1);
    engine.refuse_outputs(false).advance(2 * SECOND);
    assert_eq!(calls_while_missing(&mut engine, "after the next ack"), 3);
}

#[test]
fn keys_wait_with_state_or_expiry() {
    for builder in [
        base_builder().route(Route::keyed(
            |_: &Record| Ok(()),
            |(): &mut (), record: &Record| handle(record),
        )),
        base_builder()
            .handler(handle)
            .expire_after(60 * SECOND, Exhausted::Skip),
        base_builder()
            .handler(handle)
            .prepare(|_, preparation| preparation.ready()),
    ] {
        let calls = Calls::default();
        let mut engine = acknowledged(builder.observer(calls.clone()));
        reject(&mut engine, "2");
        feed(&mut engine, "a", &["1", "2", "none", "4"]);
        engine.refuse_outputs(false).advance(3 * SECOND);
        assert_eq!(engine.order_of("a"), [1, 2, 2, 3, 4]);
        assert_eq!(output_values(&engine), ["first", "1", "2", "4"]);
        for offset in 1..4 {
            assert!(calls.position("done", offset) < calls.position("started", offset + 1));
        }
    }
}

/// Only a result that has kept its payload can run again, so the skip behind a failure shows whether it has.
#[test]
fn route_without_outputs_keeps_no_payloads() {
    let fail_first = |records: Vec<Record>| {
        Vec::from_iter(records.iter().map(|it| match (it.value(), it.attempt()) {
            (Some(b"fail"), 1) => Outcome::Failed("once".into()),
            _ => handle(it),
        }))
    };
    let route = || {
        Route::batch_handler(fail_first)
            .batch_same_lane(true)
            .batch_wait(SECOND / 10)
    };
    let mut engine = acknowledged(base_builder().route(route()).topic("u", route()));
    feed(&mut engine, "ahead", &["1"]);
    feed(&mut engine, "with", &["fail", "skip"]);
    engine
        .feed_all("u", 0, [("without", "none")])
        .advance(SECOND);
    engine.feed_all("u", 0, [("without", "fail"), ("without", "skip")]);
    engine.advance(5 * SECOND);
    assert_eq!(engine.order_of("with"), [2, 3, 2, 3]);
    assert_eq!(engine.order_of("without"), [0, 1, 2, 1]);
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
    reject(&mut engine, "0");
    feed(&mut engine, "a", &["0", "1", "2"]);
    assert_eq!(output_values(&engine), [""; 0]);
    feed(&mut engine, "a", &["3"]);
    engine.advance(3 * SECOND).commit();
    assert_eq!(
        (output_values(&engine), committed_offset(&engine, 0)),
        (vec!["1", "2"], Some(4))
    );
}
