//! Clients that are not group members: which of their commits a real coordinator accepts, and how `keyway group`
//! handles open transactions, concurrent commits and unresponsive brokers.

use std::process::Command;
use std::time::Duration;

use keyway::ClientError;
use keyway::group::{Group, GroupError, OpenTransactions, Rewrite};
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::command::keyway;
use keyway_tests::wait;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, TopicPartitionList};
use serde_json::json;

use crate::STEP_TIMEOUT;
use crate::group::{group, live_with_a_hole, partitions, prebuild_binary};
use crate::tls::run_to_exit;

/// Returns a producer with an open transaction that contains `offset` for partition 0, sent without a member id.
pub(crate) fn open_transaction(world: &World<'_>, offset: i64) -> BaseProducer {
    let producer: BaseProducer = world
        .client()
        .set("transactional.id", world.cluster.unique("open"))
        .set("transaction.timeout.ms", "600000")
        .create()
        .expect("a producer");
    producer
        .init_transactions(STEP_TIMEOUT)
        .expect("transactions are initialized");
    producer.begin_transaction().expect("a transaction begins");
    send_offset(
        &producer,
        world.client(),
        &world.group,
        &world.topic,
        offset,
    );
    producer
}

/// Adds an offset for partition 0 to the producer's transaction, without joining the group.
pub(crate) fn send_offset(
    producer: &BaseProducer,
    mut client: ClientConfig,
    group: &str,
    topic: &str,
    offset: i64,
) {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, rdkafka::Offset::Offset(offset))
        .expect("a valid offset");
    // Under the consumer protocol a client has a member id before it joins.
    client.remove("group.protocol");
    let consumer: BaseConsumer = client.set("group.id", group).create().expect("a consumer");
    let metadata = consumer.group_metadata().expect("group.id is set");
    producer
        .send_offsets_to_transaction(&list, &metadata, STEP_TIMEOUT)
        .expect("the coordinator accepts the offsets");
}

/// The coordinator rejects a non-member's commit while the group has members. That makes `keyway group` safe even if a
/// member joins between its check and its commit. Transactional commits differ: see
/// `docs/decisions/0005-facts-about-librdkafka.md`.
#[test]
fn live_group_rejects_plain_commit() {
    for protocol in Protocol::ALL {
        let (world, member) = live_with_a_hole(protocol);
        let result = world
            .cluster
            .commit_as_other_program(&world.group, &world.topic, 0, 1, b"");
        assert_eq!(
            result,
            Err(RDKafkaErrorCode::UnknownMemberId),
            "{protocol:?}"
        );
        assert_eq!(world.committed_holes(), [(3, 1)], "{protocol:?}");
        world.heal();
        world.until_finished(10);
        member.end();
    }
}

#[test]
fn live_group_accepts_transactional_commit() {
    for protocol in Protocol::ALL {
        let (world, member) = live_with_a_hole(protocol);
        // Repeat, since the member's next keep-alive commit may overwrite this offset before it is read.
        wait::until("the non-member's offset", STEP_TIMEOUT, || {
            open_transaction(&world, 2)
                .commit_transaction(STEP_TIMEOUT)
                .expect("the transaction commits");
            (world.committed()[0].offset == 2).then_some(())
        });
        world.heal();
        world.until_finished(10);
        member.end();
    }
}

#[test]
fn rewrite_detects_concurrent_commit() {
    let world = World::new(2);
    let commit = |partition, offset, text: &[u8]| {
        world
            .cluster
            .commit_as_other_program(&world.group, &world.topic, partition, offset, text)
            .expect("the group has no members");
    };
    commit(0, 3, b"one");
    commit(1, 3, b"two");
    let mut client = world.client();
    client.set("group.id", &world.group);
    let group =
        Group::open(&client, STEP_TIMEOUT, OpenTransactions::WaitFor).expect("valid properties");
    let changes: Vec<Rewrite> = group
        .commits()
        .expect("the group's commits")
        .into_iter()
        .map(|(partition, seen)| {
            Rewrite::text(partition, seen.expect("a commit"), "new".to_owned())
        })
        .collect();
    for (offset, text) in [(4, &b"two"[..]), (3, b"other")] {
        commit(1, offset, text);
        match group.rewrite(&changes) {
            Err(GroupError::Moved { partition }) => assert_eq!(partition.partition, 1),
            other => panic!("{other:?}"),
        }
        let texts: Vec<_> = world
            .committed()
            .into_iter()
            .map(|at| at.metadata)
            .collect();
        assert_eq!(texts, [b"one", text], "nothing was written");
    }
    commit(1, 3, b"two");
    assert_eq!(group.rewrite(&changes), Ok(vec![Ok(()), Ok(())]));
    assert!(world.committed().iter().all(|at| at.metadata == b"new"));
}

