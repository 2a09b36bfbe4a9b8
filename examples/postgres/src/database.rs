//! The connection pool, and the engine's settings that must match it.

use std::time::Duration;

use deadpool_postgres::{BuildError, ConfigConnectImpl, Connect, Manager, ManagerConfig, Pool};
use futures_util::future::BoxFuture;
use keyway::{Builder, Circuit};
pub use keyway_receipts::deadpool_postgres_0_15::{classify, connect};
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
    let connector = WithTimeouts(ConfigConnectImpl { tls: NoTls });
    let manager = Manager::from_connect(config, connector, ManagerConfig::default());
    keyway_receipts::deadpool_postgres_0_15::pool(manager, CONCURRENCY)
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

/// Returns the server's error if it is about the data: an invalid value (class 22) or a constraint violation (class 23).
pub fn rejection(error: &Error) -> Option<&DbError> {
    let error = error.as_db_error()?;
    matches!(error.code().code().get(..2), Some("22" | "23")).then_some(error)
}
