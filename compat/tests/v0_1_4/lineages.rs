//! The header `keyway.lineage`, as clocks and engines wrote it. `cli/tests/released.rs` reads it with the command.

use keyway::causality::{CausalClock, Channel, Lineage, LineageError, Position, find_causes};
use keyway::testing::{TestEngine, topic_id};
use keyway::{Builder, CommitMode, DeadLetters, Record};
use keyway_compat::v0_1_4::saga::{self, pay};
use serde_json::{Value, json};

use super::{BROKERS, Headers, SECOND, record, store, stored, with_stuck_order};
use crate::v0_1_1::{hex, unhex};
use crate::v0_1_2::key_offsets::decoded_as;

fn headers_of(line: &Value) -> Headers {
    let headers = line["line"]["headers"].as_array().expect("a list");
    let header = |it: &Value| (it[0].as_str().expect("a name").into(), unhex(&it[1]));
    headers.iter().map(header).collect()
}

fn stored_headers(name: &str) -> Headers {
    let mut lines = stored("lineages.jsonl").into_iter();
    headers_of(&lines.find(|line| line["name"] == name).expect(name))
}

fn lineage(headers: &Headers) -> Result<Option<Lineage>, LineageError> {
    let headers = || headers.iter().map(|(name, value)| (name, value.as_deref()));
    let stamp = find_causes(headers()).expect("valid").expect("a stamp");
    Lineage::find(headers(), &stamp)
}

#[test]
fn stored_lineages_keep_their_ancestors() {
    let lines = stored("lineages.jsonl");
    assert_eq!(lines.len(), 19);
    for line in lines {
        let shown = &line["answer"]["lineage"];
        let found = lineage(&headers_of(&line));
        assert_eq!(found.is_err(), shown["ignored"].is_string(), "{line}");
        let ancestors = found.ok().flatten().map(|lineage| {
            Value::from_iter(lineage.ancestors().map(|it| {
                let (id, partition) = (it.channel.topic().to_string(), it.channel.partition());
                json!({"id": id, "partition": partition, "offset": it.position.get(), "prefix": it.is_prefix})
            }))
        });
        assert_eq!(json!(ancestors), shown["ancestors"], "{line}");
    }
}

/// The encoding is canonical, so 0.1.4 follows what a later clock writes.
#[test]
fn clocks_write_the_same_bytes() {
    for (name, headers) in written_by_clocks() {
        assert_eq!(headers, stored_headers(name), "{name}");
    }
}

/// The bytes may differ, since an engine's stamp depends on its scheduling.
#[test]
fn engines_name_the_same_ancestors() {
    for (name, headers) in written_by_engines() {
        assert_eq!(lineage(&headers), lineage(&stored_headers(name)), "{name}");
    }
}

#[test]
fn member_follows_stored_lineages() {
    for (name, stuck, starts) in [
        ("one record", 40, true),
        ("one record", 41, false),
        ("prefix and records", 5, false),
        ("prefix and records", 11, true),
        ("prefix and records", 20, false),
        ("64 records", 0, true),
        ("64 records", 64, false),
        ("65 records", 0, false),
        ("copied beside another stamp", 40, false),
        ("repeated", 40, false),
        ("output", 1, true),
        ("output", 2, false),
        ("batch output", 1, false),
    ] {
        let engine = with_stuck_order(saga::history(BROKERS), stuck, &[stored_headers(name)]);
        let has_started = engine.order_of("payments-0") == [0];
        assert_eq!(has_started, starts, "{name}, order {stuck} is stuck");
    }
}

/// Returns the headers of a clock that has sent the `prefixes` before its lineage began, and then the `records`.
pub fn stamped(prefixes: &[(&str, i32, i64)], records: &[(&str, i32, i64)]) -> Headers {
    let send = |mut clock: CausalClock, &(topic, partition, offset): &(&str, i32, i64)| {
        let channel = Channel::from_kafka(topic_id(topic), partition).expect("a partition");
        clock.record_sent(channel, Position::new(offset).expect("an offset"));
        clock
    };
    let clock = prefixes.iter().fold(CausalClock::new(), send);
    let clock = records.iter().fold(clock.with_lineage(), send);
    let mut headers = Headers::new();
    clock.stamp_onto(&mut headers).expect("no reserved header");
    headers
}

