//! Tests release 0.1.4 (commit `ed63c044`), with what it stored in `stored/0.1.4/`.
//!
//! Each ignored test `write_*` wrote one of those files: see README.md.

mod commits;
mod lineages;
pub mod names;
mod values;

use std::time::Duration;

use keyway::Builder;
use keyway::testing::{TestEngine, TestRecord};
use serde_json::Value;

/// The test kit contacts no broker.
const BROKERS: &str = "127.0.0.1:1";
const SECOND: Duration = Duration::from_secs(1);
const ORDERS: i64 = 100;
/// The timestamp of the record at offset 0. Each further one is a millisecond later.
const FIRST_TIMESTAMP: i64 = 1_700_000_000_000;

type Headers = Vec<(Vec<u8>, Option<Vec<u8>>)>;

fn stored(name: &str) -> Vec<Value> {
    crate::v0_1_1::stored_by("0.1.4", name)
}

fn store(name: &str, lines: impl IntoIterator<Item = Value>) {
    crate::v0_1_1::store_for("0.1.4", name, lines);
}

fn record(topic: &str, offset: i64, headers: &Headers) -> TestRecord {
    let record = TestRecord::new(topic, 0).key(format!("{topic}-{offset}"));
    let record = record.timestamp(FIRST_TIMESTAMP + offset);
    headers.iter().fold(record, |record, (name, value)| {
        record.header(name, value.as_ref().expect("a value"))
    })
}

/// Returns an engine that has read the orders, of which one is stuck, and a payment with each of these headers.
fn with_stuck_order(builder: Builder, stuck: i64, payments: &[Headers]) -> TestEngine {
    let mut engine = TestEngine::new(builder).expect("valid");
    for offset in 0..ORDERS {
        let value = if offset == stuck { "stuck" } else { "fine" };
        engine.feed_record(record("orders", offset, &Headers::new()).value(value));
    }
    for (offset, headers) in (0..).zip(payments) {
        engine.feed_record(record("payments", offset, headers));
    }
    engine.advance(3 * SECOND);
    engine
}

/// Returns a follower for which order 1 is stuck. Payment 0 waits for that order, and payment 1 is complete.
fn follower(builder: Builder) -> TestEngine {
    let payments = [1, 41].map(|order| lineages::stamped(&[], &[("orders", 0, order)]));
    with_stuck_order(builder, 1, &payments)
}
