//! The connection pool, the engine's settings that must match it, and what PostgreSQL's errors mean for a record.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use deadpool_postgres::{
    BuildError, Client, ConfigConnectImpl, Connect, Manager, ManagerConfig, Pool, Runtime,
};
use futures_util::future::BoxFuture;
use keyway::{Builder, Circuit, Failure};
use tokio::task::JoinHandle;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Config, Error, NoTls};

/// The first cancels a slow statement. The second releases the locks of a frozen member.
const SERVER_TIMEOUTS: &str = "-c statement_timeout=5s -c idle_in_transaction_session_timeout=10s";

/// How long a server may be silent before its connection is probed or closed.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

/// Longer than the server's timeouts, since dropping a future does not cancel its statement.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

const CONCURRENCY: u32 = 32;

/// Creates a pool with a connection for each call, and one for pruning.
pub fn pool(mut config: Config) -> Result<Pool, BuildError> {
    config.keepalives_idle(NETWORK_TIMEOUT);
    config.tcp_user_timeout(NETWORK_TIMEOUT);
    Pool::builder(Manager::from_connect(
        config,
        WithTimeouts(ConfigConnectImpl { tls: NoTls }),
        ManagerConfig::default(),
    ))
    .max_size(CONCURRENCY as usize + 1)
    .create_timeout(Some(NETWORK_TIMEOUT))
    .runtime(Runtime::Tokio1)
    .build()
}

/// Connects with [`SERVER_TIMEOUTS`], or without them if a pooler rejects options. A claim then sets them for its transaction.
struct WithTimeouts<C>(C);

impl<C: Connect> Connect for WithTimeouts<C> {
    fn connect(
        &self,
        config: &Config,
    ) -> BoxFuture<'_, Result<(tokio_postgres::Client, JoinHandle<()>), Error>> {
        let (plain, mut with_timeouts) = (config.clone(), config.clone());
        // The URL's own options come last, so they win.
        let options = config.get_options().unwrap_or_default();
        with_timeouts.options(format!("{SERVER_TIMEOUTS} {options}").trim_end());
        Box::pin(async move {
            match self.0.connect(&with_timeouts).await {
                Err(error) if error.code() == Some(&SqlState::PROTOCOL_VIOLATION) => {
                    self.0.connect(&plain).await
                }
                result => result,
            }
        })
    }
}

/// Sets the limits for a handler that uses the [`pool`].
pub fn configure(builder: Builder) -> Builder {
    builder
        .concurrency(CONCURRENCY)
        .timeout(CALL_TIMEOUT)
        .circuit(Circuit::default())
}

/// Takes a connection from the pool. If that fails, the record was not sent and can't be the cause.
pub async fn connect(pool: &Pool) -> Result<Client, Failure> {
    pool.get().await.map_err(Failure::connect_failed)
}

/// Returns the server's error if it is about the data: an invalid value (class 22) or a constraint violation (class 23).
pub fn rejection(error: &Error) -> Option<&DbError> {
    let error = error.as_db_error()?;
    matches!(error.code().code().get(..2), Some("22" | "23")).then_some(error)
}

/// Tells a bad record from a lost connection and from errors that a retry may fix.
pub fn classify(error: Error) -> Failure {
    let is_lost = error.is_closed() || error.source().is_some_and(|cause| cause.is::<io::Error>());
    match error.code().cloned() {
        Some(sqlstate) => keyway_receipts::classify(sqlstate.code(), error),
        None if is_lost => Failure::connection_lost(error),
        None => error.into(),
    }
}
