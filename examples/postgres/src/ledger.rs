//! Adds each payment to its account's balance, exactly once. A record's key is the account, and its value is the amount
//! in cents, as text.

use deadpool_postgres::{Client, Pool, Transaction};
use futures_util::future::join_all;
use keyway::{Failure, Record};
use tokio_postgres::Error;
use tokio_postgres::error::DbError;

use crate::database::{classify, connect};
use crate::receipts::Receipts;

/// The ledger's tables.
pub const SCHEMA: &str = include_str!("ledger.sql");

const ADD: &str = "
    INSERT INTO accounts VALUES (convert_from($1, 'UTF8'), convert_from($2, 'UTF8')::bigint)
    ON CONFLICT (account) DO UPDATE SET balance = accounts.balance + excluded.balance";

/// A record's key and value. The database parses them, and rejects malformed ones.
pub type Payment<'r> = (Option<&'r [u8]>, Option<&'r [u8]>);

/// Books a batch in one transaction.
pub async fn book((pool, receipts): (Pool, Receipts), batch: Vec<Record>) -> Result<(), Failure> {
    receipts.install(&pool).await?;
    let mut client = connect(&pool).await?;
    let tx = client.transaction().await.map_err(classify)?;
    let claimed = receipts.claim(&tx, &batch).await?;
    let payments = claimed.iter().map(|record| (record.key(), record.value()));
    // Keyway splits a rejected batch until the bad record is alone.
    add_and_commit(tx, payments.collect())
        .await
        .map_err(classify)
}

/// Books a single record.
pub async fn book_one(state: (Pool, Receipts), record: Record) -> Result<(), Failure> {
    book(state, vec![record]).await
}

/// Updates the balances, and commits. The statements are pipelined, so they share one round trip.
pub async fn add_and_commit(
    tx: Transaction<'_>,
    mut payments: Vec<Payment<'_>>,
) -> Result<(), Error> {
    // Batches that lock their accounts in the same order can't deadlock.
    payments.sort_by_key(|(account, _)| *account);
    let add = tx.prepare_cached(ADD).await?;
    let mut statements = Vec::new();
    for (account, cents) in payments {
        statements.push(tx.execute_raw(&add, [account, cents]));
    }
    for result in join_all(statements).await {
        result?;
    }
    tx.commit().await
}

/// Stores a rejected record with its receipt, so that no redelivery books it or stores it again.
///
/// That is final, and Keyway sees a success. Use it only for an error that no later change of the code or the tables can fix.
pub async fn store_rejected(
    client: &mut Client,
    receipts: &Receipts,
    record: &Record,
    reason: &DbError,
) -> Result<(), Failure> {
    let tx = client.transaction().await.map_err(classify)?;
    for record in receipts.claim(&tx, std::slice::from_ref(record)).await? {
        let insert = "INSERT INTO rejected VALUES ($1, $2, $3, $4)";
        let (id, key, value) = (record.id().to_string(), record.key(), record.value());
        tx.execute(insert, &[&id, &key, &value, &reason.message()])
            .await
            .map_err(classify)?;
    }
    tx.commit().await.map_err(classify)
}
