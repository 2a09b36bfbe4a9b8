//! Commits whose state descriptor has the short form of its topics, or marks a reset that has erased a hole map.
//! `cli/tests/released.rs` reads them with the command.
//!
//! The mock broker chooses its topic ids at random, so a member gets the stored commits with those ids replaced.

use std::collections::BTreeSet;
use std::sync::mpsc;

use keyway::causality::sections_of;
use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::{self, TopicPartitionList};
use keyway::testing::{TestCluster, TestEngine, topic_id};
use keyway::{ClientConfig, Keyway, MapFormat, Output, Record, StopReason};
use keyway_compat::causes::caused;
use keyway_compat::v0_1_6::wallet::{PAYMENTS, audit, check, loss_of};
use keyway_compat::v0_1_7::wallet::{self, BRANCHES};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Limits, Offset};
use keyway_rider::{CommitMap, Metadata, Offer, RiderBytes, Sections};
use serde_json::{Value, json};

use super::{
    BROKERS, SECOND, TIMEOUT, broker_with, client, id_on_broker, open, run_command, store, stored,
    until,
};
use crate::v0_1_1::{hex, unhex};
use crate::v0_1_2::key_offsets::decoded_by_the_command;

const FOLD_GROUP: &str = "wallet.balances";

/// The records of each audited topic.
const VALUES: [&str; 3] = ["good", "stuck", "fine"];

/// The payments of three keys, of which the second is stuck.
const CENTS: [(&str, u64); 3] = [("ann", 1), ("bob", 0), ("eve", 2)];

/// The descriptor's flags that 0.1.7 knows. Later releases may set the other, and append fields.
const KNOWN_FLAGS: u8 = 0x7f;
const SHORT_FORM: u8 = 0x20;
const RESET_WITH_LOST_MAP: u8 = 0x48;

// ---- commits ----

#[derive(Clone, Debug)]
struct Commit {
    offset: i64,
    text: String,
}

impl Commit {
    fn stored(name: &str) -> Self {
        let line = &stored_line(name)["line"];
        Self {
            offset: line["committed"].as_i64().expect("an offset"),
            text: line["text"].as_str().expect("a text").to_owned(),
        }
    }

    fn of(engine: &TestEngine, topic: &str) -> Self {
        let commit = engine.committed(topic, 0).expect("a commit");
        Self {
            offset: commit.offset,
            text: commit.metadata,
        }
    }

    fn fetch(client: &ClientConfig, topic: &str) -> Self {
        let consumer: BaseConsumer = client.create().expect("a client");
        let mut list = TopicPartitionList::new();
        list.add_partition(topic, 0);
        let list = consumer
            .committed_offsets(list, TIMEOUT)
            .expect("a response");
        let entry = list.find_partition(topic, 0).expect("the partition");
        Self {
            offset: entry.offset().to_raw().expect("an offset"),
            text: entry.metadata().to_owned(),
        }
    }

    fn send(&self, client: &ClientConfig, topic: &str) {
        let mut list = TopicPartitionList::new();
        let mut entry = list.add_partition(topic, 0);
        let offset = rdkafka::Offset::Offset(self.offset);
        entry.set_offset(offset).expect("an offset");
        entry.set_metadata(&self.text);
        let consumer: BaseConsumer = client.create().expect("a client");
        consumer.commit(&list, CommitMode::Sync).expect("committed");
    }

    fn metadata(&self) -> Metadata {
        let offset = Offset::new(self.offset).expect("an offset");
        keyway_rider::read(offset, self.text.as_bytes(), DEFAULT_MAX_WINDOW)
    }

    fn descriptor(&self) -> Vec<u8> {
        let sections = sections_of(&self.metadata().rider);
        sections.descriptor.expect("a descriptor")
    }

    fn is_short(&self) -> bool {
        self.descriptor()[0] & SHORT_FORM != 0
    }

    fn with_sections(self, change: impl FnOnce(&mut Sections)) -> Self {
        let metadata = self.metadata();
        let mut sections = sections_of(&metadata.rider);
        change(&mut sections);
        let rider = Offer::Rider(RiderBytes::new(sections.encode()).expect("a rider"));
        let map = metadata.map.expect("a hole map").map;
        let map = CommitMap::in_format(MapFormat::Compact, &map, &Limits::default());
        let text = map.with(&rider).text;
        Self { text, ..self }
    }
}

