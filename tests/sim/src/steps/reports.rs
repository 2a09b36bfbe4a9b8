//! The step that delivers a worker's report to the core, and its effect on the reference model.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_core::{
    CircuitState, Exhausted, PartitionSlot, RouteId, TaskRef, Timestamp, Verdict, WorkerReport,
};
use keyway_offsets::Offset;

use super::actions::execute_actions;
use crate::assignment::Assignment;
use crate::coverage::Event;
use crate::history::PartitionHistory;
use crate::invariants::Check;
use crate::record::Payload;
use crate::world::World;

/// The result of a record in a report.
enum Reported {
    Complete {
        updates: bool,
    },
    Outputs,
    Staged {
        updates: bool,
        bytes: u32,
    },
    /// Outputs that are not sent, since an earlier record runs again.
    HeldBack,
    Unstarted,
    Failed {
        after: Option<Duration>,
    },
    GivenUp,
    DeadLetter,
    Stop,
}

impl Reported {
    fn of(verdict: &Verdict<Payload>) -> Self {
        match verdict {
            Verdict::Done | Verdict::Skipped | Verdict::StagedSkip { .. } => {
                Reported::Complete { updates: false }
            }
            Verdict::DoneWith(_) => Reported::Complete { updates: true },
            Verdict::Outputs { .. } => Reported::Outputs,
            Verdict::Staged { update, bytes, .. } => Reported::Staged {
                updates: update.is_some(),
                bytes: *bytes,
            },
            Verdict::Returned { .. } => Reported::Unstarted,
            Verdict::Failed { after, .. } => Reported::Failed { after: *after },
            Verdict::GiveUp { .. } => Reported::GivenUp,
            Verdict::DeadLetter { .. } => Reported::DeadLetter,
            Verdict::Stop { .. } => Reported::Stop,
            Verdict::Hold { .. } => unreachable!("no simulated record lacks a stamp"),
        }
    }

    fn is_success(&self) -> bool {
        matches!(
            self,
            Self::Complete { .. } | Self::Outputs | Self::Staged { .. } | Self::HeldBack
        )
    }
}

/// Delivers a worker's next report.
pub(super) fn report(world: &mut World, m: usize, r: usize) -> Check {
    let report = world.members[m].runners[r].outbox.pop_front();
    report.map_or(Ok(()), |report| deliver_report(world, m, report))
}

/// Delivers a report to the core.
pub(super) fn deliver_report(
    world: &mut World,
    m: usize,
    mut report: WorkerReport<Payload>,
) -> Check {
    let now = world.now;
    let member = &mut world.members[m];
    let (route, mut batch_failed) = (report.route, report.batch_failed);
    let finished = report.finished.iter();
    let mut reported: Vec<_> = finished
        .map(|end| (end.at, Reported::of(&end.verdict)))
        .collect();
    member.check_lease_expiry(now);
    for (at, reported) in &mut reported {
        let is_failure = matches!(
            reported,
            Reported::Failed { .. } | Reported::GivenUp | Reported::DeadLetter
        );
        if is_failure && member.membership.is_cancelled(at) {
            world.coverage.hit(Event::AttemptCancelled);
            (*reported, batch_failed) = (Reported::Unstarted, false);
        }
    }
    if let Some(permits) = &member.permits {
        // A failed record may get its next rate limit permit before the whole report is applied, so revoke its old
        // permit first.
        let failed = reported.iter().filter(|(_, reported)| {
            matches!(
                reported,
                Reported::Failed { .. } | Reported::GivenUp | Reported::DeadLetter
            )
        });
        failed.for_each(|(at, _)| permits.revoke(at));
    }
    let opened = member.core.counters().circuits_opened;
    let was_stopped = member.circuits[route.index()] != CircuitState::Closed;
    let done = take_done_prefix(&mut report);
    member.core.take_partition_stats().for_each(drop);
    member.core.reported(report, done, now);
    let stats = member.core.take_partition_stats();
    let spared = stats.map(|(slot, stats)| (slot, stats.forgiven)).collect();
    let opens = member.core.counters().circuits_opened > opened;
    if opens {
        world.refund_waiting_attempts(m, route);
        world.members[m].expect_recall(|partition| world.scenario.route(partition) == route);
    }
    let held_back = world.members[m].held_back();
    for (at, reported) in &mut reported {
        if held_back.contains(&(at.slot, at.offset.get())) {
            *reported = Reported::HeldBack;
        }
    }
    let (dead_letter_requests, by_failures) = world.members[m].requested_dead_letters(route);
    let circuit = CircuitChange {
        dead_letter_requests,
        opens,
        spared,
        was_already_tripped: was_stopped || by_failures,
    };
    if reported.iter().any(|(_, reported)| reported.is_success()) {
        world.allow_merges(m, route);
    }
    world.apply_report_to_model(m, route, &reported, batch_failed, circuit);
    if !held_back.is_empty() {
        world.members[m].sync_highest_complete();
    }
    world.drop_finished_runs(m);
    execute_actions(world, m)
}

