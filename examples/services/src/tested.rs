//! A service with its test, which needs no broker and does not wait for the retry.

use std::sync::Arc;

use anyhow::Result;
use keyway::{Builder, Failure, Keyway, Record};

use crate::shop::{Bank, GRACE};

async fn charge(bank: Arc<Bank>, record: Record) -> Result<(), Failure> {
    Ok(bank.charge(&record.json()?).await?)
}

fn service(brokers: &str, bank: Arc<Bank>) -> Builder {
    Keyway::connect(brokers)
        .group("tested")
        .topics(["orders"])
        .async_handler_with(bank, charge)
}

/// Runs the service until `stop` is ready.
pub async fn run(brokers: &str, bank: Arc<Bank>, stop: impl Future) -> Result<()> {
    let engine = service(brokers, bank).build()?.start()?;
    engine.run_until(stop, GRACE).await?;
    Ok(())
}

#[test]
fn charge_is_retried_after_error() -> Result<()> {
    use crate::tests::{MINUTE, bank_that_fails_once, order, statuses};
    use keyway::testing::TestEngine;
    use std::time::Duration;

    let (server, bank) = bank_that_fails_once()?;
    let mut engine = TestEngine::new(service("", bank))?;
    engine.feed("orders", 0, "ann", order(1)).settle(MINUTE);
    engine.advance(Duration::from_secs(2)).settle(MINUTE);
    assert_eq!(statuses(&server), [500, 200]);
    Ok(())
}