fn written_by_clocks() -> Vec<(&'static str, Headers)> {
    let order = |offset| ("orders", 0, offset);
    let orders = |last| stamped(&[], &Vec::from_iter((1..=last).map(order)));
    let wide = Vec::from_iter((0..130).map(|partition| ("carts", partition, 7)));
    let topics = [order(3), ("carts", 2, 9), ("stock", i32::MAX, 0)];
    let (one, prefix) = (stamped(&[], &[order(41)]), stamped(&[order(50)], &[]));
    vec![
        ("no ancestors", stamped(&[], &[])),
        ("one record", one.clone()),
        ("prefix", prefix.clone()),
        (
            "prefix and records",
            stamped(&[order(10)], &[order(20), order(99)]),
        ),
        ("several topics", stamped(&[], &topics)),
        ("indices of two bytes", stamped(&wide, &[order(3)])),
        (
            "max distance",
            stamped(&[order(0)], &[order((1 << 62) - 1)]),
        ),
        ("64 records", orders(64)),
        ("65 records", orders(65)),
        (
            "copied beside another stamp",
            [&prefix[..1], &one[1..]].concat(),
        ),
        ("repeated", [&one[..], &one[1..]].concat()),
    ]
}

/// Returns the headers of what is sent for the last of three orders, which has this value and these headers.
fn sent(builder: Builder, value: &str, headers: &Headers) -> Headers {
    let mut engine = TestEngine::new(builder).expect("valid");
    engine
        .feed_all("orders", 0, [("a", "fine"), ("b", "fine")])
        .run();
    engine.feed_record(record("orders", 2, headers).value(value));
    engine.advance(3 * SECOND);
    match engine.dead_letters() {
        [letter] => letter.headers.clone(),
        _ => engine.outputs()[2].headers.clone(),
    }
}

fn written_by_engines() -> Vec<(&'static str, Headers)> {
    let service = || saga::payments(BROKERS).handler(pay);
    let batches = saga::payments(BROKERS)
        .batch_wait(SECOND)
        .batch_handler(|orders: Vec<Record>| Vec::from_iter(orders.iter().map(pay)));
    let transactional = service().commit_mode(CommitMode::Transactional(SECOND));
    let (none, cart) = (Headers::new(), stamped(&[], &[("carts", 1, 7)]));
    let itself = stamped(&[], &[("orders", 0, 2)]);
    let dead_letter = |format| sent(service().dead_letters(format), "invalid", &cart);
    vec![
        ("output", sent(service(), "fine", &none)),
        ("inherited lineage", sent(service(), "fine", &cart)),
        (
            "inherited stamp",
            sent(service(), "fine", &cart[..1].to_vec()),
        ),
        ("input that names itself", sent(service(), "fine", &itself)),
        ("batch output", sent(batches, "fine", &none)),
        ("transactional output", sent(transactional, "fine", &cart)),
        ("dead letter", dead_letter(DeadLetters::headers("dead"))),
        (
            "dead-letter envelope",
            dead_letter(DeadLetters::envelope("dead")),
        ),
    ]
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_lineages() {
    let written = written_by_clocks().into_iter().chain(written_by_engines());
    let lines = written.map(|(name, headers)| {
        let headers = headers.iter().map(|(name, value)| {
            json!([String::from_utf8_lossy(name), value.as_deref().map(hex)])
        });
        let line = json!({"headers": Value::from_iter(headers)});
        json!({"name": name, "command": "causes decode", "answer": decoded_as("causes", &line), "line": line})
    });
    store("lineages.jsonl", lines);
}
