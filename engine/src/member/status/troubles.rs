//! Finds the troubles in a snapshot.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use keyway_core::{Exhausted, FailingLane, NextAttempt, RouteId, Survey, Timestamp};
use keyway_offsets::Offset;

use crate::circuit::CircuitStatus;
use crate::cluster::Cluster;
use crate::health::{NotReady, Stuck};
use crate::member::Member;
use crate::record::shown_error;
use crate::status::{Status, Trouble, TroubleKind};

/// The most troubles in a status. If there are more, single records are not the cause.
pub(super) const MOST_TROUBLES: usize = 100;

/// The beginnings of troubles that nothing else keeps, by kind and the index of their route or slot.
#[derive(Default)]
pub(super) struct Beginnings {
    before: HashMap<(TroubleKind, usize), Timestamp>,
    present: HashMap<(TroubleKind, usize), Timestamp>,
}

impl<C: Cluster> Member<C> {
    /// Lists the troubles of a status, the worst first.
    pub(super) fn add_troubles(&mut self, status: &mut Status, survey: &Survey, now: Timestamp) {
        let beginnings = &mut self.state.publishing.beginnings;
        beginnings.before = std::mem::take(&mut beginnings.present);
        let mut troubles = self.refused_writes(status, now);
        for why in &status.health.not_ready {
            // A write that is denied is listed once.
            let denial = self.denial(why, now);
            troubles.extend(denial.filter(|new| {
                new.kind != TroubleKind::Denied
                    || troubles.iter().all(|known| known.error != new.error)
            }));
        }
        for route in (0..status.routes.len()).map(|index| RouteId(index as u16)) {
            troubles.extend(self.open_circuit(route, status, survey, now));
        }
        for part in &status.partitions {
            if part.blocked_by_map || (part.lanes_behind_map > 0 && part.running == 0) {
                let full = self.lasting(TroubleKind::MapFull, part.slot.index(), now);
                troubles.push(Trouble {
                    behind: part.lag(),
                    ..full.at(&part.partition, part.base)
                });
            }
        }
        troubles.extend(self.state.publishing.trends.troubles(status, now));
        troubles.extend(
            status
                .health
                .stuck
                .iter()
                .map(|call| self.hanging(call, survey)),
        );
        troubles.extend(survey.failing.iter().map(|lane| self.failing(lane, now)));
        troubles.sort_by_key(|trouble| (!trouble.is_bad(), trouble.kind, Reverse(trouble.lasting)));
        let unlisted = survey.more_failing + (status.stuck - status.health.stuck.len());
        status.more_troubles = unlisted + troubles.len().saturating_sub(MOST_TROUBLES);
        keep_worst(&mut troubles);
        status.troubles = troubles;
    }

    /// Returns a trouble with its duration, counted from the snapshot since which it has been present without a break.
    fn lasting(&mut self, kind: TroubleKind, index: usize, now: Timestamp) -> Trouble {
        let beginnings = &mut self.state.publishing.beginnings;
        let since = *beginnings.before.get(&(kind, index)).unwrap_or(&now);
        beginnings.present.insert((kind, index), since);
        Trouble::new(kind, now.since(since))
    }

    fn refused_writes(&self, status: &Status, now: Timestamp) -> Vec<Trouble> {
        let outputs = self
            .state
            .send_errors
            .iter()
            .filter(|(_, why)| why.is_recent(now));
        let outputs = outputs.map(|(topic, why)| Trouble {
            topic: Some(topic.as_str().into()),
            ..Trouble::new(TroubleKind::OutputsRefused, now.since(why.since)).because(&why.error)
        });
        let open = status.dead_letters_waiting + status.dead_letters_being_written;
        let letters = self.state.letter_error.iter().filter(|_| open > 0);
        let letters = letters.map(|(error, since)| Trouble {
            behind: Some(open as u64),
            ..Trouble::new(TroubleKind::DeadLettersBlocked, now.since(*since)).because(error)
        });
        outputs.chain(letters).collect()
    }

