//! Names `--skip-tombstones` in the error of a record with a null value, which many services don't expect.

use keyway::__private::append_hint;
use keyway::{FailureAction, Outcome, Record};

/// Adds the hint if this is the failure of a single tombstone. A batch that fails as a whole is split down to that.
pub(super) fn explain(records: &[Record], mut outcome: Outcome) -> Outcome {
    if let Outcome::Failed(failure) = &mut outcome
        && let FailureAction::Retry(_) | FailureAction::GiveUp | FailureAction::DeadLetter =
            failure.action()
        && matches!(records, [record] if record.value().is_none())
    {
        append_hint(
            failure,
            "the record has a null value: --skip-tombstones skips such records",
        );
    }
    outcome
}
