//! Derives the problems (`Trouble`) that the status page lists from a status snapshot.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use keyway_core::{Exhausted, FailingLane, LaneSnapshot, NextAttempt, RouteId, Timestamp};
use keyway_offsets::Offset;

use super::causes::BlockingCauses;
use crate::base::error_text::shown_error;
use crate::config::circuit_breaker::CircuitStatus;
use crate::member::slots::Slots;
use crate::member::writes::Writes;
use crate::status::health::{NotReady, Stuck};
use crate::status::snapshot::{PartitionStatus, Status, Trouble, TroubleKind};

/// The max number of problems that a status lists. More than this indicates a common cause, so listing each record
/// would not help.
pub(super) const MAX_TROUBLES: usize = 100;

/// Finds the member's problems, and remembers the start time of those that no other component tracks.
#[derive(Default)]
pub(super) struct TroubleFinder {
    /// When each problem of the previous snapshot began, keyed by its kind and by the index of its route or partition.
    previous_start_times: HashMap<(TroubleKind, usize), Timestamp>,
    current_start_times: HashMap<(TroubleKind, usize), Timestamp>,
    causes: BlockingCauses,
}

impl TroubleFinder {
    pub(super) fn new(commit_interval: Duration) -> Self {
        Self {
            causes: BlockingCauses::new(commit_interval),
            ..Self::default()
        }
    }

    /// Fills in `status.troubles`, the most severe problem first. `of_topics` has the problems that are found by
    /// comparing snapshots.
    pub(super) fn fill_troubles(
        &mut self,
        status: &mut Status,
        slots: &Slots,
        writes: &Writes,
        lanes: &LaneSnapshot,
        of_topics: Vec<Trouble>,
        now: Timestamp,
    ) {
        self.previous_start_times = std::mem::take(&mut self.current_start_times);
        let mut troubles = write_troubles(writes, status, now);
        for reason in &status.health.not_ready {
            // An authorization error for a write is listed only once.
            let trouble = self.not_ready_trouble(reason, now);
            troubles.extend(trouble.filter(|new| {
                new.kind != TroubleKind::Denied
                    || troubles.iter().all(|known| known.error != new.error)
            }));
        }
        for route in (0..status.routes.len()).map(|index| RouteId(index as u16)) {
            troubles.extend(self.open_circuit_trouble(route, status, lanes, now));
        }
        for part in &status.partitions {
            if part.is_map_full() {
                let full = self.ongoing_trouble(TroubleKind::MapFull, part.slot.index(), now);
                troubles.push(Trouble {
                    behind: part.lag(),
                    ..full.at(&part.partition, part.base)
                });
            }
            troubles.extend(catch_up_trouble(part));
        }
        troubles.extend(of_topics);
        troubles.extend(
            status
                .health
                .stuck
                .iter()
                .map(|call| stuck_call_trouble(slots, call, lanes)),
        );
        troubles.extend(
            lanes
                .failing
                .iter()
                .map(|lane| failing_key_trouble(slots, lane, now)),
        );
        self.causes.add_troubles(&mut troubles, status, now);
        troubles.sort_by_key(|trouble| (!trouble.is_bad(), trouble.kind, Reverse(trouble.lasting)));
        let unlisted = lanes.more_failing + (status.stuck - status.health.stuck.len());
        status.more_troubles = unlisted + troubles.len().saturating_sub(MAX_TROUBLES);
        truncate_keeping_kinds(&mut troubles);
        status.troubles = troubles;
    }

    /// Returns a problem of this kind. Its duration is measured from the snapshot in which it first appeared.
    fn ongoing_trouble(&mut self, kind: TroubleKind, index: usize, now: Timestamp) -> Trouble {
        let since = *self
            .previous_start_times
            .get(&(kind, index))
            .unwrap_or(&now);
        self.current_start_times.insert((kind, index), since);
        Trouble::new(kind, now.since(since))
    }

    fn not_ready_trouble(&mut self, reason: &NotReady, now: Timestamp) -> Option<Trouble> {
        Some(match reason {
            NotReady::Denied { error, lasting } => {
                Trouble::new(TroubleKind::Denied, *lasting).with_error(error)
            }
            NotReady::CommitDenied { .. } => self
                .ongoing_trouble(TroubleKind::Denied, 0, now)
                .with_error(shown_error(&reason.to_string())),
            NotReady::Unreadable {
                partition,
                offset,
                error,
                remedy,
                lasting,
            } => Trouble::new(TroubleKind::Unreadable, *lasting)
                .at(partition, *offset)
                .with_error(format_args!("{error}. {remedy}")),
            _ => return None,
        })
    }

