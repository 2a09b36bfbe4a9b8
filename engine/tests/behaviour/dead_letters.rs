//! Dead letters and undecodable records, as an application's tests see them.

use std::num::ParseIntError;

use keyway::decode::{self, Decode, OrNull, Utf8};
use keyway::testing::AttemptOutcome;
use keyway::{
    BatchOutcome, BuildError, Builder, DeadLetters, Exhausted, Failure, Outcome, Reason, Record,
    Retry,
};

use super::cluster::{TestEngine, TestLetter, TestRecord, topic};
use super::world::{SECOND, base_builder, committed_offset, engine};

fn with_dead_letters(builder: Builder, attempts: u32) -> TestEngine {
    let retry = Retry::every(SECOND).attempts(attempts, Exhausted::DeadLetter);
    engine(
        builder
            .retry(retry)
            .dead_letters(DeadLetters::headers(topic("t.dead"))),
    )
}

/// Fails the records whose value is `bad`.
fn fail_bad_values(record: &Record) -> Result<(), &'static str> {
    match record.value() {
        Some(b"bad") => Err("it is bad"),
        _ => Ok(()),
    }
}

fn header_names(dead_letter: &TestLetter) -> Vec<&str> {
    let names = dead_letter.headers.iter().map(|(name, _)| name);
    names
        .map(|name| std::str::from_utf8(name).expect("text"))
        .collect()
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn dead_letter_is_record_plus_failure_metadata() {
    let mut engine = with_dead_letters(base_builder().handler(fail_bad_values), 3);
    let record = TestRecord::new("t", 0)
        .key("k")
        .value("bad")
        .header("b", "1")
        .header("a", "2")
        .null_header("b")
        .header(b"\xff", "no text")
        .header("keyway.dlq.topic", "from an earlier life")
        .timestamp(1_700_000_000_000);
    engine.feed_record(record).feed("t", 0, "k", "good");
    engine.run().advance(SECOND).advance(SECOND);
    let [dead_letter] = engine.dead_letters() else {
        panic!("{:?}", engine.dead_letters());
    };
    assert_eq!(
        (dead_letter.topic.as_str(), dead_letter.key.as_deref()),
        ("t.dead", Some(&b"k"[..]))
    );
    assert_eq!(dead_letter.value.as_deref(), Some(&b"bad"[..]));
    let own: Vec<_> = dead_letter.headers[..5].to_vec();
    let bytes = |name: &[u8], value: Option<&str>| {
        (name.to_vec(), value.map(|value| value.as_bytes().to_vec()))
    };
    assert_eq!(
        own,
        [
            bytes(b"b", Some("1")),
            bytes(b"a", Some("2")),
            bytes(b"b", None),
            bytes(b"\xff", Some("no text")),
            bytes(b"keyway.dlq.topic", Some("from an earlier life")),
        ]
    );
    for (name, value) in [
        ("keyway.dlq.topic", "t"),
        ("keyway.dlq.partition", "0"),
        ("keyway.dlq.offset", "0"),
        ("keyway.dlq.timestamp", "1700000000000"),
        ("keyway.dlq.attempts", "3"),
        // The test's clock begins at 1 ms.
        ("keyway.dlq.first_failure", "1"),
        ("keyway.dlq.last_failure", "2001"),
        ("keyway.dlq.error", "it is bad"),
        ("keyway.dlq.group", "g"),
        ("keyway.dlq.member", "test"),
    ] {
        assert_eq!(dead_letter.header(name), Some(value), "{name}");
    }
    assert_eq!(dead_letter.headers.len(), 16);
    assert_eq!(
        engine.order_of("k"),
        [0, 0, 0, 1],
        "the key continues after the dead letter"
    );
    engine.advance(SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(2));
    let ends: Vec<_> = engine.outcomes().into_iter().map(|(_, end)| end).collect();
    assert_eq!(
        ends[2..],
        [
            AttemptOutcome::Failed("it is bad".to_owned()),
            AttemptOutcome::DeadLetter,
            AttemptOutcome::Done,
        ]
    );
}

#[test]
fn original_headers_precede_dlq_headers() {
    let mut engine = with_dead_letters(base_builder().handler(fail_bad_values), 2);
    let record = TestRecord::new("t", 0)
        .key("k")
        .value("bad")
        .header("b", "1")
        .null_header("a")
        .header("b", "")
        .timestamp(1_700_000_000_000);
    engine.feed_record(record).feed("t", 0, "k", "good");
    engine.run().advance(2 * SECOND);
    let [dead_letter] = engine.dead_letters() else {
        panic!("{:?}", engine.dead_letters());
    };
    assert_eq!(dead_letter.topic, "t.dead");
    assert_eq!(dead_letter.key.as_deref(), Some(&b"k"[..]));
    assert_eq!(dead_letter.value.as_deref(), Some(&b"bad"[..]));
    assert_eq!(
        header_names(dead_letter),
        [
            "b",
            "a",
            "b",
            "keyway.dlq.topic",
            "keyway.dlq.partition",
            "keyway.dlq.offset",
            "keyway.dlq.topic_id",
            "keyway.dlq.timestamp",
            "keyway.dlq.attempts",
            "keyway.dlq.first_failure",
            "keyway.dlq.last_failure",
            "keyway.dlq.error",
            "keyway.dlq.group",
            "keyway.dlq.member",
        ]
    );
    let values: Vec<_> = dead_letter.headers[..3]
        .iter()
        .map(|(_, value)| value)
        .collect();
    assert_eq!(values, [&Some(b"1".to_vec()), &None, &Some(Vec::new())]);
    for (name, value) in [
        ("keyway.dlq.topic", "t"),
        ("keyway.dlq.partition", "0"),
        ("keyway.dlq.offset", "0"),
        ("keyway.dlq.timestamp", "1700000000000"),
        ("keyway.dlq.attempts", "2"),
        ("keyway.dlq.error", "it is bad"),
    ] {
        assert_eq!(dead_letter.header(name), Some(value), "{name}");
    }
    assert_eq!(engine.order_of("k"), [0, 0, 1]);
    assert_eq!(committed_offset(&engine, 0), Some(2));
}

#[cfg(not(on_broker))] // In-memory only: a real broker timestamps every record.
#[test]
fn dead_letter_omits_absent_fields() {
    let mut engine = with_dead_letters(base_builder().handler(|_: &Record| Err::<(), _>("no")), 1);
    engine.feed_record(TestRecord::new("t", 0)).run();
    let dead_letter = &engine.dead_letters()[0];
    assert_eq!((&dead_letter.key, &dead_letter.value), (&None, &None));
    assert_eq!(
        header_names(dead_letter),
        [
            "keyway.dlq.topic",
            "keyway.dlq.partition",
            "keyway.dlq.offset",
            "keyway.dlq.topic_id",
            "keyway.dlq.attempts",
            "keyway.dlq.first_failure",
            "keyway.dlq.last_failure",
            "keyway.dlq.error",
            "keyway.dlq.group",
            "keyway.dlq.member",
        ]
    );
}

#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn rejected_dead_letter_blocks_its_key() {
    let mut engine = with_dead_letters(base_builder().handler(fail_bad_values), 1);
    engine.refuse_dead_letters(true);
    engine.feed("t", 0, "k", "bad").feed("t", 0, "k", "good");
    engine.feed("t", 0, "other", "good");
    engine.run().advance(3_600 * SECOND);
    assert_eq!(engine.order_of("k"), [0]);
    assert_eq!(engine.order_of("other"), [2]);
    assert_eq!(
        (committed_offset(&engine, 0), engine.buffered()),
        (Some(0), 2)
    );
    engine.refuse_dead_letters(false).advance(30 * SECOND);
    assert_eq!(engine.dead_letters().len(), 1);
    assert_eq!(engine.order_of("k"), [0, 1]);
    assert_eq!(committed_offset(&engine, 0), Some(3));
}

