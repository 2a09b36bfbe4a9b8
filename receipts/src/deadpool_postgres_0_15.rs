//! The adapter for deadpool-postgres 0.15 and tokio-postgres, with the feature `with-deadpool-postgres-0_15`.
//!
//! ```
//! use keyway::{Failure, Outcome, Record};
//! use keyway_receipts::deadpool_postgres_0_15::{classify, connect};
//! use keyway_receipts::{Claim, Receipts};
//!
//! async fn book((pool, receipts): (deadpool_postgres::Pool, Receipts), record: Record) -> Result<Outcome, Failure> {
//!     let mut client = connect(&pool).await?;
//!     let mut tx = client.transaction().await.map_err(classify)?;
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
//! async fn book(mut pool: deadpool_postgres::Pool, receipts: keyway_receipts::Receipts, record: keyway::Record) {
//!     let _ = receipts.claim(&mut pool, &record).await;
//! }
//! ```

use std::convert::Infallible;
use std::error::Error as _;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::{Error, IsolationLevel, SimpleQueryMessage};
use deadpool_postgres::{
    BuildError, Client, ClientWrapper, GenericClient, Hook, HookError, Manager, Metrics, Pool,
    Runtime, Transaction,
};
use keyway::{Engine, Failure};
use tokio::time::timeout;

use crate::driver::{
    Autocommit, CONNECT_TIMEOUT, PING_TIMEOUT, SHOW_READ_ONLY, classify_server_error,
    needs_read_only_check,
};
use crate::owner::is_serializable;
use crate::{Executor, Receipts};

/// A connection that was last taken this long ago is pinged before its next use: it was idle, or its call may have timed out.
const PING_AFTER: Duration = Duration::from_secs(1);

/// Creates a pool with a connection for each concurrent call, and one for pruning. Unlike deadpool's default, it replaces the
/// connections to a server that has gone silent, and those to a read-only server after [`classify`] has seen that reject a write.
///
/// Pass `Manager::new(url.parse()?, tls)`, with your TLS connector or `NoTls`.
///
/// # Errors
/// Those of deadpool's builder.
pub fn pool(manager: Manager, concurrency: u32) -> Result<Pool, BuildError> {
    let check = Arc::new(HealthCheck::default());
    Pool::builder(manager)
        .max_size(concurrency.saturating_add(1) as usize)
        .create_timeout(Some(CONNECT_TIMEOUT))
        .recycle_timeout(Some(PING_TIMEOUT))
        .pre_recycle(Hook::async_fn(move |client, metrics| {
            Box::pin(Arc::clone(&check).run(client, metrics))
        }))
        .runtime(Runtime::Tokio1)
        .build()
}

#[derive(Default)]
struct HealthCheck {
    timed_out_at: Mutex<Option<Instant>>,
}

impl HealthCheck {
    async fn run(
        self: Arc<Self>,
        client: &ClientWrapper,
        metrics: &Metrics,
    ) -> Result<(), HookError> {
        let taken_at = metrics.recycled.unwrap_or(metrics.created);
        let may_be_read_only = needs_read_only_check(metrics.age(), taken_at.elapsed());
        if taken_at.elapsed() < PING_AFTER && !may_be_read_only {
            return Ok(());
        }
        let timed_out_at = || {
            self.timed_out_at
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        // One timeout stands for all connections that were not taken since, or a call would wait for each in turn.
        if *timed_out_at() < Some(taken_at) {
            let ping = if may_be_read_only { SHOW_READ_ONLY } else { "" };
            match timeout(PING_TIMEOUT, client.simple_query(ping)).await {
                Ok(result) => return reject_read_only(&result.map_err(HookError::Backend)?),
                Err(_) => *timed_out_at() = Some(Instant::now()),
            }
        }
        Err(HookError::message("the server does not respond"))
    }
}

fn reject_read_only(response: &[SimpleQueryMessage]) -> Result<(), HookError> {
    let is_on = |message: &SimpleQueryMessage| matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("on"))));
    if response.iter().any(is_on) {
        return Err(HookError::message("the server is read-only"));
    }
    Ok(())
}

/// Takes a connection from the pool.
///
/// # Errors
/// [`Failure::connect_failed`], since nothing of the record was sent.
pub async fn connect(pool: &Pool) -> Result<Client, Failure> {
    pool.get().await.map_err(Failure::connect_failed)
}

/// Returns the failure for an error of any statement: see [`crate::classify`].
pub fn classify(error: Error) -> Failure {
    let is_lost = error.is_closed()
        || error
            .source()
            .is_some_and(<dyn std::error::Error>::is::<io::Error>);
    let details = error
        .as_db_error()
        .map(|it| (it.code().clone(), it.constraint().map(String::from)));
    match details {
        Some((sqlstate, constraint)) => classify_server_error(sqlstate.code(), constraint, error),
        None if is_lost => Failure::connection_lost(error),
        None => error.into(),
    }
}

/// Runs [`Receipts::prune_forever`] on a pool.
pub async fn prune_forever(receipts: &Receipts, pool: &Pool, engine: &Engine) -> Infallible {
    receipts.prune_forever(Autocommit::new(pool), engine).await
}

impl Executor for Autocommit<'_, Pool> {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        let mut client = connect(self.pool).await?;
        if !self.is_serializable {
            let result = query(&client, sql, parameter).await;
            return result.inspect(|row| self.is_serializable = is_serializable(row));
        }
        let begin = client
            .build_transaction()
            .isolation_level(IsolationLevel::ReadCommitted);
        let tx = begin.start().await.map_err(classify)?;
        let row = query(&tx, sql, parameter).await?;
        tx.commit().await.map(|()| row).map_err(classify)
    }
}

impl Executor for Transaction<'_> {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        query(self, sql, parameter).await
    }
}

impl Executor for &Transaction<'_> {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        query(*self, sql, parameter).await
    }
}

async fn query(
    client: &impl GenericClient,
    sql: &str,
    parameter: &[String],
) -> Result<Vec<String>, Failure> {
    let statement = client.prepare_cached(sql).await.map_err(classify)?;
    let row = client.query_one(&statement, &[&parameter]).await;
    row.and_then(|row| row.try_get(0)).map_err(classify)
}
