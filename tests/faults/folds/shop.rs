//! The topics and processes of a fold, and the replay that they are compared with.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use keyway::TopicPartition;
use keyway::group::{Group, OpenTransactions};
use keyway_stages::changelog::Entry;
use keyway_tests::cluster::Cluster;
use keyway_tests::command::Running;
use keyway_tests::doom::Doom;
use keyway_tests::wait;
use keyway_tests::world::Protocol;
use tempfile::TempDir;

use super::sum;
use crate::crew::PATIENCE;

pub(super) const PARTITIONS: u64 = 4;

/// The topics that the fold writes.
const WRITTEN: [&str; 3] = ["sums", "state", "dead"];

/// Settings with which the changelog is compacted while the test runs.
const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.ms", "2000"),
    ("min.cleanable.dirty.ratio", "0.1"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    InMemory,
    InFjall,
}

/// A member's identity, which outlasts its processes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seat {
    pub(super) name: &'static str,
    pub(super) protocol: Protocol,
    pub(super) kept: Kept,
    /// True for a static member. Others have a lasting `transactional.id` only.
    pub(super) is_static: bool,
}

/// One process.
pub(super) struct Life {
    pub(super) running: Running,
    marks: TempDir,
}

impl Life {
    /// Returns the time at which the process made this mark.
    pub(super) fn marked(&self, name: &str) -> Option<SystemTime> {
        fs::metadata(self.marks.path().join(name))
            .ok()?
            .modified()
            .ok()
    }

    pub(super) fn open_gate(&self) {
        fs::remove_file(self.marks.path().join("gate")).expect("a gate");
    }

    /// Lets the process drain. On a busy machine its last commit may fail, which must do no harm either.
    pub(super) fn end(mut self) {
        assert_eq!(self.running.ended(), None, "it ended by itself");
        self.running.signal("TERM");
        assert!(self.running.join(PATIENCE).code().is_some());
    }
}

/// An application with one fold. Record number `n` has the value `n` and the key `n % keys`.
pub(super) struct Shop {
    cluster: &'static Cluster,
    name: String,
    group: Group,
    stores: TempDir,
    keys: u64,
    /// The records that are fed at once.
    pub(super) portion: u64,
    pub(super) fed: u64,
}

impl Shop {
    pub(super) fn new(keys: u64, portion: u64) -> Self {
        let cluster = Cluster::start();
        let name = cluster.unique("shop");
        for topic in ["numbers"].into_iter().chain(WRITTEN) {
            let config = if topic == "state" { COMPACTED } else { &[] };
            cluster.create_topic(&format!("{name}.{topic}"), PARTITIONS as i32, config);
        }
        let mut client = cluster.client();
        client.set("group.id", format!("{name}.sum"));
        Self {
            group: Group::open(&client, PATIENCE, OpenTransactions::LookPast).expect("a client"),
            stores: tempfile::tempdir().expect("a place for temporary files"),
            cluster,
            name,
            keys,
            portion,
            fed: 0,
        }
    }

    fn topic(&self, name: &str) -> String {
        format!("{}.{name}", self.name)
    }

    /// Starts a process whose restores stand still until its gate is opened.
    pub(super) fn start_gated(&self, seat: Seat, doom: Option<Doom>) -> Life {
        let marks = tempfile::tempdir().expect("a place for temporary files");
        fs::write(marks.path().join("gate"), "").expect("a new folder");
        let id = if seat.is_static {
            "group.instance.id"
        } else {
            "transactional.id"
        };
        let mut words = vec![
            format!("brokers={}", self.cluster.bootstrap()),
            format!("fold={}", self.name),
            format!("marks={}", marks.path().display()),
            format!("protocol={}", seat.protocol),
            format!("{id}={}_{}", self.name.replace('-', "_"), seat.name),
        ];
        words.extend(doom.map(|doom| format!("doom={doom}")));
        if seat.kept == Kept::InFjall {
            words.push(format!(
                "store={}",
                self.stores.path().join(seat.name).display()
            ));
        }
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let running = Running::program(Path::new(env!("CARGO_BIN_EXE_fault-member")), &words);
        Life { running, marks }
    }

