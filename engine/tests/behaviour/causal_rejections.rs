//! Causal delivery with transactions, when an output is rejected after its record's effects have run.

use std::sync::Arc;

use keyway::{
    Builder, Causal, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Output, Record, Retry,
};
use keyway_causal::{Channel, HEADER, LINEAGE_HEADER, Lineage, Position};

use super::causal::{base_builder, encode_causes};
use super::cluster::{TestEngine, TestRecord, out, topic, topic_id};
use super::world::{SECOND, engine, output_values};

fn builder(causal: Causal) -> Builder {
    base_builder()
        .causal(causal.dead_letters_settle())
        .commit_mode(CommitMode::Transactional(SECOND / 10))
        .handler(handle)
}

/// Ends as the record's value says. Any other value is sent.
fn handle(record: &Record) -> Outcome {
    match record.value().unwrap_or_default() {
        b"done" => Outcome::Done,
        b"skip" => Outcome::Skip,
        b"fail" => Outcome::Failed("not yet".into()),
        b"give up" => Outcome::Failed(Failure::give_up("invalid")),
        value => Outcome::Send(vec![Output::to(out(record)).value(value.to_vec())]),
    }
}

/// Returns an engine that rejects the output of its first question.
fn with_bad_question(builder: Builder) -> TestEngine {
    let mut engine = engine(builder);
    engine
        .feed("questions", 0, "q", "done")
        .feed("answers", 0, "a", "done")
        .commit();
    engine.refuse_outputs_where(|output| output.value.as_deref() == Some(b"bad"));
    engine.feed("questions", 0, "q", "bad");
    engine
}

/// The offset of that question, and of the first record that a test adds to `answers`.
const FIRST: i64 = 1;

fn answer(key: &str, value: &str, cause: (&str, i64)) -> TestRecord {
    let stamp = encode_causes(&[(cause.0, 0, cause.1)]);
    let record = TestRecord::new("answers", 0).key(key).value(value);
    record.header(HEADER, stamp)
}

fn calls(engine: &TestEngine, topic: &str, offset: i64) -> usize {
    let attempts = engine.attempts().into_iter();
    attempts
        .filter(|it| it.id.topic == topic && it.id.offset == offset)
        .count()
}

fn committed_answers(engine: &TestEngine) -> i64 {
    engine.committed("answers", 0).expect("a commit").offset
}

#[test]
fn unrelated_outputs_commit_beyond_their_buffer() {
    const RECORDS: usize = 3_000;
    let mut engine = with_bad_question(builder(Causal::default()).memory_budget(16 << 20));
    for number in 0..RECORDS {
        let value = format!("{number:01000}");
        engine.feed("answers", 0, (number % 50).to_string(), value);
    }
    engine.advance(5 * SECOND);
    assert!(calls(&engine, "questions", FIRST) > 2);
    assert_eq!(engine.outputs().len(), RECORDS);
    let repeated = engine.attempts().len() - 2 - calls(&engine, "questions", FIRST) - RECORDS;
    assert_eq!(repeated, 0);

    engine.refuse_outputs(false).advance(2 * SECOND);
    assert_eq!(output_values(&engine)[RECORDS..], ["bad"]);
}

#[test]
fn effects_run_again_once_after_the_retry() {
    let mut engine = with_bad_question(builder(Causal::default()));
    engine.feed_record(answer("a", "effect", ("questions", FIRST)));
    engine.feed("answers", 0, "a", "same key");
    engine.feed_record(answer("b", "its effect", ("answers", FIRST + 1)));
    engine.feed("answers", 0, "c", "unrelated");
    engine.advance(20 * SECOND);
    let calls_of_answers =
        |engine: &TestEngine| [0, 1, 2, 3].map(|n| calls(engine, "answers", FIRST + n));
    assert_eq!(output_values(&engine), ["unrelated"]);
    assert_eq!(calls_of_answers(&engine), [1; 4]);

    engine.refuse_outputs(false).advance(2 * SECOND);
    assert_eq!(
        output_values(&engine),
        ["unrelated", "bad", "effect", "same key", "its effect"]
    );
    assert_eq!(calls_of_answers(&engine), [2, 2, 2, 1]);
}

