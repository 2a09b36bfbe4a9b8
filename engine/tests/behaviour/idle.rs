//! `Status::idle_for`: the engine is idle only when it has caught up with the log.

use keyway::{Builder, CommitMode, Exhausted, Record, Retry, TopicPartition};

use super::world::{SECOND, base_builder, echo, engine, output_values, with_handler};

#[test]
fn unfetched_records_are_not_idle() {
    let mut engine = with_handler(|_: &Record| ());
    engine.feed("t", 0, "a", "").advance(5 * SECOND);
    assert!(engine.status().idle_for >= Some(4 * SECOND));

    let status = engine.feed("t", 0, "b", "").status();
    assert_eq!(status.idle_for, None);
    assert!(!status.partitions[0].caught_up);

    let status = engine.advance(2 * SECOND).status();
    assert!(status.partitions[0].caught_up);
    assert!(status.idle_for.is_some_and(|idle| idle <= 2 * SECOND));
}

#[test]
fn paused_partition_does_not_prevent_idle() {
    let mut engine = with_handler(|_: &Record| ());
    engine.feed("t", 0, "a", "").run();
    engine.pause(&[TopicPartition::new("t", 0)]).run();
    let status = engine.feed("t", 0, "b", "").advance(SECOND).status();
    assert!(status.idle_for.is_some() && !status.partitions[0].caught_up);
}

fn transactional() -> Builder {
    base_builder()
        .commit_mode(CommitMode::Transactional(SECOND))
        .handler(echo)
}

#[test]
fn aborting_transactions_are_not_idle() {
    let mut engine = engine(transactional());
    engine.feed("t", 0, "a", "0").advance(5 * SECOND);
    engine.abort_transactions(u32::MAX).feed("t", 0, "a", "1");
    for _ in 0..40 {
        assert_eq!(engine.advance(SECOND / 4).status().idle_for, None);
    }
    engine.abort_transactions(0).advance(60 * SECOND);
    assert_eq!(output_values(&engine), ["0", "1"]);
    assert!(engine.status().idle_for.is_some());
}

#[test]
fn transaction_in_flight_is_not_idle() {
    let mut engine = engine(transactional());
    engine.feed("t", 0, "a", "0").advance(5 * SECOND);
    engine.hold_commits(true).feed("t", 0, "a", "1");
    assert_eq!(engine.advance(5 * SECOND).status().idle_for, None);
    let status = engine.hold_commits(false).advance(2 * SECOND).status();
    assert!(status.idle_for.is_some_and(|idle| idle <= 2 * SECOND));
}

#[test]
fn rejected_record_on_hold_is_idle() {
    let retry = Retry::every(SECOND).attempts(1, Exhausted::Hold);
    let mut engine = engine(transactional().retry(retry));
    engine.refuse_outputs(true);
    engine.feed_all("t", 0, [("a", "0"), ("a", "1")]);
    assert!(engine.advance(10 * SECOND).status().idle_for.is_some());
}
