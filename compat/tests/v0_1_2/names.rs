//! The names that dashboards, alerts and links rely on.

use std::collections::BTreeSet;
use std::path::Path;

use keyway::KeySelector;
use keyway_compat::v0_1_2::isolation;
use serde_json::{Value, json};

use super::{store, stored, with_deferred_key};
use crate::v0_1_1::engine::add_fields;

/// Returns the JSON fields and metric series of a member with a deferred key and overload control.
fn published() -> BTreeSet<String> {
    let builder = isolation::configured(isolation::service("127.0.0.1:1", KeySelector::Key));
    let mut engine = with_deferred_key(builder.expect("valid settings"));
    let mut names = BTreeSet::new();
    add_fields(&mut names, "Status", &json!(*engine.status()));
    let metrics = engine.answer("GET", "/metrics").body;
    let series = metrics.lines().filter(|line| !line.starts_with('#'));
    let series = series.filter(|line| !line.contains("version="));
    names.extend(series.filter_map(|line| Some(line.rsplit_once(' ')?.0.to_owned())));
    names
}

/// Returns every metric, alert and runbook anchor. The workspace's tests compare these files with the sources.
pub fn documented() -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut names = BTreeSet::new();
    for (kind, file, before, after) in [
        ("metric", "docs/metrics.md", "| `keyway_", "`"),
        ("alert", "deploy/alerts.yml", "- alert: ", "\n"),
        ("runbook", "docs/runbook.md", "\n### ", "\n"),
    ] {
        let text = std::fs::read_to_string(root.join(file)).expect("a file of the project");
        let found = text.split(before).skip(1);
        let found = found.filter_map(|rest| Some(rest.split_once(after)?.0));
        names.extend(found.map(|name| format!("{kind} {name}")));
    }
    names
}

fn names() -> BTreeSet<String> {
    &published() | &documented()
}

#[test]
fn json_metrics_alerts_and_anchors_keep_their_names() {
    let (mut missing, names) = (stored("names.jsonl"), names());
    assert!(missing.len() > 400, "{missing:?}");
    missing.retain(|name| !names.contains(name.as_str().expect("a name")));
    assert_eq!(missing, [Value::Null; 0]);
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_names() {
    store("names.jsonl", names().into_iter().map(Value::from));
}
