//! Commits with key offsets, tenants' lanes, rider sections and failure ledgers.
//!
//! The members that wrote them had read 600 records, of which those of the tenant `bad` failed.

use std::collections::BTreeMap;
use std::sync::mpsc;

use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::{Builder, KeySelector, Record, Rider, Tenants};
use keyway_causal::Shard;
use keyway_offsets::Offset;
use keyway_rider::ledger::Ledger;
use serde_json::{Value, json};

use super::commit::{Commit, orders};
use super::{TIMEOUT, broker_with, lines, list, member, named, unhex};

const RECORDS: i64 = 600;
const LANES: u16 = 4;
const RIDER: &[u8] = b"hello";

fn key_offsets() -> Vec<Value> {
    lines("0.1.2/key-offsets.jsonl", 12)
}

fn commits() -> Vec<Value> {
    lines("0.1.3/commits.jsonl", 26)
}

fn selectors() -> [(&'static str, KeySelector); 3] {
    [
        ("key", KeySelector::Key),
        ("header", KeySelector::Header("tenant".into())),
        ("prefix", KeySelector::KeyPrefix("/".into())),
    ]
}

/// Returns the tenant of the record at an offset, which its header `tenant` names.
fn tenant(offset: i64) -> String {
    match offset % 3 {
        1 => "bad".to_owned(),
        _ => format!("tenant-{}", offset % 20),
    }
}

fn bad_offsets() -> impl Iterator<Item = i64> {
    (0..RECORDS).filter(|&offset| tenant(offset) == "bad")
}

/// Runs a member from a stored commit until it has called the tenant `bad`'s records. Returns each call's offset and attempt.
fn resume(
    line: &Value,
    key: fn(i64) -> String,
    configure: impl FnOnce(Builder) -> Builder,
) -> Vec<(i64, i64)> {
    let (broker, client) = broker_with(&["orders"], "billing");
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
    producer.flush(TIMEOUT).expect("produced");
    Commit::stored(&line["line"]).send(&client, "orders");

    let (calls, started) = mpsc::channel();
    let member = configure(member(&broker.bootstrap(), "billing", &["orders"]))
        .partition_buffer(50)
        .handler(move |record: &Record| calls.send((record.offset(), record.attempt().into())));
    let engine = member.build().expect("valid").start().expect("started");
    let calls =
        Vec::from_iter(bad_offsets().map(|_| started.recv_timeout(TIMEOUT).expect("a call")));
    engine.stop(TIMEOUT);
    assert_eq!(
        engine.wait().expect("a requested stop").records,
        calls.len() as u64
    );
    calls
}

#[test]
fn key_offsets_open_and_stay_bound() {
    for line in key_offsets() {
        let commit = Commit::stored(&line["line"]);
        let progress = commit.progress(&orders(3)).expect("key offsets");
        for offset in 0..RECORDS {
            let tenant = tenant(offset);
            let key = if line["selector"] == "header" {
                tenant.clone()
            } else {
                format!("{tenant}/orders")
            };
            let at = Offset::new(offset).expect("an offset");
            let is_complete = progress.is_complete(at, Some(key.as_bytes()));
            assert_eq!(is_complete, tenant != "bad", "{offset}: {line}");
        }
        assert_eq!(
            commit.progress(&orders(4)).is_ok(),
            line["version"] == "D0",
            "{line}"
        );
        let expected = (line["has_rider"] == true).then_some(RIDER);
        assert_eq!(commit.metadata().rider.bytes(), expected, "{line}");
    }
}

#[test]
fn member_resumes_from_key_offsets() {
    let line = &key_offsets()[1];
    assert!(line["selector"] == "key" && line["has_rider"] == true);
    let key = |offset| format!("{}/orders", tenant(offset));
    let calls = resume(line, key, |builder| builder.defer_keys(true));
    assert_eq!(
        calls,
        Vec::from_iter(bad_offsets().map(|offset| (offset, 1)))
    );
}

#[test]
fn tenant_selectors_open_and_stay_bound() {
    for (name, tenant) in selectors() {
        let selector = KeySelector::TenantLanes {
            tenant: tenant.into(),
            lanes: LANES,
        };
        for version in ["D0", "D1", "D2"] {
            let line = named(commits(), &format!("tenants by {name}, {version}"));
            let commit = Commit::stored(&line["line"]);
            assert_eq!(
                commit.progress(&orders(3)).expect("key offsets").selector(),
                &selector
            );
            assert_eq!(
                commit.progress(&orders(4)).is_ok(),
                version == "D0",
                "{line}"
            );
        }
    }
}

#[test]
fn sections_keep_their_bytes() {
    let mut lines = commits();
    lines.retain(|line| line["answer"]["rider"]["sections"].is_object());
    assert_eq!(lines.len(), 17);
    for line in lines {
        let (commit, shown) = (
            Commit::stored(&line["line"]),
            &line["answer"]["rider"]["sections"],
        );
        let (rider, sections) = (commit.metadata().rider, commit.sections());
        assert_eq!(Some(&sections.encode()[..]), rider.bytes(), "{line}");
        let application = &shown["application"];
        assert_eq!(sections.application.name(), application["state"], "{line}");
        let expected = unhex(&application["hex"]);
        assert_eq!(sections.application.bytes(), expected.as_deref(), "{line}");
        let shard = Shard::of(&rider).map(|shard| shard.encode());
        assert_eq!(shard, unhex(&shown["causal_shard"]["hex"]), "{line}");
        let ledger = sections
            .ledger
            .map(|bytes| Ledger::decode(&bytes).expect("a ledger"));
        let attempts = ledger.map(|it| {
            Vec::from_iter(
                it.attempts
                    .iter()
                    .map(|it| (it.offset.get(), i64::from(it.count))),
            )
        });
        let expected = shown["failure_ledger"]
            .is_object()
            .then(|| used_attempts(&line));
        assert_eq!(json!(attempts), json!(expected), "{line}");
    }
}

/// Returns the offsets in a commit's failure ledger with their attempts, as the release's command has shown them.
fn used_attempts(line: &Value) -> Vec<(i64, i64)> {
    let attempts = list(&line["answer"]["rider"]["sections"]["failure_ledger"]["attempts"]);
    let number = |value: &Value| value.as_i64().expect("a number");
    Vec::from_iter(
        attempts
            .iter()
            .map(|it| (number(&it["offset"]), number(&it["used"]))),
    )
}

/// A key offset names its lane by a hash, so this fails if a record's lane changes.
#[test]
fn member_resumes_tenants_attempts_and_rider() {
    for (name, selector) in selectors() {
        let line = named(commits(), &format!("tenants by {name}, rider and ledger"));
        let used = used_attempts(&line);
        assert!(!used.is_empty(), "{line}");
        let mut expected = BTreeMap::from_iter(bad_offsets().map(|offset| (offset, 1)));
        expected.extend(used.into_iter().map(|(offset, used)| (offset, used + 1)));

        let (riders, restored) = mpsc::channel();
        let key = |offset| format!("{}/{}", tenant(offset), offset % 10);
        let calls = resume(&line, key, |builder| {
            builder
                .tenants(Tenants::by(selector).lanes(LANES.into()))
                .remember_failures()
                .rider(|_| Some(RIDER.to_vec()))
                .on_assigned(move |it| riders.send(it.rider.clone()).expect("a receiver"))
        });
        assert_eq!(BTreeMap::from_iter(calls), expected, "{name}");
        assert_eq!(restored.try_recv(), Ok(Rider::Present(RIDER.to_vec())));
    }
}