    fn denial(&mut self, why: &NotReady, now: Timestamp) -> Option<Trouble> {
        Some(match why {
            NotReady::Denied { error, lasting } => {
                Trouble::new(TroubleKind::Denied, *lasting).because(error)
            }
            NotReady::CommitDenied { .. } => self
                .lasting(TroubleKind::Denied, 0, now)
                .because(shown_error(&why.to_string())),
            NotReady::Unreadable {
                partition,
                offset,
                error,
                remedy,
                lasting,
            } => Trouble::new(TroubleKind::Unreadable, *lasting)
                .at(partition, *offset)
                .because(format_args!("{error}. {remedy}")),
            _ => return None,
        })
    }

    fn open_circuit(
        &mut self,
        route: RouteId,
        status: &Status,
        survey: &Survey,
        now: Timestamp,
    ) -> Option<Trouble> {
        let state = &status.routes[route.index()];
        let next_attempt = match state.circuit? {
            CircuitStatus::Closed => return None,
            CircuitStatus::HalfOpen => None,
            CircuitStatus::Open { another } | CircuitStatus::TooManyDeadLetters { another } => {
                Some(another)
            }
        };
        let parts = status.partitions.iter().filter(|part| part.route == route);
        let errors = parts
            .clone()
            .filter_map(|part| survey.partitions[part.slot.index()].newest_error.as_ref());
        Some(Trouble {
            topic: state.topic.as_deref().map(Into::into),
            error: errors.max().map(|(_, error)| shown_error(error).to_owned()),
            behind: Some(parts.filter_map(|part| part.lag()).sum()),
            next_attempt,
            ..self.lasting(TroubleKind::CircuitOpen, route.index(), now)
        })
    }

    fn hanging(&self, call: &Stuck, survey: &Survey) -> Trouble {
        let record = self
            .slots
            .find(&call.partition)
            .zip(Offset::new(call.offset));
        let behind = record.and_then(|record| survey.behind_hanging.get(&record));
        Trouble {
            behind: behind.map(|behind| *behind as u64),
            ..Trouble::new(TroubleKind::CallHangs, call.lasting).at(&call.partition, call.offset)
        }
    }

    fn failing(&self, lane: &FailingLane, now: Timestamp) -> Trouble {
        let (partition, policy) = (self.slots.partition(lane.slot), &lane.policy);
        let on_hold = Trouble {
            key: lane.key.clone(),
            error: lane
                .error
                .as_deref()
                .map(|error| shown_error(error).to_owned()),
            behind: Some(lane.behind as u64),
            attempt: Some(lane.attempt),
            attempts: policy.attempts.map(u32::from),
            ..Trouble::new(TroubleKind::OnHold, now.since(lane.since))
                .at(partition, lane.offset.get())
        };
        let next_attempt = match lane.next {
            NextAttempt::Never => return on_hold,
            NextAttempt::Running => None,
            NextAttempt::Due(due) => Some(due.since(now)),
        };
        let then = match policy.exhausted {
            Exhausted::DeadLetter if self.slots.dead_letters(lane.slot).is_none() => {
                Exhausted::Hold
            }
            then => then,
        };
        let later = policy.delays_from(lane.attempt.saturating_add(1));
        Trouble {
            kind: TroubleKind::KeyFails,
            next_attempt,
            then: policy.attempts.map(|_| then),
            then_in: later
                .map(|later| later.saturating_add(next_attempt.unwrap_or(Duration::ZERO))),
            ..on_hold
        }
    }
}

/// Cuts a sorted list to its limit. The first of each kind stays, so that many failing keys do not hide a full map.
fn keep_worst(troubles: &mut Vec<Trouble>) {
    for index in (1..troubles.len()).rev() {
        if troubles.len() > MOST_TROUBLES && troubles[index].kind == troubles[index - 1].kind {
            troubles.remove(index);
        }
    }
}
