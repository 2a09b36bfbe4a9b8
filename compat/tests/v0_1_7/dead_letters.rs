//! Dead letters with `keyway.dlq.other_cluster` and `keyway.dlq.had_outputs`. `cli/tests/released.rs` reads them with the
//! command, and `examples/postgres/tests/released.rs` gives a replay's header to receipts.

use std::sync::mpsc;

use keyway::dead_letters::DeadLetter;
use keyway::testing::{TestEngine, TestRecord};
use keyway::{Builder, DeadLetters, Keyway, Record};
use keyway_compat::v0_1_6::ledger;
use keyway_compat::v0_1_7::pipeline;
use serde_json::{Value, json};

use super::{BROKERS, SECOND, broker_with, run_command, store, stored};
use crate::v0_1_1::unhex;
use crate::v0_1_5::origins::{having_read, headers, to_json};

/// Returns the dead letter of a payment with this value, while all outputs are rejected.
fn dead_letter(member: Builder, value: &str) -> Value {
    let mut engine = TestEngine::new(member).expect("valid");
    let payment = TestRecord::new("payments", 3).value(value);
    let payment = payment.timestamp(1_700_000_000_000);
    engine.refuse_outputs(true).feed_record(payment);
    let letter = &engine.advance(60 * SECOND).dead_letters()[0];
    to_json(&letter.topic, letter.value.as_deref(), &letter.headers)
}

fn is_from_other_cluster(letter: &Value) -> bool {
    let (sender, results) = mpsc::channel();
    let reader = Keyway::connect(BROKERS).group("reader").topics(["dead"]);
    let read = move |letter: &Record| {
        sender.send(DeadLetter::open(letter).expect("valid").story.other_cluster)
    };
    having_read(reader.handler(read), letter, 0);
    results.try_recv().expect("a call")
}

/// Returns the `keyway.replay` of a dead letter's replay.
fn replay_header(letter: &Value) -> Option<String> {
    let engine = having_read(ledger::replayer(BROKERS, false), letter, 0);
    let header = engine.outputs()[0].header("keyway.replay");
    header.map(str::to_owned)
}

fn written() -> Vec<Value> {
    let mut lines = Vec::new();
    for (form, letters) in [
        ("headers", DeadLetters::headers("dead")),
        ("envelope", DeadLetters::envelope("dead")),
    ] {
        let member = || {
            let member = pipeline::member(BROKERS).group("ledger");
            member.topics(["payments"]).dead_letters(letters.clone())
        };
        for (case, member, value) in [
            (
                "other cluster",
                pipeline::mirror(member(), BROKERS),
                "invalid",
            ),
            ("had outputs", member().handler(pipeline::copy), "1"),
        ] {
            let letter = dead_letter(member, value);
            lines.push(json!({
                "name": format!("{form}: {case}"),
                "other_cluster": is_from_other_cluster(&letter),
                "header": replay_header(&letter),
                "letter": letter,
            }));
        }
    }
    lines
}

fn stored_letters() -> Vec<Value> {
    let lines = stored("dead-letters.jsonl");
    assert_eq!(lines.len(), 4);
    lines
}

#[test]
fn stored_dead_letters_keep_their_meaning() {
    for line in stored_letters() {
        let (name, letter) = (&line["name"], &line["letter"]);
        assert_eq!(
            is_from_other_cluster(letter),
            line["other_cluster"],
            "{name}"
        );
        assert_eq!(json!(replay_header(letter)), line["header"], "{name}");
    }
}

/// Returns the values of the two marks. An envelope has them among the headers of the block in its value.
fn marks(letter: &Value) -> [Option<Vec<u8>>; 2] {
    let (mut headers, value) = (headers(letter), unhex(&letter["value"]).expect("a value"));
    if headers.is_empty() {
        let block = keyway_records::decode_record(&value).expect("an envelope");
        let inner = block.headers.iter();
        headers.extend(inner.map(|it| (it.name, it.value.expect("a value").to_vec())));
    }
    ["keyway.dlq.other_cluster", "keyway.dlq.had_outputs"].map(|mark| {
        let header = headers.iter().find(|(name, _)| *name == mark);
        header.map(|(_, value)| value.clone())
    })
}

/// So 0.1.7 finds them in what a later release writes.
#[test]
fn new_dead_letters_have_the_same_marks() {
    for (line, stored) in written().iter().zip(stored_letters()) {
        let (name, expected) = (&stored["name"], marks(&stored["letter"]));
        assert_eq!(expected.iter().flatten().count(), 1, "{name}");
        assert_eq!(marks(&line["letter"]), expected, "{name}");
        assert_eq!(line["header"], stored["header"], "{name}");
    }
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_dead_letters() {
    let lines = written().into_iter().map(|mut line| {
        let (broker, letter) = (broker_with(&["dead"]), line["letter"].clone());
        broker.create_topic("payments", 4).expect("a topic");
        let (value, headers) = (unhex(&letter["value"]).expect("a value"), headers(&letter));
        let headers = Vec::from_iter(headers.iter().map(|(name, it)| (*name, Some(&it[..]))));
        let produced = broker.produce_with_headers("dead", 0, &value, &headers);
        produced.expect("produced");
        let run = |line| run_command(line, &broker.bootstrap());
        line["shown"] = run("dead-letters show --topic dead --partition 0 --offset 0").1;
        let (code, replayed) = run("dead-letters replay --topic dead --again --yes");
        line["replayed"] = json!({"code": code, "error": replayed["error"]["name"]});
        line
    });
    store("dead-letters.jsonl", lines);
}
