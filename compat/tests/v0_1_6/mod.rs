//! Tests release 0.1.6 (commit `82171aed`), with what it stored in `stored/0.1.6/`.
//!
//! Each ignored test `write_*` wrote one of those files: see README.md.

mod descriptors;
mod names;
mod replays;

use std::time::Duration;

use serde_json::Value;

/// The test kit contacts no broker.
const BROKERS: &str = "127.0.0.1:1";
const SECOND: Duration = Duration::from_secs(1);

fn stored(name: &str) -> Vec<Value> {
    crate::v0_1_1::stored_by("0.1.6", name)
}

fn store(name: &str, lines: impl IntoIterator<Item = Value>) {
    crate::v0_1_1::store_for("0.1.6", name, lines);
}
