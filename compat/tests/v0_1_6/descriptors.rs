//! Commits with a state descriptor. `cli/tests/released.rs` reads them with the command.
//!
//! A descriptor names topics by id, and the mock broker chooses its ids at random. So a member that has to find its topics
//! there gets the stored commit with those ids replaced.

use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use keyway::causality::sections_of;
use keyway::group::{Group, OpenTransactions};
use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::rdkafka::{self, TopicPartitionList};
use keyway::testing::{MockBroker, TestCluster, TestEngine, topic_id};
use keyway::{Builder, Causal, ClientConfig, Keyway, MapFormat, Output, Record, StopReason};
use keyway_compat::causes::caused;
use keyway_compat::v0_1_3::webhooks::with_rider;
use keyway_compat::v0_1_6::wallet::{self, BALANCES, PAYMENTS};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Limits, Offset};
use keyway_rider::{CommitMap, Metadata, Offer, RiderBytes, Sections};
use keyway_stages::{Application, Fault, Harness, Partitioner};
use serde_json::{Value, json};

use super::{BROKERS, SECOND, store, stored};
use crate::v0_1_1::{hex, unhex};
use crate::v0_1_2::key_offsets::decoded_by_the_command;

const LONG: Duration = Duration::from_secs(60);
const FOLD_GROUP: &str = "wallet.balances";
const AUDITED: [&str; 2] = ["orders", "refunds"];

/// The records of each audited topic.
const VALUES: [&str; 3] = ["good", "stuck", "fine"];

/// Ann's payments. The fold has committed the first three, and the reset skips the fourth.
const CENTS: [u64; 5] = [1, 2, 4, 8, 16];

/// The descriptor's flags that 0.1.6 knows. Later releases may set the others, and append fields.
const KNOWN_FLAGS: u8 = 0x1f;

/// The place of the writer's fingerprint, behind the flags and an epoch below 128.
const WRITER: std::ops::Range<usize> = 2..6;

// ---- commits ----

#[derive(Clone, Debug, PartialEq, Eq)]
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
        let list = consumer.committed_offsets(list, LONG).expect("a response");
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

/// Returns the changelog's id that the release's command has shown for a stored commit.
fn stored_changelog_id(name: &str) -> Option<Vec<u8>> {
    let shown = &stored_line(name)["answer"]["rider"]["sections"]["state_descriptor"];
    unhex(&shown["fold"]["changelog_id"])
}

fn find<'b>(bytes: &'b mut [u8], part: &[u8]) -> &'b mut [u8] {
    let start = bytes.windows(part.len()).position(|it| it == part);
    &mut bytes[start.expect("the part")..][..part.len()]
}

// ---- writing ----

/// A group that reads `orders`, and then also `refunds`.
fn causal_commits(variant: &str, configure: fn(Builder) -> Builder) -> Vec<(String, Commit)> {
    let (mut cluster, mut commits) = (TestCluster::new(), Vec::new());
    for epoch in 1..=AUDITED.len() {
        let topics = &AUDITED[..epoch];
        let member = configure(wallet::audit(BROKERS, topics)).handler(wallet::check);
        let engine = cluster.start(member).expect("valid");
        for value in VALUES {
            engine.feed_record(caused(topics[epoch - 1], value, &[("carts", 0, 41)]));
        }
        let engine = cluster.advance(3 * SECOND).engine("audit");
        engine.stop(SECOND).expect("an orderly end");
        commits.extend(topics.iter().map(|topic| {
            let name = format!("{variant}: {topic} in epoch {epoch}");
            (name, Commit::of(engine, topic))
        }));
    }
    commits
}

/// Each payment has a transaction of its own, since a descriptor has the changelog's end after the previous one.
fn folded(application: Application) -> Harness {
    let mut test = application.test();
    for &cents in &CENTS[..3] {
        test.send(PAYMENTS.send("ann".into(), cents)).run();
    }
    test
}

fn loss_in(fault: &Fault) -> String {
    match fault {
        Fault::Stopped(reason) => wallet::loss_of(reason).expect("a loss").to_owned(),
        other => panic!("{other}"),
    }
}

