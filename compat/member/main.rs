//! A member with a rider state and receipts, for `tests/broker/upgrade/rollout.rs`. It inserts each record's position into the table
//! `booked`, and counts each partition's records in its rider.
//!
//! It is also built against the last release, so it uses only what that has.
//!
//! `rollout_member DATABASE_URL TOPIC [--earliest] [--recovered] [PROPERTY=VALUE..]`

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use deadpool_postgres::{Manager, Pool};
use keyway::{
    Assigned, ClientConfig, Engine, Failure, Keyway, Outcome, Record, Rider, RiderState, StartAt,
};
use keyway_receipts::deadpool_postgres_0_15::{classify, connect, pool, prune_forever};
use keyway_receipts::{Claim, Receipts};
use tokio_postgres::NoTls;

const CONCURRENCY: u32 = 2;
const GRACE: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Count(u64);

impl RiderState for Count {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.0 += 1;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(self.0.to_be_bytes().to_vec())
    }
}

fn restore(assigned: &Assigned) -> Count {
    assert!(!assigned.map_discarded && !assigned.log_truncated);
    match &assigned.rider {
        Rider::None => Count(0),
        Rider::Present(bytes) => Count(u64::from_be_bytes(bytes[..].try_into().expect("a count"))),
        lost => panic!("the count of {} is {lost:?}", assigned.partition),
    }
}

#[derive(Clone)]
struct Ledger {
    pool: Pool,
    receipts: Receipts,
    /// Until then, records with the key `stuck` fail.
    has_recovered: bool,
}

async fn book(ledger: Ledger, record: Record) -> Result<Outcome, Failure> {
    if record.key() == Some(b"stuck") && !ledger.has_recovered {
        return Err("the account is locked".into());
    }
    let position = format!("{}/{}", record.partition(), record.offset());
    let mut client = connect(&ledger.pool).await?;
    let mut tx = client.transaction().await.map_err(classify)?;
    if let Claim::Repeat(outcome) = ledger.receipts.claim(&mut tx, &record).await? {
        println!("repeat: {position}");
        return Ok(outcome);
    }
    let insert = "INSERT INTO booked VALUES ($1)";
    tx.execute(insert, &[&position]).await.map_err(classify)?;
    tx.commit().await.map_err(classify)?;
    Ok(Outcome::done_with(()))
}

/// Prints each kind of trouble once.
async fn print_troubles(engine: &Engine) -> Infallible {
    let mut printed = BTreeSet::new();
    loop {
        for trouble in &engine.status().troubles {
            let line = format!("trouble: {:?}", trouble.kind);
            if printed.insert(line.clone()) {
                println!("{line}");
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [url, topic, options @ ..] = &arguments[..] else {
        return Err("pass a database's URL and a topic".into());
    };
    let has = |flag| options.iter().any(|option| option == flag);
    let mut client = ClientConfig::new();
    for (property, value) in options.iter().filter_map(|option| option.split_once('=')) {
        client.set(property, value);
    }

    let ledger = Ledger {
        pool: pool(Manager::new(url.parse()?, NoTls), CONCURRENCY)?,
        receipts: Receipts::new("ledger"),
        has_recovered: has("--recovered"),
    };
    let schema = keyway_receipts::SCHEMA;
    ledger.pool.get().await?.batch_execute(schema).await?;

    let mut builder = Keyway::builder(client)
        .topics([topic])
        .concurrency(CONCURRENCY)
        .rider_state(restore)
        .async_handler_with(ledger.clone(), book);
    if has("--earliest") {
        builder = builder.start_at(StartAt::Earliest);
    }
    let engine = builder.build()?.start()?;
    tokio::select! {
        report = engine.run_until_signal(GRACE) => report?,
        never = prune_forever(&ledger.receipts, &ledger.pool, &engine) => match never {},
        never = print_troubles(&engine) => match never {},
    };
    Ok(())
}
