//! Dead letters with `keyway.dlq.topic_id`, and their replays with `keyway.origin`. `cli/tests/released.rs` reads them with
//! the command.

use std::sync::mpsc;

use keyway::testing::{TestEngine, TestRecord, topic_id};
use keyway::{Builder, Causal, DeadLetters, Keyway, Record};
use keyway_compat::v0_1_5::billing;
use serde_json::{Value, json};

use super::{BROKERS, SECOND, command, store, stored};
use crate::v0_1_1::{hex, unhex};

pub fn to_json(topic: &str, value: Option<&[u8]>, headers: &[(Vec<u8>, Option<Vec<u8>>)]) -> Value {
    let headers = headers
        .iter()
        .map(|(name, value)| json!([String::from_utf8_lossy(name), value.as_deref().map(hex)]));
    json!({"topic": topic, "value": value.map(hex), "headers": Value::from_iter(headers)})
}

pub fn topic(record: &Value) -> &str {
    record["topic"].as_str().expect("a name")
}

pub fn headers(record: &Value) -> Vec<(&str, Vec<u8>)> {
    let headers = record["headers"].as_array().expect("a list").iter();
    headers
        .map(|it| {
            (
                it[0].as_str().expect("a name"),
                unhex(&it[1]).expect("a value"),
            )
        })
        .collect()
}

/// Returns an engine that has read this record from this partition.
pub fn having_read(builder: Builder, record: &Value, partition: i32) -> TestEngine {
    let mut fed = TestRecord::new(topic(record), partition)
        .value(unhex(&record["value"]).expect("a value"))
        .timestamp(1_700_000_000_000);
    for (name, value) in headers(record) {
        fed = fed.header(name, value);
    }
    let mut engine = TestEngine::new(builder).expect("valid");
    engine.feed_record(fed).advance(3 * SECOND);
    engine
}

pub fn dead_letter(service: Builder, order: &Value, partition: i32) -> Value {
    let engine = having_read(service, order, partition);
    let letter = &engine.dead_letters()[0];
    to_json(&letter.topic, letter.value.as_deref(), &letter.headers)
}

fn replay(letter: &Value, to: &str) -> Value {
    let engine = having_read(billing::replayer(BROKERS, to), letter, 0);
    let output = &engine.outputs()[0];
    to_json(&output.topic, output.value.as_deref(), &output.headers)
}

fn idempotency_key(record: &Value) -> String {
    let (keys, received) = mpsc::channel();
    let builder = Keyway::connect(BROKERS).group("g").topics([topic(record)]);
    let handler = move |record: &Record| keys.send(billing::idempotency_key(record));
    having_read(builder.handler(handler), record, 0);
    received.try_recv().expect("a call")
}

/// Returns each dead letter with its replay. The order is first read from partition 3.
fn written() -> Vec<Value> {
    let order = to_json("orders", Some(b"invalid"), &[]);
    let mut lines = Vec::new();
    for (form, letters) in [
        ("headers", DeadLetters::headers("dead")),
        ("envelope", DeadLetters::envelope("dead")),
    ] {
        let service = || billing::service(BROKERS, letters.clone());
        let first = dead_letter(service(), &order, 3);
        let second = dead_letter(service(), &replay(&first, "orders"), 1);
        let causal = dead_letter(
            service().causal(Causal::default().dead_letters_settle()),
            &order,
            3,
        );
        let mut without_id = first.clone();
        let headers = without_id["headers"].as_array_mut().expect("a list");
        headers.retain(|header| header[0] != "keyway.dlq.topic_id");
        // An envelope has its metadata in the value.
        let without_id = (without_id != first).then_some(("no topic id", without_id, "orders"));
        let cases = [
            ("first replay", first, "orders"),
            ("second replay, to another topic", second, "retries"),
            ("causal delivery", causal, "orders"),
        ];
        for (case, letter, to) in cases.into_iter().chain(without_id) {
            let (name, replay) = (format!("{form}: {case}"), replay(&letter, to));
            let key = idempotency_key(&replay);
            lines.push(json!({"name": name, "letter": letter, "replay": replay, "key": key}));
        }
    }
    lines
}

fn stored_origins() -> Vec<Value> {
    let lines = stored("origins.jsonl");
    assert_eq!(lines.len(), 7);
    lines
}

#[test]
fn stored_replays_keep_their_origin() {
    for line in stored_origins() {
        assert_eq!(idempotency_key(&line["replay"]), line["key"], "{line}");
    }
}

#[test]
fn copied_origin_is_ignored() {
    for mut line in stored_origins() {
        line["replay"]["topic"] = json!("copies");
        let own = format!("copies/0/0@{}", topic_id("copies"));
        assert_eq!(idempotency_key(&line["replay"]), own, "{line}");
    }
}

#[test]
fn stored_dead_letters_have_the_same_replay() {
    for line in stored_origins() {
        let replayed = replay(&line["letter"], topic(&line["replay"]));
        assert_eq!(replayed, line["replay"], "{}", line["name"]);
    }
}

/// So 0.1.5 finds the origin in what a later release writes.
#[test]
fn engines_write_the_same_identity() {
    let identity = |record: &Value| {
        let mut headers = headers(record);
        headers.retain(|(name, _)| ["keyway.origin", "keyway.dlq.topic_id"].contains(name));
        json!(headers)
    };
    for (line, stored) in written().iter().zip(stored_origins()) {
        for part in ["letter", "replay"] {
            assert_eq!(identity(&line[part]), identity(&stored[part]), "{line}");
        }
    }
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_origins() {
    let lines = written().into_iter().map(|mut line| {
        line["shown"] = command::shown(&line["letter"]);
        (line["request"], line["summary"]) = command::request_and_summary(&line["replay"]);
        line
    });
    store("origins.jsonl", lines);
}
