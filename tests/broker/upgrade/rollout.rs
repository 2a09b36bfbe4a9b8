//! Rolling deploys from the last release to this build and back, with idle partitions, a hole map, a rider state and receipts.
//!
//! Both run `compat/member`, with default settings. Its receipts show every record that runs twice.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread;

use keyway::group::{Group, OpenTransactions};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_tests::cluster::{Committed, Produced};
use keyway_tests::command::{self, Running};
use keyway_tests::postgres::Postgres;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World, progress};
use keyway_tests::{count, released, wait};
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::read;

/// Its first new record is stuck, so its commits have a hole map.
const WITH_HOLE: i32 = 0;
const BUSY: i32 = 1;
/// It gets no record during the deploys. In a group that starts at the log's end, it has older ones.
const IDLE: i32 = 2;
/// It has never had a record.
const EMPTY: i32 = 3;
/// These are added while the group is stopped, so they have no commit. A member commits each other partition's start at once.
const ADDED: i32 = 4;
const ADDED_EMPTY: i32 = 5;

/// The troubles that report a loss or a restore.
const LOSSES: [&str; 5] = [
    "DatabaseRestored",
    "MetadataNotStored",
    "PruningFails",
    "RecordsDeleted",
    "RiderStateLost",
];

/// Where the last release starts the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// Both builds set it.
    Earliest,
    /// Neither sets anything. For the last release that is the log's end.
    Default,
}

struct Database {
    url: String,
    client: Client,
    runtime: Runtime,
}

impl Database {
    fn new(schema: &str) -> Self {
        let server = Postgres::shared();
        let url = format!(
            "{}?options=-csearch_path={schema}",
            server.url(server.port())
        );
        let runtime = Runtime::new().expect("a runtime");
        let connected = runtime.block_on(tokio_postgres::connect(&url, NoTls));
        let (client, connection) = connected.expect("a connection");
        runtime.spawn(connection);
        let database = Self {
            url,
            client,
            runtime,
        };
        database.query(&format!(
            "CREATE SCHEMA {schema}; CREATE TABLE booked (position text)"
        ));
        database
    }