/// Returns the commits that members write.
fn written() -> Vec<(String, Commit)> {
    let commit = |test: &mut Harness| Commit::of(test.engine("balances"), PAYMENTS.name());
    let mut test = folded(wallet::with_fold());
    let fold = commit(&mut test);
    let stopped = test.redeploy(wallet::without_fold("")).try_run();
    let loss = loss_in(stopped.expect_err("a loss").fault());
    let removed = commit(
        test.redeploy(wallet::without_fold(&loss))
            .advance(3 * SECOND),
    );
    let both = commit(&mut folded(wallet::with_fold().causal(Causal::default())));
    let folds = [("fold", fold), ("removed", removed), ("causal fold", both)];
    [
        causal_commits("causal", |builder| builder),
        causal_commits("rider and ledger", |it| with_rider(it).remember_failures()),
        folds.map(|(name, it)| (name.to_owned(), it)).into(),
    ]
    .concat()
}

/// So members of 0.1.6 can share a group with today's. The member's id and the changelog's differ between runs.
#[test]
fn members_write_the_same_descriptors() {
    for (name, commit) in written() {
        let (mut found, mut expected) = (commit.descriptor(), Commit::stored(&name).descriptor());
        found[0] &= KNOWN_FLAGS;
        found.truncate(expected.len());
        assert_eq!(found.len(), expected.len(), "{name}");
        if let Some(id) = stored_changelog_id(&name) {
            find(&mut expected, &id).copy_from_slice(&found[found.len() - id.len()..]);
        }
        if name.contains("epoch") || name == "causal fold" {
            expected[WRITER].copy_from_slice(&found[WRITER]);
        }
        assert_eq!(hex(&found), hex(&expected), "{name}");
    }
}

// ---- restoring ----

fn client(brokers: &str, group: &str) -> ClientConfig {
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", brokers)
        .set("group.id", group);
    client
}

/// Returns a broker with these topics, and a client of the group.
fn broker_with(topics: &[&str], group: &str) -> (MockBroker, ClientConfig) {
    let broker = MockBroker::start(1).expect("a broker");
    broker.set_first_rebalance_delay(Duration::ZERO);
    for topic in topics {
        broker.create_topic(topic, 1).expect("a topic");
    }
    let client = client(&broker.bootstrap(), group);
    (broker, client)
}

fn id_on_broker(client: &ClientConfig, topic: &str) -> [u8; 16] {
    let group = Group::open(client, LONG, OpenTransactions::LookPast).expect("a client");
    let id = group.topic_id(topic).expect("a response");
    id.expect("an id").bytes()
}

fn fingerprints(ids: [[u8; 16]; 2]) -> Vec<u8> {
    let mut fingerprints = ids.map(|id| crc32c::crc32c(&id).to_be_bytes());
    fingerprints.sort_unstable();
    fingerprints.concat()
}

/// A member that ignored the descriptors would commit epoch 1, and one that misread their topics would stop or commit 3.
#[test]
fn causal_member_resumes_in_the_stored_epoch() {
    for variant in ["causal", "rider and ledger"] {
        let (broker, client) = broker_with(&AUDITED, "audit");
        let stored_ids = AUDITED.map(|topic| topic_id(topic).bytes());
        let ids = AUDITED.map(|topic| id_on_broker(&client, topic));
        for (index, topic) in AUDITED.into_iter().enumerate() {
            for value in VALUES.map(str::as_bytes) {
                broker.produce(topic, 0, value, value).expect("produced");
            }
            let commit = Commit::stored(&format!("{variant}: {topic} in epoch 2"));
            let commit = commit.with_sections(|sections| {
                let shard = sections.shard.as_mut().expect("a shard");
                find(shard, &stored_ids[index]).copy_from_slice(&ids[index]);
                let descriptor = sections.descriptor.as_mut().expect("a descriptor");
                find(descriptor, &fingerprints(stored_ids)).copy_from_slice(&fingerprints(ids));
            });
            commit.send(&client, topic);
        }

        let (calls, offsets) = mpsc::channel();
        let member = wallet::audit(&broker.bootstrap(), &AUDITED)
            .handler(move |record: &Record| calls.send(record.offset()))
            .record_limit(2);
        let engine = member.build().expect("valid").start().expect("started");
        until(|| engine.ended()).expect("an orderly end");
        assert_eq!(Vec::from_iter(offsets.try_iter()), [1, 1], "{variant}");
        for topic in AUDITED {
            let commit = Commit::fetch(&client, topic);
            assert_eq!((commit.offset, commit.descriptor()[1]), (3, 2), "{variant}");
        }
    }
}

