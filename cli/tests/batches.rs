//! `--batch` with `exec:` and `http:`.

use serde_json::Value;

use crate::common::{Run, assert_keys_in_order, count_events};
use crate::exec_child;
use crate::http::{OK, Server};

#[test]
fn child_responds_for_each_record() {
    let (summary, events) = Run::with_args(
        &["--handler", &exec_child::handler(exec_child::COMPLETE_ALL)],
        "--batch 10 --concurrency 1 --generate 200,50,5 --records 200",
    )
    .success();
    assert_keys_in_order(&events);
    assert!(
        summary["max_running"].as_u64().unwrap() > 1 && summary["failed"] == 0,
        "{summary}"
    );
}

#[test]
fn child_fails_single_records() {
    let child = &exec_child::handler(
        r#"while read -r line; do case $line in *'"attempt":1'*) respond retry;; *) respond done;; esac; done"#,
    );
    let (summary, _) = Run::with_args(
        &["--handler", child],
        "--batch 10 --generate 3,1,5 --records 3 --retry 1ms,1,1ms,0",
    )
    .success();
    assert_eq!(summary["failed"], 3);
}

#[test]
fn invalid_response_completes_nothing() {
    for response in [
        r#"'{"offset":0,"outcome":"done"}'"#,
        r#"'["ok"]'"#,
        r#"'[{"offset":0}]'"#,
        r#"'[{"outcome":"done"}]'"#,
        r#""$line""#,
    ] {
        let child = format!("exec:while read -r line; do echo {response}; done");
        let run = Run::with_args(
            &["--handler", &child],
            "--batch 10 --generate 1,1,5 --records 1",
        );
        let (status, _, events) = run.wait_for_exit();
        assert_eq!(
            (status.code(), count_events(&events, "done")),
            (Some(1), 0),
            "{response}"
        );
    }
}

#[test]
fn rejected_batch_is_split_until_the_bad_record() {
    let server = Server::start(|request| {
        let records: Vec<Value> = serde_json::from_slice(&request.body).unwrap();
        let is_bad = records.iter().any(|record| record["key"] == "key-7");
        assert_eq!(request.header("content-type"), "application/json");
        if is_bad {
            "422 Unprocessable Entity"
        } else {
            OK
        }
        .to_owned()
    });
    let arguments = format!(
        "--handler {} --batch 20 --concurrency 1 --generate 40,40,5 --records 40 --dead-letter dead",
        server.address
    );
    let (_, events) = Run::start(&arguments).success();
    assert_eq!(
        (count_events(&events, "done"), count_events(&events, "dead")),
        (39, 1)
    );
}

#[test]
fn value_that_is_not_json_is_never_sent() {
    let server = Server::start(|_| OK.to_owned());
    let arguments = format!(
        "--handler {} --batch 5 --content-type json --generate 3,3,5 --records 3 --dead-letter dead",
        server.address
    );
    let (_, events) = Run::start(&arguments).success();
    assert!(server.requests().is_empty() && count_events(&events, "dead") == 3);
}

/// Without the wait, a free worker would take the first records as soon as they arrive.
#[test]
fn batch_wait_fills_a_batch() {
    let server = Server::start(|_| OK.to_owned());
    let run = server
        .run("--batch 100 --batch-wait 3s --ordering unordered --generate 10,10,1 --records 10");
    let (summary, _) = run.success();
    assert_eq!(server.requests().len(), 1);
    assert!(summary["seconds"].as_f64().unwrap() >= 3.0, "{summary}");
}

#[test]
fn batch_bytes_and_same_lane_set_the_size() {
    for (options, requests) in [
        ("--batch-same-lane", 1),
        ("--batch-same-lane --batch-bytes 1B", 6),
        ("", 3),
    ] {
        let server = Server::start(|_| OK.to_owned());
        let run = server.run(&format!(
            "--batch 6 --batch-wait 1s --generate 6,2,1 --records 6 {options}"
        ));
        run.success();
        assert_eq!(server.requests().len(), requests, "{options}");
    }
}
