//! Outputs and dead letters: requests their writes, and applies the broker's responses.

use super::Core;
use super::reruns::Ending;
use crate::base::{
    Action, DeadLetter, Gate, LaneIndex, Mutant, RouteId, Sending, Task, TaskRef, Timestamp,
    Verdict, WriteKind, mutated,
};
use crate::state::lanes::pipeline::{Stage, Success};
use crate::state::lanes::{Awaits, Waiting};

/// What remains to be done after the broker's responses of one event. Thousands arrive together, so each partition is
/// updated once, and each route dispatched once.
#[derive(Default)]
pub(super) struct Responses {
    pub(super) completed: Vec<TaskRef>,
    /// The lanes whose pipelines have got a response.
    pub(super) pipelines: Vec<LaneIndex>,
    routes: Vec<RouteId>,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Sends a record's outputs. Its lane waits for the response.
    pub(super) fn send_outputs(&mut self, mut sending: Sending<P>, now: Timestamp) {
        let at = sending.at;
        if self.is_transactional() {
            sending.held_back = self.must_rerun(&at, Ending::Success { has_outputs: true });
            // Later successes of the same batch must not be staged before this record.
            self.lanes.get_mut(at.lane).mark_failed(at.offset);
            return self.await_outputs(sending);
        }
        self.apply_success(sending, now);
        let lane = self.lanes.get_mut(at.lane);
        lane.close();
        if !mutated(Mutant::WaitingLaneContinues) {
            lane.pipeline.close();
        }
    }

    /// Passes outputs that are not to be written to the engine, and blocks the record's lane until the response.
    pub(super) fn await_outputs(&mut self, sending: Sending<P>) {
        self.write_handler().begin_send(&sending.at, sending.bytes);
        self.emit_send(sending);
    }

    #[inline]
    pub(super) fn emit_send(&mut self, sending: Sending<P>) {
        self.actions.push_back(if self.pipelining.is_streamed {
            Action::Stream(sending)
        } else {
            Action::Send(sending)
        });
    }

    /// Returns false for a send of [`Self::await_outputs`].
    fn is_in_pipeline(&self, sending: &Sending<P>) -> bool {
        !sending.held_back && !self.is_transactional()
    }

    /// Event: the broker has acknowledged all outputs of these records. Each is complete once the earlier ones of its lane are.
    pub fn outputs_written(&mut self, acks: impl IntoIterator<Item = Sending<P>>, now: Timestamp) {
        let mut responses = Responses::default();
        for sending in acks {
            debug_assert!(self.is_in_pipeline(&sending), "it was not to be written");
            self.outputs.remove(sending.bytes);
            self.add_route_of(&sending.at, &mut responses);
            let success = Success {
                payload: sending.payload,
                update: sending.update,
                is_skipped: false,
                has_outputs: true,
            };
            self.acknowledge_in_pipeline(sending.at, success, &mut responses);
        }
        self.after_responses(responses, now);
    }

    fn add_route_of(&self, at: &TaskRef, responses: &mut Responses) {
        let route = self.partitions[at.slot.index()].route;
        if !responses.routes.contains(&route) {
            responses.routes.push(route);
        }
    }

    fn after_responses(&mut self, mut responses: Responses, now: Timestamp) {
        responses.completed.sort_by_key(|at| at.slot);
        for records in responses
            .completed
            .chunk_by(|one, next| one.slot == next.slot)
        {
            self.complete(records, now);
        }
        for index in responses.pipelines {
            self.advance_pipeline(index, now);
        }
        for route in responses.routes {
            self.dispatch_and_plan_commit(route, now);
        }
    }

    /// Event: with transactions, the topics of these outputs accept messages again. The record is staged without another call.
    pub fn outputs_accepted(&mut self, sending: Sending<P>, now: Timestamp) {
        let at = sending.at;
        if self.write_handler().end_send(&at, sending.bytes)
            && !self.drop_if_discarded(&at, false, now)
        {
            self.apply_success(sending, now);
        }
        self.after_write(&at, now);
    }

    /// Event: outputs of this record could not be sent. That counts as a failed attempt.
    pub fn outputs_failed(&mut self, sending: Sending<P>, now: Timestamp) {
        let is_in_pipeline = self.is_in_pipeline(&sending);
        let Sending {
            at, payload, bytes, ..
        } = sending;
        if self.is_result_current(&at) {
            self.stats.counters.sends_failed += 1;
        }
        if is_in_pipeline {
            return self.fail_in_pipeline(at, bytes, Stage::Rejected(payload), now);
        }
        if self.write_handler().end_send(&at, bytes) {
            self.apply_handler_result(at, Verdict::failed(payload, None), None, None, now);
        }
        self.after_write(&at, now);
    }

    /// Event: outputs of this record were not sent, since an earlier record of its lane has to run again. This record
    /// reruns after the earlier one, without using an attempt, because nothing is wrong with it.
    pub fn outputs_not_sent(&mut self, sending: Sending<P>, now: Timestamp) {
        let is_in_pipeline = self.is_in_pipeline(&sending);
        let Sending {
            at, payload, bytes, ..
        } = sending;
        if is_in_pipeline {
            return self.fail_in_pipeline(at, bytes, Stage::NotSent(payload), now);
        }
        if self.write_handler().end_send(&at, bytes) && !self.drop_if_discarded(&at, false, now) {
            self.rerun_success(at, payload, false, now);
        }
        self.after_write(&at, now);
    }