#[test]
fn open_transaction_blocks_scrub_but_not_inspect() {
    let world = World::new(2);
    world.fill(20, 20);
    let commits = [(0, 1, &b"WAABYQ=="[..]), (1, 1, b"WAABYQ==")];
    world
        .cluster
        .commit_all_as_other_program(&world.group, &world.topic, &commits)
        .expect("the group has no members");
    let producer = open_transaction(&world, 2);

    let shown = group(&world, "inspect", &[]);
    let offsets: Vec<_> = partitions(&shown)
        .iter()
        .map(|partition| &partition["committed"])
        .collect();
    assert_eq!((shown.code, offsets), (0, vec![&json!(1); 2]), "{shown:?}");
    // The timeout can't be shorter, since it also applies to the requests before the one that blocks.
    let rejected = group(&world, "scrub", &["--yes", "--timeout", "5s"]);
    assert_eq!(
        (rejected.code, &rejected.json["error"]["name"]),
        (1, &json!("no_answer"))
    );
    assert!(rejected.stderr.contains("transactions"), "{rejected:?}");

    producer
        .abort_transaction(STEP_TIMEOUT)
        .expect("the transaction aborts");
    let done = group(&world, "scrub", &["--yes"]);
    assert_eq!(
        (done.code, &done.json["changed"]),
        (0, &json!(2)),
        "{done:?}"
    );
}

/// The client's own timeouts outlast the test, so only `--timeout` can end a command.
#[test]
fn paused_broker_times_out() {
    prebuild_binary();
    let cluster = Cluster::with(Config::default());
    let topic = cluster.unique("topic");
    cluster.create_topic(&topic, 1, &[]);
    cluster
        .commit_as_other_program("g", &topic, 0, 1, b"")
        .expect("the group has no members");
    cluster.pause_node(1);
    for verb in ["inspect", "scrub"] {
        let (code, json, stderr) = run_to_exit(
            Command::new(keyway())
                .args(["group", verb, "--brokers", cluster.bootstrap()])
                .args(["--group", "g", "--timeout", "2s"])
                .arg("-Xsocket.timeout.ms=300000")
                .arg("-Xsocket.connection.setup.timeout.ms=300000")
                .arg("-Xapi.version.request.timeout.ms=300000"),
        );
        assert_eq!(code, Some(1), "{json} {stderr}");
        assert_eq!(json["error"]["name"], "no_answer", "{json}");
        // The default timeout would end the command too.
        assert!(json.to_string().contains("within 2s"), "{json}");
    }
    cluster.resume_node(1);
}

/// Dropping a client whose requests have timed out must not crash the process
/// (`docs/decisions/0005-facts-about-librdkafka.md`).
#[test]
fn drop_after_timeouts_does_not_crash() {
    let cluster = Cluster::with(Config::default());
    let topic = cluster.unique("topic");
    cluster.create_topic(&topic, 1, &[]);
    cluster
        .commit_as_other_program("g", &topic, 0, 1, b"")
        .expect("the group has no members");
    let mut client = cluster.client();
    client.set("group.id", "g");
    let groups: Vec<Group> = (0..4)
        .map(|_| {
            Group::open(&client, Duration::from_secs(1), OpenTransactions::WaitFor)
                .expect("valid properties")
        })
        .collect();
    // A broker that has just started may need more than the clients' one-second timeout.
    for group in &groups {
        wait::until("the group's state", STEP_TIMEOUT, || group.state().ok());
    }
    let commits = wait::until("the group's commits", STEP_TIMEOUT, || {
        groups[0].commits().ok()
    });
    let partitions: Vec<_> = commits.into_iter().map(|(at, _)| at).collect();
    cluster.pause_node(1);
    let timed_out = |error: GroupError| assert_eq!(error.name(), "no_answer", "{error}");
    timed_out(groups[0].state().expect_err("the broker is paused"));
    timed_out(groups[1].commits().expect_err("the broker is paused"));
    // If the leader is cached, the timeout is reported per partition and not for the whole request.
    match groups[2].log_ends(&partitions) {
        Ok(ends) => assert!(matches!(
            ends[..],
            [(_, Err(ClientError::Transient { .. }))]
        )),
        Err(error) => timed_out(error),
    }
    timed_out(
        groups[3]
            .ensure_stopped()
            .expect_err("the broker is paused"),
    );
    drop(groups);
    cluster.resume_node(1);
    let group =
        Group::open(&client, STEP_TIMEOUT, OpenTransactions::WaitFor).expect("valid properties");
    wait::until("the broker responds again", STEP_TIMEOUT, || {
        group.state().ok()
    });
}

#[test]
#[ignore = "long"]
fn long_describe_follows_the_coordinator() {
    let cluster = Cluster::with(Config {
        nodes: 3,
        ..Config::default()
    });
    let topic = cluster.unique("topic");
    cluster.create_topic(&topic, 1, &[]);
    // Enough groups for every node to coordinate some.
    let open = |number: usize| {
        let name = format!("g{number}");
        cluster
            .commit_as_other_program(&name, &topic, 0, 0, b"")
            .expect("the group has no members");
        let mut client = cluster.client();
        Group::open(
            client.set("group.id", name),
            Duration::from_secs(3),
            OpenTransactions::LookPast,
        )
        .expect("valid properties")
    };
    let groups: Vec<Group> = (0..9).map(open).collect();
    let describe_all = || {
        for group in &groups {
            let state = wait::until("the group's state", WAIT_TIMEOUT, || group.state().ok());
            assert_eq!(state.name, "empty", "{}", group.id());
        }
    };
    describe_all();
    cluster.kill_node(2);
    describe_all();
    cluster.start_node(2);
    describe_all();
}