#[track_caller]
fn until<T>(mut condition: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < 2 * LONG, "timed out");
        thread::sleep(Duration::from_millis(10));
    }
}

fn broker_with_payments() -> (MockBroker, ClientConfig) {
    let (broker, client) = broker_with(&[PAYMENTS.name(), BALANCES.name()], FOLD_GROUP);
    for cents in CENTS.map(|it| it.to_string()) {
        let produced = broker.produce(PAYMENTS.name(), 0, b"ann", cents.as_bytes());
        produced.expect("produced");
    }
    (broker, client)
}

/// Runs a member without the fold from this commit, for one record. Returns its commit.
fn run_without_fold(commit: &Commit, accepted_loss: &str) -> Result<Commit, StopReason> {
    let (broker, client) = broker_with_payments();
    commit.send(&client, PAYMENTS.name());
    let member = Keyway::connect(broker.bootstrap())
        .group(FOLD_GROUP)
        .topics([PAYMENTS.name()])
        .accept_state_loss(accepted_loss)
        .handler(|_: &Record| ())
        .record_limit(1);
    let engine = member.build().expect("valid").start().expect("started");
    until(|| engine.ended())?;
    Ok(Commit::fetch(&client, PAYMENTS.name()))
}

/// Programs keep the names of accepted losses in their source.
#[test]
fn losses_keep_their_names() {
    for name in ["fold", "causal fold", "reset"] {
        let (commit, line) = (Commit::stored(name), stored_line(name));
        let loss = line["loss"].as_str().expect("a name");
        let reason = run_without_fold(&commit, "").expect_err("a loss");
        assert_eq!(wallet::loss_of(&reason), Some(loss), "{name}: {reason}");
        let next = run_without_fold(&commit, loss).expect("the loss is accepted");
        assert_eq!(next.offset, commit.offset + 1, "{name}");
    }
}

#[test]
fn removed_mark_is_passed_on() {
    let commit = Commit::stored("removed");
    let next = run_without_fold(&commit, "").expect("the loss was accepted before");
    assert_eq!(next.offset, commit.offset + 1);
    assert!(next.descriptor()[1..].starts_with(&commit.descriptor()[1..]));
    assert_eq!(next.descriptor()[0] & KNOWN_FLAGS, commit.descriptor()[0]);
}

#[derive(Clone, Copy, Debug)]
enum Changelog {
    Intact,
    Empty,
    Recreated,
}

/// Runs the fold from a stored commit. Returns Ann's balance after her last payment, or the kind of loss that stops the stage.
fn resume_fold(name: &str, changelog: Changelog) -> Result<u64, String> {
    let (_broker, client) = broker_with_payments();
    let mut commit = Commit::stored(name);
    if !matches!(changelog, Changelog::Recreated) {
        let stored_id = stored_changelog_id(name).expect("an id");
        commit = commit.with_sections(|sections| {
            let descriptor = sections.descriptor.as_mut().expect("a descriptor");
            find(descriptor, &stored_id).copy_from_slice(&id_on_broker(&client, BALANCES.name()));
        });
    }
    commit.send(&client, PAYMENTS.name());
    if matches!(changelog, Changelog::Intact) {
        produce_stored_changelog(&client);
    }
    let running = wallet::with_fold().start(&client).expect("started");
    let result = until(|| match running.ended() {
        Some(ended) => Some(Err(loss_in(ended.expect_err("a loss").fault()))),
        None => {
            let balance = running.state(&BALANCES, "ann", Partitioner::Murmur2);
            balance.ok()?.filter(|it| *it >= CENTS[4]).map(Ok)
        }
    });
    result.map_err(|loss| loss.split_once('-').expect("a kind").0.to_owned())
}