/// Regression test: if a stop waited for a dead letter's backoff, the stop would use up its whole one-hour timeout.
#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn stop_does_not_wait_for_rejected_dead_letter() {
    let mut engine = with_dead_letters(base_builder().handler(fail_bad_values), 2);
    engine.refuse_dead_letters(true);
    engine.feed("t", 0, "k", "bad");
    engine.run().advance(10 * SECOND);
    let before = engine.now();
    let report = engine.stop(3_600 * SECOND).expect("a graceful shutdown");
    assert_eq!(engine.now(), before, "the stop returns immediately");
    assert_eq!(report.left_open, 1);
    let count_before = engine.attempts().len();
    engine.refuse_dead_letters(false).restart();
    engine.run().advance(10 * SECOND);
    let again: Vec<u32> = engine.attempts()[count_before..]
        .iter()
        .map(|attempt| attempt.number)
        .collect();
    assert_eq!(again, [1, 2], "attempts count from 1 again");
    assert_eq!(
        engine.dead_letters()[0].header("keyway.dlq.attempts"),
        Some("2")
    );
}

#[test]
fn handler_can_dead_letter_or_give_up() {
    let choose = |record: &Record| match record.value() {
        Some(b"letter") => Outcome::Failed(Failure::dead_letter("wrong country")),
        Some(b"give up") => Outcome::Failed(Failure::give_up("wrong shape")),
        _ => Outcome::Done,
    };
    let mut engine = with_dead_letters(base_builder().handler(choose), 100);
    engine
        .feed("t", 0, "a", "letter")
        .feed("t", 0, "b", "give up")
        .run();
    let errors: Vec<_> = engine
        .dead_letters()
        .iter()
        .map(|dead_letter| dead_letter.header("keyway.dlq.error"))
        .collect();
    assert_eq!(errors, [Some("wrong country"), Some("wrong shape")]);
    // The policy skips records that are given up. A dead letter outcome without a dead-letter topic still puts the
    // record on hold.
    let skip = base_builder()
        .handler(choose)
        .retry(Retry::every(SECOND).then(Exhausted::Skip));
    let mut engine = TestEngine::new(skip).expect("a valid configuration");
    engine
        .feed("t", 0, "a", "give up")
        .feed("t", 0, "b", "letter")
        .run();
    engine.advance(SECOND);
    assert_eq!(
        (committed_offset(&engine, 0), engine.buffered()),
        (Some(1), 1)
    );
}

