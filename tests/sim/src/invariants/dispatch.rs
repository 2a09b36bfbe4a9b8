//! A record is dispatched to a worker only if it may start: it belongs to the current assignment, is due, waits for
//! neither the gate nor the rate limiter, is not already in flight, and is within the limit of started records. Batches
//! respect their configured limits, and workers stay within the route's concurrency.

use std::collections::BTreeSet;

use keyway_core::{BatchConfig, CircuitState, RouteId, Task, Timestamp, WorkerIndex};

use super::{Check, Violation, ensure};
use crate::member::{Member, Mode};
use crate::record::{Lane, Payload};

/// Checks one dispatched record.
pub(crate) fn check_task(member: &Member, task: &Task<Payload>, now: Timestamp) -> Check {
    let at = &task.at;
    let offset = at.offset.get();
    let violation = |why: &str| {
        Err(Violation {
            invariant: "dispatch",
            detail: format!("{at:?} was dispatched {why}"),
        })
    };
    let partition = member.partition_of(at.slot);
    let Some(assignment) = &member.partitions[partition].assignment else {
        return violation("without an assignment");
    };
    if assignment.epoch != at.epoch {
        return violation("under an assignment that ended");
    }
    if (task.payload.partition, task.payload.offset) != (partition, offset) {
        return violation("with the payload of another record");
    }
    if assignment.revoking || member.mode == Mode::Stopping {
        return violation("while its partition is being revoked or its member is stopping");
    }
    if member.partitions[partition].paused_by_user {
        return violation("while the user has paused its partition");
    }
    if assignment.in_flight.contains(&offset) {
        return violation("twice");
    }
    if assignment.sending.contains(&offset) {
        return violation("while its outputs are being sent");
    }
    if assignment.dead_letters.contains(&offset) {
        return violation("while its dead letter is being written");
    }
    if assignment.dead_lettered.contains(&offset) {
        return violation("after its last attempt");
    }
    if assignment.held_by_gate.contains(&offset) {
        return violation("while the gate holds it");
    }
    let (attempts, due) = assignment
        .retries
        .get(&offset)
        .copied()
        .unwrap_or((0, Timestamp::ZERO));
    let is_released = due == Timestamp::NEVER && assignment.behind_rollback.contains(&offset);
    if due > now && !is_released {
        return violation("before its retry was due");
    }
    if at.attempt != attempts + 1 {
        return violation("with the wrong attempt number");
    }
    if member
        .permits
        .as_ref()
        .is_some_and(|permits| !permits.holds(at))
    {
        return violation("without a permit from the rate limiter");
    }
    if member.starts_left == Some(0) && at.attempt == 1 {
        return violation("over the limit of started records");
    }
    Ok(())
}

/// Checks that a pinned worker is within the route's concurrency.
pub(crate) fn within_concurrency(member: &Member, route: RouteId, worker: WorkerIndex) -> Check {
    let concurrency = member.concurrency[route.index()];
    ensure(worker.0 < concurrency, "dispatch", || {
        format!("{worker:?} gets work, but the route's concurrency is {concurrency}")
    })
}

/// Returns the number of runs in a dispatch to a pool, given the lane of each record. No lane may have two.
pub(crate) fn count_runs(lanes: &[Lane]) -> Result<usize, Violation> {
    let runs = lanes.chunk_by(Lane::eq).count();
    let distinct = lanes.iter().collect::<BTreeSet<_>>().len();
    ensure(runs == distinct, "dispatch", || {
        format!("a lane has two runs in {lanes:?}")
    })?;
    Ok(runs)
}

/// Checks that the route's circuit breaker is not open.
pub(crate) fn breaker_not_open(member: &Member, route: RouteId, now: Timestamp) -> Check {
    let state = member.circuits[route.index()];
    let is_open = match state {
        CircuitState::Open { until } => until > now,
        CircuitState::TooManyLetters { until } => until.is_some_and(|until| until > now),
        _ => false,
    };
    ensure(!is_open, "dispatch", || {
        format!("{route:?} gets work while its circuit breaker is {state:?}")
    })
}

/// Checks one dispatched batch.
pub(crate) fn check_batch(tasks: &[Task<Payload>], lanes: &[Lane], config: &BatchConfig) -> Check {
    let bytes: usize = tasks.iter().map(|task| task.at.bytes as usize).sum();
    ensure(
        !tasks.is_empty() && tasks.len() <= config.max_records.max(1),
        "batch",
        || {
            format!(
                "a batch has {} records, the limit is {}",
                tasks.len(),
                config.max_records
            )
        },
    )?;
    ensure(
        tasks.len() == 1 || bytes <= config.max_bytes,
        "batch",
        || {
            format!(
                "a batch has {bytes} bytes, the limit is {}",
                config.max_bytes
            )
        },
    )?;
    let distinct: BTreeSet<&Lane> = lanes.iter().collect();
    ensure(
        config.same_lane || distinct.len() == lanes.len(),
        "batch",
        || "a batch has two records of one lane".to_owned(),
    )
}
