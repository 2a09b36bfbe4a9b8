//! A handler's error is untrusted text: it must not control the terminal, forge a log line or flood the log.

use std::fs;

use serde_json::json;

use crate::common::{run_stderr, temp_file};

/// The maximum length of a line that contains one error. The error in these tests is 1 MiB long.
const MAX_LINE_BYTES: usize = 8 * 1024;

/// Asserts that a run fails, and prints safely, when its child responds to each record with `outcome` and a hostile
/// error.
#[track_caller]
fn assert_printed_safely(outcome: &str, arguments: &str) {
    let error = format!(
        "boom \x1b]0;title\x07\u{9b}2J\nforged {}",
        "e".repeat(1 << 20)
    );
    let response = temp_file(format!(
        "{}\n",
        json!({"offset": 0, "outcome": outcome, "error": error})
    ));
    let handler = format!(
        "exec:while read -r line; do cat {}; done",
        response.path().display()
    );
    let events = temp_file("");
    let run = format!("run --brokers mock --generate 1,1,1 --until-idle 1s {arguments}");
    let words = [
        "--handler",
        &handler,
        "--events",
        events.path().to_str().unwrap(),
    ];
    let (code, log) = run_stderr(&run, &words);
    assert_eq!(code, Some(1));
    let events = fs::read_to_string(&events).unwrap();
    for line in log.lines().chain(events.lines()) {
        assert!(line.len() <= MAX_LINE_BYTES, "{} bytes", line.len());
    }
    for line in log.lines() {
        assert!(
            !line.contains(char::is_control) && !line.starts_with("forged"),
            "{line:?}"
        );
    }
    assert!(log.contains(": boom"), "no final error message: {log}");
}

#[test]
fn stop_reason_is_sanitized() {
    assert_printed_safely("stop", "");
    assert_printed_safely("stop", "--log json");
}

#[test]
fn last_dead_letter_error_is_sanitized() {
    assert_printed_safely("dead-letter", "--dead-letter dead --max-dead-letters 1/min");
}
