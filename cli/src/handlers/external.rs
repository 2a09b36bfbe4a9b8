//! What the handlers `exec:` and `http:` share.

use std::sync::Arc;
use std::time::Duration;

use keyway::{BatchOutcome, FailureAction, Outcome, Record, Route};

use super::admission::{Admission, not_admitted};

/// A handler that delegates to a child process or a server.
pub(super) trait External: Send + Sync + 'static {
    fn handle(&self, record: &Record) -> impl Future<Output = Outcome> + Send;

    fn handle_batch(&self, records: &[Record]) -> impl Future<Output = BatchOutcome> + Send;
}

pub(super) fn external_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    handler: Arc<impl External>,
) -> Route {
    match batch {
        None => Route::async_handler_with(
            (admission, handler),
            |(admission, handler), record| async move {
                let Some(_guard) = admission.enter(1) else {
                    return not_admitted();
                };
                handler.handle(&record).await
            },
        ),
        Some(max) => Route::async_batch_handler_with(
            (admission, handler),
            |(admission, handler), records| async move {
                let Some(_guard) = admission.enter(records.len()) else {
                    return not_admitted();
                };
                handler.handle_batch(&records).await
            },
        )
        .batch_max(max),
    }
}

/// Returns true for a failure that a broken child or replica could have caused. Overload, a postponement and a rejection are
/// deliberate responses.
pub(super) fn is_retryable_failure(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(failure) if matches!(failure.action(), FailureAction::Retry(_)))
}

/// Returns the error of a call that has outlasted `--handler-timeout`.
pub(super) fn timeout_error(timeout: Duration, hint: &str) -> keyway::Reason {
    let text = format!("no response within {timeout:?} (--handler-timeout){hint}");
    keyway::__private::timed_out(text)
}
