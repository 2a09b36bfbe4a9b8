//! Pipelined outputs: a lane continues when its handler returns, and its records complete through its
//! [pipeline](crate::state::lanes::pipeline).
//!
//! Unlike a record that is staged for a transaction, such a record is incomplete for the tracker, the rider's state and
//! the gate until the broker has acknowledged its outputs, and those of the earlier records of its lane.

use std::collections::VecDeque;

use keyway_offsets::Offset;
use keyway_rider::Update;

use super::Core;
use super::writes::Responses;
use crate::base::{
    Action, Exhausted, Gate, LaneIndex, Mutant, PartitionSlot, Sending, TaskRef, Timestamp,
    Verdict, mutated,
};
use crate::state::lanes::pipeline::Stage;
use crate::state::lanes::{Blocker, LaneState};

impl<P, G: Gate<P>> Core<P, G> {
    /// Sends the outputs of a record whose handler has returned, if it has any, and lets its lane continue.
    pub(super) fn add_to_pipeline(
        &mut self,
        mut sending: Sending<P>,
        is_skipped: bool,
        now: Timestamp,
    ) {
        let (at, has_outputs) = (sending.at, sending.bytes > 0);
        if has_outputs {
            sending.follows = self.lanes.get(at.lane).pipelined() > 0;
            self.outputs.add(sending.bytes);
            self.write_handler().begin_pipelined(at, Stage::Sending);
            self.actions.push_back(Action::Send(sending));
        } else if self.lanes.get(at.lane).pipelined() > 0 {
            let Sending {
                payload, update, ..
            } = sending;
            self.write_handler().begin_pipelined(
                at,
                Stage::Done {
                    payload,
                    update,
                    is_skipped,
                    has_outputs,
                },
            );
        } else {
            self.finish_pipelined(at, sending.update, is_skipped);
            return self.complete(&[at], now);
        }
        if mutated(Mutant::PipelinedCompletesEarly) {
            self.partitions[at.slot.index()].tracker.complete(at.offset);
        }
    }

    /// Lets a record that is given up wait for the earlier ones of its lane.
    pub(super) fn give_up_in_order(&mut self, exhausted: Exhausted, at: TaskRef, payload: P) {
        self.lanes.get_mut(at.lane).mark_failed(at.offset);
        self.write_handler()
            .begin_pipelined(at, Stage::GivenUp(payload, exhausted));
    }

    /// Returns the position of a record in its lane's pipeline.
    #[inline]
    pub(super) fn position_in_pipeline(&self, at: &TaskRef) -> Option<usize> {
        self.lanes.get(at.lane).pipeline()?.position_of(at.offset)
    }

    /// Records the response to the outputs at `position`, and adds the records that it completes to `responses`.
    pub(super) fn respond_in_pipeline(
        &mut self,
        (at, position): (TaskRef, usize),
        response: Stage<P>,
        responses: &mut Responses,
    ) {
        let pipeline = self.lanes.get_mut(at.lane).pipeline_mut();
        pipeline.respond(position, response);
        if !std::mem::replace(&mut pipeline.is_listed, true) {
            responses.pipelines.push(at.lane);
        }
        let is_done = |stage: &Stage<P>| matches!(stage, Stage::Done { .. });
        while let Some((
            at,
            Stage::Done {
                update,
                is_skipped,
                has_outputs,
                ..
            },
        )) = self.lanes.get_mut(at.lane).pipeline_mut().pop_if(is_done)
        {
            self.write_handler().end_pipelined(&at);
            if has_outputs {
                self.stats.count_sent(&at);
            }
            self.finish_pipelined(at, update, is_skipped);
            responses.completed.push(at);
        }
    }

    /// Applies what a record's handler has returned, just before the record completes.
    fn finish_pipelined(&mut self, at: TaskRef, update: Option<Update>, is_skipped: bool) {
        if is_skipped {
            self.stats.count_skipped(&at);
        }
        if let Some(update) = &update {
            self.apply_state_update(at, update);
        }
        self.lanes
            .get_mut(at.lane)
            .pipeline_mut()
            .record_completion();
    }

    /// Moves a lane on after responses: gives up the records that waited for that, rewinds it, or lets it continue.
    pub(super) fn advance_pipeline(&mut self, index: LaneIndex, now: Timestamp) {
        let lane = self.lanes.get_mut(index);
        let route = self.partitions[lane.slot.index()].route;
        lane.pipeline_mut().is_listed = false;
        let mut needs_advance = lane.state == LaneState::Blocked(Blocker::Acks);
        let is_given_up = |stage: &Stage<P>| matches!(stage, Stage::GivenUp(..));
        while let Some((at, Stage::GivenUp(payload, exhausted))) =
            self.lanes.get_mut(index).pipeline_mut().pop_if(is_given_up)
        {
            self.write_handler().end_pipelined(&at);
            self.lane_queue().unqueue(index);
            self.give_up_now(exhausted, at, payload, now);
            needs_advance = true;
        }
        if let Some(rewound) = self.lanes.get_mut(index).pipeline_mut().take_rewound() {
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
    fn rewind(
        &mut self,
        index: LaneIndex,
        rewound: VecDeque<(TaskRef, Stage<P>)>,
        now: Timestamp,
    ) -> bool {
        let mut has_begun = false;
        for (at, stage) in rewound {
            if !self.write_handler().end_pipelined(&at) {
                continue;
            }
            let is_first = !std::mem::replace(&mut has_begun, true);
            if is_first {
                self.lane_queue().unqueue(index);
                self.failure_handler().reset_before_rewind(index);
            }
            match stage {
                Stage::Rejected(payload) if is_first => {
                    self.apply_handler_result(at, Verdict::failed(payload, None), None, None, now);
                }
                Stage::Done { .. } if mutated(Mutant::SuccessorsNotRewound) => {
                    self.complete(&[at], now);
                }
                Stage::Done { payload, .. } => self.rerun_success(at, payload, true, now),
                Stage::Rejected(payload) | Stage::NotSent(payload) => {
                    self.rerun_success(at, payload, false, now);
                }
                Stage::GivenUp(payload, _) => self.rerun(at, payload, now),
                Stage::Sending => debug_assert!(false, "a rewind waits for all responses"),
            }
        }
        has_begun
    }

    /// Discards the pipelines of an assignment that ends. Each blocks its lane until its last response, so that no old
    /// output is written after those of the next assignment.
    pub(super) fn discard_pipelines(&mut self, slot: PartitionSlot) {
        if self.pipelining.is_some() {
            self.lanes.for_each(|lane| {
                if lane.slot == slot && lane.pipelined() > 0 {
                    lane.pipeline_mut().rewind_from(Offset::ZERO);
                }
            });
        }
    }
}
