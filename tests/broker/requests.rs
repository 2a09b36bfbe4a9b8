//! What the command's handlers get for records with headers, JSON or a schema id. The mock broker generates none of these.

mod leaks;
mod unhandled;

use std::fs;

use keyway_tests::cluster::{Cluster, Record};
use keyway_tests::command::{JsonOutput, run_json};
use keyway_tests::exec_child;
use keyway_tests::http_service;
use serde_json::{Value, json};

fn run(records: Vec<Record>, options: &[&str]) -> JsonOutput {
    let cluster = Cluster::start();
    let (topic, group, count) = (
        cluster.unique("orders"),
        cluster.unique("group"),
        records.len().to_string(),
    );
    cluster.create_topic(&topic, 1, &[]);
    cluster.produce(&topic, records);
    let common = [
        "run",
        "-b",
        cluster.bootstrap(),
        "-G",
        &group,
        "-t",
        &topic,
        "--records",
        &count,
        "--ordering",
        "partition",
    ];
    let output = run_json(&[&common, options].concat());
    assert_eq!(output.code, 0, "{output:?}");
    output
}

fn record(value: &str) -> Record {
    (None, Some("key"), value).into()
}

#[test]
fn records_choose_their_content_type_and_headers_are_filtered() {
    let typed =
        record("{\n\"a\": 1}").header("Content-Type", Some(b"application/cloudevents+json"));
    let records = vec![
        typed
            .header("ce_id", Some(b"7"))
            .header("trace", Some(b"long")),
        record("{}"),
    ];
    let seen = tempfile::NamedTempFile::new().expect("a temporary file");
    // `tee` would respond before it has written the file.
    let child = exec_child::handler(&format!(
        r#"while read -r line; do printf '%s\n' "$line" >> {}; respond done; done"#,
        seen.path().display()
    ));
    run(
        records,
        &[
            "--handler",
            &child,
            "--content-type",
            "record",
            "--forward-headers",
            "CE_*,other",
        ],
    );
    let text = fs::read_to_string(&seen).expect("the path exists");
    let lines = Vec::from_iter(
        text.lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON")),
    );
    assert_eq!(
        (&lines[0]["value"], &lines[0]["headers"]),
        (&json!({"a": 1}), &json!([["ce_id", "7"]]))
    );
    assert_eq!(lines[1]["value"], "{}");
}

#[test]
fn schema_registry_is_suggested_once() {
    let url = http_service::start(|_| "200 OK");
    for (value, content_type, count) in [
        ("{}", "json", 0),
        ("\0\0\0\0\x07{}", "json", 1),
        ("\0\0\0\0\x07{}", "application/octet-stream", 0),
    ] {
        let output = run(
            vec![record(value); 3],
            &["--handler", &url, "--content-type", content_type],
        );
        assert_eq!(
            output.stderr.matches("--schema-registry URL").count(),
            count,
            "{output:?}"
        );
    }
}
