//! Writes batches to SQLite, one transaction each. A failed batch is split until the bad record is isolated.

use std::path::PathBuf;

use anyhow::Result;
use keyway::{Failure, Keyway, Record};
use rusqlite::Connection;

use crate::shop::{GRACE, INSERT, Order, database};

fn insert(db: &mut Connection, records: Vec<Record>) -> Result<(), Failure> {
    let transaction = db.transaction()?;
    for record in records {
        let order: Order = record.json()?;
        transaction.execute(INSERT, (order.number, order.cents))?;
    }
    Ok(transaction.commit()?)
}

/// Runs the service until `stop` is ready.
pub async fn run(brokers: &str, file: PathBuf, stop: impl Future) -> Result<()> {
    let service = Keyway::connect(brokers)
        .group("archive")
        .topics(["orders"])
        .concurrency(1) // SQLite has one writer at a time
        .batch_handler_with(move || Ok(database(&file)?), insert);
    service.build()?.start()?.run_until(stop, GRACE).await?;
    Ok(())
}