/// Regression test: an uncaught panic would fail this test, and without an enforced timeout there would be no dead
/// letter.
#[test]
fn panic_and_timeout_appear_in_dead_letter() {
    let mut engine = with_dead_letters(
        base_builder().handler(|_: &Record| -> Outcome { panic!("no such country") }),
        2,
    );
    engine.feed("t", 0, "k", "v").run().advance(SECOND);
    assert_eq!(
        engine.dead_letters()[0].header("keyway.dlq.error"),
        Some("panicked: no such country")
    );
    let never = base_builder()
        .async_handler(|_: Record| std::future::pending::<()>())
        .timeout(SECOND);
    let mut engine = with_dead_letters(never, 2);
    engine.feed("t", 0, "k", "v").run().advance(5 * SECOND);
    let error = engine.dead_letters()[0]
        .header("keyway.dlq.error")
        .expect("an error");
    assert!(error.contains("1s"), "{error}");
}

#[test]
fn batch_records_get_separate_dead_letters() {
    let batches = base_builder().batch_handler(|records: Vec<Record>| {
        let classify = |record: &Record| match record.value() {
            Some(b"bad") => Outcome::Failed(Failure::dead_letter("it is bad")),
            _ => Outcome::Done,
        };
        BatchOutcome::Each(records.iter().map(classify).collect())
    });
    let mut engine = with_dead_letters(batches, 3);
    engine
        .feed_all("t", 0, [("a", "bad"), ("b", "good"), ("c", "bad")])
        .run();
    let offsets: Vec<_> = engine
        .dead_letters()
        .iter()
        .map(|dead_letter| dead_letter.header("keyway.dlq.offset"))
        .collect();
    assert_eq!(offsets, [Some("0"), Some("2")]);
    engine.advance(SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(3));
}

