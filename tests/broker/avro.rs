//! Avro values that the command can't turn into JSON without a setting. The registry is a fake.

use std::fs;
use std::sync::mpsc::channel;

use keyway_tests::cluster::Cluster;
use keyway_tests::command::{Running, run_json};
use keyway_tests::{http_service, wait};
use serde_json::{Value, json};

use crate::STEP_TIMEOUT;

/// Asserts that the records wait by default, and that the handler then gets `expected` with the option.
fn assert_waits_for(schema: &Value, payloads: &[&[u8]], option: &str, expected: &[&str]) {
    let cluster = Cluster::start();
    let [topic, dead, group] = ["events", "dead", "group"].map(|name| cluster.unique(name));
    cluster.create_topic(&topic, 1, &[]);
    cluster.create_topic(&dead, 1, &[]);
    let framed = |payload: &&[u8]| (None, Some("ann"), [&[0, 0, 0, 0, 1], *payload].concat());
    cluster.produce(&topic, payloads.iter().map(framed));
    let response = json!({"schema": schema.to_string()}).to_string();
    let registry = http_service::start_with_body(move |_| ("200 OK", response.clone()));
    let (sender, bodies) = channel();
    let handler = http_service::start(move |request| {
        sender.send(request.body.clone()).expect("a receiver");
        "200 OK"
    });
    let run = format!(
        "run -b {} -G {group} -t {topic} --handler {handler} --dead-letter {dead} --schema-registry {registry} --records {}",
        cluster.bootstrap(),
        payloads.len()
    );

    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let mut waiting = Running::logged(
        &Vec::from_iter(run.split(' ')),
        log.reopen().expect("a file"),
    );
    let (name, _) = option
        .trim_start_matches("-X")
        .split_once('=')
        .expect("a value");
    wait::until("the error", STEP_TIMEOUT, || {
        assert_eq!(waiting.ended(), None, "the records did not wait");
        fs::read_to_string(&log).ok()?.contains(name).then_some(())
    });
    waiting.signal("TERM");
    waiting.join(STEP_TIMEOUT);
    assert_eq!(bodies.try_recv().ok(), None);
    assert_eq!(cluster.end_offsets(&dead), [0]);

    let chosen = run_json(&Vec::from_iter(run.split(' ').chain([option])));
    assert_eq!(chosen.code, 0, "{chosen:?}");
    assert_eq!(Vec::from_iter(bodies.try_iter()), expected);
}

#[test]
fn ambiguous_union_waits_for_its_option() {
    let record = |name, field, kind| json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]});
    let events = ["Deposited", "Withdrawn"].map(|name| record(name, "cents", json!("int")));
    assert_waits_for(
        &record("Envelope", "event", json!(events)),
        &[&[0, 10], &[2, 10]],
        "--avro-unions=tagged",
        &[
            r#"{"event":{"Deposited":{"cents":5}}}"#,
            r#"{"event":{"Withdrawn":{"cents":5}}}"#,
        ],
    );
}

#[test]
fn top_level_decimal_waits_for_its_framing() {
    assert_waits_for(
        &json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}),
        &[&[2, 5]],
        "-Xschema.registry.avro.decimal.framing=confluent",
        &[r#""5.17""#],
    );
}
