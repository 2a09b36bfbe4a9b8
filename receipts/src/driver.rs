//! What the adapters for all drivers share.

use std::time::Duration;

use keyway::{Failure, Outcome};

/// The max time to open a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that does not respond to a ping for this long is closed. After a failover, the old server may never close it.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(5);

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
