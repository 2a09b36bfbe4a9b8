//! The results of `keyway run --until-end` and `keyway group wait`, which `cli/tests/released.rs` compares with today's.

use serde_json::json;

use super::{broker_with, run_command, store};

/// They run in this order, on a topic with ten records.
const LINES: [&str; 4] = [
    "group wait orders/0/9 --group billing --within 0s",
    "run --group billing --topic orders --handler noop --until-end",
    "group wait orders/0/9 --group billing --within 0s",
    "group wait orders/7/0 --group billing --within 0s",
];

#[test]
#[ignore = "it was run once: see README.md"]
fn write_waits() {
    let broker = broker_with(&["orders"]);
    let produced = broker.produce_numbered("orders", 0, 0, 10);
    produced.expect("produced");
    let lines = LINES.map(|line| {
        let (code, mut answer) = run_command(line, &broker.bootstrap());
        // The texts of errors are not promised, and a summary's other numbers differ from run to run.
        if let Some(error) = answer.get("error").filter(|it| it.is_object()) {
            answer = json!({"error": {"name": error["name"]}});
        } else if line.starts_with("run") {
            answer = json!({"records": answer["records"]});
        }
        json!({"line": line, "code": code, "answer": answer})
    });
    store("waits.jsonl", lines);
}
