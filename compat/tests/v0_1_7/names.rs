//! The names that dashboards, alerts and links rely on, beyond those of 0.1.6. The members of 0.1.5 publish all of them.

use serde_json::Value;

use super::{store, stored};
use crate::v0_1_1::stored_by;
pub use crate::v0_1_5::names::names;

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
    let earlier = ["0.1.2", "0.1.3", "0.1.4", "0.1.5", "0.1.6"]
        .map(|release| stored_by(release, "names.jsonl"))
        .concat();
    let names = names().into_iter().map(Value::from);
    store("names.jsonl", names.filter(|name| !earlier.contains(name)));
}
