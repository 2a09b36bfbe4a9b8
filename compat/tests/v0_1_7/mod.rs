//! Tests release 0.1.7 (commit `6bbb6edf`), with what it stored in `stored/0.1.7/`.
//!
//! Each ignored test `write_*` wrote one of those files: see README.md.

mod dead_letters;
mod descriptors;
mod embedding;
pub mod names;
mod waits;

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use keyway::group::{Group, OpenTransactions};
use keyway::testing::MockBroker;
use keyway::{ClientConfig, TopicId};
use serde_json::Value;

/// The test kit contacts no broker.
const BROKERS: &str = "127.0.0.1:1";
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(120);

fn stored(name: &str) -> Vec<Value> {
    crate::v0_1_1::stored_by("0.1.7", name)
}

fn store(name: &str, lines: impl IntoIterator<Item = Value>) {
    crate::v0_1_1::store_for("0.1.7", name, lines);
}

/// Returns a broker on which each of these topics has one partition.
pub fn broker_with(topics: &[&str]) -> MockBroker {
    let broker = MockBroker::start(1).expect("a broker");
    broker.set_first_rebalance_delay(Duration::ZERO);
    for topic in topics {
        broker.create_topic(topic, 1).expect("a topic");
    }
    broker
}

pub fn client(brokers: &str, group: &str) -> ClientConfig {
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", brokers)
        .set("group.id", group);
    client
}

pub fn open(client: &ClientConfig) -> Group {
    Group::open(client, TIMEOUT, OpenTransactions::LookPast).expect("a client")
}

pub fn id_on_broker(client: &ClientConfig, topic: &str) -> TopicId {
    let id = open(client).topic_id(topic).expect("a response");
    id.expect("an id")
}

#[track_caller]
pub fn until<T>(mut condition: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "timed out");
        thread::sleep(Duration::from_millis(10));
    }
}

/// Runs the release's command against these brokers. Returns its exit code and its JSON.
pub fn run_command(line: &str, brokers: &str) -> (i32, Value) {
    let command = std::env::var("KEYWAY_COMMAND").expect("the command of the release");
    let output = Command::new(command)
        .args(line.split(' '))
        .args(["--json", "--brokers", brokers])
        .output()
        .expect("it runs");
    let json = serde_json::from_slice(&output.stdout).expect("JSON");
    (output.status.code().expect("an exit code"), json)
}
