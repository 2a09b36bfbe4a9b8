//! Commits with key offsets, for each selector and version. `cli/tests/released.rs` reads them with the command.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::rdkafka::{self, TopicPartitionList};
use keyway::testing::MockBroker;
use keyway::{ClientConfig, KeySelector, Record};
use keyway_compat::v0_1_2::isolation;
use keyway_offsets::text::Alphabet;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset, Partition, encode_progress};
use keyway_rider::{read_for, read_progress};
use serde_json::{Value, json};

use super::{RECORDS, store, stored, tenant, with_deferred_key};
use crate::v0_1_1::hex;
use crate::v0_1_1::maps::partition;

const RIDER: &[u8] = b"hello";
const LONG: Duration = Duration::from_secs(60);

fn selectors() -> [(&'static str, KeySelector); 3] {
    [
        ("key", KeySelector::Key),
        ("header", KeySelector::Header("tenant".into())),
        ("prefix", KeySelector::KeyPrefix("/".into())),
    ]
}

/// The first record of the deferred key.
fn committed() -> Offset {
    Offset::new(1).expect("an offset")
}

fn text(line: &Value) -> &str {
    line["line"]["text"].as_str().expect("a text")
}

#[test]
fn key_offsets_decode_and_stay_bound() {
    let lines = stored("key-offsets.jsonl");
    assert_eq!(lines.len(), 12);
    for line in lines {
        let text = text(&line).as_bytes();
        let read = |number| {
            let partition = partition(number);
            read_progress(Some(&partition), committed(), text, DEFAULT_MAX_WINDOW)
        };
        let progress = read(3).expect("key offsets");
        for offset in 0..RECORDS {
            let tenant = tenant(offset);
            let key = match line["selector"] == "header" {
                true => tenant.clone(),
                false => format!("{tenant}/orders"),
            };
            let at = Offset::new(offset).expect("an offset");
            let is_complete = progress.is_complete(at, Some(key.as_bytes()));
            assert_eq!(is_complete, tenant != "bad", "{offset}: {line}");
        }
        assert_eq!(read(4).is_ok(), line["version"] == "D0", "{line}");
        let rider = read_for(&partition(3), committed(), text, DEFAULT_MAX_WINDOW).rider;
        let expected = (line["has_rider"] == true).then_some(RIDER);
        assert_eq!(rider.bytes(), expected, "{line}");
    }
}

#[test]
fn member_resumes_from_stored_key_offsets() {
    let lines = stored("key-offsets.jsonl");
    let line = &lines[1];
    assert!(line["selector"] == "key" && line["has_rider"] == true);
    let broker = MockBroker::start(1).expect("a broker");
    broker.set_first_rebalance_delay(Duration::ZERO);
    broker.create_topic("orders", 1).expect("a topic");
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", broker.bootstrap());
    let producer: BaseProducer = client.create().expect("a client");
    for tenant in (0..RECORDS).map(tenant) {
        let key = format!("{tenant}/orders");
        let record = BaseRecord::to("orders").key(&key).payload("");
        producer.send(record).expect("queued");
    }
    producer.flush(LONG).expect("produced");
    let mut list = TopicPartitionList::new();
    let mut entry = list.add_partition("orders", 0);
    let offset = rdkafka::Offset::Offset(committed().get());
    entry.set_offset(offset).expect("an offset");
    entry.set_metadata(text(line));
    let previous: BaseConsumer = client
        .set("group.id", "billing")
        .create()
        .expect("a client");
    previous.commit(&list, CommitMode::Sync).expect("committed");

    let (offsets, started) = mpsc::channel();
    let member = isolation::service(&broker.bootstrap(), KeySelector::Key)
        .handler(move |record: &Record| offsets.send(record.offset()).expect("a receiver"));
    let engine = member.build().expect("valid").start().expect("started");
    for expected in (1..RECORDS).step_by(3) {
        assert_eq!(started.recv_timeout(LONG), Ok(expected));
    }
    engine.stop(LONG);
    assert_eq!(engine.wait().expect("an orderly end").records, 200);
}

pub fn decoded_by_the_command(line: &Value) -> Value {
    decoded_as("metadata", line)
}

pub fn decoded_as(codec: &str, line: &Value) -> Value {
    let command = std::env::var("KEYWAY_COMMAND").expect("the command of the release");
    let mut child = Command::new(command)
        .args([codec, "decode", "--lines"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    writeln!(child.stdin.take().expect("a pipe"), "{line}").expect("written");
    serde_json::from_slice(&child.wait_with_output().expect("it ends").stdout).expect("JSON")
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_key_offsets() {
    let by_id = partition(3);
    let by_name = Partition {
        topic_id: None,
        ..by_id
    };
    let mut lines = Vec::new();
    for (name, selector) in selectors() {
        let service = || isolation::service("127.0.0.1:1", selector.clone());
        let commit = |builder| {
            let commit = with_deferred_key(builder).committed("orders", 0);
            commit.expect("a commit").metadata
        };
        let plain = commit(service());
        let progress = read_progress(None, committed(), plain.as_bytes(), DEFAULT_MAX_WINDOW);
        let progress = progress.expect("key offsets");
        let bound = |to| Alphabet::Dense.write(&encode_progress(&progress, Some(to)).bytes);
        for (version, has_rider, text) in [
            ("D0", false, plain),
            ("D0", true, commit(service().rider(|_| Some(RIDER.into())))),
            ("D1", false, bound(&by_name)),
            ("D2", false, bound(&by_id)),
        ] {
            let topic_id = by_id.topic_id.map(|id| hex(&id));
            let line = json!({"committed": 1, "text": text, "topic": "orders", "topic_id": topic_id, "partition": 3});
            lines.push(json!({
                "selector": name,
                "version": version,
                "has_rider": has_rider,
                "command": "metadata decode",
                "answer": decoded_by_the_command(&line),
                "line": line,
            }));
        }
    }
    store("key-offsets.jsonl", lines);
}
