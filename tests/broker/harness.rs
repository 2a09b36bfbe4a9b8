//! Tests the cluster harness itself: each launch method available on this machine works, and gives the behaviour that
//! other tests rely on.
//!
//! An unavailable launch method must name what is missing. If none is available, the tests fail. Long tests are ignored
//! by default. Run them with `cargo test -p keyway-tests -- --ignored long`.

// check: consumer-protocol
mod protocols;

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, iter};

use keyway_tests::cluster::{Backend, Cluster, Committed, Config, Produced, RESTARTABLE, Record};
use keyway_tests::proxy::Proxy;
use keyway_tests::wait;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

/// The timeout for anything that takes seconds on an idle machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn cluster_meets_test_assumptions() {
    let cluster = Cluster::start();
    let named = ["KEYWAY_BROKERS", "KEYWAY_CLUSTER"]
        .iter()
        .any(|name| env::var_os(name).is_some());
    if !named && Backend::Docker.check_available().is_ok() {
        assert_eq!(
            cluster.backend(),
            Backend::Docker,
            "Docker is preferred to plain processes"
        );
    }
    assert_records_round_trip(cluster);
    assert_transaction_markers(cluster);
    assert_deletion_moves_log_start(cluster);
    assert_metadata_limit(cluster);
    assert_metadata_is_utf8(cluster);
}

#[test]
#[ignore = "brokers"]
fn topic_creation_outlasts_polls_that_time_out() {
    let cluster = Cluster::with(Config::default());
    cluster.create_topic("before", 1, &[]);
    cluster.pause_node(1);
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.create_topic("during", 1, &[]));
        for _ in 0..3 {
            assert_eq!(cluster.leader("before", 0), None);
        }
        cluster.resume_node(1);
    });
    assert_eq!(cluster.partitions("during"), 1);
}

/// With Kafka's default retention, a record with an old timestamp is occasionally deleted before a test reads it.
#[test]
fn cluster_retains_old_timestamps() {
    let cluster = Cluster::strict();
    let old = || Record {
        timestamp: Some(1),
        ..Record::default()
    };
    let [kept, expiring] = ["kept", "expiring"].map(|name| cluster.unique(name));
    cluster.create_topic(&kept, 1, &[]);
    cluster.create_topic(&expiring, 1, &[("retention.ms", "1000")]);
    cluster.produce(&kept, [old()]);
    // Between the first and the third deletion, the broker's retention check has visited every log.
    for deleted in 1..=3 {
        cluster.produce(&expiring, [old()]);
        wait::until("a deletion", WAIT_TIMEOUT, || {
            (cluster.start_offsets(&expiring) == [deleted]).then_some(())
        });
    }
    assert_eq!(cluster.start_offsets(&kept), [0]);
}

#[test]
#[ignore = "brokers"]
fn cluster_starts_from_jars() {
    check_launch_method(Backend::Process, Backend::Docker, assert_node_restarts);
}

#[test]
#[ignore = "long"]
fn long_both_launch_methods_meet_assumptions() {
    let all = |cluster: &Cluster| {
        assert_records_round_trip(cluster);
        assert_transaction_markers(cluster);
        assert_deletion_moves_log_start(cluster);
        assert_metadata_limit(cluster);
        assert_metadata_is_utf8(cluster);
        assert_node_restarts(cluster);
    };
    check_launch_method(Backend::Docker, Backend::Process, all);
    check_launch_method(Backend::Process, Backend::Docker, all);
}

