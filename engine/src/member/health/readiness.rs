//! Collects the reasons why the member is not ready.

use std::time::Duration;

use keyway_core::Timestamp;

use super::snapshot::SnapshotBuilder;
use crate::config::circuit_breaker::CircuitStatus;
use crate::kafka::{ClientError, TopicPartition};
use crate::status::health::{Health, NotReady};

impl<C> SnapshotBuilder<'_, C> {
    pub(super) fn health(&self, core: &keyway_core::Status) -> Health {
        let Self {
            view,
            cx,
            latched,
            now,
            ..
        } = *self;
        let partitions = view.partitions;
        let mut not_ready = Vec::new();
        if !view.membership.has_assignment() {
            not_ready.push(NotReady::Unassigned);
        }
        not_ready.extend(self.not_ready_restoring());
        not_ready.extend(partitions.not_ready_preparing(cx, now));
        let position = |partition: &TopicPartition| {
            let (slot, _) = cx.slots.assignment(partition)?;
            let mut parts = core.partitions.iter();
            parts.find_map(|part| (part.slot == slot).then_some(part.next))
        };
        not_ready.extend(latched.reasons(position, now));
        not_ready.extend(view.topics.required().not_ready(now));
        let output_errors = view
            .writes
            .output_errors(now)
            .map(|(_, it)| (&it.error, it.first_at));
        let write_errors = output_errors.chain(self.dead_letter_error(core));
        for (error, since) in write_errors.filter(|(error, _)| error.is_denied()) {
            not_ready.push(NotReady::Denied {
                error: error.clone(),
                lasting: now.since(since),
            });
        }
        let denied: Vec<_> = core
            .partitions
            .iter()
            .filter(|part| part.commit_denied)
            .map(|part| cx.slots.partition(part.slot).clone())
            .collect();
        if !denied.is_empty() {
            not_ready.push(NotReady::CommitDenied { partitions: denied });
        }
        let partition = |slot| cx.slots.partition(slot).clone();
        not_ready.extend(cx.owned.overdue(view.core.due_commits(), partition, now));
        not_ready.extend(view.membership.not_ready_lease_expired(view.core, cx, now));
        let is_open = |circuit| CircuitStatus::of(circuit, now).holds();
        let routes = core.routes.iter();
        let open: Vec<_> = routes
            .filter(|route| route.circuit.is_some_and(is_open))
            .map(|route| cx.slots.topic_of_route(route.route).map(str::to_owned))
            .collect();
        if !open.is_empty() {
            not_ready.push(NotReady::CircuitOpen { routes: open });
        }
        if view.is_stopping {
            not_ready.push(NotReady::Stopping);
        }
        let calls = view.handlers.calls();
        Health {
            alive: true,
            restart: None,
            last_turn: Duration::ZERO,
            not_ready,
            stuck: calls.list_stuck(&cx.slots, now),
            unreplaced: calls.unreplaced_count(),
        }
    }

    /// Returns the longest time that an assigned partition has waited for its start offset. Before the member joins, returns
    /// for how long the initial metadata request has been failing.
    pub(super) fn restoring_for(&self) -> Option<Duration> {
        let failing_for = self.view.topics.initial_metadata().failing_for(self.now);
        self.view
            .partitions
            .restoring_for(self.now)
            .max(failing_for)
    }

    fn not_ready_restoring(&self) -> Option<NotReady> {
        let view = self.view;
        let lasting = self.restoring_for()?;
        let error = view
            .partitions
            .restore_error()
            .or(view.topics.initial_metadata().last_error());
        Some(NotReady::Restoring {
            partitions: view.partitions.restoring(),
            lasting,
            error: error.or_else(|| view.causal?.last_error()).cloned(),
        })
    }

    /// Returns why pending dead letters could not be written, and since when.
    pub(super) fn dead_letter_error(
        &self,
        core: &keyway_core::Status,
    ) -> Option<(&ClientError, Timestamp)> {
        let mut parts = core.partitions.iter();
        let has_pending = parts.any(|part| part.letters_out + part.letters_waiting > 0);
        self.view
            .writes
            .dead_letter_write_error()
            .filter(|_| has_pending)
    }
}
