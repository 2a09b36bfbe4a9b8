//! Hides the error texts that can quote records, for a client that is not known to be an operator.
//!
//! The snapshot is redacted before any JSON is made, so the verdict's sentences can't repeat such a text.

use crate::status::snapshot::{Status, TroubleKind};

/// Whether a response has the error texts that can quote records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorTexts {
    Hidden,
    Shown,
}

/// Returns the status with a placeholder for each such text. Equal texts get equal numbers, since the page and
/// `keyway top` group keys by their error.
pub(super) fn redacted(status: &Status) -> Status {
    let mut status = status.clone();
    let remedy = match status.member_info.admin_api {
        None => ", or read the status with the token of an `AdminApi`",
        Some(false) => ", or read the status from its own host",
        Some(true) => ", or read the status from its own host or with the admin token",
    };
    let troubles = status
        .troubles
        .iter_mut()
        .filter(|trouble| !is_own_text(trouble.kind));
    let errors = troubles
        .map(|trouble| &mut trouble.error)
        .chain(status.tenants.iter_mut().map(|tenant| &mut tenant.error))
        .chain([&mut status.waiting.overload_error]);
    let mut seen = Vec::new();
    for error in errors.flatten() {
        let index = seen
            .iter()
            .position(|other| other == error)
            .unwrap_or_else(|| {
                seen.push(error.clone());
                seen.len() - 1
            });
        *error = format!(
            "error {} is hidden, since it may quote a record: see this member's log{remedy}",
            index + 1
        );
    }
    status
}

/// Returns true if Keyway or the Kafka client writes the error of this kind, from metadata alone. It is an allowlist, so
/// that a new kind is hidden until someone has checked it.
fn is_own_text(kind: TroubleKind) -> bool {
    use TroubleKind::*;
    matches!(
        kind,
        Denied
            | CrashLoop
            | Unreadable
            | Unowned
            | NotFetched
            | OpenTransaction
            | DeadLettersBlocked
            | OutputsRefused
            | RecordsDeleted
            | RiderStateLost
            | FoldOffsetReset
            | DatabaseRestored
            | RetentionAtRisk
            | CommitTooLarge
            | CatchUpFails
            | PartitionerMismatch
            | MembersDiffer
            | NoStamps
            | WaitsForSource
            | FetchThrottled
            | CircuitFlaps
    )
}
