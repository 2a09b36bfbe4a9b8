//! The member's health: why it is not ready, and attempts at what was denied before.

use std::time::Duration;

use keyway_core::Timestamp;

use super::{Member, log_refusal};
use crate::circuit::CircuitStatus;
use crate::cluster::Cluster;
use crate::health::{Health, NotReady};
use crate::jobs::look::{Identified, Look};
use crate::kafka::TopicPartition;

impl<C: Cluster> Member<C> {
    /// Tries again what was denied, if no other event would show that it works again.
    pub(super) fn try_again(&mut self, now: Timestamp) {
        let slots = &self.slots;
        let Some(probe) = self
            .state
            .denials
            .probe(|partition| slots.is_assigned(partition), now)
        else {
            return;
        };
        if probe.look && !self.topics.is_looking() {
            self.look_for_topics(now);
        }
        self.resume_unreadable(probe.resume);
        if !probe.refetch.is_empty() {
            log_refusal(self.cluster.refetch(&probe.refetch));
        }
        if probe.commit {
            self.core.commit_again(now);
        }
    }

    /// Asks for the ids of the topics when it is time: a topic that was deleted and made again has another.
    pub(super) fn identify(&mut self, now: Timestamp) {
        if let Some(topics) = self.state.identities.question(self.topics.names(), now) {
            let look = Look::Identities {
                topics,
                asked_at: now,
            };
            self.cluster.look(look);
        }
    }

    pub(super) fn take_identities(&mut self, answer: &Identified, now: Timestamp) {
        for (topic, id) in answer.ids.iter().flatten() {
            match id {
                Ok(_) => self.state.denials.seen(topic),
                Err(error) if self.topics.lets_go(error, false) => {}
                Err(error) => {
                    self.state.denials.note(error, None, now);
                }
            }
        }
        self.heed_missing(answer, now);
        let anew = self.state.identities.answered(answer, now);
        self.restore_anew(&anew, true, now);
    }

    /// Returns the longest time for which an assigned partition has waited for its start. Before the member joins,
    /// returns the time that its first look has taken.
    pub(super) fn restoring_for(&self, now: Timestamp) -> Option<Duration> {
        let (restores, joining) = (&self.state.restores, &self.state.joining);
        restores.lasting(now).max(joining.lasting(now))
    }

    pub(super) fn make_health(&self, core: &keyway_core::Status, now: Timestamp) -> Health {
        let mut not_ready = Vec::new();
        if !self.state.rebalancing.is_settled() {
            not_ready.push(NotReady::Unassigned);
        }
        if let Some(lasting) = self.restoring_for(now) {
            let (restores, joining) = (&self.state.restores, &self.state.joining);
            let failure = restores.failure().or(joining.failure());
            not_ready.push(NotReady::Restoring {
                partitions: restores.partitions(),
                lasting,
                error: failure.or(self.state.causal.failure.as_ref()).cloned(),
            });
        }
        not_ready.extend(self.unprepared(now));
        let position = |partition: &TopicPartition| {
            let own = self.slots.find(partition)?;
            self.slots.epoch(own)?;
            let mut known = core.partitions.iter();
            known.find_map(|part| (part.slot == own).then_some(part.next))
        };
        not_ready.extend(self.state.denials.reasons(position, now));
        let of_letters = self.letter_error(core).map(|(error, since)| (error, since));
        let of_outputs = self.send_errors(now).map(|why| (&why.error, &why.since));
        let errors = of_outputs.chain(of_letters);
        for (error, since) in errors.filter(|(error, _)| error.is_denied()) {
            not_ready.push(NotReady::Denied {
                error: error.clone(),
                lasting: now.since(*since),
            });
        }
        let denied: Vec<_> = core
            .partitions
            .iter()
            .filter(|part| part.commit_denied)
            .map(|part| self.slots.partition(part.slot).clone())
            .collect();
        if !denied.is_empty() {
            not_ready.push(NotReady::CommitDenied { partitions: denied });
        }
        not_ready.extend(self.overdue_commits(now));
        let is_open = |circuit| CircuitStatus::of(circuit, now).holds();
        let routes = core.routes.iter();
        let stopped: Vec<_> = routes
            .filter(|route| route.circuit.is_some_and(is_open))
            .map(|route| self.slots.topic_of_route(route.route).map(str::to_owned))
            .collect();
        if !stopped.is_empty() {
            not_ready.push(NotReady::CircuitOpen { routes: stopped });
        }
        if self.is_stopping() {
            not_ready.push(NotReady::Stopping);
        }
        Health {
            alive: true,
            last_turn: Duration::ZERO,
            not_ready,
            stuck: self.stuck(now),
            unreplaced: self.state.calls.unreplaced,
        }
    }
}