    fn open_circuit_trouble(
        &mut self,
        route: RouteId,
        status: &Status,
        lanes: &LaneSnapshot,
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
            .filter_map(|part| lanes.partitions[part.slot.index()].newest_error.as_ref());
        Some(Trouble {
            topic: state.topic.as_deref().map(Into::into),
            error: if state.is_fully_rejected {
                status.waiting.overload_error.clone()
            } else {
                errors.max().map(|(_, error)| shown_error(error))
            },
            behind: Some(parts.filter_map(|part| part.lag()).sum()),
            next_attempt,
            ..self.ongoing_trouble(TroubleKind::CircuitOpen, route.index(), now)
        })
    }
}

/// Returns the problems with writing outputs, dead letters and offset metadata.
fn write_troubles(writes: &Writes, status: &Status, now: Timestamp) -> Vec<Trouble> {
    let failing = status
        .partitions
        .iter()
        .filter_map(|part| Some((part.slot, Offset::new(part.first_failing?)?)));
    let outputs = writes.output_errors(now).map(|(topic, it)| Trouble {
        topic: Some(topic.into()),
        is_output_of_failing_key: failing.clone().any(|(slot, offset)| it.fails(slot, offset)),
        ..Trouble::new(TroubleKind::OutputsRefused, now.since(it.first_at)).with_error(&it.error)
    });
    let pending = status.dead_letters_waiting + status.dead_letters_being_written;
    let dead_letters = writes.dead_letter_write_error().filter(|_| pending > 0);
    let dead_letters = dead_letters.map(|(error, since)| Trouble {
        behind: Some(pending as u64),
        ..Trouble::new(TroubleKind::DeadLettersBlocked, now.since(since)).with_error(error)
    });
    let metadata = writes.metadata_loss_detected_at();
    let metadata =
        metadata.map(|since| Trouble::new(TroubleKind::MetadataNotStored, now.since(since)));
    outputs.chain(dead_letters).chain(metadata).collect()
}

fn catch_up_trouble(part: &PartitionStatus) -> Option<Trouble> {
    let keys = part.deferred.as_ref()?;
    let trouble =
        Trouble::new(TroubleKind::CatchUpFails, keys.failing_for).with_error(keys.error.as_ref()?);
    Some(Trouble {
        behind: Some(keys.remaining),
        ..trouble.at(&part.partition, part.base)
    })
}

fn stuck_call_trouble(slots: &Slots, call: &Stuck, lanes: &LaneSnapshot) -> Trouble {
    let record = slots.find(&call.partition).zip(Offset::new(call.offset));
    let behind = record.and_then(|record| lanes.behind_hanging.get(&record));
    Trouble {
        behind: behind.map(|behind| *behind as u64),
        ..Trouble::new(TroubleKind::CallHangs, call.lasting).at(&call.partition, call.offset)
    }
}

fn failing_key_trouble(slots: &Slots, lane: &FailingLane, now: Timestamp) -> Trouble {
    let (partition, policy) = (slots.partition(lane.slot), &lane.policy);
    let on_hold = Trouble {
        key: lane.key.clone(),
        error: lane.error.as_deref().map(shown_error),
        behind: Some(lane.behind as u64),
        attempt: Some(lane.attempt),
        similar: Some(lane.similar),
        attempts: policy.attempts.map(u32::from),
        ..Trouble::new(TroubleKind::OnHold, now.since(lane.since)).at(partition, lane.offset.get())
    };
    let next_attempt = match lane.next {
        NextAttempt::Never => return on_hold,
        NextAttempt::Running => None,
        NextAttempt::Due(due) => Some(due.since(now)),
    };
    let then = match policy.exhausted {
        Exhausted::DeadLetter if slots.dead_letters(lane.slot).is_none() => Exhausted::Hold,
        then => then,
    };
    let later = policy.delays_from(lane.attempt.saturating_add(1));
    Trouble {
        kind: TroubleKind::KeyFails,
        next_attempt,
        then: policy.attempts.map(|_| then),
        then_in: later.map(|later| later.saturating_add(next_attempt.unwrap_or(Duration::ZERO))),
        ..on_hold
    }
}

/// Truncates a sorted list to `MAX_TROUBLES`. The first problem of each kind is kept, so that many failing keys don't
/// hide a full hole map.
fn truncate_keeping_kinds(troubles: &mut Vec<Trouble>) {
    for index in (1..troubles.len()).rev() {
        if troubles.len() > MAX_TROUBLES && troubles[index].kind == troubles[index - 1].kind {
            troubles.remove(index);
        }
    }
}
