//! Three kinds of consumer, one in each module. They run until a signal arrives.

mod forwarder;
mod indexer;
mod pipeline;

use std::time::Duration;

use anyhow::{Context as _, bail};
use keyway::Keyway;
use rusqlite::Connection;

const USAGE: &str =
    "usage: embedding indexer   BROKERS GROUP TOPIC SQLITE_FILE   [PROPERTY=VALUE..]
       embedding pipeline  BROKERS GROUP TOPIC SQLITE_FILE   [PROPERTY=VALUE..]
       embedding forwarder BROKERS GROUP TOPIC OTHER_BROKERS [PROPERTY=VALUE..]";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [kind, brokers, group, topic, target, properties @ ..] = &arguments[..] else {
        bail!(USAGE);
    };
    let mut builder = Keyway::connect(brokers).group(group).topics([topic]);
    for property in properties {
        let (name, value) = property.split_once('=').context(USAGE)?;
        builder = builder.property(name, value);
    }
    let builder = match kind.as_str() {
        "indexer" => indexer::configure(builder, open(target)?)?,
        "pipeline" => pipeline::configure(builder, open(target)?)?,
        "forwarder" => forwarder::configure(builder, target),
        _ => bail!(USAGE),
    };
    let engine = builder.build()?.start()?;
    let report = engine.run_until_signal(Duration::from_secs(30)).await?;
    println!(
        "{} records in {:.3} s, {} failed attempts",
        report.records,
        report.running.as_secs_f64(),
        report.failed
    );
    Ok(())
}

/// Opens a database that all members share.
fn open(path: &str) -> rusqlite::Result<Connection> {
    let mut database = Connection::open(path)?;
    database.busy_timeout(Duration::from_secs(60))?;
    database.pragma_update(None, "journal_mode", "wal")?;
    database.set_transaction_behavior(rusqlite::TransactionBehavior::Immediate);
    Ok(database)
}
