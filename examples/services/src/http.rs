//! HTTP calls in a tokio service: charges a hundred orders concurrently, each customer's in order.

use std::sync::Arc;

use anyhow::Result;
use keyway::{Failure, Keyway, Output, Record};

use crate::shop::{Bank, GRACE, Order};

async fn charge(bank: Arc<Bank>, record: Record) -> Result<Output, Failure> {
    let order: Order = record.json()?; // an invalid order is put on hold
    bank.charge(&order).await?; // retried after an error
    Ok(Output::to("charged").key_of(&record).json(&order)?)
}

/// Runs the service until `stop` is ready.
pub async fn run(brokers: &str, bank: Arc<Bank>, stop: impl Future) -> Result<()> {
    let service = Keyway::connect(brokers)
        .group("billing")
        .topics(["orders"])
        .concurrency(100)
        .async_handler_with(bank, charge);
    service.build()?.start()?.run_until(stop, GRACE).await?;
    Ok(())
}