#[test]
fn effect_without_outputs_waits_for_the_retry() {
    let giving_up = |exhausted| {
        builder(Causal::default())
            .retry(Retry::every(SECOND).attempts(100, exhausted))
            .dead_letters(DeadLetters::headers(topic("dead")))
    };
    for (value, exhausted, dead_letters) in [
        ("done", Exhausted::Skip, 0),
        ("skip", Exhausted::Skip, 0),
        ("give up", Exhausted::Skip, 0),
        ("give up", Exhausted::DeadLetter, 1),
    ] {
        let mut engine = with_bad_question(giving_up(exhausted));
        engine.feed_record(answer("a", value, ("questions", FIRST)));
        engine.feed("answers", 0, "b", "unrelated");
        engine.advance(5 * SECOND);
        let state =
            |engine: &TestEngine| (calls(engine, "answers", FIRST), committed_answers(engine));
        assert_eq!(output_values(&engine), ["unrelated"], "{value}");
        assert_eq!(state(&engine), (1, FIRST), "{value}");

        engine.refuse_outputs(false).advance(2 * SECOND);
        assert_eq!(state(&engine), (2, FIRST + 2), "{value}");
        assert_eq!(engine.dead_letters().len(), dead_letters, "{value}");
    }
}

#[test]
fn running_effect_waits_for_the_retry() {
    for value in ["effect", "done", "skip", "give up"] {
        let release = Arc::new(tokio::sync::Semaphore::new(0));
        let builder = base_builder()
            .commit_mode(CommitMode::Transactional(SECOND / 10))
            .retry(Retry::every(SECOND).attempts(100, Exhausted::Skip))
            .async_handler_with(Arc::clone(&release), |release, record| async move {
                if record.topic() == "answers" && record.offset() == FIRST {
                    drop(release.acquire().await);
                }
                handle(&record)
            });
        let mut engine = with_bad_question(builder);
        engine.feed_record(answer("a", value, ("questions", FIRST)));
        engine.advance(SECOND / 2);
        assert_eq!(engine.running(), 1);
        release.add_permits(1);
        engine
            .feed("answers", 0, "b", "unrelated")
            .advance(5 * SECOND);
        let state =
            |engine: &TestEngine| (calls(engine, "answers", FIRST), committed_answers(engine));
        assert_eq!(output_values(&engine), ["unrelated"], "{value}");
        assert_eq!(state(&engine), (1, FIRST), "{value}");

        engine.refuse_outputs(false).advance(2 * SECOND);
        assert_eq!(state(&engine), (2, FIRST + 2), "{value}");
    }
}

#[test]
fn given_up_effect_waits_for_the_retry() {
    let mut engine = with_bad_question(builder(Causal::default()));
    engine.feed_record(answer("a", "fail", ("questions", FIRST)));
    engine.advance(5 * SECOND);
    let mut attempts = engine.attempts().into_iter();
    let failed = attempts.find(|it| it.id.topic == "answers" && it.id.offset == FIRST);
    engine
        .give_up(&failed.expect("an attempt").id)
        .expect("the record has failed");
    engine.advance(5 * SECOND);
    let state = |engine: &TestEngine| (calls(engine, "answers", FIRST), committed_answers(engine));
    assert_eq!(state(&engine), (1, FIRST));

    engine.refuse_outputs(false).advance(2 * SECOND);
    assert_eq!(state(&engine), (1, FIRST + 1));
}

#[test]
fn dead_letter_releases_effects() {
    let builder = builder(Causal::default())
        .retry(Retry::every(SECOND).attempts(3, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(topic("dead")));
    let mut engine = with_bad_question(builder);
    engine.feed_record(answer("a", "effect", ("questions", FIRST)));
    engine.advance(10 * SECOND);
    assert_eq!(engine.dead_letters().len(), 1);
    assert_eq!(output_values(&engine), ["effect"]);
    assert_eq!(
        [
            calls(&engine, "questions", FIRST),
            calls(&engine, "answers", FIRST)
        ],
        [3, 2]
    );
}

/// The next question of the bad one's key runs again behind each retry. Its descendant must not.
#[test]
fn descendant_of_a_later_record_runs_again_once() {
    let mut engine = with_bad_question(builder(Causal::default()));
    engine.feed("questions", 0, "q", "next");
    let mut lineage = Lineage::default();
    let channel = Channel::new(topic_id("questions"), 0).expect("a partition");
    let parent = Position::new(FIRST + 1).expect("an offset");
    lineage
        .add_input::<&str>(channel, parent, &[])
        .expect("no header");
    let stamp = encode_causes(&[("questions", 0, FIRST + 1)]);
    let lineage = lineage.encode(&stamp).expect("few ancestors");
    engine.feed_record(
        answer("a", "descendant", ("questions", FIRST + 1)).header(LINEAGE_HEADER, lineage),
    );
    engine.advance(20 * SECOND);
    assert!(calls(&engine, "questions", FIRST) > 10);
    assert_eq!(calls(&engine, "answers", FIRST), 1);

    engine.refuse_outputs(false).advance(2 * SECOND);
    assert_eq!(output_values(&engine), ["bad", "next", "descendant"]);
}
