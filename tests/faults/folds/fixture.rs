//! The topics and processes of a fold, and the sequential replay that its results are compared with.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use keyway::TopicPartition;
use keyway::group::{Group, OpenTransactions};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_stages::changelog::Entry;
use keyway_tests::cluster::Cluster;
use keyway_tests::command::Running;
use keyway_tests::crash_point::CrashPoint;
use keyway_tests::world::Protocol;
use keyway_tests::{count, wait};
use tempfile::TempDir;

use super::sum;
use crate::fleet::WAIT_TIMEOUT;

pub(crate) const PARTITIONS: u64 = 4;

/// The topics that the fold writes.
const OUTPUT_TOPICS: [&str; 3] = ["sums", "state", "dead"];

/// Settings that get the changelog compacted while the test runs.
const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.ms", "2000"),
    ("min.cleanable.dirty.ratio", "0.1"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreKind {
    Memory,
    Fjall,
}

/// A member's identity, which persists across its processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    pub(crate) name: &'static str,
    pub(crate) protocol: Protocol,
    pub(crate) store: StoreKind,
    /// True for a static member. Otherwise only the `transactional.id` persists.
    pub(crate) is_static: bool,
}

/// One member process.
pub(crate) struct Process {
    pub(crate) running: Running,
    marker_directory: TempDir,
}

impl Process {
    /// Returns the time at which the process created this marker file.
    pub(crate) fn marker_time(&self, name: &str) -> Option<SystemTime> {
        fs::metadata(self.marker_directory.path().join(name))
            .ok()?
            .modified()
            .ok()
    }

    pub(crate) fn open_gate(&self) {
        fs::remove_file(self.marker_directory.path().join("gate")).expect("the gate file exists");
    }

    /// Drains and stops the process. On a busy machine its last commit may fail, which must be harmless too.
    pub(crate) fn end(mut self) {
        assert_eq!(self.running.ended(), None, "the member exited on its own");
        self.running.signal("TERM");
        assert!(self.running.join(WAIT_TIMEOUT).code().is_some());
    }
}

/// An application with one fold. Record number `n` has the value `n` and the key `n % keys`.
pub(crate) struct Fixture<'c> {
    cluster: &'c Cluster,
    name: String,
    group: Group,
    stores: TempDir,
    keys: u64,
    /// The number of records produced at a time.
    pub(crate) batch: u64,
    pub(crate) records_produced: u64,
    /// True if some keys are slow, and the members defer them.
    pub(crate) defers_keys: bool,
    /// Further arguments of all members.
    pub(crate) arguments: Vec<String>,
}

impl<'c> Fixture<'c> {
    pub(crate) fn new(keys: u64, batch: u64) -> Self {
        Self::on(Cluster::start(), keys, batch)
    }

    pub(crate) fn on(cluster: &'c Cluster, keys: u64, batch: u64) -> Self {
        let name = cluster.unique("shop");
        for topic in ["numbers"].into_iter().chain(OUTPUT_TOPICS) {
            let config = if topic == "state" { COMPACTED } else { &[] };
            cluster.create_topic(&format!("{name}.{topic}"), PARTITIONS as i32, config);
        }
        let mut client = cluster.client();
        client.set("group.id", format!("{name}.sum"));
        Self {
            group: Group::open(&client, WAIT_TIMEOUT, OpenTransactions::LookPast)
                .expect("a client"),
            stores: tempfile::tempdir().expect("a temporary directory"),
            cluster,
            name,
            keys,
            batch,
            records_produced: 0,
            defers_keys: false,
            arguments: Vec::new(),
        }
    }

    fn topic(&self, name: &str) -> String {
        format!("{}.{name}", self.name)
    }

    /// Starts a process whose state restores block until `open_gate` is called.
    pub(crate) fn start_with_blocked_restore(
        &self,
        identity: Identity,
        crash_at: Option<CrashPoint>,
    ) -> Process {
        let marker_directory = tempfile::tempdir().expect("a temporary directory");
        fs::write(marker_directory.path().join("gate"), "").expect("the gate file is created");
        let id = if identity.is_static {
            "group.instance.id"
        } else {
            "transactional.id"
        };
        let mut arguments = vec![
            format!("brokers={}", self.cluster.bootstrap()),
            format!("fold={}", self.name),
            format!("marks={}", marker_directory.path().display()),
            format!("protocol={}", identity.protocol),
            format!("{id}={}_{}", self.name.replace('-', "_"), identity.name),
        ];
        arguments.extend(self.arguments.iter().cloned());
        arguments.extend(crash_at.map(|crash_at| format!("crash={crash_at}")));
        arguments.extend(self.defers_keys.then(|| "defer=true".to_owned()));
        if identity.store == StoreKind::Fjall {
            arguments.push(format!(
                "store={}",
                self.stores.path().join(identity.name).display()
            ));
        }
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let running = Running::program(Path::new(env!("CARGO_BIN_EXE_fault-member")), &arguments);
        Process {
            running,
            marker_directory,
        }
    }

