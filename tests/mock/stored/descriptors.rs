//! Commits with a state descriptor: of causal groups and folds, with the list of topics or its short form, and after a reset.
//!
//! A descriptor names topics by id, and the mock broker chooses its ids at random. So a member that has to find its topics
//! there gets the stored commit with those ids replaced.

use std::collections::BTreeSet;
use std::sync::{LazyLock, mpsc};
use std::thread;

use keyway::causality::{Causes, Channel, HEADER, Position};
use keyway::group::{Group, OpenTransactions};
use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::testing::{MockBroker, TestCluster, TestRecord, topic_id};
use keyway::{Builder, Causal, ClientConfig, Record, StopReason};
use keyway_stages::{
    Application, Fault, Harness, Json, Message, Partitioner, Stage, State, Step, Topic, Utf8, json,
};
use keyway_tests::wait;
use serde_json::Value;

use super::commit::Commit;
use super::{NO_BROKERS, SECOND, TIMEOUT, broker_with, lines, member, named, text, unhex};

const FOLD_GROUP: &str = "wallet.balances";
const AUDITED: [&str; 2] = ["orders", "refunds"];

/// The records of each audited topic.
const VALUES: [&str; 3] = ["good", "stuck", "fine"];

/// Ann's payments. The fold has committed the first three, and the reset skips the fourth.
const CENTS: [u64; 5] = [1, 2, 4, 8, 16];

/// The descriptor's flags that the releases know. Later ones may set the other, and append fields.
const KNOWN_FLAGS: u8 = 0x7f;
const SHORT_FORM: u8 = 0x20;

/// So many that a list of them in each commit would total over 64 kB.
static BRANCHES: LazyLock<Vec<String>> =
    LazyLock::new(|| Vec::from_iter((0..130).map(|number| format!("branch-{number:03}"))));

const PAYMENTS: Topic<Utf8, Json<u64>> = Topic::new("payments", Utf8, json());
const BALANCES: State<Json<u64>> = State::new("balances.state", json());

fn stored_line(name: &str) -> Value {
    named(
        [
            lines("0.1.6/commits.jsonl", 10),
            lines("0.1.7/commits.jsonl", 4),
        ]
        .concat(),
        name,
    )
}

fn stored(name: &str) -> Commit {
    Commit::stored(&stored_line(name)["line"])
}

/// Returns the changelog's id that the release's command has shown for a stored commit.
fn stored_changelog_id(name: &str) -> Option<Vec<u8>> {
    let shown = &stored_line(name)["answer"]["rider"]["sections"]["state_descriptor"];
    unhex(&shown["fold"]["changelog_id"])
}

fn replace(bytes: &mut [u8], old: &[u8], new: &[u8]) {
    let start = bytes.windows(old.len()).position(|it| it == old);
    bytes[start.expect("the old bytes")..][..old.len()].copy_from_slice(new);
}

// ---- the programs that wrote them ----

/// Fails for a payment of nothing.
fn add(balance: u64, payment: Message<String, u64>) -> Result<Step<u64>, &'static str> {
    match payment.value {
        0 => Err("not yet"),
        cents => Ok(Step::to(balance + cents)),
    }
}

fn balances() -> Stage {
    Stage::named("balances").fold(PAYMENTS, BALANCES, add)
}

fn wallet(stage: Stage) -> Application {
    Application::named("wallet").stage(stage)
}

/// A later version of the stage, which continues without its fold after this loss.
fn without_fold(loss: &str) -> Application {
    let loss = loss.to_owned();
    let stage = Stage::named("balances").on(PAYMENTS, drop);
    wallet(stage.configure(move |it| it.accept_state_loss(&loss)))
}

/// Returns the name that an operator would accept.
fn loss_of(reason: &StopReason) -> Option<&str> {
    match reason {
        StopReason::StateLoss { loss, .. } => Some(loss),
        _ => None,
    }
}

fn loss_in(fault: &Fault) -> String {
    match fault {
        Fault::Stopped(reason) => loss_of(reason).expect("a loss").to_owned(),
        other => panic!("{other}"),
    }
}

fn audit(brokers: &str, topics: &[&str]) -> Builder {
    member(brokers, "audit", topics).causal(Causal::default())
}

// ---- writing ----

/// Runs a causal group that reads all but the last of these topics, and then all. Returns the commits of both epochs.
fn causal_commits(topics: &[&str], configure: fn(Builder) -> Builder) -> [Vec<Commit>; 2] {
    let cart = Channel::from_kafka(topic_id("carts"), 0).zip(Position::new(41));
    let stamp = Causes::from_iter(cart).encode();
    let mut cluster = TestCluster::new();
    let (first, last) = topics.split_at(topics.len() - 1);
    [(first, first), (topics, last)].map(|(topics, added)| {
        let member =
            configure(audit(NO_BROKERS, topics)).handler(|record: &Record| match record.value() {
                Some(b"stuck") => Err("not yet"),
                _ => Ok(()),
            });
        let engine = cluster.start(member).expect("valid");
        for topic in added {
            for value in VALUES {
                let record = TestRecord::new(topic, 0).key(value).value(value);
                engine.feed_record(record.header(HEADER, &stamp));
            }
        }
        let engine = cluster.advance(3 * SECOND).engine("audit");
        engine.stop(SECOND).expect("a requested stop");
        Vec::from_iter(topics.iter().map(|topic| Commit::of(engine, topic)))
    })
}

