//! The headers of causal delivery, and the shards in its commits.

use keyway::testing::{TestEngine, TestRecord, topic_id};
use keyway::{Builder, Causal, CommitMode, DeadLetters, Failure, Outcome, Output, Record, Rider};
use keyway_causal::{
    CausalClock, Causes, Channel, Lineage, LineageError, Position, Shard, find_causes,
};
use serde_json::{Value, json};

use super::commit::Commit;
use super::{
    Headers, NO_BROKERS, SECOND, headers, lines, list, member, named, unhex, with_headers,
};

/// The timestamp of the record at offset 0. Each further one is a millisecond later.
const FIRST_TIMESTAMP: i64 = 1_700_000_000_000;

// ---- stamps and shards ----

fn topics(causes: &Causes) -> Value {
    let topics = causes.topics().map(|(id, entries)| {
        let entries = entries
            .iter()
            .map(|(partition, position)| (partition, position.get()));
        json!({"id": id.to_string(), "partitions": entries.collect::<Vec<_>>()})
    });
    topics.collect()
}

#[test]
fn stamps_open() {
    let mut lines = lines("causes.jsonl", 8);
    lines.retain(|line| line["command"] == "causes decode" && line["line"]["hex"].is_string());
    assert!(!lines.is_empty());
    for line in lines {
        let causes = Causes::decode(&unhex(&line["line"]["hex"]).expect("bytes")).expect("causes");
        assert_eq!(topics(&causes), line["answer"]["topics"]);
    }
}

#[test]
fn shards_open() {
    let inspected = lines("inspected.json", 1).remove(0);
    let mut shards = 0;
    for partition in list(&inspected["answer"]["partitions"]) {
        let Some(expected) = partition.get("causal_shard") else {
            continue;
        };
        let commit =
            &inspected["commits"][partition["partition"].as_u64().expect("a number") as usize];
        let commit = Commit::stored(&json!({"committed": commit[0], "text": commit[1]}));
        let shard = Shard::of(&commit.metadata().rider).expect("a shard");
        let found = json!({
            "topic_id": shard.topic.to_string(),
            "baseline": shard.baseline.get(),
            "highest_complete": shard.highest_complete.map(Position::get),
            "lossy": shard.is_lossy,
            "topics": topics(&shard.learned),
        });
        assert_eq!(&found, expected);
        shards += 1;
    }
    assert_eq!(shards, 3);
}

/// These are the commits of two members that follow lineages, each for `orders` and `payments`. An effect was complete before its
/// whole stamp was, so a shard stores an offset of a consumed topic.
#[test]
fn shards_keep_causes_that_were_not_awaited() {
    let lines = lines("0.1.4/commits.jsonl", 4);
    let commits = Vec::from_iter(lines.iter().map(|line| Commit::stored(&line["line"])));
    let orders = Channel::from_kafka(topic_id("orders"), 0).expect("a partition");
    for group in commits.chunks(2) {
        let shard = |commit: &Commit| Shard::of(&commit.metadata().rider).expect("a shard");
        let causes = group.iter().filter_map(|it| shard(it).learned.get(orders));
        assert_eq!(causes.max(), Position::new(41), "{group:?}");
    }
    let stream_time = Rider::Present((FIRST_TIMESTAMP + 1).to_be_bytes().into());
    assert_eq!(commits[2].sections().application, stream_time);
}

// ---- lineages ----

fn lineages() -> Vec<Value> {
    lines("0.1.4/lineages.jsonl", 19)
}

fn stored_headers(name: &str) -> Headers {
    headers(&named(lineages(), name)["line"]["headers"])
}

fn record(topic: &str, offset: i64, headers: &Headers) -> TestRecord {
    let record = TestRecord::new(topic, 0).key(format!("{topic}-{offset}"));
    with_headers(record.timestamp(FIRST_TIMESTAMP + offset), headers)
}

fn lineage(headers: &Headers) -> Result<Option<Lineage>, LineageError> {
    let headers = || headers.iter().map(|(name, value)| (name, value.as_deref()));
    let stamp = find_causes(headers()).expect("valid").expect("a stamp");
    Lineage::find(headers(), &stamp)
}

#[test]
fn lineages_keep_their_ancestors() {
    for line in lineages() {
        let shown = &line["answer"]["lineage"];
        let found = lineage(&headers(&line["line"]["headers"]));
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

/// The encoding is canonical, so each release follows what a later clock writes.
#[test]
fn clocks_write_the_same_bytes() {
    for (name, headers) in written_by_clocks() {
        assert_eq!(headers, stored_headers(name), "{name}");
    }
}

/// The stored record has only a stamp. Today's clock adds a lineage, in a form that each release follows.
#[test]
fn oldest_of_65_records_becomes_a_prefix() {
    let orders = Vec::from_iter((1..=65).map(|offset| ("orders", 0, offset)));
    let headers = stamped(&[], &orders);
    assert_eq!(headers[..1], stored_headers("65 records"));
    assert_eq!(headers, stamped(&orders[..1], &orders[1..]));
}

/// The bytes may differ, since an engine's stamp depends on its scheduling.
#[test]
fn engines_name_the_same_ancestors() {
    // A merge drops the single records that a prefix covers.
    let ancestors = |headers: &Headers| {
        let mut merged = Lineage::default();
        merged.merge(&lineage(headers).expect("valid").expect("a lineage"));
        merged
    };
    for (name, headers) in written_by_engines() {
        let stored = stored_headers(name);
        assert_eq!(ancestors(&headers), ancestors(&stored), "{name}");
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
        let engine = with_stuck_order(stuck, &stored_headers(name));
        let has_started = engine.order_of("payments-0") == [0];
        assert_eq!(has_started, starts, "{name}, order {stuck} is stuck");
    }
}

/// Returns a member that follows lineages. It has read 100 orders, of which one is stuck, and a payment with these headers.
fn with_stuck_order(stuck: i64, payment: &Headers) -> TestEngine {
    let builder = member(NO_BROKERS, "history", &["orders", "payments"])
        .causal(Causal::default())
        .handler(
            move |record: &Record| match (record.topic(), record.offset()) {
                ("orders", offset) if offset == stuck => Err("not yet"),
                _ => Ok(()),
            },
        );
    let mut engine = TestEngine::new(builder).expect("valid");
    for offset in 0..100 {
        engine.feed_record(record("orders", offset, &Headers::new()));
    }
    engine
        .feed_record(record("payments", 0, payment))
        .advance(3 * SECOND);
    engine
}

/// Returns the headers of a clock that has sent the `prefixes` before its lineage began, and then the `records`.
fn stamped(prefixes: &[(&str, i32, i64)], records: &[(&str, i32, i64)]) -> Headers {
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

/// Returns a builder that lacks its handler, so that it can get [`pay`] for single records or for batches.
fn payments() -> Builder {
    member(NO_BROKERS, "payments", &["orders"])
        .causal(Causal::default().write_lineage().dead_letters_settle())
}

fn pay(order: &Record) -> Outcome {
    match order.value() {
        Some(b"invalid") => Failure::dead_letter("no amount").into(),
        _ => Output::to("payments").value("paid").into(),
    }
}

fn written_by_engines() -> Vec<(&'static str, Headers)> {
    let service = || payments().handler(pay);
    let batches = payments()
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
