//! One invoice for each order, exactly once: outputs and offsets are stored in one transaction, ten times a second.

use std::time::Duration;

use anyhow::Result;
use keyway::{CommitMode, Failure, Keyway, Output, Record};

use crate::shop::{GRACE, Order};

fn invoice(record: &Record) -> Result<Output, Failure> {
    let order: Order = record.json()?;
    let text = format!("{} cents are due", order.cents);
    Ok(Output::to("invoices").key_of(record).value(text))
}

/// Runs the service until `stop` is ready.
pub async fn run(brokers: &str, stop: impl Future) -> Result<()> {
    let service = Keyway::connect(brokers)
        .group("invoicing")
        .topics(["orders"])
        .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
        .handler(invoice);
    service.build()?.start()?.run_until(stop, GRACE).await?;
    Ok(())
}
