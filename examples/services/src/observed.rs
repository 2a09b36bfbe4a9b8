//! Metrics and traces: a span around each attempt, and `/metrics`, `/live`, `/ready`, `/status` and a status page over
//! HTTP.

use std::sync::Arc;

use anyhow::Result;
use keyway::{Failure, Keyway, Record};
use tokio::net::TcpListener;
use tracing::info_span;

use crate::shop::{Bank, GRACE, serve};

async fn charge(bank: Arc<Bank>, record: Record) -> Result<(), Failure> {
    Ok(bank.charge(&record.json()?).await?)
}

/// Runs the service until `stop` is ready.
pub async fn run(
    brokers: &str,
    bank: Arc<Bank>,
    port: TcpListener,
    stop: impl Future,
) -> Result<()> {
    let service = Keyway::connect(brokers)
        .group("observed")
        .topics(["orders"])
        .span(|record| info_span!("charge", id = %record.id()))
        .async_handler_with(bank, charge);
    let engine = service.build()?.start()?;
    let end = engine.run_until(stop, GRACE);
    serve(port, |method, path| engine.answer(method, path), end).await?;
    Ok(())
}