#[test]
#[ignore = "long"]
fn long_three_nodes_survive_kill_and_pause() {
    let cluster = Cluster::with(Config {
        nodes: 3,
        ..Config::default()
    });
    let topic = cluster.unique("replicated");
    cluster.create_topic(&topic, 1, &[("min.insync.replicas", "2")]);
    let one = |value: &'static str| [(Some(0), Some("key"), value)];
    cluster.produce(&topic, one("with three"));

    let dead = cluster.leader(&topic, 0).expect("a new topic has leaders");
    cluster.kill_node(dead);
    cluster.produce(&topic, one("with two"));
    let new_leader = cluster
        .leader(&topic, 0)
        .expect("a leader accepted the record");
    assert_ne!(new_leader, dead);
    cluster.start_node(dead);

    wait::until("the restarted node is in sync", WAIT_TIMEOUT, || {
        cluster.is_in_sync().then_some(())
    });
    cluster.pause_node(new_leader);
    cluster.produce(&topic, one("while one sleeps"));
    assert_ne!(cluster.leader(&topic, 0), Some(new_leader));
    cluster.resume_node(new_leader);

    let values: Vec<_> = cluster
        .read(&topic)
        .into_iter()
        .map(|record| record.value.unwrap_or_default())
        .collect();
    assert_eq!(
        values,
        [&b"with three"[..], b"with two", b"while one sleeps"]
    );
}

/// Isolates the coordinator twice. The second isolation shows that the first has ended on all links.
#[test]
#[ignore = "long"]
fn long_isolated_coordinator_serves_old_commits() {
    let cluster = Cluster::partitionable();
    let (group, topic) = (cluster.unique("group"), cluster.unique("topic"));
    cluster.create_topic(&topic, 1, &[]);
    let offset_on = |node| Some(cluster.commits_on(node, &group)?.first()?.1.offset);
    cluster
        .commit_as_other_program(&group, &topic, 0, 0, b"")
        .expect("the group has no members");
    for old in 0..2 {
        let isolated = cluster.until_settled();
        cluster.isolate_node(isolated);
        cluster.until_fenced();
        let successor = cluster.until_coordinator_replaced();
        assert_ne!(successor, isolated);

        // A new client may choose the isolated node, so this one gets no response from it.
        let proxy = Proxy::start(&cluster);
        proxy.disconnect_only([isolated - 1]);
        let mut client = cluster.client();
        client
            .set("bootstrap.servers", proxy.address())
            .set("group.id", &group);
        let consumer: BaseConsumer = client.create().expect("a consumer");
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&topic, 0, Offset::Offset(old + 1))
            .expect("a valid offset");
        consumer
            .commit(&list, CommitMode::Sync)
            .expect("the successor accepts commits");
        assert_eq!(
            [isolated, successor].map(offset_on),
            [Some(old), Some(old + 1)]
        );

        cluster.reconnect_node();
        wait::until(
            "the node has caught up, and is the coordinator again",
            WAIT_TIMEOUT,
            || (offset_on(isolated) == Some(old + 1)).then_some(()),
        );
    }
}

#[test]
fn cluster_stops_when_its_owner_is_killed() {
    let check_available = |backend: &Backend| backend.check_available().is_ok();
    assert_stops_with_owner(
        [Backend::Docker, Backend::Process]
            .into_iter()
            .find(check_available),
    );
}

#[test]
#[ignore = "long"]
fn long_both_launch_methods_stop_with_owner() {
    let check_available = |backend: &Backend| backend.check_available().is_ok();
    assert_stops_with_owner(
        [Backend::Docker, Backend::Process]
            .into_iter()
            .filter(check_available),
    );
}

fn assert_stops_with_owner(ways: impl IntoIterator<Item = Backend>) {
    for backend in ways {
        let mut other = child_command()
            .env("KEYWAY_CLUSTER", backend.to_string())
            .spawn()
            .expect("the test binary starts");
        let bootstrap = bootstrap_of(&mut other);
        TcpStream::connect(&bootstrap).expect("the child's cluster is listening");
        other.kill().expect("the child is killed");
        other.wait().expect("the child exits");
        wait::until("the cluster stops with its owner", WAIT_TIMEOUT, || {
            TcpStream::connect(&bootstrap).err()
        });
    }
}

