//! What the adapters for all drivers share.

use std::time::Duration;

use keyway::{Failure, Outcome};

/// The max time to open a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that does not respond to a ping for this long is closed. After a failover, the old server may never close it.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The pruner's executor. It is private, so that no claim can run on a pool.
pub(crate) struct Autocommit<'p, P> {
    pub(crate) pool: &'p P,
    /// True once that is known to be the sessions' default. Statements then run at READ COMMITTED, for two more round trips,
    /// since a serializable prune would abort the transactions that it overlaps.
    pub(crate) is_serializable: bool,
}

impl<'p, P> Autocommit<'p, P> {
    pub(crate) fn new(pool: &'p P) -> Self {
        Self {
            pool,
            is_serializable: false,
        }
    }
}

/// Like [`crate::classify`], and names the constraint of an error whose message is omitted.
pub(crate) fn classify_server_error(
    sqlstate: &str,
    constraint: Option<String>,
    error: impl Into<Failure>,
) -> Failure {
    let failure = crate::classify(sqlstate, error);
    match (failure.clone().into(), constraint) {
        (Outcome::GiveUp(reason), Some(name)) => {
            Failure::give_up(format!("{reason} by the constraint {name:?}"))
        }
        _ => failure,
    }
}
