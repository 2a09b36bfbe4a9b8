//! Runs the services with a broker in the process, a web server as the bank, and a database in a file.

#[path = "../../../../tests/src/count.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with other test programs")]
mod count;
mod plain;
mod services;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use keyway::decode::Utf8;
use keyway::testing::MockBroker;
use keyway_examples::{Receiver, Reply};
use serde_json::json;

use crate::shop::{Bank, database};

pub(crate) const MINUTE: Duration = Duration::from_secs(60);

/// Returns an order that costs a hundred times its number.
pub(crate) fn order(number: u32) -> String {
    format!(r#"{{"number":{number},"cents":{}}}"#, number * 100)
}

/// Starts a broker with all topics, and these orders of one customer.
fn broker(orders: &[u32]) -> Result<MockBroker> {
    let broker = MockBroker::start(1)?;
    for topic in ["orders", "orders.dead", "charged", "invoices", "totals"] {
        broker.create_topic(topic, 1)?;
    }
    for number in orders {
        broker.produce("orders", 0, b"ann", order(*number).as_bytes())?;
    }
    Ok(broker)
}

fn topic_values(broker: &MockBroker, topic: &str) -> Vec<String> {
    let records = broker.records(topic).expect("the topic exists");
    let text = |record: keyway::Record| record.value_as(Utf8).expect("text");
    records.into_iter().map(text).collect()
}

/// Starts a bank that responds to an order's first request with the status `first(number)`, and with 200 after that.
fn bank(first: fn(u16) -> u16) -> Result<(Receiver, Arc<Bank>)> {
    let server = Receiver::start(move |request| match request.idempotency_key.parse() {
        Ok(number) if request.earlier == 0 => Reply::status(first(number)),
        _ => Reply::status(200),
    })?;
    let bank = Bank::at(&server.url("/"))?;
    Ok((server, bank))
}

pub(crate) fn bank_that_fails_once() -> Result<(Receiver, Arc<Bank>)> {
    bank(|_| 500)
}

pub(crate) fn statuses(server: &Receiver) -> Vec<u16> {
    server.deliveries().iter().map(|it| it.status).collect()
}

/// Returns the sum of the stored orders; `None` without any, or while the database is locked.
fn stored_cents(file: &Path) -> Option<u32> {
    let sum = "SELECT sum(cents) FROM orders";
    database(file)
        .ok()?
        .query_row(sum, (), |row| row.get(0))
        .ok()
}

/// Writes the settings of both configured services.
fn config(folder: &Path, broker: &MockBroker, bank: &Receiver) -> Result<PathBuf> {
    let config = json!({
        "brokers": broker.bootstrap(),
        "bank": bank.url("/"),
        "kafka": {"group.id": "g", "auto.offset.reset": "earliest", "enable.auto.commit": "true", "enable.partition.eof": "false"},
        "keyway": {"concurrency": 64, "rate": "500/s", "retry": {"attempts": 1, "then": "skip"}},
        "retry_ms": 1,
    });
    let file = folder.join("config.json");
    std::fs::write(&file, config.to_string())?;
    Ok(file)
}

/// Waits for a condition. Serves as a service's shutdown signal.
pub(crate) async fn when(mut condition: impl FnMut() -> bool) {
    let mut timeout = count::Timeout::start(2 * MINUTE);
    while !timeout.poll(&mut condition) {
        assert!(!timeout.is_expired(), "timed out waiting for the service");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until a topic has this many records.
async fn wait_for_records(broker: &MockBroker, topic: &str, records: usize) {
    when(|| count::at_least(topic_values(broker, topic).len(), records)).await;
}