fn stored_line(name: &str) -> Value {
    let mut lines = stored("commits.jsonl").into_iter();
    lines.find(|line| line["name"] == name).expect(name)
}

fn replace(bytes: &mut [u8], old: &[u8], new: &[u8]) {
    let start = bytes.windows(old.len()).position(|it| it == old);
    bytes[start.expect("the old bytes")..][..old.len()].copy_from_slice(new);
}

/// Returns what the short form has in place of these topic ids.
fn digest(ids: impl IntoIterator<Item = [u8; 16]>) -> [u8; 4] {
    let list = BTreeSet::from_iter(ids.into_iter().map(|id| crc32c::crc32c(&id)));
    let list = Vec::from_iter(list.into_iter().flat_map(u32::to_be_bytes));
    crc32c::crc32c(&list).to_be_bytes()
}

// ---- writing ----

/// Returns each branch with its commit in epoch 2, which begins when the group adds the last branch.
fn large_group() -> Vec<(&'static str, Commit)> {
    let branches = Vec::from_iter(BRANCHES.iter().map(String::as_str));
    let mut cluster = TestCluster::new();
    let (last, first) = branches.split_last().expect("topics");
    for (topics, added) in [(first, first), (&branches[..], &[*last])] {
        let engine = cluster.start(audit(BROKERS, topics).handler(check));
        let engine = engine.expect("valid");
        for topic in added {
            for value in VALUES {
                engine.feed_record(caused(topic, value, &[("carts", 0, 41)]));
            }
        }
        let engine = cluster.advance(3 * SECOND).engine("audit");
        engine.stop(SECOND).expect("an orderly end");
    }
    let engine = cluster.engine("audit");
    Vec::from_iter(branches.iter().map(|it| (*it, Commit::of(engine, it))))
}

fn fold_commit(application: keyway_stages::Application) -> Commit {
    let mut test = application.test();
    for (key, cents) in CENTS {
        test.send(PAYMENTS.send(key.into(), cents))
            .advance(3 * SECOND);
    }
    Commit::of(test.engine("balances"), PAYMENTS.name())
}

/// Asserts that `found` starts with the stored descriptor, apart from the writer's fingerprint and the changelog's id.
#[track_caller]
fn assert_same_descriptor(found: &Commit, name: &str) {
    let (mut found, mut expected) = (found.descriptor(), Commit::stored(name).descriptor());
    found[0] &= KNOWN_FLAGS;
    found.truncate(expected.len());
    assert_eq!(found.len(), expected.len(), "{name}");
    // The short form ends with the writer and the digest. Before a list, the writer follows the flags and an epoch below 128.
    let is_short = expected[0] & SHORT_FORM != 0;
    let writer = if is_short { expected.len() - 8 } else { 2 };
    expected[writer..][..4].copy_from_slice(&found[writer..][..4]);
    let shown = &stored_line(name)["answer"]["rider"]["sections"]["state_descriptor"];
    if let Some(id) = unhex(&shown["fold"]["changelog_id"]) {
        // It precedes the short form's epoch.
        replace(
            &mut expected,
            &id,
            &found[writer - 1 - id.len()..writer - 1],
        );
    }
    assert_eq!(hex(&found), hex(&expected), "{name}");
}

/// So members of 0.1.7 can share a large group with today's. Which partitions keep the list is not promised.
#[test]
fn members_write_the_same_descriptors() {
    let commits = large_group();
    assert!(commits.iter().any(|(_, commit)| commit.is_short()));
    for (_, commit) in commits {
        assert_same_descriptor(&commit, if commit.is_short() { "short" } else { "list" });
    }
    assert_same_descriptor(&fold_commit(wallet::with_branches()), "short fold");
}

// ---- restoring ----

