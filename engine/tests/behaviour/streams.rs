//! Records as a stream, each with an acknowledgement.

use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use keyway::testing::{AttemptOutcome, TestEngine};
use keyway::{Ack, BuildError, Builder, Exhausted, Record, RecordStream, Retry};

use super::world::{SECOND, base_builder, committed_offset, echo, engine, output_values};

/// Starts an engine with one record per character of `keys`, keyed by that character.
fn start_streaming(builder: Builder, keys: &str) -> (TestEngine, RecordStream) {
    let (builder, records) = builder.stream();
    let mut engine = engine(builder);
    let keys = keys.bytes().map(|key| ([key], "v"));
    engine.feed_all("t", 0, keys).run();
    (engine, records)
}

/// Returns a builder that allows one attempt per record, so that a spurious failed attempt shows as a skipped record.
pub(crate) fn one_attempt_builder() -> Builder {
    base_builder().retry(Retry::every(SECOND).attempts(1, Exhausted::Skip))
}

pub(crate) fn poll(records: &mut RecordStream) -> Poll<Option<(Record, Ack)>> {
    pin!(records.recv()).poll(&mut Context::from_waker(Waker::noop()))
}

#[track_caller]
fn expect_record(records: &mut RecordStream, offset: i64) -> (Record, Ack) {
    match poll(records) {
        Poll::Ready(Some(taken)) if taken.0.offset() == offset => taken,
        other => panic!("expected the record at offset {offset}, got {other:?}"),
    }
}

#[test]
fn key_and_commit_wait_for_ack() {
    let (mut engine, mut records) = start_streaming(base_builder(), "aab");
    let (first, ack) = expect_record(&mut records, 0);
    expect_record(&mut records, 2).1.done();
    engine.advance(2 * SECOND);
    assert!(poll(&mut records).is_pending());
    assert_eq!(committed_offset(&engine, 0), Some(0));
    ack.finish(echo(&first));
    engine.run();
    expect_record(&mut records, 1).1.done();
    engine.advance(2 * SECOND);
    assert_eq!(
        (committed_offset(&engine, 0), output_values(&engine)),
        (Some(3), vec!["v"])
    );
}

#[test]
fn concurrency_limits_unacked_records() {
    let builder = base_builder().concurrency(2);
    let (mut engine, mut records) = start_streaming(builder, "abcd");
    let (first, _second) = (
        expect_record(&mut records, 0),
        expect_record(&mut records, 1),
    );
    engine.run();
    assert!(poll(&mut records).is_pending());
    first.1.done();
    engine.run();
    let _third = expect_record(&mut records, 2);
    assert!(poll(&mut records).is_pending());
}

#[test]
fn dropped_ack_is_a_failed_attempt() {
    let (mut engine, mut records) = start_streaming(base_builder(), "aa");
    drop(expect_record(&mut records, 0));
    engine.advance(2 * SECOND);
    assert_eq!(expect_record(&mut records, 0).0.attempt(), 2);
    let outcome = &engine.outcomes()[0].1;
    assert!(matches!(outcome, AttemptOutcome::Failed(why) if why.contains("`Ack` was dropped")));
}

#[test]
fn revoke_reclaims_unpolled_records() {
    let (mut engine, mut records) = start_streaming(one_attempt_builder(), "ab");
    engine.revoke("t", 0);
    assert_eq!(engine.now(), Duration::ZERO);
    assert!(poll(&mut records).is_pending());
    engine.assign("t", 0).run();
    assert_eq!(expect_record(&mut records, 0).0.attempt(), 1);
}

#[test]
fn partition_loss_ignores_acks() {
    let (mut engine, mut records) = start_streaming(base_builder(), "ab");
    let (record, ack) = expect_record(&mut records, 0);
    engine.lose("t", 0).run();
    assert!(record.cancelled() && poll(&mut records).is_pending());
    ack.done();
    engine.advance(2 * SECOND).assign("t", 0).run();
    expect_record(&mut records, 0).1.done();
}

#[test]
fn dropping_stream_stops_engine() {
    let (mut engine, mut records) = start_streaming(one_attempt_builder(), "abc");
    let (first, second) = (
        expect_record(&mut records, 0),
        expect_record(&mut records, 1),
    );
    drop((records, second));
    assert!(
        engine.run().ended().is_none(),
        "the engine waits for the first ack"
    );
    first.1.done();
    let report = engine
        .run()
        .ended()
        .expect("the engine has stopped")
        .expect("a graceful shutdown");
    assert_eq!((report.records, report.failed), (1, 0));
    assert_eq!(committed_offset(&engine, 0), Some(1));
}

#[test]
fn stream_ends_at_stop_and_acks_still_count() {
    let (mut engine, mut records) = start_streaming(one_attempt_builder(), "abc");
    let (first, second) = (
        expect_record(&mut records, 0),
        expect_record(&mut records, 1),
    );
    second.1.finish(keyway::Failure::stop("enough"));
    engine.run();
    assert!(matches!(poll(&mut records), Poll::Ready(None)));
    first.1.done();
    assert!(engine.run().ended().is_some());
    let commit = engine.committed("t", 0).expect("a last commit");
    assert_eq!((commit.offset, commit.map.span()), (1, 0));
}

#[test]
fn stream_survives_test_engine_crash() {
    let (mut engine, mut records) = start_streaming(base_builder(), "a");
    engine.crash().run();
    expect_record(&mut records, 0).1.done();
    assert!(poll(&mut records).is_pending());
    assert_eq!(committed_offset(engine.advance(2 * SECOND), 0), Some(1));
}

#[test]
fn handler_timeout_is_rejected() {
    let (builder, mut records) = base_builder().timeout(SECOND).stream();
    assert_eq!(builder.build().err(), Some(BuildError::TimeoutOfStream));
    assert!(matches!(poll(&mut records), Poll::Ready(None)));
    let (mut engine, _records) =
        start_streaming(base_builder().defaults(|all| all.timeout(SECOND)), "a");
    assert_eq!(engine.advance(5 * SECOND).outcomes(), []);
}

fn is_flush_requested(records: &RecordStream) -> bool {
    pin!(records.flush_requested())
        .poll(&mut Context::from_waker(Waker::noop()))
        .is_ready()
}

#[test]
fn revoke_requests_a_flush() {
    let (mut engine, mut records) =
        start_streaming(one_attempt_builder().revoke_wait(60 * SECOND), "ab");
    let pending = [
        expect_record(&mut records, 0),
        expect_record(&mut records, 1),
    ];
    engine.advance(SECOND);
    assert!(!is_flush_requested(&records));
    let requested = records.flush_requested();
    let mut flush = Box::pin(async {
        requested.await;
        pending.into_iter().for_each(|(_, ack)| ack.done());
    });
    let flusher = Arc::new(Flusher(Mutex::new(None)));
    assert!(
        flush
            .as_mut()
            .poll(&mut Context::from_waker(&Arc::clone(&flusher).into()))
            .is_pending()
    );
    *flusher.0.lock().expect("not poisoned") = Some(flush);
    engine.revoke("t", 0);
    assert_eq!(
        (committed_offset(&engine, 0), engine.now()),
        (Some(2), SECOND)
    );
    assert!(!is_flush_requested(&records));
}

/// Runs a future when it is woken.
struct Flusher(Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>);

impl Wake for Flusher {
    fn wake(self: Arc<Self>) {
        if let Some(mut flush) = self.0.lock().expect("not poisoned").take() {
            assert!(
                flush
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()))
                    .is_ready()
            );
        }
    }
}
