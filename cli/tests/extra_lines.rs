//! An `exec:` child that responds twice for one record.

use std::fs;

use tempfile::NamedTempFile;

use crate::common::{Run, count_events, keyway};
use crate::exec_child;

const RESPOND_WITH_ERROR: &str = r#"respond retry '"error":"down"'"#;

/// Runs one child that completes each record and then runs the shell code `rest`. Asserts that the run stops, that its
/// error names the first record, and that no other record completes.
#[track_caller]
fn assert_stops(rest: &str, arguments: &str) {
    let handler = exec_child::handler(&format!(
        "while read -r line; do respond done; {rest}; done"
    ));
    let log = NamedTempFile::new().unwrap();
    let mut command = keyway("");
    command.stderr(log.reopen().unwrap());
    let run = Run::from_command(
        &mut command,
        &["--concurrency=1", "--handler", &handler],
        arguments,
    );
    let (status, _, events) = run.wait_for_exit();
    let log = fs::read_to_string(log.path()).unwrap();
    assert_eq!(
        (status.code(), count_events(&events, "done")),
        (Some(1), 1),
        "{rest}: {log}"
    );
    let (topic, partition, offset) = events.iter().find(|it| it.is("done")).unwrap().record_id();
    let error = format!("responded twice about {topic}/{partition}/{offset}, attempt 1");
    assert!(
        log.contains(&error) && log.contains("respond once"),
        "{rest}: {log}"
    );
}

const TWENTY_RECORDS_OPTIONS: &str = "--generate 20,1,10 --records 20";

#[test]
fn conflicting_response_stops_the_run() {
    assert_stops(RESPOND_WITH_ERROR, TWENTY_RECORDS_OPTIONS);
    assert_stops(
        &format!("sleep 0.2; {RESPOND_WITH_ERROR}"),
        TWENTY_RECORDS_OPTIONS,
    );
}

#[test]
fn conflict_after_log_line() {
    assert_stops(
        &format!("echo working; sleep 0.2; {RESPOND_WITH_ERROR}"),
        TWENTY_RECORDS_OPTIONS,
    );
}

#[test]
fn conflict_from_idle_child() {
    assert_stops(
        &format!("sleep 0.2; {RESPOND_WITH_ERROR}"),
        "--generate 1,1,10",
    );
}

#[test]
fn conflict_during_shutdown() {
    assert_stops(
        &format!("read -r end; {RESPOND_WITH_ERROR}"),
        "--generate 1,1,10 --records 1",
    );
}
