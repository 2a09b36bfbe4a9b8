//! A service with receipts for each driver. It only has to compile: `signatures/` omits the implementations of `Executor` for the
//! drivers' types, and does not show that these futures are `Send`.

use std::convert::Infallible;

use keyway::{Builder, Engine, Failure, Outcome, Record};
use keyway_receipts::{Claim, Receipts, deadpool_postgres_0_15, sqlx_0_9};
use tokio::task::JoinHandle;

const BOOK: &str = "INSERT INTO payments VALUES ($1)";

async fn book_with_sqlx(
    (pool, receipts): (sqlx::PgPool, Receipts),
    payment: Record,
) -> Result<Outcome, Failure> {
    let mut connection = sqlx_0_9::connect(&pool).await?;
    let _: &mut sqlx::PgConnection = &mut connection;
    let mut tx = connection.begin().await?;
    if let Claim::Repeat(outcome) = receipts.claim(&mut tx, &payment).await? {
        return Ok(outcome);
    }
    let book = sqlx::query(BOOK).bind(payment.value());
    book.execute(&mut *tx).await.map_err(sqlx_0_9::classify)?;
    tx.commit().await.map_err(sqlx_0_9::classify)?;
    Ok(Outcome::Done)
}

async fn book_with_deadpool(
    (pool, receipts): (deadpool_postgres::Pool, Receipts),
    payment: Record,
) -> Result<Outcome, Failure> {
    use deadpool_postgres_0_15::{classify, connect};

    let mut client = connect(&pool).await?;
    let mut tx = client.transaction().await.map_err(classify)?;
    if let Claim::Repeat(outcome) = receipts.claim(&mut tx, &payment).await? {
        return Ok(outcome);
    }
    let value = payment.value();
    tx.execute(BOOK, &[&value]).await.map_err(classify)?;
    // A shared reference is an executor too.
    let outcome = receipts.store(&mut &tx, &payment, Vec::new()).await?;
    tx.commit().await.map_err(classify)?;
    Ok(outcome)
}

pub fn with_sqlx(builder: Builder, pool: sqlx::PgPool) -> Builder {
    let receipts = Receipts::new("ledger").wait_after_restore();
    builder.async_handler_with((pool, receipts), book_with_sqlx)
}

pub fn with_deadpool(builder: Builder, pool: deadpool_postgres::Pool) -> Builder {
    builder.async_handler_with((pool, Receipts::new("ledger")), book_with_deadpool)
}

pub fn spawn_sqlx_pruner(
    receipts: Receipts,
    pool: sqlx::PgPool,
    engine: Engine,
) -> JoinHandle<Infallible> {
    tokio::spawn(async move { sqlx_0_9::prune_forever(&receipts, &pool, &engine).await })
}

pub fn spawn_deadpool_pruner(
    receipts: Receipts,
    pool: deadpool_postgres::Pool,
    engine: Engine,
) -> JoinHandle<Infallible> {
    use deadpool_postgres_0_15::prune_forever;

    tokio::spawn(async move { prune_forever(&receipts, &pool, &engine).await })
}