#[test]
fn error_is_truncated_at_char_boundary() {
    let endless = |_: &Record| Err::<(), _>("ä".repeat(100_000));
    let mut engine = with_dead_letters(base_builder().handler(endless), 1);
    engine.feed("t", 0, "k", "v").run();
    let error = engine.dead_letters()[0]
        .header("keyway.dlq.error")
        .expect("text");
    assert_eq!(error, "ä".repeat(2_048));
}

#[cfg(not(on_broker))] // Needs no broker: the test only validates settings.
#[test]
fn invalid_dead_letter_settings_are_rejected() {
    let build = |builder: Builder| TestEngine::new(builder.handler(fail_bad_values)).map(drop);
    let last = Retry::every(SECOND).attempts(3, Exhausted::DeadLetter);
    assert_eq!(
        build(base_builder().retry(last)),
        Err(BuildError::NoDeadLetterTopic)
    );
    let to = |topic: &str| DeadLetters::headers(topic);
    let consumed = BuildError::DeadLettersConsumed {
        topic: "t".to_owned(),
    };
    assert_eq!(build(base_builder().dead_letters(to("t"))), Err(consumed));
    let consumed = BuildError::DeadLettersConsumed {
        topic: "t.dead".to_owned(),
    };
    assert_eq!(
        build(
            base_builder()
                .topic_pattern("t[.].*")
                .dead_letters(to("t.dead"))
        ),
        Err(consumed)
    );
    assert_eq!(
        build(
            base_builder()
                .topic_pattern("t[.].*")
                .dead_letters(to("dead.t"))
        ),
        Ok(())
    );
    for name in ["", ".", "a b", "ä", &"x".repeat(250)] {
        let rejected = build(base_builder().dead_letters(to(name)));
        assert!(
            matches!(
                rejected,
                Err(BuildError::OutOfRange {
                    setting: "dead_letters",
                    ..
                })
            ),
            "{name}"
        );
    }
}

// ---- decoding ----

fn number(bytes: &[u8]) -> Result<u64, ParseIntError> {
    String::from_utf8_lossy(bytes).parse()
}

/// Regression test: if a decode error were an ordinary `Outcome::Failed`, the dead letter would be written only after a
/// hundred attempts.
#[test]
fn undecodable_record_is_not_retried() {
    let read = || decode::value(number, |_: &Record, _: u64| ());
    let mut engine = with_dead_letters(base_builder().handler(read()), 100);
    engine
        .feed_all("t", 0, [("a", "12"), ("b", "twelve"), ("c", "13")])
        .run();
    let dead_letter = &engine.dead_letters()[0];
    assert_eq!(dead_letter.header("keyway.dlq.attempts"), Some("1"));
    assert_eq!(
        dead_letter.header("keyway.dlq.error"),
        Some("the value can't be decoded: invalid digit found in string")
    );
    // By default the record is put on hold: it is neither lost nor retried, and no other key waits.
    let mut engine =
        TestEngine::new(base_builder().handler(read())).expect("a valid configuration");
    engine
        .feed_all("t", 0, [("a", "12"), ("b", "twelve"), ("c", "13")])
        .run();
    engine.advance(3_600 * SECOND);
    assert_eq!(engine.attempts().len(), 3);
    assert_eq!(committed_offset(&engine, 0), Some(1));
}

