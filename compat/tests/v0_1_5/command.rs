//! The JSON that the release's command prints for a record, without the values that differ from run to run.

use std::process::Command;

use keyway::testing::MockBroker;
use serde_json::Value;

use super::origins::{headers, topic};
use crate::v0_1_1::unhex;

/// Runs the command on a topic that has only this record.
fn output(record: &Value, arguments: &[&str]) -> Value {
    let (broker, topic) = (MockBroker::start(1).expect("a broker"), topic(record));
    broker.create_topic(topic, 1).expect("a topic");
    let (value, headers) = (unhex(&record["value"]).expect("a value"), headers(record));
    let headers = Vec::from_iter(headers.iter().map(|(name, it)| (*name, Some(&it[..]))));
    let produced = broker.produce_with_headers(topic, 0, &value, &headers);
    produced.expect("produced");
    let command = std::env::var("KEYWAY_COMMAND").expect("the command of the release");
    let output = Command::new(command)
        .args(arguments)
        .args(["--topic", topic, "--brokers", &broker.bootstrap()])
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn without(mut json: Value, names: &[&str]) -> Value {
    let fields = json.as_object_mut().expect("an object");
    fields.retain(|name, _| !names.contains(&name.as_str()));
    json
}

pub fn shown(letter: &Value) -> Value {
    let show = "dead-letters show --partition 0 --offset 0 --json";
    output(letter, &Vec::from_iter(show.split(' ')))
}

/// Returns what an `exec:` handler gets, and the names in the run's summary.
pub fn request_and_summary(record: &Value) -> (Value, Value) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let path = file.path().display();
    let handler = format!("--handler=exec:head -n 1 >>{path}; echo ok; cat");
    let summary = output(
        record,
        &[
            "run",
            "--group=g",
            "--records=1",
            "--skip-tombstones",
            &handler,
        ],
    );
    let request = serde_json::from_reader(&file).expect("JSON");
    let names = summary.as_object().expect("an object").keys().cloned();
    (
        without(request, &["timestamp", "topic_id"]),
        names.collect(),
    )
}
