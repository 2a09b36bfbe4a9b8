//! JSON lines contain no U+2028, U+2029 or U+0085, at which Node's `readline` and Java's `Scanner` end a line.

use std::fs;
use std::time::Duration;

use keyway::testing::MockBroker;
use serde_json::{Value, json};

use crate::common::{keyway, temp_file};
use crate::exec_child::{self, COMPLETE_ALL};

const SEPARATORS: [char; 3] = ['\u{2028}', '\u{2029}', '\u{85}'];
const TEXT: &str = "é\u{2028}\\\u{2029}\u{85}€";

/// Asserts that no line has a raw separator, and that one of them has `TEXT` at this JSON pointer.
#[track_caller]
fn assert_escaped(lines: &[u8], pointer: &str) {
    let lines = std::str::from_utf8(lines).unwrap();
    assert!(!lines.contains(SEPARATORS), "{lines:?}");
    let mut values = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert!(
        values.any(|value| value.pointer(pointer) == Some(&TEXT.into())),
        "{pointer}: {lines}"
    );
}

#[test]
fn requests_events_and_log_are_escaped() {
    let failure = json!({"offset": 0, "outcome": "retry", "error": TEXT});
    for (options, response, pointer) in [
        ("", failure.clone(), "/key"),
        ("--content-type json", failure.clone(), "/value/text"),
        ("--batch 2", json!([failure]), "/0/key"),
    ] {
        let broker = MockBroker::start(1).unwrap();
        broker.set_first_rebalance_delay(Duration::ZERO);
        broker.create_topic("t", 1).unwrap();
        let value = json!({ "text": TEXT }).to_string();
        broker
            .produce("t", 0, TEXT.as_bytes(), value.as_bytes())
            .unwrap();
        let [requests, events] = [(); 2].map(|()| temp_file(""));
        let child = exec_child::handler(&format!(
            r"head -n 1 > {}; printf '%s\n' '{response}'; {COMPLETE_ALL}",
            requests.path().display()
        ));
        let output = keyway(&format!(
            "run -b {} -t t --records 1 --retry 1ms,1,1ms,0 --log json {options}",
            broker.bootstrap()
        ))
        .args(["--group", TEXT, "--handler", &child, "--events"])
        .arg(events.path())
        .env_remove("RUST_LOG")
        .output()
        .unwrap();
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert_escaped(&fs::read(requests.path()).unwrap(), pointer);
        assert_escaped(&fs::read(events.path()).unwrap(), "/reason");
        assert_escaped(&output.stderr, "/group");
    }
}
