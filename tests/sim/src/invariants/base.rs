//! Invariant: the committed offset never decreases within one assignment. Each commit keeps all complete offsets of the
//! previous commit, unless its hole map was omitted.

use keyway_core::PartitionPlan;
use keyway_offsets::HoleMap;

use super::{Check, ensure};
use crate::assignment::Assignment;

/// Checks a partition's commit that the core has just prepared.
pub(crate) fn check_base_never_decreases(assignment: &Assignment, plan: &PartitionPlan) -> Check {
    let before = assignment.planned_base;
    ensure(
        before.is_none_or(|before| before <= plan.progress.committed()),
        "base",
        || {
            format!(
                "{} is about to commit offset {}, below the earlier {before:?}",
                plan.slot,
                plan.progress.committed()
            )
        },
    )
}

/// Checks that a new commit keeps all the progress of the stored commit that it replaces.
pub(crate) fn check_keeps_progress(
    partition: usize,
    before: &HoleMap,
    after: &HoleMap,
    stripped: bool,
) -> Check {
    ensure(before.base() <= after.base(), "base", || {
        format!(
            "partition {partition}: the committed offset decreased to {} from {}",
            after.base(),
            before.base()
        )
    })?;
    if stripped {
        return Ok(());
    }
    let end = before.highest();
    for value in after.base().get()..=end {
        let Some(offset) = keyway_offsets::Offset::new(value) else {
            continue;
        };
        let kept = !before.is_complete(offset) || after.is_complete(offset);
        ensure(kept, "base", || {
            format!(
                "partition {partition}: {offset} was committed as complete, but is incomplete in the next commit"
            )
        })?;
    }
    Ok(())
}
