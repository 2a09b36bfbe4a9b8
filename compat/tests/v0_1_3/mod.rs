//! Tests release 0.1.3 (commit `b67b03d2`), with what it stored in `stored/0.1.3/`.
//!
//! Each ignored test `write_*` wrote one of those files: see README.md.

mod commits;
pub mod names;
pub mod values;

use std::time::Duration;

use keyway::testing::{TestEngine, TestRecord};
use keyway::{Builder, Record};
use keyway_compat::v0_1_3::webhooks;
use serde_json::Value;

const RECORDS: i64 = 600;
const SECOND: Duration = Duration::from_secs(1);

fn stored(name: &str) -> Vec<Value> {
    crate::v0_1_1::stored_by("0.1.3", name)
}

fn store(name: &str, lines: impl IntoIterator<Item = Value>) {
    crate::v0_1_1::store_for("0.1.3", name, lines);
}

/// Returns a builder for the test kit, which contacts no broker.
fn member() -> Builder {
    webhooks::member("127.0.0.1:1")
}

/// Returns the tenant of the record at an offset, which its header `tenant` names.
fn tenant(offset: i64) -> String {
    match offset % 3 {
        1 => "bad".to_owned(),
        _ => format!("tenant-{}", offset % 20),
    }
}

fn key(offset: i64) -> String {
    format!("{}/{}", tenant(offset), offset % 10)
}

/// Returns an engine that has completed all of `records` but those of the tenant `bad`.
fn with_failing_tenant(builder: Builder, records: i64) -> TestEngine {
    let mut engine = TestEngine::new(builder).expect("valid");
    for offset in 0..records {
        let record = TestRecord::new("orders", 0).key(key(offset));
        engine.feed_record(record.header("tenant", tenant(offset)));
    }
    engine.advance(30 * SECOND);
    engine
}

/// Returns an engine that has crashed this many times, and whose call for offset 1 never returns.
fn after_crashes(crashes: usize) -> TestEngine {
    let builder = member().remember_failures();
    let builder = builder.async_handler(|record: Record| async move {
        if record.offset() == 1 {
            std::future::pending::<()>().await;
        }
    });
    let mut engine = with_failing_tenant(builder, 3);
    for _ in 0..crashes {
        engine.crash().advance(2 * SECOND);
    }
    engine
}
