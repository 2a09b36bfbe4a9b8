//! Dead letters of both forms, and the identity that their replays carry.

use std::sync::mpsc;

use keyway::dead_letters::DeadLetter;
use keyway::testing::{TestEngine, TestOutput, TestRecord, topic_id};
use keyway::{Builder, ClientConfig, DeadLetters, Exhausted, Failure, Output, Record, Retry};
use keyway_records::RecordReader;
use serde_json::{Value, json};

use super::{
    Headers, NO_BROKERS, SECOND, file, headers, lines, list, member, text, unhex, with_headers,
};

const TIMESTAMP: i64 = 1_700_000_000_000;

fn forms() -> [(&'static str, DeadLetters); 2] {
    [
        ("headers", DeadLetters::headers("dead")),
        ("envelope", DeadLetters::envelope("dead")),
    ]
}

fn record(topic: &str, key: Option<&[u8]>, value: Option<&[u8]>, headers: &Headers) -> TestRecord {
    let record = key
        .iter()
        .fold(TestRecord::new(topic, 0), |record, key| record.key(key));
    with_headers(
        value
            .iter()
            .fold(record, |record, value| record.value(value)),
        headers,
    )
}

/// Parses an object with `topic`, `value` and `headers`.
fn stored_record(stored: &Value) -> TestRecord {
    let value = unhex(&stored["value"]);
    record(
        text(&stored["topic"]),
        None,
        value.as_deref(),
        &headers(&stored["headers"]),
    )
    .timestamp(TIMESTAMP)
}

fn to_json(topic: &str, value: Option<&[u8]>, headers: &Headers) -> Value {
    let header = |(name, value): &(Vec<u8>, Option<Vec<u8>>)| {
        json!([
            String::from_utf8_lossy(name),
            value.as_ref().map(hex::encode)
        ])
    };
    json!({"topic": topic, "value": value.map(hex::encode), "headers": Value::from_iter(headers.iter().map(header))})
}

/// Returns what a handler finds in a record of this topic.
fn inspect<T: Send + 'static>(topic: &str, record: TestRecord, find: fn(&Record) -> T) -> T {
    let (sender, found) = mpsc::channel();
    let handler = move |record: &Record| sender.send(find(record)).expect("a receiver");
    let engine = TestEngine::new(member(NO_BROKERS, "reader", &[topic]).handler(handler));
    engine.expect("valid").feed_record(record).run();
    found.try_recv().expect("a call")
}