    pub(super) fn start(&self, seat: Seat, doom: Option<Doom>) -> Life {
        let life = self.start_gated(seat, doom);
        life.open_gate();
        life
    }

    pub(super) fn feed(&mut self) {
        let records = (self.fed..self.fed + self.portion).map(|number| {
            let key = number % self.keys;
            (
                Some((key % PARTITIONS) as i32),
                Some(key.to_string()),
                number.to_string(),
            )
        });
        self.cluster.produce(&self.topic("numbers"), records);
        self.fed += self.portion;
    }

    /// Feeds a portion whenever all is committed, until the process has made this mark.
    #[track_caller]
    pub(super) fn feed_until(&mut self, life: &mut Life, mark: &str) -> SystemTime {
        wait::until(mark, PATIENCE, || {
            let (ended, marked) = (life.running.ended(), life.marked(mark));
            assert!(
                ended.is_none() || marked.is_some(),
                "{ended:?} before `{mark}`"
            );
            if marked.is_none() && self.committed() == self.fed {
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
        let commits = commits.expect("an answer").into_iter();
        let offsets = commits.filter_map(|(_, commit)| Some(commit.ok()??.offset as u64));
        offsets.sum()
    }

    /// Ends the last process once everything is committed.
    #[track_caller]
    pub(super) fn finish(&self, mut life: Life) {
        let mut committed = 0;
        while committed < self.fed {
            committed = wait::until("a further commit", PATIENCE, || {
                assert_eq!(life.running.ended(), None);
                Some(self.committed()).filter(|now| *now > committed)
            });
        }
        life.end();
    }

    /// Waits until the group has no member, so that the next may have another protocol, and empties the disks.
    pub(super) fn redeploy(&mut self) {
        self.stores = tempfile::tempdir().expect("a place for temporary files");
        wait::until("an empty group", PATIENCE, || {
            (self.group.state().ok()?.members == 0).then_some(())
        });
    }

    pub(super) fn is_in_a_transaction(&self) -> bool {
        WRITTEN
            .iter()
            .any(|topic| self.cluster.is_in_a_transaction(&self.topic(topic)))
    }

    /// Asserts that each key's state, outputs and dead letters are those of a plain replay.
    pub(super) fn judge(&self) {
        wait::until("the last markers", PATIENCE, || {
            (!self.is_in_a_transaction()).then_some(())
        });
        let (mut found, mut expected) = (self.found(), self.replayed());
        for key in 0..self.keys {
            assert_eq!(found.remove(&key), expected.remove(&key), "key {key}");
        }
        assert_eq!(found, expected);
    }

    fn replayed(&self) -> BTreeMap<u64, OfKey> {
        let mut keys = BTreeMap::<_, OfKey>::new();
        for number in 0..self.fed {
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

    fn found(&self) -> BTreeMap<u64, OfKey> {
        let number = |bytes: &[u8]| serde_json::from_slice::<u64>(bytes).expect("a number");
        let mut keys = BTreeMap::<_, OfKey>::new();
        for topic in WRITTEN {
            for record in self.cluster.read(&self.topic(topic)) {
                let key = keys.entry(number(&record.key.expect("a key"))).or_default();
                let value = record.value.as_deref();
                match topic {
                    "sums" => key.outputs.extend(value.map(number)),
                    "dead" => key.dead.extend(value.map(number)),
                    _ => {
                        key.state =
                            value.map(|entry| number(Entry::read(entry).expect("an entry").state));
                    }
                }
            }
        }
        keys
    }
}

#[derive(Debug, Default, PartialEq)]
struct OfKey {
    state: Option<u64>,
    outputs: Vec<u64>,
    dead: Vec<u64>,
}