/// Each payment has a transaction of its own, since a descriptor has the changelog's end after the previous one.
fn folded(application: Application) -> Harness {
    let mut test = application.test();
    for &cents in &CENTS[..3] {
        test.send(PAYMENTS.send("ann".into(), cents)).run();
    }
    test
}

fn fold_commit(test: &mut Harness) -> Commit {
    Commit::of(test.engine("balances"), PAYMENTS.name())
}

fn is_short(descriptor: &[u8]) -> bool {
    descriptor[0] & SHORT_FORM != 0
}

/// Asserts that `found` starts with the stored descriptor, apart from what differs between runs: the writer's fingerprint and the
/// changelog's id.
#[track_caller]
fn assert_same_descriptor(found: &Commit, name: &str) {
    let (mut found, mut expected) = (found.descriptor(), stored(name).descriptor());
    found[0] &= KNOWN_FLAGS;
    found.truncate(expected.len());
    assert_eq!(found.len(), expected.len(), "{name}");
    // The short form ends with an epoch, the writer and the digest. Before a list, the writer follows the flags and the epoch.
    let (writer, id_end) = if is_short(&expected) {
        (expected.len() - 8, expected.len() - 9)
    } else {
        (2, expected.len())
    };
    if !["fold", "removed"].contains(&name) {
        expected[writer..][..4].copy_from_slice(&found[writer..][..4]);
    }
    if let Some(id) = stored_changelog_id(name) {
        replace(&mut expected, &id, &found[id_end - id.len()..id_end]);
    }
    assert_eq!(hex::encode(found), hex::encode(expected), "{name}");
}

#[test]
fn causal_members_write_the_same_descriptors() {
    let with_rider = |it: Builder| it.rider(|_| Some(b"hello".to_vec())).remember_failures();
    for (variant, epochs) in [
        ("causal", causal_commits(&AUDITED, |builder| builder)),
        ("rider and ledger", causal_commits(&AUDITED, with_rider)),
    ] {
        for (epoch, commits) in (1..).zip(epochs) {
            for (topic, commit) in AUDITED.iter().zip(commits) {
                assert_same_descriptor(&commit, &format!("{variant}: {topic} in epoch {epoch}"));
            }
        }
    }
}

/// Which partitions keep the list is not promised.
#[test]
fn large_groups_write_the_same_descriptors() {
    let branches = Vec::from_iter(BRANCHES.iter().map(String::as_str));
    let [_, commits] = causal_commits(&branches, |builder| builder);
    assert!(commits.iter().any(|commit| is_short(&commit.descriptor())));
    for commit in commits {
        assert_same_descriptor(
            &commit,
            if is_short(&commit.descriptor()) {
                "short"
            } else {
                "list"
            },
        );
    }

    let branches = BRANCHES.iter().map(|name| Topic::new(name, Utf8, Utf8));
    let stage = branches.fold(balances(), |stage, topic| stage.on(topic, drop));
    let mut test = wallet(stage).causal(Causal::default()).test();
    for (key, cents) in [("ann", 1), ("bob", 0), ("eve", 2)] {
        test.send(PAYMENTS.send(key.into(), cents))
            .advance(3 * SECOND);
    }
    assert_same_descriptor(&fold_commit(&mut test), "short fold");
}

#[test]
fn folds_write_the_same_descriptors() {
    let mut test = folded(wallet(balances()));
    assert_same_descriptor(&fold_commit(&mut test), "fold");
    let stopped = test.redeploy(without_fold("")).try_run();
    let loss = loss_in(stopped.expect_err("a loss").fault());
    test.redeploy(without_fold(&loss)).advance(3 * SECOND);
    assert_same_descriptor(&fold_commit(&mut test), "removed");
    let mut test = folded(wallet(balances()).causal(Causal::default()));
    assert_same_descriptor(&fold_commit(&mut test), "causal fold");
}

// ---- restoring ----

fn id_on_broker(client: &ClientConfig, topic: &str) -> [u8; 16] {
    let group = Group::open(client, TIMEOUT, OpenTransactions::LookPast).expect("a client");
    let id = group.topic_id(topic).expect("a response");
    id.expect("an id").bytes()
}

