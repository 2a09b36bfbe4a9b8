//! The connection pool, the engine's settings that must match it, and what PostgreSQL's errors mean for a record.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use deadpool_postgres::{BuildError, Client, Manager, Pool, Runtime};
use keyway::{Builder, Circuit, Failure};
use tokio_postgres::error::{DbError, Severity};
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
    // The URL's own options come last, so they win.
    let options = config.get_options().unwrap_or_default();
    config.options(format!("{SERVER_TIMEOUTS} {options}"));
    config.keepalives_idle(NETWORK_TIMEOUT);
    config.tcp_user_timeout(NETWORK_TIMEOUT);
    Pool::builder(Manager::new(config, NoTls))
        .max_size(CONCURRENCY as usize + 1)
        .create_timeout(Some(NETWORK_TIMEOUT))
        .runtime(Runtime::Tokio1)
        .build()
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
    let client = pool.get().await;
    client.map_err(|error| Failure::connection(true, error))
}

/// Returns the server's error if it is about the data: an invalid value (class 22) or a constraint violation (class 23).
pub fn rejection(error: &Error) -> Option<&DbError> {
    let error = error.as_db_error()?;
    matches!(error.code().code().get(..2), Some("22" | "23")).then_some(error)
}

/// Tells a bad record from a lost connection and from errors that a retry may fix.
pub fn classify(error: Error) -> Failure {
    if let Some(rejection) = rejection(&error) {
        // The server's message quotes the record, which does not belong in a log.
        let code = rejection.code().code();
        return Failure::give_up(format!("rejected with SQLSTATE {code}"));
    }
    let severity = error.as_db_error().and_then(DbError::parsed_severity);
    let is_lost = error.is_closed()
        || error.source().is_some_and(|cause| cause.is::<io::Error>())
        || matches!(severity, Some(Severity::Fatal | Severity::Panic));
    match is_lost {
        true => Failure::connection(false, error),
        false => error.into(),
    }
}
