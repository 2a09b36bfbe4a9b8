//! Records as a stream, each with an acknowledgement.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use keyway::testing::{AttemptOutcome, TestEngine};
use keyway::{Ack, BuildError, Builder, Exhausted, Record, RecordStream, Retry};

use super::world::{SECOND, base, echo, engine, values, wish};

/// Starts an engine with a record for each letter, which is its key.
fn streaming(builder: Builder, keys: &str) -> (TestEngine, RecordStream) {
    let (builder, records) = builder.stream();
    let mut engine = engine(builder);
    let keys = keys.bytes().map(|key| ([key], "v"));
    engine.feed_all("t", 0, keys).run();
    (engine, records)
}

/// Settings with which an attempt that is spent in vain loses its record.
fn one_attempt() -> Builder {
    wish().retry(Retry::every(SECOND).attempts(1, Exhausted::Skip))
}

fn poll(records: &mut RecordStream) -> Poll<Option<(Record, Ack)>> {
    pin!(records.recv()).poll(&mut Context::from_waker(Waker::noop()))
}

#[track_caller]
fn take(records: &mut RecordStream, offset: i64) -> (Record, Ack) {
    match poll(records) {
        Poll::Ready(Some(taken)) if taken.0.offset() == offset => taken,
        other => panic!("not offset {offset}: {other:?}"),
    }
}

#[test]
fn a_key_and_the_commit_wait_for_the_acknowledgement() {
    let (mut engine, mut records) = streaming(wish(), "aab");
    let (first, ack) = take(&mut records, 0);
    take(&mut records, 2).1.done();
    engine.advance(2 * SECOND);
    assert!(poll(&mut records).is_pending());
    assert_eq!(base(&engine, 0), Some(0));
    ack.finish(echo(&first));
    engine.run();
    take(&mut records, 1).1.done();
    engine.advance(2 * SECOND);
    assert_eq!((base(&engine, 0), values(&engine)), (Some(3), vec!["v"]));
}

#[test]
fn the_concurrency_bounds_what_is_unacknowledged() {
    let builder = wish().concurrency(2);
    let (mut engine, mut records) = streaming(builder, "abcd");
    let (first, _second) = (take(&mut records, 0), take(&mut records, 1));
    engine.run();
    assert!(poll(&mut records).is_pending());
    first.1.done();
    engine.run();
    let _third = take(&mut records, 2);
    assert!(poll(&mut records).is_pending());
}

#[test]
fn a_dropped_acknowledgement_is_a_failed_attempt() {
    let (mut engine, mut records) = streaming(wish(), "aa");
    drop(take(&mut records, 0));
    engine.advance(2 * SECOND);
    assert_eq!(take(&mut records, 0).0.attempt(), 2);
    let outcome = &engine.outcomes()[0].1;
    assert!(matches!(outcome, AttemptOutcome::Failed(why) if why.contains("`Ack` was dropped")));
}

#[test]
fn a_revoke_takes_back_what_nobody_took_without_a_wait_or_an_attempt() {
    let (mut engine, mut records) = streaming(one_attempt(), "ab");
    engine.revoke("t", 0);
    assert_eq!(engine.now(), Duration::ZERO);
    assert!(poll(&mut records).is_pending());
    engine.assign("t", 0).run();
    assert_eq!(take(&mut records, 0).0.attempt(), 1);
}

#[test]
fn after_a_loss_nothing_appears_and_no_acknowledgement_counts() {
    let (mut engine, mut records) = streaming(wish(), "ab");
    let (record, ack) = take(&mut records, 0);
    engine.lose("t", 0).run();
    assert!(record.cancelled() && poll(&mut records).is_pending());
    ack.done();
    engine.advance(2 * SECOND).assign("t", 0).run();
    take(&mut records, 0).1.done();
}

#[test]
fn a_dropped_stream_stops_the_engine_and_loses_nothing() {
    let (mut engine, mut records) = streaming(one_attempt(), "abc");
    let (first, second) = (take(&mut records, 0), take(&mut records, 1));
    drop((records, second));
    assert!(engine.run().ended().is_none(), "it waits for the first");
    first.1.done();
    let report = engine.run().ended().expect("an end").expect("in order");
    assert_eq!((report.records, report.failed), (1, 0));
    assert_eq!(base(&engine, 0), Some(1));
}

#[test]
fn the_stream_ends_when_the_stop_begins_and_acknowledgements_still_count() {
    let (mut engine, mut records) = streaming(one_attempt(), "abc");
    let (first, second) = (take(&mut records, 0), take(&mut records, 1));
    second.1.finish(keyway::Failure::stop("enough"));
    engine.run();
    assert!(matches!(poll(&mut records), Poll::Ready(None)));
    first.1.done();
    assert!(engine.run().ended().is_some());
    let commit = engine.committed("t", 0).expect("a last commit");
    assert_eq!((commit.offset, commit.map.span()), (1, 0));
}

#[test]
fn the_stream_goes_on_after_a_crash_of_the_test_engine() {
    let (mut engine, mut records) = streaming(wish(), "a");
    engine.crash().run();
    take(&mut records, 0).1.done();
    assert!(poll(&mut records).is_pending());
    assert_eq!(base(engine.advance(2 * SECOND), 0), Some(1));
}

#[test]
fn a_timeout_is_refused_and_the_stream_of_a_refused_builder_ends() {
    let (builder, mut records) = wish().timeout(SECOND).stream();
    assert_eq!(builder.build().err(), Some(BuildError::TimeoutOfStream));
    assert!(matches!(poll(&mut records), Poll::Ready(None)));
    let (mut engine, _records) = streaming(wish().defaults(|all| all.timeout(SECOND)), "a");
    assert_eq!(engine.advance(5 * SECOND).outcomes(), []);
}
