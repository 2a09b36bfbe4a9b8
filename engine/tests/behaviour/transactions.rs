//! Exactly once: outputs appear together with the committed offset.

use keyway::{
    Assigned, Builder, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Record, Retry, Rider,
    RiderState, Update,
};

use super::cluster::topic;
use super::world::{EitherHandler, SECOND, committed_offset, echo, engine, output_values};

fn base_builder() -> Builder {
    super::world::base_builder()
        .commit_mode(CommitMode::Transactional(SECOND))
        .retry(Retry::every(SECOND))
}

/// Regression test: without a transaction, output "1" would wait until "0" is acknowledged, and both would be visible
/// before the one-second commit interval ends.
#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn outputs_appear_with_their_commit() {
    let mut engine = engine(base_builder().either_handler(echo));
    engine.run();
    engine.feed("t", 0, "k", "0").feed("t", 0, "k", "1");
    engine.run();
    assert_eq!(engine.order_of("k"), [0, 1]);
    assert_eq!(
        (output_values(&engine), committed_offset(&engine, 0)),
        (vec![], Some(0))
    );
    engine.advance(SECOND);
    assert_eq!(
        (output_values(&engine), committed_offset(&engine, 0)),
        (vec!["0", "1"], Some(2))
    );
}

#[test]
fn staged_outputs_are_rewritten_after_crash() {
    let mut engine = engine(
        base_builder()
            .commit_mode(CommitMode::Transactional(10 * SECOND))
            .either_handler(echo),
    );
    engine.run();
    engine.feed("t", 0, "k", "0").run();
    engine.crash();
    engine.advance(10 * SECOND);
    assert_eq!(output_values(&engine), ["0"]);
    assert_eq!(engine.order_of("k"), [0, 0], "its handler ran twice");
    assert_eq!(committed_offset(&engine, 0), Some(1));
}

/// Regression test: if the key's later records were not run again, the outputs would be reordered to "b", "a".
#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn rejected_output_reruns_later_records_of_key() {
    let mut engine = engine(base_builder().either_handler(echo));
    engine.run();
    engine.feed("t", 0, "k", "a").feed("t", 0, "k", "b");
    engine.refuse_outputs(true);
    engine.advance(SECOND);
    assert_eq!(output_values(&engine), Vec::<&str>::new());
    engine.refuse_outputs(false);
    engine.advance(3 * SECOND);
    assert_eq!(output_values(&engine), ["a", "b"]);
    assert_eq!(engine.order_of("k"), [0, 1, 0, 1]);
    assert_eq!(committed_offset(&engine, 0), Some(2));
}

/// A dead letter that can't be written delays only its own key.
#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn dead_letter_commits_with_its_offset() {
    let mut engine = engine(
        base_builder()
            .dead_letters(DeadLetters::headers(topic("dead")))
            .retry(Retry::every(SECOND).attempts(1, Exhausted::DeadLetter))
            .either_handler(|record: &Record| match record.value() {
                Some(b"bad") => Outcome::Failed("bad".into()),
                _ => Outcome::Send(vec![echo(record)]),
            }),
    );
    engine.run();
    engine.refuse_dead_letters(true);
    engine.feed("t", 0, "k", "bad").feed("t", 0, "k", "0");
    engine.feed("t", 0, "other", "1");
    engine.advance(2 * SECOND);
    assert_eq!(
        (engine.dead_letters().len(), output_values(&engine)),
        (0, vec!["1"])
    );
    assert_eq!(committed_offset(&engine, 0), Some(0));
    engine.refuse_dead_letters(false);
    engine.advance(60 * SECOND);
    assert_eq!(
        (engine.dead_letters().len(), output_values(&engine)),
        (1, vec!["1", "0"])
    );
    assert_eq!(committed_offset(&engine, 0), Some(3));
}

#[test]
fn outputs_dead_letters_and_offsets_are_atomic() {
    let mut engine = engine(
        base_builder()
            .dead_letters(DeadLetters::headers(topic("dead")))
            .either_handler(|record: &Record| match record.value() {
                Some(b"bad") => Outcome::Failed(Failure::dead_letter("bad")),
                _ => Outcome::Send(vec![echo(record).header("n", "1"), echo(record)]),
            }),
    );
    engine.feed_all("t", 0, [("k", "0"), ("k", "bad"), ("k", "2")]);
    engine.advance(3 * SECOND);
    assert_eq!(engine.order_of("k"), [0, 1, 2]);
    assert_eq!(output_values(&engine), ["0", "0", "2", "2"]);
    let headers = engine.outputs().iter().map(|output| output.header("n"));
    assert!(headers.eq([Some("1"), None, Some("1"), None]));
    assert_eq!(engine.dead_letters().len(), 1);
    assert_eq!(committed_offset(&engine, 0), Some(3));
}

#[derive(Clone)]
struct CountState(u8);

impl RiderState for CountState {
    type Update = u8;

    fn apply(&mut self, update: &u8) {
        self.0 += update;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(vec![self.0])
    }
}

/// Regression test: if updates were applied as soon as a handler returns, those of the aborted transaction would count
/// twice, giving a count of 3.
#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn rider_state_ignores_aborted_updates() {
    let restore =
        |assigned: &Assigned| CountState(assigned.rider.bytes().map_or(0, |bytes| bytes[0]));
    let mut engine = engine(base_builder().rider_state(restore).either_handler(
        |record: &Record| Outcome::SendWith(vec![echo(record)], Update::new(1_u8)),
    ));
    engine.run();
    engine.feed("t", 0, "k", "0").feed("t", 0, "l", "1");
    engine.refuse_outputs(true);
    engine.advance(SECOND);
    engine.refuse_outputs(false);
    engine.advance(3 * SECOND);
    let rider = engine.committed("t", 0).map(|commit| commit.rider);
    assert_eq!(rider, Some(Rider::Present(vec![2])));
}

/// Regression test: if the transaction were committed after the partition is lost, its outputs would be duplicated,
/// since the next owner runs the record again.
#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn lost_partition_is_not_written() {
    let mut engine = engine(base_builder().either_handler(echo));
    engine.run();
    engine.feed("t", 0, "k", "0").run();
    // The new partition's start offset is committed immediately, together with the staged outputs.
    engine.assign("t", 1);
    engine.lose("t", 0).advance(10 * SECOND);
    assert_eq!(output_values(&engine), Vec::<&str>::new());
    engine.assign("t", 0).advance(SECOND);
    assert_eq!(output_values(&engine), ["0"]);
}