    /// Returns the first column of each row.
    fn query(&self, sql: &str) -> Vec<String> {
        let messages = self.runtime.block_on(self.client.simple_query(sql));
        let values = messages.expect(sql).into_iter().filter_map(|it| match it {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        values.collect()
    }
}

struct Member {
    process: Running,
    log: NamedTempFile,
}

impl Member {
    /// Asserts that the member runs, has repeated no record, and has reported no loss or restore.
    fn assert_healthy(&mut self) {
        let ended = self.process.ended();
        assert_eq!(ended, None, "{}", self.checked_log());
    }

    fn checked_log(&self) -> String {
        let log = read(self.log.path());
        let is_loss = |line: &str| {
            let trouble = line.strip_prefix("trouble: ");
            trouble.is_some_and(|kind| LOSSES.contains(&kind))
                || line.starts_with("repeat: ")
                || line.contains("lost writes")
        };
        assert!(!log.lines().any(is_loss), "{log}");
        log
    }

    fn stop(mut self) {
        self.process.signal("TERM");
        let status = wait::until("the member to exit", WAIT_TIMEOUT, || self.process.ended());
        let log = self.checked_log();
        assert!(status.success(), "{log}");
    }
}

struct Rollout {
    world: World<'static>,
    group: Group,
    database: Database,
    /// The options of each member.
    options: Vec<String>,
    /// Oldest first.
    members: Vec<Member>,
    /// The records that must run once. The topic's others must not run at all.
    expected: Vec<Produced>,
}

impl Rollout {
    fn new(protocol: Protocol, start: Start) -> Self {
        let world = World::new(EMPTY + 1);
        let mut client = world.client();
        protocol.set(client.set("group.id", &world.group));
        let properties = client.config_map().into_iter();
        let mut options = Vec::from_iter(properties.map(|(name, value)| format!("{name}={value}")));
        match start {
            Start::Earliest => options.push("--earliest".to_owned()),
            Start::Default => {
                world.produce(
                    [WITH_HOLE, BUSY, IDLE]
                        .repeat(3)
                        .into_iter()
                        .map(|it| (Some(it), Some("old"), "")),
                );
            }
        }
        let group = Group::open(&client, WAIT_TIMEOUT, OpenTransactions::LookPast);
        Self {
            group: group.expect("a client"),
            database: Database::new(&format!("{protocol}_{start:?}").to_lowercase()),
            world,
            options,
            members: Vec::new(),
            expected: Vec::new(),
        }
    }

    /// Waits for a condition, and fails early if a member does.
    #[track_caller]
    fn until(&mut self, what: &str, is_met: impl Fn(&Self) -> bool) {
        let met = wait::try_until(WAIT_TIMEOUT, || {
            self.members.iter_mut().for_each(Member::assert_healthy);
            is_met(self).then_some(())
        });
        let logs = Vec::from_iter(self.members.iter().map(Member::checked_log)).join("\n");
        let commits = self.world.committed();
        assert!(
            met.is_some(),
            "timed out waiting for {what}: {:?} {commits:?}\n{logs}",
            self.options
        );
    }

    fn join(&mut self, program: &Path) {
        let log = NamedTempFile::new().expect("a temporary file");
        let arguments = [&self.database.url, &self.world.topic]
            .into_iter()
            .chain(&self.options);
        let arguments = Vec::from_iter(arguments.map(String::as_str));
        let process = Running::program_logged(program, &arguments, log.reopen().expect("the log"));
        self.members.push(Member { process, log });
        self.until_balanced();
    }

    fn stop_oldest(&mut self) {
        self.members.remove(0).stop();
    }

    /// Replaces the member in a rolling deploy.
    fn deploy(&mut self, program: &Path) {
        self.join(program);
        self.work();
        self.stop_oldest();
        self.until_balanced();
        self.work();
    }

    fn until_balanced(&mut self) {
        let partitions = self.world.cluster.partitions(&self.world.topic) as usize;
        self.until("equal shares of the partitions", |it| {
            let assignments = it
                .group
                .state()
                .map(|state| state.assignments)
                .unwrap_or_default();
            let shares = Vec::from_iter(assignments.iter().map(|it| it.partitions.len()));
            shares == vec![partitions / it.members.len(); it.members.len()]
        });
    }

    fn produce(&mut self, partitions: &[i32], key: &str) -> Vec<Produced> {
        let records = partitions
            .iter()
            .map(|&partition| (Some(partition), Some(key), ""));
        let produced = self.world.produce(records);
        self.expected.extend(&produced);
        produced
    }

    fn commit_of(&self, partition: i32) -> Option<Committed> {
        self.world
            .committed()
            .into_iter()
            .find(|commit| commit.partition == partition)
    }

    fn until_committed(&mut self, records: &[Produced]) {
        self.until("a commit of the new records", |it| {
            let commits = it.world.committed();
            let is_missing = |record: &&Produced| {
                let offset = Offset::new(record.offset).expect("an offset");
                let commit = commits.iter().find(|it| it.partition == record.partition);
                !commit.is_some_and(|commit| progress(commit).map().is_complete(offset))
            };
            count::exactly(records.iter().filter(is_missing).count(), 0)
        });
    }

    /// Has the members book, commit and prune records, and then commit again, so that the commit can say what they have pruned.
    fn work(&mut self) {
        let records = self.produce(&[WITH_HOLE, BUSY].repeat(5), "fine");
        self.until_committed(&records);
        let receipts = format!("SELECT count(*) FROM receipts WHERE log LIKE '%/{BUSY}'");
        self.until("pruned receipts", |it| {
            it.database.query(&receipts) == ["0"]
        });
        let records = self.produce(&[WITH_HOLE, BUSY], "fine");
        self.until_committed(&records);
    }

    /// Asserts that the database and the rider states have each expected record once, and no other.
    fn assert_exactly_once(&self) {
        let mut booked = self.database.query("SELECT position FROM booked");
        booked.sort();
        let expected = self
            .expected
            .iter()
            .map(|it| format!("{}/{}", it.partition, it.offset));
        assert_eq!(
            booked,
            Vec::from_iter(BTreeSet::from_iter(expected)),
            "{:?}",
            self.options
        );
        for partition in [WITH_HOLE, BUSY, IDLE, EMPTY, ADDED] {
            let commit = self.commit_of(partition).expect("a commit");
            let offset = Offset::new(commit.offset).expect("an offset");
            let rider = keyway_rider::read(offset, &commit.metadata, DEFAULT_MAX_WINDOW).rider;
            let state = keyway_causal::sections_of(&rider).application;
            let count = self
                .expected
                .iter()
                .filter(|it| it.partition == partition)
                .count() as u64;
            assert_eq!(
                state.bytes(),
                Some(&count.to_be_bytes()[..]),
                "{partition}: {:?}",
                self.options
            );
        }
    }
}

fn roll_out_and_back(protocol: Protocol, start: Start, [old, new]: &[PathBuf; 2]) {
    let mut rollout = Rollout::new(protocol, start);
    rollout.join(old);
    if start == Start::Default {
        // A record that arrives before the member has found the log's end would be skipped.
        rollout.until("the start offsets", |it| {
            [WITH_HOLE, BUSY]
                .iter()
                .all(|&partition| it.commit_of(partition).is_some())
        });
    }
    let stuck = rollout.produce(&[WITH_HOLE], "stuck");
    rollout.work();
    rollout.deploy(new);
    rollout.deploy(old);
    rollout.stop_oldest();
    let hole = rollout.commit_of(WITH_HOLE).map(|it| it.offset);
    assert_eq!(hole, Some(stuck[0].offset));

    // The stopped group gets its first records in the idle partitions, and is then upgraded.
    let World { cluster, topic, .. } = &rollout.world;
    cluster.add_partitions(topic, ADDED_EMPTY + 1);
    let first = rollout.produce(&[IDLE, EMPTY, ADDED], "fine");
    assert_eq!(
        [ADDED, ADDED_EMPTY].map(|it| rollout.commit_of(it)),
        [None, None]
    );
    rollout.options.push("--recovered".to_owned());
    rollout.join(new);
    rollout.until_committed(&[stuck, first].concat());
    rollout.work();
    // The next member checks the database against what this one has committed.
    rollout.stop_oldest();
    rollout.join(new);
    rollout.work();
    rollout.deploy(old);
    rollout.stop_oldest();
    rollout.assert_exactly_once();
}

fn under_each_protocol(start: Start) {
    let programs = &[
        released::LAST.rollout_member(),
        command::example_path("rollout_member"),
    ];
    thread::scope(|scope| {
        for &protocol in Protocol::selected() {
            scope.spawn(move || roll_out_and_back(protocol, start, programs));
        }
    });
}

#[test]
#[ignore = "upgrade"]
fn group_with_idle_partitions_loses_nothing() {
    under_each_protocol(Start::Earliest);
}

#[test]
#[ignore = "upgrade"]
fn group_that_began_at_the_end_replays_nothing() {
    under_each_protocol(Start::Default);
}
