//! A merge dispatches the record with the lowest timestamp. If an input has no record, the merge waits for it: for the
//! idle wait if the input is at its log end, until the wait times out if it is not assigned, and otherwise without a limit.

use std::time::Duration;

use keyway_core::{MAX_MERGE_WAIT, Timestamp};

use super::{Check, ensure};
use crate::member::Member;
use crate::record::{Payload, timestamp_of};

/// Checks a dispatched record against the merge's other inputs.
pub(crate) fn check_dispatch(
    member: &Member,
    record: &Payload,
    idle_wait: Duration,
    now: Timestamp,
) -> Check {
    let own = member.partitions[record.partition].assignment.as_ref();
    let Some(arrived_at) = own.and_then(|own| own.sequence.arrived_at.get(&record.offset)) else {
        return Ok(());
    };
    let has_timed_out = now >= member.last_assigned_at.after(MAX_MERGE_WAIT);
    let others = member
        .partitions
        .iter()
        .enumerate()
        .filter(|(other, _)| *other != record.partition);
    for (other, input) in others {
        let require = |holds: bool, state: &str| {
            ensure(holds, "merge", || {
                format!("{record:?} is dispatched while partition {other} {state}")
            })
        };
        let Some(assignment) = input
            .assignment
            .as_ref()
            .filter(|assignment| !assignment.revoking)
        else {
            require(has_timed_out, "is not assigned")?;
            continue;
        };
        require(!input.paused_by_user, "is paused")?;
        let blocked = assignment.blocked_lanes();
        let next = assignment
            .waiting()
            .find(|offset| !blocked.contains(&assignment.lane_of(*offset)));
        if let Some(next) = next {
            let is_oldest =
                timestamp_of(record.partition, record.offset) < timestamp_of(other, next);
            require(
                is_oldest || has_timed_out,
                &format!("has the older offset {next}"),
            )?;
        } else if assignment.waiting().next().is_none() {
            if assignment
                .sequence
                .log_end
                .is_some_and(|end| end >= assignment.next)
            {
                require(
                    now >= arrived_at.after(idle_wait),
                    "is within the idle wait",
                )?;
            } else {
                require(false, "has unfetched records")?;
            }
        }
    }
    Ok(())
}
