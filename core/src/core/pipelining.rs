//! Outputs outside transactions: a lane continues when its handler returns, and its records complete through its
//! [pipeline](crate::state::lanes::pipeline).
//!
//! Unlike a record that is staged for a transaction, such a record is incomplete for the tracker, the rider's state and
//! the gate until the broker has acknowledged its outputs, and those of the earlier records of its lane.

use keyway_rider::Update;

use super::Core;
use super::writes::Responses;
use crate::base::{
    Action, Exhausted, Gate, LaneIndex, Mutant, PartitionSlot, Sending, TaskRef, Timestamp,
    Verdict, mutated,
};
use crate::state::lanes::pipeline::{Stage, Stored, Success};
use crate::state::lanes::{Blocker, LaneState, Shed};

impl<P, G: Gate<P>> Core<P, G> {
    /// Sends the outputs of a record whose handler has returned, and lets its lane continue.
    #[inline]
    pub(super) fn send_in_pipeline(&mut self, mut sending: Sending<P>) {
        let at = sending.at;
        sending.follows =
            self.lanes.get(at.lane).pipeline.has_sends() && !mutated(Mutant::FollowsForgotten);
        self.write_handler()
            .begin_pipelined_send(&at, sending.bytes);
        self.emit_send(sending);
        let partition = &mut self.partitions[at.slot.index()];
        self.routes[partition.route.index()].has_pipelines = true;
        if mutated(Mutant::PipelinedCompletesEarly) {
            partition.tracker.complete(at.offset);
        }
    }

    #[inline]
    pub(super) fn success_without_outputs(&self, payload: P, update: Option<Update>) -> Success<P> {
        Success {
            is_skipped: (self.pipelining.take_skipped)(&payload),
            payload,
            update,
            has_outputs: false,
        }
    }

    /// Completes a record without outputs, or lets it wait for the earlier ones of its lane.
    pub(super) fn complete_in_order(&mut self, at: TaskRef, success: Success<P>, now: Timestamp) {
        if self.lanes.get(at.lane).pipelined() > 0 {
            self.write_handler()
                .begin_pipelined(at, Stage::Done(success));
        } else {
            self.finish_pipelined(at, success);
            self.complete(&[at], now);
        }
    }

    /// Lets a record that is given up wait for the earlier ones of its lane.
    pub(super) fn give_up_in_order(&mut self, exhausted: Exhausted, at: TaskRef, payload: P) {
        self.write_handler()
            .begin_pipelined(at, Stage::GivenUp(payload, exhausted));
        let lane = self.lanes.get_mut(at.lane);
        lane.mark_failed(at.offset);
        lane.pipeline.close();
    }

    /// Records an acknowledgement, and adds the records that it completes to `responses`.
    #[inline]
    pub(super) fn acknowledge_in_pipeline(
        &mut self,
        at: TaskRef,
        success: Success<P>,
        responses: &mut Responses,
    ) {
        let pipeline = &mut self.lanes.get_mut(at.lane).pipeline;
        if !std::mem::replace(&mut pipeline.is_listed, true) {
            responses.pipelines.push(at.lane);
        }
        if !pipeline.pop_acknowledged(at.offset) {
            return pipeline.respond(at, Stage::Done(success));
        }
        self.write_handler().end_pipelined(&at);
        self.finish_pipelined(at, success);
        responses.completed.push(at);
        let is_over = |stage: &Stage<P>| matches!(stage, Stage::Done(_) | Stage::Filtered(_));
        while let Some((at, stage)) = self.lanes.get_mut(at.lane).pipeline.pop_if(is_over) {
            self.write_handler().end_pipelined(&at);
            match stage {
                Stage::Done(success) => self.finish_pipelined(at, success),
                Stage::Filtered(payload) => self.report_shed(at, payload, Shed::Filtered),
                _ => debug_assert!(false, "the record is not over"),
            }
            responses.completed.push(at);
        }
    }

    /// Applies and reports what a record's handler has returned, just before the record completes.
    #[inline]
    pub(super) fn finish_pipelined(&mut self, at: TaskRef, success: Success<P>) {
        if success.has_outputs {
            self.stats.count_sent(&at);
        }
        if success.is_skipped {
            self.stats.count_skipped(&at);
        }
        if let Some(update) = &success.update {
            self.apply_state_update(at, update);
        }
        self.lanes.get_mut(at.lane).pipeline.record_completion();
        if self.pipelining.reports_completions {
            self.actions.push_back(Action::Completed {
                at,
                payload: success.payload,
                is_skipped: success.is_skipped,
            });
        }
    }

    /// Moves a lane on after responses: gives up the records that waited for that, rewinds it, or lets it continue.
    pub(super) fn advance_pipeline(&mut self, index: LaneIndex, now: Timestamp) {
        let lane = self.lanes.get_mut(index);
        let route = self.partitions[lane.slot.index()].route;
        lane.pipeline.is_listed = false;
        let mut needs_advance = lane.state == LaneState::Blocked(Blocker::Acks);
        let is_given_up = |stage: &Stage<P>| matches!(stage, Stage::GivenUp(..));
        while let Some((at, Stage::GivenUp(payload, exhausted))) =
            self.lanes.get_mut(index).pipeline.pop_if(is_given_up)
        {
            self.write_handler().end_pipelined(&at);
            self.lane_queue().unqueue(index);
            self.give_up_now(exhausted, at, payload, now);
            needs_advance = true;
        }
        if let Some(rewound) = self.lanes.get_mut(index).pipeline.take_rewound() {
            needs_advance |= self.rewind(index, rewound, now);
        }
        if needs_advance {
            self.lane_queue().unqueue(index);
            self.advance_lane(route, index, now);
        } else if self.lanes.get(index).is_unused() {
            self.lanes.remove(index);
        }
    }

    /// Returns records to their lane, or drops them if their assignment has ended. Only the first can have failed: the
    /// results of the others don't count. Returns true if the lane has changed.
    fn rewind(&mut self, index: LaneIndex, rewound: Stored<P>, now: Timestamp) -> bool {
        let mut has_begun = false;
        for (at, stage) in rewound.into_iter().flatten() {
            if !self.write_handler().end_pipelined(&at) {
                continue;
            }
            let is_first = !std::mem::replace(&mut has_begun, true);
            if is_first {
                self.lane_queue().unqueue(index);
                self.failure_handler().reset_before_rewind(index);
            }
            match stage {
                Stage::Rejected(_) if mutated(Mutant::FailedSendForgotten) => {
                    self.complete(&[at], now);
                }
                Stage::Rejected(payload) if is_first => {
                    self.apply_handler_result(at, Verdict::failed(payload, None), None, None, now);
                }
                Stage::Done(_) if mutated(Mutant::SuccessorsNotRewound) => {
                    self.complete(&[at], now);
                }
                Stage::Done(success) => self.rerun_success(at, success.payload, true, now),
                Stage::Rejected(payload) | Stage::NotSent(payload) => {
                    self.rerun_success(at, payload, false, now);
                }
                Stage::GivenUp(payload, _) | Stage::Filtered(payload) => {
                    self.rerun(at, payload, now);
                }
            }
        }
        has_begun
    }

    /// Discards the pipelines of an assignment that ends. Each blocks its lane until its last response, so that no old
    /// output is written after those of the next assignment.
    pub(super) fn discard_pipelines(&mut self, slot: PartitionSlot) {
        self.lanes.for_each(|lane| {
            if lane.slot == slot {
                lane.pipeline.discard();
            }
        });
    }
}
