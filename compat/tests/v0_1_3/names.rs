//! The names that dashboards, alerts and links rely on, beyond those of 0.1.2.

use std::collections::BTreeSet;

use keyway::testing::TestEngine;
use keyway_compat::v0_1_3::webhooks;
use serde_json::{Value, json};

use super::{RECORDS, after_crashes, member, store, stored, with_failing_tenant};
use crate::v0_1_1::engine::add_fields;
use crate::v0_1_1::stored_by;
use crate::v0_1_2::names::documented;

/// Returns the JSON fields and metric series of a member with a tenant's outage, and of one in a crash loop.
fn published() -> BTreeSet<String> {
    let builder = member().partition_buffer(50).log_keys(true);
    let builder = webhooks::configured(builder).expect("valid settings");
    published_by([with_failing_tenant(builder, RECORDS), after_crashes(4)])
}

pub fn published_by(engines: impl IntoIterator<Item = TestEngine>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for mut engine in engines {
        add_fields(&mut names, "Status", &json!(*engine.status()));
        let status = serde_json::from_str(&engine.answer("GET", "/status").body);
        add_fields(&mut names, "/status", &status.expect("JSON"));
        let metrics = engine.answer("GET", "/metrics").body;
        let series = metrics.lines().filter(|line| !line.starts_with('#'));
        let series = series.filter(|line| !line.contains("version="));
        names.extend(series.filter_map(|line| Some(line.rsplit_once(' ')?.0.to_owned())));
    }
    names
}

pub fn names() -> BTreeSet<String> {
    &published() | &documented()
}

#[test]
fn json_metrics_alerts_and_anchors_keep_their_names() {
    let (mut missing, names) = (stored("names.jsonl"), names());
    assert!(missing.len() > 100, "{missing:?}");
    missing.retain(|name| !names.contains(name.as_str().expect("a name")));
    assert_eq!(missing, [Value::Null; 0]);
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_names() {
    let earlier = stored_by("0.1.2", "names.jsonl");
    let names = names().into_iter().map(Value::from);
    store("names.jsonl", names.filter(|name| !earlier.contains(name)));
}
