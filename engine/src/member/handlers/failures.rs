//! Handles operator requests to retry or give up on a failing record, and logs records that have run out of attempts.

use std::sync::Arc;

use keyway_core::{CircuitState, GivenUp, PartitionSlot, TaskRef};
use keyway_offsets::Offset;
use keyway_rider::StateFault;

use super::Handlers;
use crate::api::context::RecordId;
use crate::api::errors::stop::StopReason;
use crate::api::record::{Message, Record};
use crate::api::rider as riders;
use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::status::intervention::{Action, BulkAction, Intervention, InterventionError, Reply};

impl Handlers {
    /// Executes an operator's request to retry or give up on a failing record.
    pub(crate) fn intervene(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        action: Action,
        record: &RecordId,
    ) -> Reply {
        let partition = TopicPartition::new(&*record.topic, record.partition);
        let (slot, _) = cx
            .slots
            .assignment(&partition)
            .ok_or(InterventionError::NotAssigned)?;
        let offset = Offset::new(record.offset).ok_or(InterventionError::NotFailing)?;
        let now = self.drain_reports(core, cx);
        let (kind, effect) = match action {
            Action::GiveUp => (
                "given_up",
                core.give_up_record(slot, offset, now).map(to_intervention),
            ),
            Action::Retry => (
                "retried",
                core.retry_record(slot, offset, now)
                    .then(|| retry_effect(core, cx, slot)),
            ),
        };
        let effect = effect.ok_or(InterventionError::NotFailing)?;
        tracing::info!(topic = record.topic, %partition, offset = record.offset, "operator request: {effect}");
        cx.record_event(kind, format!("{record}: {effect}"));
        Ok(effect)
    }

    /// Executes an operator's request for the whole member. Returns the number of affected records or circuit breakers.
    pub(crate) fn intervene_in_bulk(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        action: BulkAction,
    ) -> usize {
        let now = self.drain_reports(core, cx);
        let (count, kind, what) = match action {
            BulkAction::RetryAll => (core.retry_all(now), "retried", "failing records retried"),
            BulkAction::Probe => (core.probe_now(now), "probed", "circuit breakers probed"),
        };
        tracing::info!("operator request: {what}: {count}");
        cx.record_event(kind, format!("{what}: {count}"));
        count
    }
}

/// Returns whether a retry that is due can start.
fn retry_effect(core: &EngineCore, cx: &Context, slot: PartitionSlot) -> Intervention {
    let status = core.status();
    let circuit = status.routes[cx.slots.route(slot).index()].circuit;
    let is_paused = status
        .partitions
        .iter()
        .any(|part| part.slot == slot && part.paused_by_user);
    if is_paused || circuit.is_some_and(|state| state != CircuitState::Closed) {
        return Intervention::Queued;
    }
    Intervention::Retried
}

fn to_intervention(outcome: GivenUp) -> Intervention {
    match outcome {
        GivenUp::DeadLetter => Intervention::DeadLetter,
        GivenUp::Skipped => Intervention::Skipped,
        GivenUp::AfterAttempt => Intervention::AfterAttempt,
    }
}

/// Notifies the observer of a skipped record. Logs it too, unless it was shed without an attempt.
pub(crate) fn report_skipped(cx: &Context, at: &TaskRef, payload: Message) {
    let partition = cx.slots.partition(at.slot);
    log!(
        at.attempt > 0 && cx.should_log_record(LineKind::Skipped, at, cx.now()),
        warn,
        topic = &*partition.topic,
        %partition,
        offset = at.offset.get(),
        key = payload.logged_key(&cx.shared),
        attempts = at.attempt,
        runbook = runbook::PASSED_OVER,
        "the record is skipped: its last attempt has failed"
    );
    if cx.observer().is_some() {
        let record = Record::new(payload, at, 0, Arc::clone(&cx.shared));
        cx.notify(|observer| observer.skipped(&record));
    }
}

/// Logs that a record is put on hold after its last attempt.
pub(crate) fn log_on_hold(cx: &Context, at: &TaskRef, key: Option<&str>, without_topic: bool) {
    let why = if without_topic {
        "it should become a dead letter, but its route has no dead letter topic"
    } else {
        "its last attempt has failed"
    };
    let partition = cx.slots.partition(at.slot);
    log!(
        cx.should_log_record(LineKind::OnHold, at, cx.now()),
        error,
        topic = &*partition.topic,
        %partition,
        offset = at.offset.get(),
        key,
        attempts = at.attempt,
        why,
        runbook = runbook::ON_HOLD,
        "the record is on hold: it stays incomplete and blocks its key until you retry or skip it, or the \
         partition is reassigned"
    );
}

/// Returns the error for an update that a rider state could not apply. Without a rider state, it only logs.
pub(crate) fn rider_update_error(
    partition: &TopicPartition,
    offset: Offset,
    fault: StateFault,
) -> Option<StopReason> {
    let label = match fault {
        StateFault::Panicked | StateFault::CommitPanicked => "state_panicked",
        StateFault::WrongType => "wrong_update",
        _ => {
            tracing::error!(
                topic = &*partition.topic,
                %partition,
                offset = offset.get(),
                runbook = runbook::RIDER_DROPPED,
                "a handler returned a rider update, but the partition has no rider state: updates need `Builder::rider_state`"
            );
            return None;
        }
    };
    Some(riders::state_error(
        partition,
        label,
        format!("{fault} at offset {offset}"),
    ))
}