/// Removes the leading run of successful records from a pinned worker's report. Returns their number, which is all that
/// the engine's workers report about them.
fn take_done_prefix(report: &mut WorkerReport<Payload>) -> usize {
    let results = report.finished.iter();
    let done = match report.worker {
        Some(_) => results
            .take_while(|end| end.verdict == Verdict::Done)
            .count(),
        None => 0,
    };
    report.finished.drain(..done);
    done
}

/// The effect of a report on its route's circuit breaker.
struct CircuitChange {
    /// Records for which the core requests a dead letter.
    dead_letter_requests: BTreeSet<(PartitionSlot, i64)>,
    /// True if this report opened the circuit breaker.
    opens: bool,
    /// True if the circuit breaker was not closed when the report arrived.
    was_already_tripped: bool,
    /// How many failures of each partition the core has spared. After an outage it may do so while the breaker is closed.
    spared: BTreeMap<PartitionSlot, u64>,
}

impl World {
    /// Mirrors the attempts that the core refunds to waiting records when the route's circuit breaker opens. Any other
    /// change of an attempt number fails the next dispatch check.
    fn refund_waiting_attempts(&mut self, m: usize, route: RouteId) {
        self.coverage.hit(Event::CircuitOpened);
        let member = &mut self.members[m];
        for (partition, slot) in member.partitions.iter_mut().enumerate() {
            let (Some(id), Some(assignment)) = (slot.slot, &mut slot.assignment) else {
                continue;
            };
            if self.scenario.route(partition) != route {
                continue;
            }
            for (offset, (spent, due)) in &mut assignment.retries {
                let is_in_flight =
                    assignment.in_flight.contains(offset) || assignment.sending.contains(offset);
                let waits = !is_in_flight && *due != Timestamp::NEVER;
                let next = Offset::new(*offset).and_then(|at| member.core.next_attempt(id, at));
                if waits && next == Some(*spent) {
                    *spent -= 1;
                    member.starts_left = match *spent {
                        0 => member.starts_left.map(|left| left + 1),
                        _ => member.starts_left,
                    };
                }
            }
        }
    }

    /// After a success, the route's split batches may be merged and run at once.
    fn allow_merges(&mut self, m: usize, route: RouteId) {
        let slots = self.members[m].partitions.iter_mut().enumerate();
        let of_route = slots.filter(|(partition, _)| self.scenario.route(*partition) == route);
        for assignment in of_route.filter_map(|(_, slot)| slot.assignment.as_mut()) {
            for offset in std::mem::take(&mut assignment.split) {
                let retry = assignment.retries.entry(offset);
                retry.and_modify(|(_, due)| *due = self.now.min(*due));
            }
        }
    }