    /// Event: these records are still being sent, to a partition that has more than its share of the outputs' budget.
    /// Their lanes stop running ahead, so that a partition without a leader stalls no other.
    pub fn outputs_backlogged(&mut self, records: &[TaskRef]) {
        for at in records {
            self.lanes.get_mut(at.lane).pipeline.restart_slow_start();
        }
    }

    fn fail_in_pipeline(&mut self, at: TaskRef, bytes: u32, response: Stage<P>, now: Timestamp) {
        self.outputs.remove(bytes);
        self.lanes.get_mut(at.lane).pipeline.respond(at, response);
        self.advance_pipeline(at.lane, now);
        self.dispatch_and_plan_commit(self.partitions[at.slot.index()].route, now);
    }

    /// Writes a dead letter and blocks the record's lane meanwhile. If that would exceed the rate limit
    /// (`dead_letter_rate`), the record is retried in the limit's next period instead.
    pub(super) fn write_dead_letter(&mut self, letter: DeadLetter<P>, now: Timestamp) {
        let deferred = (letter.tries == 1).then(|| self.dead_letter_delay(&letter.at, now));
        if let Some(delay) = deferred.flatten() {
            self.stats.counters.exhausted -= 1;
            let delay = delay.max(
                self.failure_handler()
                    .retry_policy(&letter.at)
                    .delay(&letter.at),
            );
            return self.retry_uncounted(letter.at, letter.payload, delay, None, now);
        }
        if self.is_transactional() {
            let waiting = self.partitions[letter.at.slot.index()].dead_letters_waiting;
            if letter.tries > 1 || waiting == 0 {
                return self.stage_dead_letter(letter, now);
            }
            // The broker rejected earlier dead letters of this partition and would reject this one too, so queue it for
            // a retry.
            let DeadLetter { at, payload, tries } = letter;
            self.lanes.get_mut(at.lane).mark_failed(at.offset);
            return self.retry_dead_letter(at, payload, tries, now);
        }
        let at = letter.at;
        self.failure_handler()
            .mark_dead_letter(&at, &letter.payload, now);
        self.actions.push_back(Action::WriteDeadLetter(letter));
        self.lanes.get_mut(at.lane).mark_failed(at.offset);
        if mutated(Mutant::LetterNotAwaited) {
            self.complete(&[at], now);
            return;
        }
        self.write_handler().begin_write(&at, WriteKind::DeadLetter);
        self.track_batch_write(&at);
    }

    /// Tries again to write the dead letter at the front of a lane.
    pub(super) fn write_pending_dead_letter(&mut self, waiting: Waiting<P>, now: Timestamp) {
        let Task { at, payload } = waiting.task;
        // Only the first try counts against the limit on dead letters.
        let tries = match waiting.awaits {
            Awaits::DeadLetterRetry { tries } => tries.saturating_add(1),
            _ => 2,
        };
        self.partitions[at.slot.index()].dead_letters_waiting -= 1;
        self.write_dead_letter(DeadLetter { at, payload, tries }, now);
    }

    /// Event: the broker has acknowledged this record's dead letter, which completes the record.
    pub fn dead_letter_written(&mut self, at: TaskRef, now: Timestamp) {
        if mutated(Mutant::LetterNotAwaited) {
            return;
        }
        if self.write_handler().end_write(&at, WriteKind::DeadLetter) {
            self.stats.count_dead_letter(&at);
            self.complete(&[at], now);
        }
        self.after_write(&at, now);
    }

    /// Event: the dead letter could not be written. It stays at the front of its lane and is retried later.
    pub fn dead_letter_failed(&mut self, letter: DeadLetter<P>, now: Timestamp) {
        let DeadLetter { at, payload, tries } = letter;
        if mutated(Mutant::LetterNotAwaited) {
            return;
        }
        if self.write_handler().end_write(&at, WriteKind::DeadLetter) {
            self.stats.counters.dead_letters_failed += 1;
            if mutated(Mutant::FailedLetterForgotten) {
                self.complete(&[at], now);
            } else {
                self.retry_dead_letter(at, payload, tries, now);
            }
        }
        self.after_write(&at, now);
    }

    /// Schedules another attempt to write a dead letter.
    pub(super) fn retry_dead_letter(
        &mut self,
        at: TaskRef,
        payload: P,
        tries: u32,
        now: Timestamp,
    ) {
        let is_transactional = self.is_transactional();
        self.failure_handler().requeue_dead_letter(
            DeadLetter { at, payload, tries },
            is_transactional,
            now,
        );
    }

    /// Unblocks the lane after the broker's response.
    fn after_write(&mut self, at: &TaskRef, now: Timestamp) {
        let route = self.partitions[at.slot.index()].route;
        self.release_successes(at.lane, now);
        self.advance_lane(route, at.lane, now);
        self.dispatch_and_plan_commit(route, now);
    }
}
