//! Each program as processes on a real broker, through two joins, a SIGKILL and a leave.

mod manual;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use keyway::group::{Group, OpenTransactions};
use keyway_tests::cluster::{Cluster, RESTARTABLE};
use keyway_tests::command::Running;
use keyway_tests::wait;
use rusqlite::Connection;
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(240);
const PARTITIONS: i32 = 4;
const KEYS: i32 = 40;

struct Deployment {
    cluster: &'static Cluster,
    kind: &'static str,
    /// That of the topic and of the group.
    name: String,
    target: String,
    folder: TempDir,
    /// The number of records. Each has its number as its value.
    produced: i32,
}

impl Deployment {
    fn new(kind: &'static str) -> Self {
        let (cluster, folder) = (Cluster::start(), tempfile::tempdir().expect("a folder"));
        let name = cluster.unique(kind);
        cluster.create_topic(&name, PARTITIONS, &[]);
        let target = folder.path().join("store").display().to_string();
        Self {
            cluster,
            kind,
            name,
            target,
            folder,
            produced: 0,
        }
    }

    fn produce(&mut self, count: i32) {
        let record = |n: i32| {
            (
                Some(n % PARTITIONS),
                Some((n % KEYS).to_string()),
                n.to_string(),
            )
        };
        self.cluster.produce(
            &self.name,
            (self.produced..self.produced + count).map(record),
        );
        self.produced += count;
    }

    fn start(&self) -> Running {
        let mut arguments = vec![
            self.kind,
            self.cluster.bootstrap(),
            &self.name,
            &self.name,
            &self.target,
        ];
        match self.cluster.client().get("group.protocol") {
            Some("consumer") => arguments.push("group.protocol=consumer"),
            _ => arguments.extend(["session.timeout.ms=15000", "heartbeat.interval.ms=1000"]),
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.folder.path().join("log"));
        Running::program_logged(
            Path::new(env!("CARGO_BIN_EXE_embedding")),
            &arguments,
            log.expect("a log file"),
        )
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).expect("a log file")
    }

    fn leave(&self, member: Running) {
        member.signal("TERM");
        assert!(member.join(TIMEOUT).success(), "{}", self.log());
    }

    /// Produces records until this many members have partitions.
    fn until_members(&mut self, members: usize) {
        let mut client = self.cluster.client();
        let group = Group::open(
            client.set("group.id", &self.name),
            TIMEOUT,
            OpenTransactions::LookPast,
        )
        .expect("a client");
        let stable = wait::try_until_every(Duration::from_millis(200), TIMEOUT, || {
            self.produce(KEYS);
            let state = group.state().ok()?;
            (state.name == "stable" && state.members == members).then_some(())
        });
        assert!(stable.is_some(), "{}", self.log());
        self.produce(8_000);
    }

    fn committed(&self) -> Vec<i64> {
        let commits = self.cluster.committed(&self.name, &self.name);
        commits.iter().map(|commit| commit.offset).collect()
    }

    fn until_caught_up(&self) {
        let ends = self.cluster.end_offsets(&self.name);
        let done = wait::try_until(TIMEOUT, || (self.committed() == ends).then_some(()));
        assert!(done.is_some(), "{}", self.log());
    }

    /// Returns the member that remains, once it has caught up.
    fn churn(&mut self) -> Running {
        let [first, second, third] = [1, 2, 3].map(|members| {
            let member = self.start();
            self.until_members(members);
            member
        });
        first.kill();
        self.until_members(2);
        self.leave(second);
        self.until_members(1);
        self.until_caught_up();
        third
    }

    fn numbers(&self, column: &str, table: &str) -> Vec<i32> {
        let database = Connection::open(&self.target).expect("a database");
        let mut query = database
            .prepare(&format!(
                "SELECT CAST({column} AS INTEGER) FROM {table} ORDER BY 1"
            ))
            .expect("a query");
        let rows = query.query_map([], |row| row.get(0)).expect("rows");
        rows.map(|row| row.expect("a number")).collect()
    }

    fn newest_values(&self) -> Vec<i32> {
        (self.produced - KEYS..self.produced).collect()
    }
}

#[test]
fn indexer_has_each_record_once() {
    let mut indexer = Deployment::new("indexer");
    let mut member = indexer.churn();
    // The group's commit is ahead of the store, and then behind it.
    for distance_to_end in [10, 1_000] {
        indexer.leave(member);
        indexer.produce(100 * PARTITIONS);
        let (cluster, name) = (indexer.cluster, &indexer.name);
        for (partition, end) in (0..).zip(cluster.end_offsets(name)) {
            cluster
                .commit_as_other_program(name, name, partition, end - distance_to_end, b"")
                .expect("a commit");
        }
        member = indexer.start();
        indexer.until_caught_up();
        assert!(
            indexer
                .numbers("body", "documents")
                .into_iter()
                .eq(0..indexer.produced)
        );
    }
}

#[test]
fn indexer_continues_in_emptied_partitions() {
    let mut indexer = Deployment::new("indexer");
    let (cluster, name) = (indexer.cluster, indexer.name.clone());
    let record = |n: i32| (Some(n), Some("key"), n.to_string());
    cluster.produce_transaction(&name, (0..PARTITIONS).map(record), true);
    indexer.produced = PARTITIONS;
    let member = indexer.start();
    indexer.until_caught_up();
    indexer.leave(member);
    for (partition, end) in (0..).zip(cluster.end_offsets(&name)) {
        cluster.delete_records(&name, partition, end);
    }
    indexer.produce(KEYS);
    let _member = indexer.start();
    indexer.until_caught_up();
    assert!(
        indexer
            .numbers("body", "documents")
            .into_iter()
            .eq(0..indexer.produced)
    );
}

#[test]
fn pipeline_ends_on_the_newest_records() {
    let mut pipeline = Deployment::new("pipeline");
    let _member = pipeline.churn();
    assert!(pipeline.log().contains("the store rejected this row"));
    assert_eq!(
        pipeline.numbers("value", "latest"),
        pipeline.newest_values()
    );
}

#[test]
fn forwarder_waits_for_the_other_cluster() {
    let (mut forwarder, other) = (Deployment::new("forwarder"), Cluster::with(RESTARTABLE));
    other.create_topic(&forwarder.name, PARTITIONS, &[]);
    other.bootstrap().clone_into(&mut forwarder.target);
    let _member = forwarder.churn();

    other.kill_node(1);
    let (committed, logged) = (forwarder.committed(), forwarder.log().len());
    forwarder.produce(10 * KEYS);
    wait::until("a warning", TIMEOUT, || {
        forwarder.log()[logged..]
            .contains("outputs can't be sent at the moment")
            .then_some(())
    });
    assert_eq!(forwarder.committed(), committed);
    other.start_node(1);
    forwarder.until_caught_up();

    let (mut all, mut latest) = (BTreeSet::new(), BTreeMap::new());
    for copy in other.read(&forwarder.name) {
        let number: i32 = String::from_utf8_lossy(&copy.value.expect("a value"))
            .parse()
            .expect("a number");
        all.insert(number);
        latest.insert(number % KEYS, number);
    }
    assert!(all.into_iter().eq(0..forwarder.produced));
    assert_eq!(
        Vec::from_iter(latest.into_values()),
        forwarder.newest_values()
    );
    assert_eq!(
        forwarder.committed().iter().sum::<i64>(),
        i64::from(forwarder.produced)
    );
}
