//! With sequential dispatch, a sequence's in-flight records are at one worker, and a record overtakes an earlier one of
//! its partition only if that one's lane is blocked.

use keyway_core::WorkerIndex;

use super::{Check, ensure};
use crate::assignment::Assignment;

/// Checks a dispatch to `worker` against the assignments of the record's sequence.
pub(crate) fn check_worker<'a>(
    sequence: impl IntoIterator<Item = &'a Assignment>,
    worker: WorkerIndex,
) -> Check {
    let busy = sequence
        .into_iter()
        .filter(|assignment| !assignment.in_flight.is_empty());
    let other = busy
        .filter_map(|assignment| assignment.sequence.worker)
        .find(|other| *other != worker);
    ensure(other.is_none(), "sequence", || {
        format!("{worker:?} gets a record of a sequence that is at {other:?}")
    })
}

/// Checks an attempt that is about to start.
pub(crate) fn check_start(assignment: &Assignment, offset: i64) -> Check {
    let mut unfinished = assignment.unfinished.values().flatten();
    let overtaken = unfinished
        .find(|earlier| **earlier < offset && !assignment.may_overtake(offset, **earlier));
    ensure(overtaken.is_none(), "sequence", || {
        format!("offset {offset} overtakes {overtaken:?}, whose lane is not blocked")
    })
}
