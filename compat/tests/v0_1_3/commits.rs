//! Commits with tenants' key offsets, rider sections and failure ledgers. `cli/tests/released.rs` reads them with the
//! command.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use keyway::causality::{Shard, sections_of};
use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::rdkafka::{self, TopicPartitionList};
use keyway::testing::{MockBroker, TestEngine};
use keyway::{Builder, Causal, ClientConfig, KeySelector, MapFormat, Record, Rider};
use keyway_compat::causes::caused;
use keyway_compat::v0_1_3::webhooks::{self, LANES, RIDER, with_rider, with_tenants};
use keyway_offsets::text::Alphabet;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset, Partition, encode_progress};
use keyway_rider::{Sections, read_for, read_progress};
use serde_json::{Value, json};

use super::{
    RECORDS, SECOND, after_crashes, key, member, store, stored, tenant, with_failing_tenant,
};
use crate::v0_1_1::maps::partition;
use crate::v0_1_1::{hex, unhex};
use crate::v0_1_2::key_offsets::decoded_by_the_command;

const LONG: Duration = Duration::from_secs(60);

fn selectors() -> [(&'static str, KeySelector); 3] {
    [
        ("key", KeySelector::Key),
        ("header", KeySelector::Header("tenant".into())),
        ("prefix", KeySelector::KeyPrefix("/".into())),
    ]
}

fn commit_named(name: &str) -> Value {
    let mut lines = stored("commits.jsonl").into_iter();
    lines.find(|line| line["name"] == name).expect(name)
}

fn committed(line: &Value) -> Offset {
    let offset = line["line"]["committed"].as_i64().and_then(Offset::new);
    offset.expect("an offset")
}

fn text(line: &Value) -> &str {
    line["line"]["text"].as_str().expect("a text")
}

fn rider(line: &Value) -> Rider {
    let text = text(line).as_bytes();
    read_for(&partition(3), committed(line), text, DEFAULT_MAX_WINDOW).rider
}

#[test]
fn tenant_selectors_decode_and_stay_bound() {
    for (name, tenant) in selectors() {
        let selector = KeySelector::TenantLanes {
            tenant: tenant.into(),
            lanes: LANES,
        };
        for version in ["D0", "D1", "D2"] {
            let line = commit_named(&format!("tenants by {name}, {version}"));
            let read = |number| {
                let (partition, text) = (partition(number), text(&line).as_bytes());
                read_progress(Some(&partition), committed(&line), text, DEFAULT_MAX_WINDOW)
            };
            assert_eq!(read(3).expect("key offsets").selector(), &selector);
            assert_eq!(read(4).is_ok(), version == "D0", "{line}");
        }
    }
}

#[test]
fn sections_keep_their_bytes() {
    let mut lines = stored("commits.jsonl");
    lines.retain(|line| line["answer"]["rider"]["sections"].is_object());
    assert_eq!(lines.len(), 17);
    for line in lines {
        let (rider, shown) = (rider(&line), &line["answer"]["rider"]["sections"]);
        let sections = sections_of(&rider);
        assert_eq!(Some(&sections.encode()[..]), rider.bytes(), "{line}");
        let application = &shown["application"];
        assert_eq!(sections.application.name(), application["state"], "{line}");
        let expected = unhex(&application["hex"]);
        assert_eq!(sections.application.bytes(), expected.as_deref(), "{line}");
        let shard = Shard::of(&rider).map(|shard| shard.encode());
        assert_eq!(shard, unhex(&shown["causal_shard"]["hex"]), "{line}");
        let has_ledger = shown["failure_ledger"].is_object();
        assert_eq!(sections.ledger.is_some(), has_ledger, "{line}");
    }
}

/// Returns a broker with the records, and with a stored commit of the group.
fn broker_with(line: &Value) -> MockBroker {
    let broker = MockBroker::start(1).expect("a broker");
    broker.set_first_rebalance_delay(Duration::ZERO);
    broker.create_topic("orders", 1).expect("a topic");
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", broker.bootstrap());
    let producer: BaseProducer = client.create().expect("a client");
    for offset in 0..RECORDS {
        let headers = OwnedHeaders::new().insert(Header {
            key: "tenant",
            value: Some(&tenant(offset)),
        });
        let key = key(offset);
        let record = BaseRecord::to("orders").key(&key).payload("");
        producer.send(record.headers(headers)).expect("queued");
    }
    producer.flush(LONG).expect("produced");
    let mut list = TopicPartitionList::new();
    let mut entry = list.add_partition("orders", 0);
    let offset = rdkafka::Offset::Offset(committed(line).get());
    entry.set_offset(offset).expect("an offset");
    entry.set_metadata(text(line));
    let previous: BaseConsumer = client
        .set("group.id", "webhooks")
        .create()
        .expect("a client");
    previous.commit(&list, CommitMode::Sync).expect("committed");
    broker
}

/// A key offset names its lane by a hash, so this fails if a record's lane changes.
#[test]
fn member_resumes_tenants_attempts_and_rider() {
    for (name, selector) in selectors() {
        let line = commit_named(&format!("tenants by {name}, rider and ledger"));
        let bad = (0..RECORDS).filter(|&offset| tenant(offset) == "bad");
        let mut expected = BTreeMap::from_iter(bad.map(|offset| (offset, 1)));
        let ledger = &line["answer"]["rider"]["sections"]["failure_ledger"];
        let attempts = ledger["attempts"].as_array().expect("a list");
        assert!(!attempts.is_empty(), "{line}");
        for entry in attempts {
            let number = |name: &str| entry[name].as_i64().expect("a number");
            expected.insert(number("offset"), number("used") + 1);
        }

        let broker = broker_with(&line);
        let ((calls, started), (riders, restored)) = (mpsc::channel(), mpsc::channel());
        let member = with_tenants(webhooks::member(&broker.bootstrap()), selector);
        let member = with_rider(member.remember_failures())
            .on_assigned(move |it| riders.send(it.rider.clone()).expect("a receiver"))
            .handler(move |record: &Record| {
                let call = (record.offset(), i64::from(record.attempt()));
                calls.send(call).expect("a receiver");
            });
        let engine = member.build().expect("valid").start().expect("started");
        let next_call = |_| started.recv_timeout(LONG).expect("a call");
        let found = BTreeMap::from_iter((0..expected.len()).map(next_call));
        engine.stop(LONG);
        assert_eq!(engine.wait().expect("an orderly end").records, 200);
        assert_eq!(found, expected, "{name}");
        assert_eq!(restored.try_recv(), Ok(Rider::Present(RIDER.to_vec())));
    }
}

fn last_commit(engine: &TestEngine) -> (i64, String) {
    let commit = engine.committed("orders", 0).expect("a commit");
    (commit.offset, commit.metadata)
}

fn tenant_commits() -> Vec<(String, (i64, String))> {
    let by_id = partition(3);
    let by_name = Partition {
        topic_id: None,
        ..by_id
    };
    let mut commits = Vec::new();
    for (name, selector) in selectors() {
        let service = || with_tenants(member(), selector.clone());
        let (offset, plain) = last_commit(&with_failing_tenant(service(), RECORDS));
        let base = Offset::new(offset).expect("an offset");
        let progress = read_progress(None, base, plain.as_bytes(), DEFAULT_MAX_WINDOW);
        let progress = progress.expect("key offsets");
        let bound = |to| Alphabet::Dense.write(&encode_progress(&progress, Some(to)).bytes);
        let mut engine = with_failing_tenant(with_rider(service().remember_failures()), RECORDS);
        engine.stop(SECOND).expect("an orderly end");
        for (variant, commit) in [
            ("D0", (offset, plain)),
            ("D1", (offset, bound(&by_name))),
            ("D2", (offset, bound(&by_id))),
            ("rider and ledger", last_commit(&engine)),
        ] {
            commits.push((format!("tenants by {name}, {variant}"), commit));
        }
    }
    commits
}

fn section_commits() -> Vec<(String, (i64, String))> {
    let ledger = || member().remember_failures();
    let causal = |builder: Builder| builder.causal(Causal::default());
    let lookalike = Sections::new(Rider::Present(RIDER.to_vec()), None).encode();
    let builders = [
        ("ledger", ledger()),
        ("rider and ledger", with_rider(ledger())),
        (
            "rider and ledger, Java's format",
            with_rider(ledger()).map_format(MapFormat::Java),
        ),
        (
            "dropped rider and ledger",
            ledger().rider(|_| Some(Vec::new())),
        ),
        ("rider and shard", with_rider(causal(member()))),
        ("rider, shard and ledger", with_rider(causal(ledger()))),
        (
            "rider and copartitioned shard",
            with_rider(member().causal(Causal::default().copartitioned())),
        ),
        (
            "rider that looks like sections",
            member().rider(move |_| Some(lookalike.clone())),
        ),
    ];
    let commits = builders.map(|(name, builder)| {
        let mut engine = TestEngine::new(builder).expect("valid");
        for value in ["good", "bad", "fine"] {
            engine.feed_record(caused("orders", value, &[("payments", 0, 41)]));
        }
        (name.to_owned(), last_commit(engine.advance(3 * SECOND)))
    });
    commits.into()
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_commits() {
    let crash_loop = (1..=6).map(|crashes| {
        let commit = last_commit(&after_crashes(crashes));
        (format!("crash {crashes}"), commit)
    });
    let commits = tenant_commits().into_iter().chain(section_commits());
    let topic_id = partition(3).topic_id.map(|id| hex(&id));
    let lines = commits.chain(crash_loop).map(|(name, (offset, text))| {
        let line = json!({"committed": offset, "text": text, "topic": "orders", "topic_id": topic_id, "partition": 3});
        json!({
            "name": name,
            "command": "metadata decode",
            "answer": decoded_by_the_command(&line),
            "line": line,
        })
    });
    store("commits.jsonl", lines);
}
