//! Invariant: the offset, hole map and rider state of a commit are one consistent snapshot, taken when the commit was
//! prepared.

use std::collections::BTreeSet;

use keyway_core::{PartitionPlan, PlannedRider};

use super::{Check, ensure};
use crate::assignment::Assignment;
use crate::broker::Log;

/// Checks a partition's commit that the core has just prepared. `covered` are the records of its transaction.
pub(crate) fn is_consistent(
    assignment: &Assignment,
    log: &Log,
    plan: &PartitionPlan,
    covered: &BTreeSet<i64>,
) -> Check {
    let expected = assignment.map_covering(covered);
    ensure(*plan.progress.map() == expected, "snapshot", || {
        format!(
            "{} is about to commit {:?}, expected {expected:?}",
            plan.slot,
            plan.progress.map()
        )
    })?;
    if let PlannedRider::State(state) = &plan.rider {
        let rider_state = &assignment.rider_state_with(covered);
        ensure(
            state.encode(0) == Ok(Some(rider_state.bytes())),
            "snapshot",
            || {
                format!(
                    "{}: the rider of {:?} is not {rider_state:?}",
                    plan.slot,
                    plan.progress.map()
                )
            },
        )?;
    }
    implies_no_truncation(log, plan)
}

/// Checks that the commit's leader epoch is not older than that of any record it covers. Otherwise the next owner would
/// conclude that the log was truncated there.
fn implies_no_truncation(log: &Log, plan: &PartitionPlan) -> Check {
    let Some(claimed) = plan.leader_epoch else {
        return Ok(());
    };
    let highest = plan
        .progress
        .map()
        .highest_complete()
        .max(plan.progress.committed().get() - 1);
    let is_record = |offset: &i64| log.holds_record(*offset);
    let newest = (log.start..=highest).rev().find(is_record);
    let newest = newest.and_then(|offset| log.get(offset));
    let newest_epoch = newest.map_or(0, |entry| entry.leader_epoch);
    ensure(
        (newest_epoch..=log.leader_epoch).contains(&claimed),
        "snapshot",
        || {
            format!(
                "{} commits leader epoch {claimed}, but its newest record has epoch {newest_epoch} and the log has \
                 epoch {}",
                plan.slot, log.leader_epoch
            )
        },
    )
}
