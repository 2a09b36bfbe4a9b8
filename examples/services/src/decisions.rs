//! Typed JSON, with a different outcome for each error. While an order waits for a retry, other customers continue.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use keyway::{DeadLetters, Exhausted, Failure, Keyway, Record, Retry};

use crate::shop::{Bank, GRACE, Order};

async fn charge(bank: Arc<Bank>, record: Record) -> Result<(), Failure> {
    let order: Order = record.json()?;
    match bank.post(&order).await? {
        200 => Ok(()),
        401 => Err(Failure::stop("the bank rejects our credentials")),
        402 => Err(Failure::dead_letter("the card is declined")),
        429 => Err(Failure::retry_after(Duration::from_secs(2), "rate limited")),
        status => Err(format!("the bank responded {status}").into()),
    }
}

/// Runs the service until `stop` is ready.
pub async fn run(brokers: &str, bank: Arc<Bank>, stop: impl Future) -> Result<()> {
    let service = Keyway::connect(brokers)
        .group("payments")
        .topics(["orders"])
        .retry(Retry::default().then(Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("orders.dead"))
        .async_handler_with(bank, charge);
    service.build()?.start()?.run_until(stop, GRACE).await?;
    Ok(())
}
