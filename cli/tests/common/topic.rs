//! A topic with chosen records, on a mock broker in the test process.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use keyway::ClientConfig;
use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::testing::MockBroker;
use serde_json::Value;

use super::{KillOnDrop, TIMEOUT, keyway, poll_until, temp_file};

pub(crate) struct Topic {
    producer: BaseProducer,
    broker: MockBroker,
    groups: AtomicU32,
}

impl Topic {
    pub(crate) fn new() -> Self {
        let broker = MockBroker::start(1).unwrap();
        broker.set_first_rebalance_delay(Duration::ZERO);
        broker.create_topic("t", 1).unwrap();
        let producer = ClientConfig::new()
            .set("bootstrap.servers", broker.bootstrap())
            .create()
            .unwrap();
        Self {
            producer,
            broker,
            groups: AtomicU32::new(0),
        }
    }

    pub(crate) fn add(
        &self,
        key: impl AsRef<[u8]>,
        value: Option<&str>,
        headers: &[(&str, Option<&str>)],
    ) {
        let headers = headers
            .iter()
            .fold(OwnedHeaders::new(), |all, &(key, value)| {
                all.insert(Header { key, value })
            });
        let mut record = BaseRecord::to("t").key(key.as_ref()).headers(headers);
        record.payload = value;
        self.producer
            .send(record)
            .map_err(|(error, _)| error)
            .unwrap();
    }

    /// Returns a `keyway run` that reads the topic in a new group.
    pub(crate) fn command(&self, handler: &str, arguments: &str) -> Command {
        self.producer.flush(TIMEOUT).unwrap();
        let (brokers, group) = (
            self.broker.bootstrap(),
            self.groups.fetch_add(1, Ordering::Relaxed),
        );
        let mut command = keyway(&format!("run -b {brokers} -G g{group} -t t {arguments}"));
        command.args(["--handler", handler]).env_remove("RUST_LOG");
        command
    }
}

/// Runs the command and asserts its exit code. Returns its summary and its log.
#[track_caller]
pub(crate) fn finish(command: &mut Command, code: i32) -> (Value, String) {
    let (stdout, stderr) = (temp_file(""), temp_file(""));
    command
        .stdout(stdout.reopen().unwrap())
        .stderr(stderr.reopen().unwrap());
    let mut child = KillOnDrop(command.spawn().unwrap());
    let status = poll_until("process exit", || child.0.try_wait().unwrap());
    let log = std::fs::read_to_string(stderr).unwrap();
    assert_eq!(status.code(), Some(code), "{command:?}: {log}");
    (serde_json::from_reader(stdout).unwrap(), log)
}