#[test]
fn cluster_from_environment_is_preferred() {
    let ours = Cluster::start();
    let mut other = child_command()
        .env("KEYWAY_BROKERS", ours.bootstrap())
        .spawn()
        .expect("the test binary starts");
    assert_eq!(bootstrap_of(&mut other), ours.bootstrap());
    drop(other.stdin.take());
    assert!(other.wait().expect("the child exits").success());
}

#[test]
fn cluster_error_names_missing_tools() {
    let without_tools = child_command()
        .env("PATH", "")
        .stdin(Stdio::null())
        .output()
        .expect("the test binary starts");
    assert!(!without_tools.status.success());
    let output = [without_tools.stdout, without_tools.stderr].concat();
    let output = String::from_utf8_lossy(&output);
    for missing in [
        "KEYWAY_BROKERS",
        "failed to run `docker`",
        "failed to run `java`",
    ] {
        assert!(output.contains(missing), "{missing} is not in: {output}");
    }
}

/// Returns a command that runs [`cluster_child_process`] in a new process of this test binary, without the variables
/// that select a cluster.
fn child_command() -> Command {
    let mut command = Command::new(env::current_exe().expect("the path of the test binary"));
    command
        .args([
            "--exact",
            "harness::cluster_child_process",
            "--ignored",
            "--nocapture",
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    for name in ["KEYWAY_BROKERS", "KEYWAY_CLUSTER", "JAVA_HOME"] {
        command.env_remove(name);
    }
    command
}

/// Returns the address of the child's shared cluster.
fn bootstrap_of(other: &mut Child) -> String {
    let lines = BufReader::new(other.stdout.take().expect("stdout is piped")).lines();
    let mut output = lines.map_while(Result::ok);
    let at = output.find_map(|line| line.split_once("bootstrap ").map(|(_, at)| at.to_owned()));
    // Keep draining the pipe, so that the child's later writes succeed.
    std::thread::spawn(move || output.for_each(drop));
    at.expect("the child prints its bootstrap address")
}

/// The child of [`child_command`]: starts the shared cluster, prints its address, and waits for EOF on stdin.
#[test]
#[ignore = "run by other tests, in a process of its own"]
fn cluster_child_process() {
    println!("bootstrap {}", Cluster::start().bootstrap());
    std::io::stdin()
        .read_to_end(&mut Vec::new())
        .expect("stdin is readable");
}

/// Tests the launch method `backend`. If it is unavailable, `other` must be available: a machine with neither must not
/// pass.
fn check_launch_method(backend: Backend, other: Backend, checks: impl Fn(&Cluster)) {
    if let Err(missing) = backend.check_available() {
        other
            .check_available()
            .unwrap_or_else(|also| panic!("neither {backend} ({missing}) nor {other} ({also})"));
        eprintln!("{backend} is unavailable: {missing}");
        return;
    }
    let properties = [
        RESTARTABLE.properties,
        &[("offsets.topic.num.partitions", "1")],
    ];
    let cluster = Cluster::by(
        backend,
        Config {
            properties: &properties.concat(),
            ..Config::default()
        },
    );
    assert_eq!(cluster.backend(), backend);
    checks(&cluster);
}

fn assert_records_round_trip(cluster: &Cluster) {
    let topic = cluster.unique("records");
    cluster.create_topic(&topic, 2, &[("cleanup.policy", "compact")]);
    let placed = cluster.produce(
        &topic,
        (0..10).map(|n: i32| (Some(n % 2), Some(format!("key-{n}")), format!("{n}"))),
    );
    assert_eq!(
        placed,
        (0..10)
            .map(|n| Produced {
                partition: n % 2,
                offset: i64::from(n / 2)
            })
            .collect::<Vec<_>>()
    );

    let tombstone = Record {
        partition: Some(1),
        key: Some(Vec::new()),
        ..Record::default()
    };
    cluster.produce(
        &topic,
        [tombstone.header("h", Some(b"\xff")).header("h", None)],
    );
    assert_eq!(cluster.end_offsets(&topic), [5, 6]);

    let read = cluster.read(&topic);
    assert_eq!(read.len(), 11);
    let last = read
        .iter()
        .find(|record| (record.partition, record.offset) == (1, 5))
        .expect("the tombstone");
    assert_eq!(
        (last.key.as_deref(), last.value.as_deref()),
        (Some(&b""[..]), None)
    );
    assert_eq!(
        last.headers,
        [("h".to_owned(), Some(vec![0xff])), ("h".to_owned(), None)]
    );
}

fn assert_transaction_markers(cluster: &Cluster) {
    let topic = cluster.unique("transactions");
    cluster.create_topic(&topic, 1, &[]);
    let one = |value: &'static str| [(Some(0), Some("key"), value)];
    cluster.produce_transaction(&topic, one("aborted"), false);
    let committed = cluster.produce_transaction(&topic, one("committed"), true);
    assert_eq!(
        committed,
        [Produced {
            partition: 0,
            offset: 2
        }],
        "an aborted record and its marker come first"
    );
    assert_eq!(
        cluster.end_offsets(&topic),
        [4],
        "the last offset is a marker"
    );
    let values: Vec<_> = cluster
        .read(&topic)
        .into_iter()
        .map(|record| record.value)
        .collect();
    assert_eq!(values, [Some(b"committed".to_vec())]);
}

fn assert_deletion_moves_log_start(cluster: &Cluster) {
    let topic = cluster.unique("deleted");
    cluster.create_topic(&topic, 1, &[]);
    cluster.produce(
        &topic,
        (0..10).map(|n: i32| (Some(0), Some("key"), n.to_string())),
    );
    cluster.delete_records(&topic, 0, 7);
    assert_eq!(
        (cluster.start_offsets(&topic), cluster.end_offsets(&topic)),
        (vec![7], vec![10])
    );
}

fn assert_metadata_limit(cluster: &Cluster) {
    let (group, topic) = (cluster.unique("group"), cluster.unique("metadata"));
    cluster.create_topic(&topic, 2, &[]);
    assert_eq!(cluster.committed(&group, &topic), []);
    // The limit counts characters, not bytes: these take three bytes each.
    let text = |characters| {
        iter::repeat_n('\u{4e00}', characters)
            .collect::<String>()
            .into_bytes()
    };
    let commit = |metadata: &[u8]| cluster.commit_as_other_program(&group, &topic, 1, 42, metadata);
    assert_eq!(
        commit(&text(4097)),
        Err(RDKafkaErrorCode::OffsetMetadataTooLarge)
    );
    assert_eq!(cluster.committed(&group, &topic), []);
    assert_eq!(commit(&text(4096)), Ok(()));
    assert_eq!(
        cluster.committed(&group, &topic),
        [Committed {
            partition: 1,
            offset: 42,
            metadata: text(4096),
            leader_epoch: None,
        }]
    );
}

/// Asserts that invalid UTF-8 in offset metadata is read back as U+FFFD.
fn assert_metadata_is_utf8(cluster: &Cluster) {
    let (group, topic) = (cluster.unique("group"), cluster.unique("bytes"));
    cluster.create_topic(&topic, 1, &[]);
    cluster
        .commit_as_other_program(&group, &topic, 0, 1, b"\xff\xfe\0ok")
        .expect("the broker accepts any bytes");
    let stored = cluster.committed(&group, &topic);
    assert_eq!(
        stored,
        [Committed {
            partition: 0,
            offset: 1,
            metadata: "\u{fffd}\u{fffd}\0ok".into(),
            leader_epoch: None,
        }]
    );
}

fn assert_node_restarts(cluster: &Cluster) {
    let topic = cluster.unique("restart");
    cluster.create_topic(&topic, 1, &[]);
    cluster.produce(&topic, [(Some(0), Some("key"), "before")]);
    cluster.kill_node(1);
    cluster.start_node(1);
    cluster.produce(&topic, [(Some(0), Some("key"), "after")]);
    cluster.pause_node(1);
    cluster.resume_node(1);
    assert_eq!(cluster.end_offsets(&topic), [2]);
}
