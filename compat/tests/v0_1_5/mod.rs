//! Tests release 0.1.5 (commit `00cda36a`), with what it stored in `stored/0.1.5/`.
//!
//! Each ignored test `write_*` wrote one of those files: see README.md.

mod command;
pub mod names;
pub mod origins;

use std::time::Duration;

use serde_json::Value;

/// The test kit contacts no broker.
const BROKERS: &str = "127.0.0.1:1";
const SECOND: Duration = Duration::from_secs(1);

fn stored(name: &str) -> Vec<Value> {
    crate::v0_1_1::stored_by("0.1.5", name)
}

fn store(name: &str, lines: impl IntoIterator<Item = Value>) {
    crate::v0_1_1::store_for("0.1.5", name, lines);
}
