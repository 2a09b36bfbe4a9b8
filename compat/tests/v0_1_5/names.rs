//! The names that dashboards, alerts and links rely on, beyond those of 0.1.4.

use std::collections::BTreeSet;

use keyway::DeadLetters;
use keyway::testing::TestEngine;
use keyway_compat::v0_1_5::billing;
use serde_json::Value;

use super::{BROKERS, SECOND, store, stored};
use crate::v0_1_1::stored_by;
use crate::v0_1_3::names::published_by;

/// Returns the names of 0.1.4's members, and of one with a dead letter and a lost connection.
pub fn names() -> BTreeSet<String> {
    let service = billing::service(BROKERS, DeadLetters::headers("dead"));
    let mut engine = TestEngine::new(service).expect("valid");
    let orders = [("a", "fine"), ("b", "invalid"), ("c", "reset")];
    engine.feed_all("orders", 0, orders).advance(30 * SECOND);
    &published_by([engine]) | &crate::v0_1_4::names::names()
}

#[test]
fn json_metrics_alerts_and_anchors_keep_their_names() {
    let (mut missing, names) = (stored("names.jsonl"), names());
    assert!(missing.len() > 5, "{missing:?}");
    missing.retain(|name| !names.contains(name.as_str().expect("a name")));
    assert_eq!(missing, [Value::Null; 0]);
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_names() {
    let earlier = ["0.1.2", "0.1.3", "0.1.4"]
        .map(|release| stored_by(release, "names.jsonl"))
        .concat();
    let names = names().into_iter().map(Value::from);
    store("names.jsonl", names.filter(|name| !earlier.contains(name)));
}
