//! Reruns: the rule by which a key ends on its newest record.
//!
//! A success keeps its payload, and stays incomplete, while an earlier record of its lane can still run again. If that record
//! does, the success runs again after it. A rerun uses no attempt, and is never shed.
//!
//! ```text
//!                 an earlier record of the lane ...
//!   success --+-- runs again --------------------------------------------> rerun
//!             |                                                              ^
//!             +-- has an unacknowledged write --> waits --+-- rejected ------'
//!             |                                           | acknowledged
//!             '-- neither --------------------------------+--------------> complete
//! ```
//!
//! | mode | where a success waits |
//! |---|---|
//! | at least once | in its [lane's pipeline](crate::state::lanes::pipeline), or behind the [dead letters of its batch](crate::parts::batch_writes) |
//! | transactional | among the [staged records](crate::steps::staging) |

use std::time::Duration;

use super::Core;
use crate::base::{
    Gate, LaneIndex, Mutant, Sending, TaskRef, Timestamp, Verdict, WriteKind, mutated,
};
use crate::state::partition::Phase;

/// How a record's attempt has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ending {
    Success {
        has_outputs: bool,
    },
    Failure,
    GiveUp,
    /// A give-up that would put the record on hold.
    Hold,
    Skip,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns true if the record's result does not count, because of an earlier record of its lane.
    #[inline]
    pub(super) fn must_rerun(&self, at: &TaskRef, ending: Ending) -> bool {
        let lane = self.lanes.get(at.lane);
        let has_failed = lane.failed_at().is_some_and(|failed| failed < at.offset);
        let runs_again = lane.has_returned_before(at.offset)
            || lane.pipeline.is_rewinding()
            // During a revoke, failed records are left to the next owner instead of returning to their lane.
            || (has_failed && self.partitions[at.slot.index()].phase != Phase::Assigned);
        if !(has_failed || runs_again) || mutated(Mutant::OutputsBeforeEarlierOnes) {
            return false;
        }
        // A key offset can't say that a later record is complete.
        let passes_key_offset = runs_again && self.is_deferred_in_batch(at);
        match ending {
            // Otherwise it can wait for the earlier record's dead letter.
            Ending::Success { has_outputs } => {
                runs_again || has_outputs || self.is_transactional() || self.has_pipelines(at)
            }
            // The handler has seen state that is now rolled back.
            Ending::Failure => self.chains_lanes,
            // Pipelined records complete in order.
            Ending::GiveUp => passes_key_offset || self.has_pipelines(at),
            // A hold stops the whole lane, and only its first record can be released.
            Ending::Hold => {
                (runs_again && !lane.is_on_hold()) || self.must_rerun(at, Ending::GiveUp)
            }
            Ending::Skip => passes_key_offset,
        }
    }

    fn has_pipelines(&self, at: &TaskRef) -> bool {
        self.routes[self.partitions[at.slot.index()].route.index()].has_pipelines
    }

    /// Returns true if no earlier record of the lane has a write in flight, or has failed.
    #[inline]
    pub(super) fn is_first_in_lane(&self, at: &TaskRef) -> bool {
        let lane = self.lanes.get(at.lane);
        lane.pipelined() == 0 && !lane.is_closed() && lane.returned.is_empty()
    }

    /// Applies a success that has kept its payload. Without outputs, it has 0 bytes.
    #[inline]
    pub(super) fn apply_success(&mut self, success: Sending<P>, now: Timestamp) {
        let (at, has_outputs) = (success.at, success.bytes > 0);
        if self.must_rerun(&at, Ending::Success { has_outputs })
            || self.has_lost_cause(&at, &success.payload)
        {
            self.discard_success(success, now);
        } else if self.is_transactional() {
            self.stage_success(success);
            self.after_staging(&[at], now);
        } else if has_outputs {
            self.send_in_pipeline(success);
        } else if self.batch_writes.precede(&at) && !mutated(Mutant::SuccessPassesWrite) {
            self.write_handler().begin_write(&at, WriteKind::Outputs);
            self.batch_writes.add_success(success);
        } else {
            let success = self.success_without_outputs(success.payload, success.update);
            self.complete_in_order(at, success, now);
        }
    }

    /// Records a dead letter that later successes of the same batch must wait for.
    pub(super) fn track_batch_write(&mut self, at: &TaskRef) {
        if self.has_same_lane_batches(at.slot) {
            self.batch_writes.add_write(at);
        }
    }

    /// Applies the successes of a batch whose earlier dead letters all have their responses.
    #[inline]
    pub(super) fn release_successes(&mut self, lane: LaneIndex, now: Timestamp) {
        while let Some(Sending {
            at,
            payload,
            update,
            bytes,
            ..
        }) = self.batch_writes.pop_success(lane)
        {
            if self.write_handler().end_write(&at, WriteKind::Outputs) {
                self.apply_handler_result(
                    at,
                    Verdict::Staged {
                        payload,
                        update,
                        bytes,
                    },
                    None,
                    None,
                    now,
                );
            }
        }
    }

    /// Reruns a success. Its outputs first go to the engine, which drops them.
    pub(super) fn discard_success(&mut self, success: Sending<P>, now: Timestamp) {
        self.lanes
            .get_mut(success.at.lane)
            .mark_failed(success.at.offset);
        match success.bytes {
            0 => {
                (self.pipelining.take_skipped)(&success.payload);
                self.rerun_success(success.at, success.payload, false, now);
            }
            _ => self.await_outputs(Sending {
                held_back: true,
                ..success
            }),
        }
    }

    /// Reruns a record whose handler has succeeded, and exempts it from shedding.
    pub(super) fn rerun_success(
        &mut self,
        at: TaskRef,
        payload: P,
        is_acknowledged: bool,
        now: Timestamp,
    ) {
        if !mutated(Mutant::RerunShed) {
            *self.partitions[at.slot.index()]
                .reruns
                .entry(at.offset)
                .or_default() |= is_acknowledged;
        }
        self.rerun(at, payload, now);
    }

    /// Lets a rerun that has failed be shed again, so that a bad record does not block its key for good.
    pub(super) fn end_failed_rerun(&mut self, at: &TaskRef) {
        let reruns = &mut self.partitions[at.slot.index()].reruns;
        if reruns.get(&at.offset) == Some(&false) {
            reruns.remove(&at.offset);
        }
    }

    /// Returns a record to its lane. The retry policy is bypassed, and no attempt is used.
    pub(super) fn rerun(&mut self, at: TaskRef, payload: P, now: Timestamp) {
        self.refund_first_attempt(&at, now);
        self.failure_handler()
            .repeat_attempt(at, payload, Duration::ZERO, None, now);
    }
}