/// Returns the output that a handler makes of a dead letter.
fn output(
    letter: TestRecord,
    make: impl Fn(DeadLetter<'_>) -> Output + Send + Sync + 'static,
) -> TestOutput {
    let handler = move |letter: &Record| make(DeadLetter::open(letter).expect("a dead letter"));
    let engine = TestEngine::new(member(NO_BROKERS, "replay", &["dead"]).handler(handler));
    engine.expect("valid").feed_record(letter).run().outputs()[0].clone()
}

/// Returns a dead letter's content in the form of `keyway dead-letters show`.
fn content(letter: &Record) -> Value {
    let letter = DeadLetter::open(letter).expect("a dead letter");
    let headers = letter
        .headers
        .iter()
        .map(|it| json!([it.name(), it.value().map(hex::encode)]));
    let story = &letter.story;
    json!({
        "record": {"topic": story.topic, "partition": story.partition, "offset": story.offset},
        "timestamp": story.timestamp, "attempts": story.attempts, "error": story.error,
        "first_failure": story.first_failure, "last_failure": story.last_failure,
        "group": story.group, "member": story.member, "headers": Value::from_iter(headers),
        "key": letter.key.map(hex::encode), "value": letter.value.map(hex::encode),
    })
}

#[test]
fn both_forms_open_and_go_back() {
    let file = file("letters.records");
    let mut blocks = RecordReader::new(&file[..]);
    for shown in &lines("letters.jsonl", 6)[1..5] {
        let block = blocks.read().expect("an intact file").expect("a record");
        let headers = block
            .headers
            .iter()
            .map(|it| (it.name.into(), it.value.map(Vec::from)));
        let headers = Headers::from_iter(headers);
        let letter = || record("dead", block.key, block.value, &headers).timestamp(block.timestamp);
        for (name, value) in inspect("dead", letter(), content)
            .as_object()
            .expect("an object")
        {
            assert_eq!(value, &shown[name], "{name}");
        }
        let back = output(letter(), |letter| letter.output());
        assert_eq!(
            json!([back.topic, back.timestamp]),
            json!([shown["record"]["topic"], shown["timestamp"]])
        );
    }
}

/// An envelope can't hold a header whose name is not UTF-8, so the record's headers are the dead letter's own.
#[test]
fn envelope_keeps_headers_that_are_not_text() {
    let odd = lines("odd-letter.json", 1).remove(0);
    let header = |it: &Value| (unhex(&it[0]).expect("a name"), unhex(&it[1]));
    let headers = Headers::from_iter(list(&odd["headers"]).iter().map(header));
    let (key, value) = (unhex(&odd["key"]), unhex(&odd["value"]));
    let letter = || record("dead", key.as_deref(), value.as_deref(), &headers);
    let found = inspect("dead", letter(), content);
    assert_eq!(
        json!([found["record"]["offset"], found["attempts"]]),
        json!([0, 2])
    );
    let back = output(letter(), |letter| letter.output());
    let own = vec![
        (b"\xff".to_vec(), Some(b"odd".to_vec())),
        (b"draft".to_vec(), None),
    ];
    assert_eq!((back.headers, back.value), (own, Some(b"bad".to_vec())));
}

// ---- `keyway.origin` ----

fn origins() -> Vec<Value> {
    lines("0.1.5/origins.jsonl", 7)
}

fn idempotency_key(replay: &Value) -> String {
    inspect(text(&replay["topic"]), stored_record(replay), |record| {
        let origin = record.origin();
        match origin.topic_id {
            Some(topic_id) => format!("{}@{topic_id}", origin.id),
            None => origin.id.to_string(),
        }
    })
}

#[test]
fn replays_keep_their_origin() {
    for mut line in origins() {
        assert_eq!(idempotency_key(&line["replay"]), line["key"], "{line}");
        // A copy in another topic is a record of its own.
        line["replay"]["topic"] = json!("copies");
        let own = format!("copies/0/0@{}", topic_id("copies"));
        assert_eq!(idempotency_key(&line["replay"]), own, "{line}");
    }
}

#[test]
fn dead_letters_have_the_same_replay() {
    for line in origins() {
        let to = text(&line["replay"]["topic"]).to_owned();
        let replay = output(stored_record(&line["letter"]), move |it| {
            it.keep_identity().replay_to(&to)
        });
        let found = to_json(&replay.topic, replay.value.as_deref(), &replay.headers);
        assert_eq!(found, line["replay"], "{}", line["name"]);
    }
}

// ---- `keyway.replay` ----

fn replays() -> Vec<Value> {
    lines("0.1.6/replays.jsonl", 9)
}

fn marked_letters() -> Vec<Value> {
    lines("0.1.7/dead-letters.jsonl", 4)
}

fn replay_header(letter: &Value) -> Value {
    json!(output(stored_record(letter), |it| it.replay()).header("keyway.replay"))
}

#[test]
fn dead_letters_have_the_same_replay_header() {
    for line in [replays(), marked_letters()].concat() {
        assert_eq!(
            replay_header(&line["letter"]),
            line["header"],
            "{}",
            line["name"]
        );
        let replay = output(stored_record(&line["letter"]), |it| {
            it.keep_identity().replay()
        });
        assert_eq!(
            json!(replay.header("keyway.replay")),
            line["header"],
            "{}",
            line["name"]
        );
    }
}

fn is_from_other_cluster(letter: &Value) -> bool {
    inspect("dead", stored_record(letter), |it| {
        DeadLetter::open(it)
            .expect("a dead letter")
            .story
            .other_cluster
    })
}

#[test]
fn dead_letters_keep_the_mark_of_another_cluster() {
    for line in marked_letters() {
        assert_eq!(
            is_from_other_cluster(&line["letter"]),
            line["other_cluster"],
            "{}",
            line["name"]
        );
    }
}

/// Returns the dead letter of a payment with this value, while all outputs are rejected.
fn written(builder: Builder, value: &str) -> Value {
    let builder = builder
        .retry(Retry::every(SECOND).attempts(2, Exhausted::DeadLetter))
        .handler(|record: &Record| match record.value() {
            Some(b"invalid") => Err(Failure::give_up("not a payment")),
            _ => Ok(Output::to("copies").value("copy")),
        });
    let mut engine = TestEngine::new(builder).expect("valid");
    let payment = TestRecord::new("payments", 3)
        .value(value)
        .timestamp(TIMESTAMP);
    engine.refuse_outputs(true).feed_record(payment);
    let letter = &engine.advance(60 * SECOND).dead_letters()[0];
    to_json(&letter.topic, letter.value.as_deref(), &letter.headers)
}

/// Returns the headers from which a release takes a dead letter's identity and marks. An envelope has them in its value.
fn identity(letter: &Value) -> Headers {
    let mut headers = headers(&letter["headers"]);
    if headers.is_empty() {
        let value = unhex(&letter["value"]).expect("a value");
        let block = keyway_records::decode_record(&value).expect("an envelope");
        headers.extend(
            block
                .headers
                .iter()
                .map(|it| (it.name.into(), it.value.map(Vec::from))),
        );
    }
    let names = [
        "topic",
        "topic_id",
        "partition",
        "offset",
        "group",
        "other_cluster",
        "had_outputs",
    ];
    headers.retain(|(name, _)| {
        names
            .iter()
            .any(|it| *name == format!("keyway.dlq.{it}").as_bytes())
    });
    headers.sort();
    headers
}

/// So the tools and receipts of those releases recognize what today's members give up.
#[test]
fn new_dead_letters_have_the_same_identity() {
    let mut other_cluster = ClientConfig::new();
    other_cluster.set("bootstrap.servers", NO_BROKERS);
    for (form, letters) in forms() {
        let ledger = || member(NO_BROKERS, "ledger", &["payments"]).dead_letters(letters.clone());
        for (case, letter) in [
            ("first replay", written(ledger(), "invalid")),
            (
                "other cluster",
                written(ledger().write_to(other_cluster.clone()), "invalid"),
            ),
            ("had outputs", written(ledger(), "1")),
        ] {
            let name = format!("{form}: {case}");
            let stored = super::named([replays(), marked_letters()].concat(), &name);
            assert!(identity(&letter).len() >= 5, "{name}");
            assert_eq!(identity(&letter), identity(&stored["letter"]), "{name}");
            assert_eq!(replay_header(&letter), stored["header"], "{name}");
        }
    }
}
