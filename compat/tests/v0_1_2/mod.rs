//! Tests release 0.1.2 (commit `9a7e50c0`), with what it stored in `stored/0.1.2/`.
//!
//! Each ignored test `write_*` wrote one of those files: see README.md.

pub mod key_offsets;
pub mod names;
mod stages;

use std::time::Duration;

use keyway::Builder;
use keyway::testing::{TestEngine, TestRecord};
use serde_json::Value;

const RECORDS: i64 = 600;

fn stored(name: &str) -> Vec<Value> {
    crate::v0_1_1::stored_by("0.1.2", name)
}

fn store(name: &str, lines: impl IntoIterator<Item = Value>) {
    crate::v0_1_1::store_for("0.1.2", name, lines);
}

/// Returns the tenant of the record at an offset. Its key is `tenant/orders`, and its header `tenant` has the name.
fn tenant(offset: i64) -> String {
    match offset % 3 {
        1 => "bad".to_owned(),
        _ => format!("tenant-{}", offset % 20),
    }
}

/// Returns an engine that has completed all records but those of the tenant `bad`, which it has deferred.
fn with_deferred_key(builder: Builder) -> TestEngine {
    let mut engine = TestEngine::new(builder).expect("valid");
    for tenant in (0..RECORDS).map(tenant) {
        let record = TestRecord::new("orders", 0).key(format!("{tenant}/orders"));
        engine.feed_record(record.header("tenant", tenant));
    }
    engine.advance(Duration::from_secs(30));
    engine
}
