//! The adapter for sqlx 0.9, with the feature `with-sqlx-0_9`. TLS needs one of sqlx's features, such as `tls-rustls`.
//!
//! ```
//! use keyway::{Failure, Outcome, Record};
//! use keyway_receipts::sqlx_0_9::{classify, connect};
//! use keyway_receipts::{Claim, Receipts};
//!
//! async fn book((pool, receipts): (sqlx::PgPool, Receipts), record: Record) -> Result<Outcome, Failure> {
//!     let mut connection = connect(&pool).await?;
//!     let mut tx = connection.begin().await?;
//!     if let Claim::Repeat(outcome) = receipts.claim(&mut tx, &record).await? {
//!         return Ok(outcome);
//!     }
//!     // Your own statements go here.
//!     tx.commit().await.map_err(classify)?;
//!     Ok(Outcome::Done)
//! }
//! ```
//!
//! A claim on the pool would commit a receipt without its writes, so it does not compile:
//!
//! ```compile_fail,E0277
//! async fn book(mut pool: sqlx::PgPool, receipts: keyway_receipts::Receipts, record: keyway::Record) {
//!     let _ = receipts.claim(&mut pool, &record).await;
//! }
//! ```

use std::convert::Infallible;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use keyway::{Engine, Failure};
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Error, PgConnection, PgPool, PgTransaction, Postgres, Row as _};
use tokio::time::timeout;

use crate::driver::{
    Autocommit, CONNECT_TIMEOUT, PING_TIMEOUT, SHOW_READ_ONLY, classify_server_error,
    needs_read_only_check,
};
use crate::owner::is_serializable;
use crate::{Executor, Receipts};

/// Creates a pool with a connection for each concurrent call, and one for pruning. It connects on first use, and replaces
/// its connections to a read-only server after [`classify`] has seen that reject a write.
///
/// A pool with your own options works too. Start from this pool's `options().clone()` to keep that check.
///
/// # Errors
/// If the URL is invalid.
///
/// # Panics
/// Outside of a tokio runtime, as sqlx does.
pub fn pool(url: &str, concurrency: u32) -> Result<PgPool, Error> {
    // PgBouncer rejects this parameter.
    let options = url.parse::<PgConnectOptions>()?.extra_float_digits(None);
    Ok(PgPoolOptions::new()
        .max_connections(concurrency.saturating_add(1))
        .acquire_timeout(CONNECT_TIMEOUT)
        .before_acquire(|connection, metadata| Box::pin(is_reusable(connection, metadata.age)))
        .connect_lazy_with(options))
}

async fn is_reusable(connection: &mut PgConnection, age: Duration) -> Result<bool, Error> {
    if !needs_read_only_check(age, age) {
        return Ok(true);
    }
    let row = sqlx::Executor::fetch_one(connection, SHOW_READ_ONLY).await?;
    Ok(row.try_get::<&str, _>(0)? != "on")
}

/// Takes a connection from the pool. Use it instead of the pool's own `begin` and `acquire`, whose connections never return if
/// their server goes silent.
///
/// # Errors
/// [`Failure::connect_failed`].
pub async fn connect(pool: &PgPool) -> Result<Connection, Failure> {
    let result = pool.acquire().await;
    if matches!(result, Err(Error::PoolTimedOut)) {
        close_idle(pool);
    }
    result.map(Connection).map_err(Failure::connect_failed)
}

/// If the server is silent, each of these would cost another call its timeout.
fn close_idle(pool: &PgPool) {
    for connection in (0..pool.num_idle()).map_while(|_| pool.try_acquire()) {
        drop(connection.detach());
    }
}

/// A pooled connection. When dropped, it returns to its pool, or is closed if the server does not respond within 5 s.
#[derive(Debug)]
pub struct Connection(PoolConnection<Postgres>);

impl Connection {
    /// Begins the transaction for a [claim](Receipts::claim).
    ///
    /// # Errors
    /// [`Failure::connect_failed`], since nothing of the record was sent.
    pub async fn begin(&mut self) -> Result<PgTransaction<'_>, Failure> {
        let result = sqlx::Connection::begin(&mut *self.0).await;
        result.map_err(Failure::connect_failed)
    }
}

impl Deref for Connection {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.0
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.0
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // sqlx pings a returned connection without a timeout, and keeps its permit meanwhile. An `after_release` hook can only
        // add a second ping before that one. Dropping this future closes the connection.
        let release = self.0.return_to_pool();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async { timeout(PING_TIMEOUT, release).await });
        }
    }
}

/// Returns the failure for an error of any statement: see [`crate::classify`].
pub fn classify(error: Error) -> Failure {
    let details = error
        .as_database_error()
        .and_then(|it| Some((it.code()?.into_owned(), it.constraint().map(String::from))));
    match details {
        Some((sqlstate, constraint)) => classify_server_error(&sqlstate, constraint, error),
        None if matches!(error, Error::Io(_)) => Failure::connection_lost(error),
        None => error.into(),
    }
}

/// Runs [`Receipts::prune_forever`] on a pool.
pub async fn prune_forever(receipts: &Receipts, pool: &PgPool, engine: &Engine) -> Infallible {
    receipts.prune_forever(Autocommit::new(pool), engine).await
}

impl Executor for Autocommit<'_, PgPool> {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        let mut connection = connect(self.pool).await?;
        if !self.is_serializable {
            let result = query(&mut connection, sql, parameter).await;
            return result.inspect(|row| self.is_serializable = is_serializable(row));
        }
        let begin =
            sqlx::Connection::begin_with(&mut *connection, "BEGIN ISOLATION LEVEL READ COMMITTED");
        let mut tx = begin.await.map_err(classify)?;
        let row = query(&mut tx, sql, parameter).await?;
        tx.commit().await.map(|()| row).map_err(classify)
    }
}

impl Executor for PgTransaction<'_> {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        query(self, sql, parameter).await
    }
}

async fn query(
    connection: &mut PgConnection,
    sql: &'static str,
    parameter: &[String],
) -> Result<Vec<String>, Failure> {
    let query = sqlx::query_scalar(sql).bind(parameter);
    query.fetch_one(connection).await.map_err(classify)
}