    pub(crate) fn start(&self, identity: Identity, crash_at: Option<CrashPoint>) -> Process {
        let process = self.start_with_blocked_restore(identity, crash_at);
        process.open_gate();
        process
    }

    pub(crate) fn feed(&mut self) {
        self.produce_batch(self.records_produced);
        self.records_produced += self.batch;
    }

    /// Produces a batch from this record number on. The caller has to count it in `records_produced`.
    pub(crate) fn produce_batch(&self, first: u64) {
        let records = (first..first + self.batch).map(|number| {
            let key = number % self.keys;
            (
                Some((key % PARTITIONS) as i32),
                Some(key.to_string()),
                number.to_string(),
            )
        });
        self.cluster.produce(&self.topic("numbers"), records);
    }

    /// Produces another batch whenever everything is committed, until the process has created the marker file `mark`.
    #[track_caller]
    pub(crate) fn feed_until(&mut self, process: &mut Process, mark: &str) -> SystemTime {
        wait::until(mark, WAIT_TIMEOUT, || {
            let (ended, marked) = (process.running.ended(), process.marker_time(mark));
            assert!(
                ended.is_none() || marked.is_some(),
                "{ended:?} before `{mark}`"
            );
            if marked.is_none() && self.committed() == self.records_produced {
                self.feed();
            }
            marked
        })
    }

    /// Returns the sum of the committed offsets.
    fn committed(&self) -> u64 {
        let partition = |number| TopicPartition::new(self.topic("numbers"), number as i32);
        let commits = self
            .group
            .commits_of(&Vec::from_iter((0..PARTITIONS).map(partition)));
        let commits = commits.expect("the group's commits").into_iter();
        let offsets = commits.filter_map(|(_, commit)| Some(commit.ok()??.offset as u64));
        offsets.sum()
    }

    /// Returns how many keys are deferred in the group's commits.
    pub(crate) fn deferred_keys(&self) -> usize {
        let commits = self.group.commits().unwrap_or_default().into_iter();
        let progress = commits.filter_map(|(_, commit)| {
            let commit = commit.ok()?;
            keyway_rider::read(
                Offset::new(commit.offset)?,
                &commit.metadata,
                DEFAULT_MAX_WINDOW,
            )
            .into_progress()
            .ok()
        });
        progress.map(|progress| progress.key_offsets().len()).sum()
    }

    /// Stops the last process once everything is committed.
    #[track_caller]
    pub(crate) fn finish(&self, mut process: Process) {
        wait::until("commits of all records", WAIT_TIMEOUT, || {
            assert_eq!(process.running.ended(), None);
            count::at_least(self.committed(), self.records_produced).then_some(())
        });
        process.end();
    }

    /// Wipes the stores, and waits until the group is empty so that the next member may use another protocol.
    pub(crate) fn redeploy(&mut self) {
        self.stores = tempfile::tempdir().expect("a temporary directory");
        wait::until("an empty group", WAIT_TIMEOUT, || {
            (self.group.state().ok()?.members == 0).then_some(())
        });
    }

    pub(crate) fn is_in_a_transaction(&self) -> bool {
        OUTPUT_TOPICS
            .iter()
            .any(|topic| self.cluster.is_in_a_transaction(&self.topic(topic)))
    }

    /// Asserts that each key's state, outputs and dead letters match a sequential replay.
    pub(crate) fn assert_matches_replay(&self) {
        let (mut found, mut expected) = (self.actual_results(), self.expected_results());
        for key in 0..self.keys {
            assert_eq!(found.remove(&key), expected.remove(&key), "key {key}");
        }
        assert_eq!(found, expected);
    }

    fn expected_results(&self) -> BTreeMap<u64, KeyResult> {
        let mut keys = BTreeMap::<_, KeyResult>::new();
        for number in 0..self.records_produced {
            let key = keys.entry(number % self.keys).or_default();
            match sum::add(key.state.unwrap_or(0), number) {
                Some(effect) => {
                    key.state = effect.state;
                    key.outputs.extend(effect.output);
                }
                None => key.dead.push(number),
            }
        }
        keys
    }

    fn actual_results(&self) -> BTreeMap<u64, KeyResult> {
        let number = |bytes: &[u8]| serde_json::from_slice::<u64>(bytes).expect("a number");
        let mut keys = BTreeMap::<_, KeyResult>::new();
        for topic in OUTPUT_TOPICS {
            for record in self.cluster.read(&self.topic(topic)) {
                let key = keys.entry(number(&record.key.expect("a key"))).or_default();
                let value = record.value.as_deref();
                match topic {
                    "sums" => key.outputs.extend(value.map(number)),
                    "dead" => key.dead.extend(value.map(number)),
                    _ => {
                        key.state = value.map(|entry| {
                            number(Entry::read(entry).expect("a valid changelog entry").state)
                        });
                    }
                }
            }
        }
        keys
    }
}

#[derive(Debug, Default, PartialEq)]
struct KeyResult {
    state: Option<u64>,
    outputs: Vec<u64>,
    dead: Vec<u64>,
}