/// Returns what a descriptor's list has for these topic ids.
fn fingerprints(ids: impl IntoIterator<Item = [u8; 16]>) -> Vec<u8> {
    let list = BTreeSet::from_iter(ids.into_iter().map(|id| crc32c::crc32c(&id)));
    Vec::from_iter(list.into_iter().flat_map(u32::to_be_bytes))
}

/// Runs a causal member from the commits that `commit_for` returns for each topic, given its id and the fingerprints of both.
///
/// A member that ignored the descriptors would commit epoch 1, and one that misread their topics would stop or commit 3.
fn assert_resumes_in_epoch_2(commit_for: impl Fn(&str, [u8; 16], &[u8]) -> Commit) {
    let (broker, client) = broker_with(&AUDITED, "audit");
    let ids = AUDITED.map(|topic| id_on_broker(&client, topic));
    for (topic, id) in AUDITED.into_iter().zip(ids) {
        for value in VALUES.map(str::as_bytes) {
            broker.produce(topic, 0, value, value).expect("produced");
        }
        commit_for(topic, id, &fingerprints(ids)).send(&client, topic);
    }
    let (calls, offsets) = mpsc::channel();
    let member = audit(&broker.bootstrap(), &AUDITED)
        .handler(move |record: &Record| calls.send(record.offset()))
        .record_limit(2);
    let engine = member.build().expect("valid").start().expect("started");
    wait::until_ended(&engine, TIMEOUT).expect("the record limit");
    assert_eq!(Vec::from_iter(offsets.try_iter()), [1, 1]);
    for topic in AUDITED {
        let commit = Commit::fetch(&client, topic);
        assert_eq!((commit.offset, commit.descriptor()[1]), (3, 2), "{topic}");
    }
}

#[test]
fn causal_member_resumes_from_a_list() {
    let stored_list = fingerprints(AUDITED.map(|topic| topic_id(topic).bytes()));
    for variant in ["causal", "rider and ledger"] {
        assert_resumes_in_epoch_2(|topic, id, list| {
            stored(&format!("{variant}: {topic} in epoch 2")).with_sections(|sections| {
                replace(
                    sections.shard.as_mut().expect("a shard"),
                    &topic_id(topic).bytes(),
                    &id,
                );
                replace(
                    sections.descriptor.as_mut().expect("a descriptor"),
                    &stored_list,
                    list,
                );
            })
        });
    }
}

#[test]
fn causal_member_resumes_from_the_short_form() {
    let digest = |list: &[u8]| crc32c::crc32c(list).to_be_bytes();
    let stored_id = topic_id(text(&stored_line("short")["topic"])).bytes();
    let stored_list = fingerprints(BRANCHES.iter().map(|topic| topic_id(topic).bytes()));
    assert_resumes_in_epoch_2(|_, id, list| {
        stored("short").with_sections(|sections| {
            replace(sections.shard.as_mut().expect("a shard"), &stored_id, &id);
            replace(
                sections.descriptor.as_mut().expect("a descriptor"),
                &digest(&stored_list),
                &digest(list),
            );
        })
    });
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
    let member = member(&broker.bootstrap(), FOLD_GROUP, &[PAYMENTS.name()])
        .accept_state_loss(accepted_loss)
        .handler(|_: &Record| ())
        .record_limit(1);
    let engine = member.build().expect("valid").start().expect("started");
    wait::until_ended(&engine, TIMEOUT)?;
    Ok(Commit::fetch(&client, PAYMENTS.name()))
}

/// Programs keep the names of accepted losses in their source.
#[test]
fn losses_keep_their_names() {
    for name in [
        "fold",
        "causal fold",
        "reset",
        "short fold",
        "reset with a lost map",
    ] {
        let (commit, line) = (stored(name), stored_line(name));
        let loss = line["loss"].as_str().expect("a name");
        let reason = run_without_fold(&commit, "").expect_err("a loss");
        assert_eq!(loss_of(&reason), Some(loss), "{name}: {reason}");
        let next = run_without_fold(&commit, loss).expect("the loss is accepted");
        assert!(next.offset > commit.offset, "{name}");
    }
}

#[test]
fn removed_mark_is_passed_on() {
    let commit = stored("removed");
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
    let mut commit = stored(name);
    if !matches!(changelog, Changelog::Recreated) {
        let stored_id = stored_changelog_id(name).expect("an id");
        commit = commit.with_sections(|sections| {
            let descriptor = sections.descriptor.as_mut().expect("a descriptor");
            replace(
                descriptor,
                &stored_id,
                &id_on_broker(&client, BALANCES.name()),
            );
        });
    }
    commit.send(&client, PAYMENTS.name());
    if matches!(changelog, Changelog::Intact) {
        produce_stored_changelog(&client);
    }
    let running = wallet(balances()).start(&client).expect("started");
    let result = wait::until("a balance or a loss", TIMEOUT, || match running.ended() {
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
    for entry in lines("0.1.6/changelog.jsonl", 3) {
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
    producer.flush(TIMEOUT).expect("produced");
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