#[test]
fn typed_decoding_works_for_all_handlers() {
    fn decode_errors(engine: &mut TestEngine) -> Vec<String> {
        engine
            .feed("t", 0, "ann", "1")
            .feed("t", 0, b"\xff", "2")
            .feed("t", 0, "bob", "two");
        engine.run();
        let errors = engine
            .dead_letters()
            .iter()
            .map(|dead_letter| dead_letter.header("keyway.dlq.error"));
        errors
            .map(|error| error.expect("a reason").to_owned())
            .collect()
    }
    let check = |_: &Record, key: String, value: u64| assert_eq!((key.as_str(), value), ("ann", 1));
    let check_async = |record: Record, key: String, value: u64| async move {
        assert_eq!((record.offset(), key.as_str(), value), (0, "ann", 1));
    };
    for builder in [
        base_builder().handler(decode::typed(Utf8, number, check)),
        base_builder().cpu_handler(decode::typed(Utf8, number, check)),
        base_builder().async_handler(decode::typed_async(Utf8, number, check_async)),
    ] {
        let errors = decode_errors(&mut with_dead_letters(builder, 1));
        assert_eq!(errors.len(), 2, "{errors:?}");
        assert!(
            errors[0].starts_with("the key can't be decoded: invalid utf-8"),
            "{errors:?}"
        );
        assert!(
            errors[1].starts_with("the value can't be decoded: "),
            "{errors:?}"
        );
    }
}

#[test]
fn null_value_needs_or_null_decoder() {
    let mut engine = with_dead_letters(
        base_builder().handler(decode::value(Utf8, |_: &Record, _: String| ())),
        1,
    );
    engine
        .feed_record(TestRecord::new("t", 0).key("k"))
        .feed("t", 0, "k", "")
        .run();
    let [dead_letter] = engine.dead_letters() else {
        panic!("only the null value is undecodable")
    };
    assert_eq!(
        dead_letter.header("keyway.dlq.error"),
        Some("the value can't be decoded: it is null")
    );
    let tombstones = decode::value(OrNull(Utf8), |record: &Record, value: Option<String>| {
        assert_eq!(value.is_none(), record.offset() == 0);
    });
    let mut engine = with_dead_letters(base_builder().handler(tombstones), 1);
    engine
        .feed_record(TestRecord::new("t", 0).key("k"))
        .feed("t", 0, "k", "")
        .run();
    assert!(engine.dead_letters().is_empty());
}

struct PanickingCodec;

impl Decode for PanickingCodec {
    type Output = ();

    fn decode(&self, _: &[u8]) -> Result<(), Reason> {
        panic!("a length of 2^60")
    }
}

/// Regression test: if a codec panic were an ordinary `Outcome::Failed`, the record would be retried instead of
/// dead-lettered.
#[test]
fn codec_panic_is_a_decode_error() {
    let mut engine = with_dead_letters(
        base_builder().handler(decode::value(PanickingCodec, |_: &Record, ()| ())),
        100,
    );
    engine.feed("t", 0, "k", "v").run();
    assert_eq!(
        engine.dead_letters()[0].header("keyway.dlq.error"),
        Some("the value can't be decoded: its codec panicked: a length of 2^60")
    );
}

#[cfg(feature = "json")]
#[test]
fn json_error_names_its_position() {
    #[derive(serde::Deserialize)]
    struct Order {
        total: u64,
    }
    let sum = |_: &Record, order: Order| assert_eq!(order.total, 7);
    let mut engine = with_dead_letters(
        base_builder().handler(decode::value(decode::json(), sum)),
        1,
    );
    engine
        .feed("t", 0, "k", r#"{"total":7}"#)
        .feed("t", 0, "k", r#"{"total":"#)
        .run();
    let error = engine.dead_letters()[0]
        .header("keyway.dlq.error")
        .expect("a reason");
    assert!(
        error.contains("EOF while parsing") && error.contains("line 1"),
        "{error}"
    );
}
