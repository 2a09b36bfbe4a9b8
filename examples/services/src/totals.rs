//! A running total per customer. An order counts once, even if its output is rejected and it is retried.
//!
//! The totals restart at zero with each assignment. For durable totals, load them from your store, or use
//! `keyway-stages`.

use anyhow::Result;
use keyway::{Failure, Keyway, Output, Record};

use crate::shop::{GRACE, Order};

fn add(total: &mut u64, record: &Record) -> Result<Output, Failure> {
    *total += u64::from(record.json::<Order>()?.cents);
    Ok(Output::to("totals").key_of(record).json(total)?)
}

/// Runs the service until `stop` is ready.
pub async fn run(brokers: &str, stop: impl Future) -> Result<()> {
    let service = Keyway::connect(brokers)
        .group("totals")
        .topics(["orders"])
        .keyed(|_| Ok(0), add);
    service.build()?.start()?.run_until(stop, GRACE).await?;
    Ok(())
}