fn produce_stored_changelog(client: &ClientConfig) {
    let producer: BaseProducer = client.create().expect("a client");
    for entry in stored("changelog.jsonl") {
        let bytes = |value: &Value| unhex(value).expect("bytes");
        let (key, value) = (bytes(&entry["key"]), bytes(&entry["value"]));
        let headers = entry["headers"].as_array().expect("a list").iter();
        let headers = headers.fold(OwnedHeaders::new(), |all, header| {
            all.insert(Header {
                key: header[0].as_str().expect("a name"),
                value: Some(&bytes(&header[1])),
            })
        });
        let record = BaseRecord::to(BALANCES.name()).key(&key).payload(&value);
        producer.send(record.headers(headers)).expect("queued");
    }
    producer.flush(LONG).expect("produced");
}

#[test]
fn fold_resumes_only_with_its_state() {
    let cases = [
        ("fold", Changelog::Intact, Ok(CENTS.iter().sum())),
        ("fold", Changelog::Empty, Err("truncated")),
        ("fold", Changelog::Recreated, Err("deleted")),
        ("reset", Changelog::Intact, Err("reset")),
        ("removed", Changelog::Intact, Err("outdated")),
    ];
    // Concurrently, since each start waits for topic configs that the mock broker never sends.
    thread::scope(|scope| {
        for (name, changelog, expected) in cases {
            scope.spawn(move || {
                let found = resume_fold(name, changelog);
                assert_eq!(
                    found,
                    expected.map_err(String::from),
                    "{name}, {changelog:?}"
                );
            });
        }
    });
}

/// Returns what the release's command makes of a fold's commit. The mock broker can't tell it that the group is stopped.
fn reset_by_the_command(commit: &Commit) -> Commit {
    let brokers = std::env::var("KEYWAY_BROKERS").expect("a real broker");
    let client = client(&brokers, FOLD_GROUP);
    let group = Group::open(&client, LONG, OpenTransactions::LookPast).expect("a client");
    let created = wallet::with_fold().create_topics(&client, 1);
    assert_eq!(created.expect("created").len(), 2, "the broker must be new");
    let mut sender = group.sender().expect("a producer");
    for cents in CENTS {
        let payment = Output::to(PAYMENTS.name()).value(cents.to_string());
        sender.send(&payment).expect("queued");
    }
    sender.flush().expect("produced");
    commit.send(&client, PAYMENTS.name());
    let command = std::env::var("KEYWAY_COMMAND").expect("the command of the release");
    let reset = format!("group reset --brokers {brokers} --group {FOLD_GROUP} --to-offset 4 --yes");
    let status = Command::new(command).args(reset.split(' ')).status();
    assert!(status.expect("it runs").success());
    Commit::fetch(&client, PAYMENTS.name())
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_commits() {
    let mut commits = written();
    let (_, fold) = commits.iter().find(|it| it.0 == "fold").expect("a fold");
    commits.push(("reset".to_owned(), reset_by_the_command(fold)));
    let lines = commits.into_iter().map(|(name, commit)| {
        let line = json!({"committed": commit.offset, "text": commit.text});
        let answer = decoded_by_the_command(&line);
        let has_fold = answer["rider"]["sections"]["state_descriptor"]["fold"].is_object();
        let stop = has_fold.then(|| run_without_fold(&commit, "").err());
        let loss = stop.as_ref().and_then(|it| wallet::loss_of(it.as_ref()?));
        json!({"name": name, "command": "metadata decode", "line": line, "answer": answer, "loss": loss})
    });
    store("commits.jsonl", lines);

    let entries = folded(wallet::with_fold())
        .cluster()
        .records(BALANCES.name());
    let lines = entries.iter().map(|entry| {
        let headers = entry.headers().expect("headers");
        let headers = Value::from_iter(headers.map(|it| json!([it.name(), it.value().map(hex)])));
        json!({"key": entry.key().map(hex), "value": entry.value().map(hex), "headers": headers})
    });
    store("changelog.jsonl", lines);
}