/// No commit has the list. A member that ignored the short form would commit epoch 1.
#[test]
fn causal_member_resumes_in_the_stored_epoch() {
    let topics = ["orders", "refunds"];
    let broker = broker_with(&topics);
    let client = client(&broker.bootstrap(), "audit");
    let ids = topics.map(|topic| id_on_broker(&client, topic).bytes());
    let stored_id = topic_id(stored_line("short")["topic"].as_str().expect("a name"));
    let stored_digest = digest(BRANCHES.iter().map(|topic| topic_id(topic).bytes()));
    for (topic, id) in topics.into_iter().zip(ids) {
        for value in VALUES.map(str::as_bytes) {
            broker.produce(topic, 0, value, value).expect("produced");
        }
        let commit = Commit::stored("short").with_sections(|sections| {
            let shard = sections.shard.as_mut().expect("a shard");
            replace(shard, &stored_id.bytes(), &id);
            let descriptor = sections.descriptor.as_mut().expect("a descriptor");
            replace(descriptor, &stored_digest, &digest(ids));
        });
        commit.send(&client, topic);
    }

    let (calls, offsets) = mpsc::channel();
    let member = audit(&broker.bootstrap(), &topics)
        .handler(move |record: &Record| calls.send(record.offset()))
        .record_limit(2);
    let engine = member.build().expect("valid").start().expect("started");
    until(|| engine.ended()).expect("an orderly end");
    assert_eq!(Vec::from_iter(offsets.try_iter()), [1, 1]);
    for topic in topics {
        let commit = Commit::fetch(&client, topic);
        assert_eq!((commit.offset, commit.descriptor()[1]), (3, 2), "{topic}");
    }
}

/// Runs a member without the fold from this commit, for one record.
fn run_without_fold(commit: &Commit, accepted_loss: &str) -> Result<(), StopReason> {
    let broker = broker_with(&[PAYMENTS.name()]);
    let produced = broker.produce_numbered(PAYMENTS.name(), 0, 0, 10);
    produced.expect("produced");
    commit.send(&client(&broker.bootstrap(), FOLD_GROUP), PAYMENTS.name());
    let member = Keyway::connect(broker.bootstrap())
        .group(FOLD_GROUP)
        .topics([PAYMENTS.name()])
        .accept_state_loss(accepted_loss)
        .handler(|_: &Record| ())
        .record_limit(1);
    let engine = member.build().expect("valid").start().expect("started");
    until(|| engine.ended()).map(drop)
}

/// A member that took these descriptors for damaged would miss the loss.
#[test]
fn losses_keep_their_names() {
    for name in ["short fold", "reset with a lost map"] {
        let (commit, line) = (Commit::stored(name), stored_line(name));
        let loss = line["loss"].as_str().expect("a name");
        let reason = run_without_fold(&commit, "").expect_err("a loss");
        assert_eq!(loss_of(&reason), Some(loss), "{name}: {reason}");
        run_without_fold(&commit, loss).expect("the loss is accepted");
    }
}

/// Returns what the release's command makes of a fold's commit with a hole map. The mock broker can't tell it that the group
/// is stopped.
fn reset_by_the_command() -> Commit {
    let brokers = std::env::var("KEYWAY_BROKERS").expect("a real broker");
    let client = client(&brokers, FOLD_GROUP);
    let created = wallet::strict().create_topics(&client, 1);
    assert_eq!(created.expect("created").len(), 2, "the broker must be new");
    let group = open(&client);
    let mut sender = group.sender().expect("a producer");
    for (key, cents) in CENTS {
        let payment = Output::to(PAYMENTS.name()).key(key);
        sender
            .send(&payment.value(cents.to_string()))
            .expect("queued");
    }
    sender.flush().expect("produced");
    fold_commit(wallet::strict()).send(&client, PAYMENTS.name());
    let reset = format!("group reset --group {FOLD_GROUP} --to-latest --yes");
    assert_eq!(run_command(&reset, &brokers).0, 0);
    let commit = Commit::fetch(&client, PAYMENTS.name());
    assert_eq!(
        commit.descriptor()[0] & RESET_WITH_LOST_MAP,
        RESET_WITH_LOST_MAP
    );
    commit
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_commits() {
    let (short, listing): (Vec<_>, Vec<_>) =
        large_group().into_iter().partition(|it| it.1.is_short());
    let fold = fold_commit(wallet::with_branches());
    assert!(fold.is_short());
    let commits = [
        ("short", short[0].clone()),
        ("list", listing[0].clone()),
        ("short fold", (PAYMENTS.name(), fold)),
        (
            "reset with a lost map",
            (PAYMENTS.name(), reset_by_the_command()),
        ),
    ];
    let lines = commits.map(|(name, (topic, commit))| {
        let line = json!({"committed": commit.offset, "text": commit.text});
        let answer = decoded_by_the_command(&line);
        let stop = (topic == PAYMENTS.name()).then(|| run_without_fold(&commit, "").err());
        let loss = stop.as_ref().and_then(|it| loss_of(it.as_ref()?));
        json!({"name": name, "topic": topic, "command": "metadata decode", "line": line, "answer": answer, "loss": loss})
    });
    store("commits.jsonl", lines);
}
