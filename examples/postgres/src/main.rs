//! Books payments, crashes before it has committed an offset, and gets them all again. No balance is wrong.
//!
//! `DATABASE_URL=postgres://USER:PASSWORD@HOST/DATABASE postgres-ledger [--brokers HOST:PORT]`
//!
//! The tables are in a new schema, which is dropped at the end.

use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use deadpool_postgres::Pool;
use keyway::{Failure, Keyway};
use keyway_examples::{Cluster, until};
use keyway_postgres::receipts::{self, Receipts};
use keyway_postgres::{database, ledger};
use tokio_postgres::Config;

const ACCOUNTS: i64 = 100;
const PAYMENTS: i64 = 1_000;
const CENTS: i64 = 250;

const HOW_TO_START: &str = "This example needs PostgreSQL. To start a server:
  docker run --rm -d -p 127.0.0.1:5432:5432 -e POSTGRES_PASSWORD=example postgres:17
  export DATABASE_URL=postgres://postgres:example@127.0.0.1/postgres";

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(std::io::stderr)
        .init();
    let Err(error) = run().await else {
        return ExitCode::SUCCESS;
    };
    let cause = error.source().map(|cause| format!(": {cause}"));
    eprintln!("error: {error}{}", cause.unwrap_or_default());
    ExitCode::FAILURE
}

async fn run() -> Result<(), Box<dyn Error>> {
    let schema = format!("keyway_ledger_{}", UNIX_EPOCH.elapsed()?.as_micros());
    let pool = open(&schema).await;
    let pool = pool.map_err(|failure| format!("{}\n{HOW_TO_START}", failure.reason()))?;
    let cluster = Cluster::from_arguments("ledger", 4).await?;
    println!("Kafka: {cluster}");

    let result = demonstrate(&cluster, &pool, &schema).await;
    cluster.clean_up().await?;
    let drop = format!("DROP SCHEMA IF EXISTS {schema} CASCADE");
    pool.get().await?.batch_execute(&drop).await?;
    result
}

async fn open(schema: &str) -> Result<Pool, Failure> {
    // Both errors could quote the password, so they are replaced.
    let url = std::env::var("DATABASE_URL").map_err(|_| "DATABASE_URL is not set")?;
    let mut config: Config = url.parse().map_err(|_| "DATABASE_URL is not a valid URL")?;
    let options = config.get_options().unwrap_or_default();
    config.options(format!("{options} -c search_path={schema}"));
    let pool = database::pool(config)?;
    drop(database::connect(&pool).await?);
    Ok(pool)
}

async fn demonstrate(cluster: &Cluster, pool: &Pool, schema: &str) -> Result<(), Box<dyn Error>> {
    let tables = [receipts::SCHEMA, ledger::SCHEMA].concat();
    let create = format!("CREATE SCHEMA {schema}; {tables}");
    pool.get().await?.batch_execute(&create).await?;
    let payment = |number| (format!("account-{}", number % ACCOUNTS), CENTS.to_string());
    cluster.produce_all((0..PAYMENTS).map(payment))?;

    consume_and_crash(cluster, pool).await?;
    println!("A member booked {PAYMENTS} payments, and crashed before its offset commit.");
    let repeated = consume_and_crash(cluster, pool).await?;
    println!("The next member got {repeated} of them again.");

    let count = "SELECT count(*) FROM accounts WHERE balance = $1";
    let balance = PAYMENTS / ACCOUNTS * CENTS;
    let row = pool.get().await?.query_one(count, &[&balance]).await?;
    let correct: i64 = row.get(0);
    println!("{correct} of {ACCOUNTS} balances are correct.");
    match correct {
        ACCOUNTS => Ok(()),
        _ => Err("a payment was lost or booked twice".into()),
    }
}

/// Returns the number of records that the member handled.
async fn consume_and_crash(cluster: &Cluster, pool: &Pool) -> Result<u64, Box<dyn Error>> {
    let receipts = Receipts::new(cluster.group());
    let engine = database::configure(Keyway::builder(cluster.client()))
        .group(cluster.group())
        .topics([cluster.topic()])
        // Only for the demonstration: the crash loses all progress.
        .commit_interval(Duration::from_secs(600))
        .async_handler_with((pool.clone(), receipts.clone()), ledger::book_one)
        .build()?
        .start()?;
    let done = || -> i64 { engine.status().partitions.iter().map(|it| it.base).sum() };
    tokio::select! {
        result = until("all payments", || done() == PAYMENTS) => result?,
        result = engine.finished() => result.map(drop)?,
        never = receipts.prune_forever(pool, &engine) => match never {},
    }
    let handled = engine.status().completed;
    engine.abandon();
    Ok(handled)
}
