//! A service with sqlx that books each record of `payments` and publishes it to `payments.booked`, both exactly once.
//!
//! `DATABASE_URL=postgres://.. BROKERS=HOST:PORT cargo run -p keyway-postgres --example sqlx_payments [-- --batches]`

mod payments;

use std::env;
use std::error::Error;
use std::time::Duration;

use keyway::{Circuit, CommitMode, Keyway};
use keyway_receipts::{Receipts, sqlx_0_9};

use crate::payments::{Payments, book, book_batch};

const CONCURRENCY: u32 = 32;

const ACCOUNTS: &str =
    "CREATE TABLE IF NOT EXISTS accounts (account text PRIMARY KEY, balance bigint NOT NULL)";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let variable = |name| env::var(name).map_err(|_| format!("set {name}"));
    let (url, brokers) = (variable("DATABASE_URL")?, variable("BROKERS")?);

    let pool = sqlx_0_9::pool(&url, CONCURRENCY)?;
    sqlx::raw_sql(keyway_receipts::SCHEMA)
        .execute(&pool)
        .await?;
    let receipts = Receipts::new("ledger");

    sqlx::raw_sql(ACCOUNTS).execute(&pool).await?;
    let app = Payments {
        pool: pool.clone(),
        receipts: receipts.clone(),
        events: "payments.booked".into(),
    };

    let builder = Keyway::connect(&brokers)
        .group("ledger")
        .topics(["payments"])
        .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
        .concurrency(CONCURRENCY)
        .timeout(Duration::from_secs(30))
        .circuit(Circuit::default());

    let builder = if env::args().any(|argument| argument == "--batches") {
        builder.async_batch_handler_with(app, book_batch)
    } else {
        builder.async_handler_with(app, book)
    };

    let engine = builder.build()?.start()?;
    tokio::select! {
        report = engine.run_until_signal(Duration::from_secs(30)) => report?,
        never = sqlx_0_9::prune_forever(&receipts, &pool, &engine) => match never {},
    };

    Ok(())
}
