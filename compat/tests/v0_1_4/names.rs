//! The names that dashboards, alerts and links rely on, beyond those of 0.1.3.

use std::collections::BTreeSet;

use keyway::Record;
use keyway_compat::v0_1_4::saga;
use serde_json::Value;

use super::{BROKERS, SECOND, follower, store, stored, with_stuck_order};
use crate::v0_1_1::stored_by;
use crate::v0_1_3::names::published_by;

/// Returns the names of 0.1.3's members, of one that waits for an ancestor, and of one whose batches are cut short.
pub fn names() -> BTreeSet<String> {
    let batches = saga::payments(BROKERS)
        .batch_bytes(1)
        .batch_handler(|orders: Vec<Record>| Vec::from_iter(orders.iter().map(saga::pay)));
    let mut waiting = follower(saga::history(BROKERS));
    waiting.advance(30 * SECOND);
    &published_by([waiting, with_stuck_order(batches, 0, &[])]) | &crate::v0_1_3::names::names()
}

#[test]
fn json_metrics_alerts_and_anchors_keep_their_names() {
    let (mut missing, names) = (stored("names.jsonl"), names());
    assert!(missing.len() > 50, "{missing:?}");
    missing.retain(|name| !names.contains(name.as_str().expect("a name")));
    assert_eq!(missing, [Value::Null; 0]);
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_names() {
    let earlier = ["0.1.2", "0.1.3"]
        .map(|release| stored_by(release, "names.jsonl"))
        .concat();
    let names = names().into_iter().map(Value::from);
    store("names.jsonl", names.filter(|name| !earlier.contains(name)));
}
