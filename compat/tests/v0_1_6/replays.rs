//! Replays with the header `keyway.replay`. `cli/tests/released.rs` replays the same dead letters with the command, and
//! `examples/postgres/tests/released.rs` gives the headers to receipts.

use std::io::ErrorKind;

use keyway::DeadLetters;
use keyway_compat::v0_1_6::ledger::{self, Database};
use serde_json::{Value, json};

use super::{BROKERS, SECOND, store, stored};
use crate::v0_1_5::origins::{dead_letter, having_read, headers, to_json};

/// A check constraint is violated.
const REJECTING: Database = Database::Rejecting { sqlstate: "23514" };

fn payment() -> Value {
    to_json("payments", Some(b"1"), &[])
}

/// Returns the `keyway.replay` of a dead letter's replay, and that replay.
fn replay(letter: &Value, keeps_identity: bool) -> (String, Value) {
    let engine = having_read(ledger::replayer(BROKERS, keeps_identity), letter, 0);
    let output = &engine.outputs()[0];
    let replay = to_json(&output.topic, output.value.as_deref(), &output.headers);
    let mut found = headers(&replay);
    found.retain(|(name, _)| *name == "keyway.replay");
    let [(_, header)] = found.try_into().expect("one header");
    (String::from_utf8(header).expect("UTF-8"), replay)
}

/// Returns each dead letter with its replay's header.
fn written() -> Vec<Value> {
    let mut lines = Vec::new();
    for (form, letters) in [
        ("headers", DeadLetters::headers("dead")),
        ("envelope", DeadLetters::envelope("dead")),
    ] {
        let given_up = |group, record: &Value, partition| {
            let service = ledger::service(BROKERS, group, REJECTING, letters.clone());
            dead_letter(service, record, partition)
        };
        let first = given_up("ledger", &payment(), 3);
        let second = given_up("mailer", &replay(&first, false).1, 1);
        let mut without_id = first.clone();
        let headers = without_id["headers"].as_array_mut().expect("a list");
        headers.retain(|header| header[0] != "keyway.dlq.topic_id");
        // An envelope has its metadata in the value.
        let without_id = (without_id != first).then_some(("no topic id", without_id));
        let cases = [
            ("first replay", first),
            ("given up again, by another group", second),
            ("another group", given_up("mailer", &payment(), 2)),
            ("separators", given_up("a;group=b; ü", &payment(), 3)),
        ];
        for (case, letter) in cases.into_iter().chain(without_id) {
            let (name, header) = (format!("{form}: {case}"), replay(&letter, false).0);
            lines.push(json!({"name": name, "letter": letter, "header": header}));
        }
    }
    lines
}

fn stored_replays() -> Vec<Value> {
    let lines = stored("replays.jsonl");
    assert_eq!(lines.len(), 9);
    lines
}

#[test]
fn stored_dead_letters_have_the_same_header() {
    for line in stored_replays() {
        for keeps_identity in [false, true] {
            let (header, _) = replay(&line["letter"], keeps_identity);
            assert_eq!(header, line["header"], "{}", line["name"]);
        }
    }
}

/// So the receipts of 0.1.6 recognize the replays of what a later release gives up.
#[test]
fn new_dead_letters_have_the_same_header() {
    let headers = |lines: Vec<Value>| Vec::from_iter(lines.iter().map(|it| it["header"].clone()));
    assert_eq!(headers(written()), headers(stored_replays()));
}

#[test]
fn database_outage_gives_nothing_up() {
    for database in [
        Database::Unreachable(ErrorKind::ConnectionRefused),
        Database::Unreachable(ErrorKind::ConnectionReset),
        Database::Rejecting { sqlstate: "57P01" },
    ] {
        let service = ledger::service(BROKERS, "ledger", database, DeadLetters::headers("dead"));
        let mut engine = having_read(service, &payment(), 0);
        engine.advance(30 * SECOND);
        assert!(engine.attempts().len() > 1, "{database:?}");
        let remaining = (engine.buffered(), engine.dead_letters().len());
        assert_eq!(remaining, (1, 0), "{database:?}");
    }
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_replays() {
    store("replays.jsonl", written());
}
