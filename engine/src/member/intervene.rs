//! Carries out an operator's request about a record that fails.

use keyway_core::{GivenUp, Timestamp};
use keyway_offsets::Offset;

use super::Member;
use crate::cluster::Cluster;
use crate::intervention::{Intervention, InterventionError, Reply, Request, Wish};
use crate::kafka::TopicPartition;

impl<C: Cluster> Member<C> {
    pub(super) fn intervene(&mut self, request: &Request, now: Timestamp) -> Reply {
        if now > request.deadline {
            return Err(InterventionError::TimedOut);
        }
        if self.is_stopping() {
            return Err(InterventionError::Ended);
        }
        let record = &request.record;
        let partition = TopicPartition::new(&*record.topic, record.partition);
        let slot = self
            .slots
            .find(&partition)
            .filter(|_| self.slots.is_assigned(&partition));
        let slot = slot.ok_or(InterventionError::NotAssigned)?;
        let offset = Offset::new(record.offset).ok_or(InterventionError::NotFailing)?;
        let now = self.take_reports();
        let (what, effect) = match request.wish {
            Wish::GiveUp => (
                "given_up",
                self.core.give_up_record(slot, offset, now).map(effect_of),
            ),
            Wish::Retry => (
                "retried",
                self.core
                    .retry_record(slot, offset, now)
                    .then_some(Intervention::Retried),
            ),
        };
        let effect = effect.ok_or(InterventionError::NotFailing)?;
        tracing::info!(topic = record.topic, %partition, offset = record.offset, "on request, {effect}");
        self.note_event(what, format!("{record}: {effect}"));
        Ok(effect)
    }
}

fn effect_of(fate: GivenUp) -> Intervention {
    match fate {
        GivenUp::DeadLetter => Intervention::DeadLetter,
        GivenUp::Skipped => Intervention::Skipped,
        GivenUp::AfterAttempt => Intervention::AfterAttempt,
    }
}
