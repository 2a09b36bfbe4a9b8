//! Connects `keyway-receipts` to sqlx. This is the only file to copy.

use std::time::Duration;

use keyway::Failure;
use keyway_receipts::Executor;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Error, PgPool, PgTransaction};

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
