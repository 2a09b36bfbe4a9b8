//! The adapter for sqlx that users of 0.1.6 have copied, unchanged, and a handler for it.

use std::time::Duration;

use keyway::{Failure, Outcome, Record};
use keyway_receipts::{Claim, Executor};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Error, PgPool, PgTransaction};

use crate::payments::{Payments, add_to_balance, booked_event};

/// Wraps a transaction for claims, or the pool for pruning.
pub(crate) struct Sqlx<T>(pub(crate) T);

type Row = Result<Vec<String>, Failure>;

impl Executor for Sqlx<PgTransaction<'_>> {
    async fn query(&mut self, sql: &'static str, parameter: &[String]) -> Row {
        let query = sqlx::query_scalar(sql).bind(parameter);
        query.fetch_one(&mut *self.0).await.map_err(classify)
    }
}

impl Executor for Sqlx<&PgPool> {
    async fn query(&mut self, sql: &'static str, parameter: &[String]) -> Row {
        let query = sqlx::query_scalar(sql).bind(parameter);
        query.fetch_one(self.0).await.map_err(classify)
    }
}

/// Creates a pool with a connection for each call, and one for pruning.
pub(crate) fn pool(url: &str, concurrency: u32) -> Result<PgPool, Error> {
    // PgBouncer rejects this parameter.
    let options = url.parse::<PgConnectOptions>()?.extra_float_digits(None);
    Ok(PgPoolOptions::new()
        .max_connections(concurrency + 1)
        .acquire_timeout(Duration::from_secs(10))
        .connect_lazy_with(options))
}

pub(crate) async fn begin(pool: &PgPool) -> Result<Sqlx<PgTransaction<'static>>, Failure> {
    Ok(Sqlx(pool.begin().await.map_err(Failure::connect_failed)?))
}

/// Tells a bad record from a lost connection and from errors that a retry may fix.
pub(crate) fn classify(error: Error) -> Failure {
    let sqlstate = error.as_database_error().and_then(|it| it.code());
    match sqlstate.map(String::from) {
        Some(sqlstate) => keyway_receipts::classify(&sqlstate, error),
        None if matches!(error, Error::Io(_)) => Failure::connection_lost(error),
        None => error.into(),
    }
}

pub(crate) async fn book(app: Payments, record: Record) -> Result<Outcome, Failure> {
    let mut tx = begin(&app.pool).await?;
    if let Claim::Repeat(outcome) = app.receipts.claim(&mut tx, &record).await? {
        return Ok(outcome);
    }
    add_to_balance(&mut tx.0, &record).await?;
    let event = booked_event(&app, &record);
    let outcome = app.receipts.store(&mut tx, &record, vec![event]).await?;
    tx.0.commit().await.map_err(classify)?;
    Ok(outcome)
}
