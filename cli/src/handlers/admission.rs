//! Decides whether a call may start, and counts it.

use std::sync::Arc;

use keyway::{Failure, Outcome};

use super::stats::{HandlerStats, InFlightGuard};
use crate::output::error::FatalError;

/// The step before each call of a handler.
pub(super) struct Admission {
    pub(super) stats: Arc<HandlerStats>,
    pub(super) write_errors: Vec<FatalError>,
}

impl Admission {
    /// Counts the records as in flight. Returns `None` after a failed write to `--record` or `--events`: the observer
    /// makes these writes just before the call, and can't prevent it.
    pub(super) fn enter(&self, records: usize) -> Option<InFlightGuard<'_>> {
        let is_written = self.write_errors.iter().all(|error| error.get().is_none());
        is_written.then(|| self.stats.enter(records as u64))
    }
}

/// Returns the outcome of a call that is not admitted. Its records stay incomplete while the supervisor stops the run.
pub(super) fn not_admitted<T: From<Outcome>>() -> T {
    Outcome::Failed(Failure::unavailable(
        "the file of --record or --events can't be written",
    ))
    .into()
}
