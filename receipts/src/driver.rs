//! What the adapters for all drivers share.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use keyway::{Failure, FailureAction};

use crate::executor::READ_ONLY;

/// The max time to open a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that does not respond to a ping for this long is closed. After a failover, the old server may never close it.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `on` on a standby, and on a primary that was demoted in place. Send it unprepared, so that it passes any pooler.
pub(crate) const SHOW_READ_ONLY: &str = "SHOW transaction_read_only";

/// When a read-only server last rejected a write. All pools share it, since an error does not name its pool.
///
/// Such a server keeps its connections open after its address has moved to the new primary. So a pool checks its older connections
/// before reuse. It accepts new ones unchecked: sqlx would hide the error, and a shared pool could not read.
static WRITE_REJECTED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// A younger connection is kept unchecked. Otherwise each failed call would open a new one while the server stays read-only.
const MIN_AGE_TO_REPLACE: Duration = Duration::from_secs(5);

/// Returns true if a connection of this age is due for a check, since a write was rejected within this `time`.
pub(crate) fn needs_read_only_check(age: Duration, time: Duration) -> bool {
    let at = *WRITE_REJECTED_AT
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    age >= MIN_AGE_TO_REPLACE && at.is_some_and(|at| at.elapsed() <= time)
}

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
    if sqlstate == READ_ONLY {
        *WRITE_REJECTED_AT
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }
    let failure = crate::classify(sqlstate, error);
    match (failure.action(), constraint) {
        (FailureAction::GiveUp, Some(name)) => {
            let reason = failure.reason();
            Failure::give_up(format!("{reason} by the constraint {name:?}"))
        }
        _ => failure,
    }
}