    fn apply_report_to_model(
        &mut self,
        m: usize,
        route: RouteId,
        reported: &[(TaskRef, Reported)],
        batch_failed: bool,
        circuit: CircuitChange,
    ) {
        let mut is_stopped = circuit.was_already_tripped;
        let now = self.now;
        let member = &mut self.members[m];
        let policy = self.scenario.core.routes[route.index()].retry;
        let frees_keys = policy.attempts.is_some() && policy.exhausted != Exhausted::Stop;
        let started = |reported: &&(TaskRef, Reported)| !matches!(reported.1, Reported::Unstarted);
        // If a batch failed as a whole, the error can't be attributed to one record.
        let transactional = self.scenario.transactional();
        let is_attributable = !batch_failed || reported.iter().filter(started).count() <= 1;
        let has_batches = self.scenario.core.routes[route.index()].batch.is_some();
        let first = reported.iter().find(started).filter(|_| has_batches);
        // A batch's records share the jitter of its first one. The backoff of a split batch starts again after a success.
        let backoff = |at: &TaskRef| {
            let first = first.map_or(*at, |(first, _)| *first);
            let lowest = if is_attributable { at.attempt } else { 1 };
            let delays =
                (lowest..=at.attempt).map(|attempt| policy.delay(&TaskRef { attempt, ..first }));
            delays.min().unwrap_or_default()
        };
        let failures_of = |at: &TaskRef| {
            let own = reported.iter().filter(|(other, _)| other.epoch == at.epoch);
            own.filter(|(_, result)| matches!(result, Reported::Failed { .. }))
                .count() as u64
        };
        for (at, reported) in reported {
            let is_failure = matches!(
                reported,
                Reported::Failed { .. } | Reported::GivenUp | Reported::DeadLetter | Reported::Stop
            );
            if let Some(assignment) = member.current(at.slot, at.epoch).filter(|_| is_failure) {
                assignment.record_failure(at.offset.get());
            }
            member.on_record_returned(at, matches!(reported, Reported::Unstarted));
            let offset = at.offset.get();
            let partition = member.partition_of(at.slot);
            let is_repeated = || member.core.next_attempt(at.slot, at.offset) == Some(at.attempt);
            let is_refunded = circuit.opens && is_repeated();
            let spared = circuit.spared.get(&at.slot).filter(|count| **count > 0);
            let may_be_spared =
                spared.is_some_and(|count| *count == failures_of(at) || is_repeated());
            let is_spared = may_be_spared && !circuit.opens;
            // A record with whose calls outages keep beginning may use an attempt although the breaker is open.
            let is_blamed = is_stopped
                && member
                    .core
                    .crash_suspects()
                    .any(|it| it == (at.slot, at.offset))
                && member.core.next_attempt(at.slot, at.offset) == Some(at.attempt + 1);
            let Some(assignment) = member.current(at.slot, at.epoch) else {
                continue;
            };
            assignment.split.remove(&offset);
            // So may one that has failed before, since bad records can block every key.
            let is_blocking = circuit.was_already_tripped
                && frees_keys
                && assignment.retries.contains_key(&offset)
                && matches!(reported, Reported::Failed { .. })
                && !may_be_spared;
            if is_blocking {
                self.coverage.hit(Event::BlockingAttemptCounted);
            }
            let is_last = is_attributable
                && policy.is_last(at.attempt)
                && (!is_stopped || is_blocking)
                && !is_spared;
            // The failures of a batch never use a record's last two attempts.
            let keeps_attempt = !is_attributable && policy.is_last(at.attempt + 1);
            let needs_dead_letter = match reported {
                Reported::DeadLetter => true,
                Reported::GivenUp => policy.exhausted == Exhausted::DeadLetter,
                Reported::Failed { .. } => is_last && policy.exhausted == Exhausted::DeadLetter,
                _ => false,
            };
            // A dead letter over the limit may stop the route, and its record is retried.
            let is_deferred = needs_dead_letter
                && !transactional
                && !circuit.dead_letter_requests.contains(&(at.slot, offset));
            is_stopped |= is_deferred && circuit.opens;
            let due = match reported {
                _ if is_deferred => {
                    self.coverage.hit(Event::DeadLetterOverLimit);
                    now.after(policy.delay(at))
                }
                Reported::Complete { updates } if transactional => {
                    assignment.stage(offset, *updates, 0);
                    continue;
                }
                Reported::HeldBack => {
                    assignment.mark_for_rerun(offset);
                    continue;
                }
                Reported::Staged { updates, bytes } => {
                    assignment.stage(offset, *updates, *bytes);
                    continue;
                }
                Reported::Complete { updates } => {
                    if *updates {
                        assignment.rider_state.add(offset);
                    }
                    assignment.complete(offset);
                    continue;
                }
                Reported::Outputs | Reported::Unstarted => continue,
                Reported::Failed { .. } if is_last => {
                    let past = &mut self.history.partitions[partition];
                    give_up(policy.exhausted, offset, assignment, past, transactional)
                }
                Reported::GivenUp => {
                    let past = &mut self.history.partitions[partition];
                    give_up(policy.exhausted, offset, assignment, past, transactional)
                }
                Reported::DeadLetter => {
                    let past = &mut self.history.partitions[partition];
                    give_up(
                        Exhausted::DeadLetter,
                        offset,
                        assignment,
                        past,
                        transactional,
                    )
                }
                Reported::Failed { after: Some(after) } => now.after(*after),
                Reported::Failed { after: None } => {
                    assignment.split.extend(batch_failed.then_some(offset));
                    now.after(backoff(at))
                }
                Reported::Stop => Timestamp::NEVER,
            };
            let spent = assignment
                .retries
                .get(&offset)
                .map_or(0, |(spent, _)| *spent);
            // Attempts that failed before a dead letter opened the circuit breaker may be refunded, like those of all
            // waiting records.
            let is_not_counted = (is_stopped && !is_blamed && !is_blocking)
                || is_spared
                || (is_refunded && !is_last)
                || keeps_attempt;
            if is_deferred || (is_not_counted && matches!(reported, Reported::Failed { .. })) {
                assignment.retries.insert(offset, (spent, due));
                if spent == 0 {
                    member.starts_left = member.starts_left.map(|left| left + 1);
                }
                self.coverage.hit(Event::AttemptNotCounted);
            } else {
                assignment.retries.insert(offset, (spent + 1, due));
            }
        }
    }
}

/// Applies the policy for exhausted retries. Returns the time of the record's next attempt, which is never.
pub(super) fn give_up(
    exhausted: Exhausted,
    offset: i64,
    assignment: &mut Assignment,
    past: &mut PartitionHistory,
    transactional: bool,
) -> Timestamp {
    match exhausted {
        Exhausted::Skip if transactional => {
            assignment.stage(offset, false, 0);
        }
        Exhausted::DeadLetter if transactional => {
            assignment.dead_lettered.insert(offset);
            assignment.maybe_staged_dead_letters.insert(offset);
        }
        Exhausted::Skip => {
            assignment.finish(offset);
            assignment.complete(offset);
            past.finished.insert(offset);
        }
        Exhausted::DeadLetter => {
            assignment.dead_lettered.insert(offset);
        }
        _ => {}
    }
    Timestamp::NEVER
}
