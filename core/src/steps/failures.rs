//! Failure handling: retries, dead letters, circuit breakers and operator interventions.
//!
//! A failed record returns to the front of its lane, so it blocks only its own key and occupies no worker.

pub(crate) mod dead_letter;
pub(crate) mod history;
pub(crate) mod intervention;

use std::time::Duration;

use crate::base::{LaneIndex, Mutant, RetryPolicy, Task, TaskRef, Timestamp, mutated};
use crate::parts::flow_control::buffers::Buffers;
use crate::parts::stats::Stats;
use crate::parts::timers::Retries;
use crate::state::lanes::{Awaits, LaneTable, UNSPLIT, Waiting};
use crate::state::partition::{Partition, Phase};
use crate::state::route::Route;

/// Handler that records failures and returns unfinished records to their lanes. It emits no actions.
pub(crate) struct FailureHandler<'a, P> {
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a [Route<P>],
    pub(crate) retries: &'a mut Retries,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) stats: &'a mut Stats<P>,
}

impl<P> FailureHandler<'_, P> {
    /// Returns the retry policy of the record's route.
    pub(crate) fn retry_policy(&self, at: &TaskRef) -> RetryPolicy {
        let route = self.partitions[at.slot.index()].route;
        self.routes[route.index()].config.retry
    }

    /// Schedules the record's next attempt after `delay`. `retry_size` limits the size of that attempt's batch.
    pub(crate) fn schedule_retry(
        &mut self,
        at: TaskRef,
        payload: P,
        delay: Duration,
        retry_size: Option<u32>,
        now: Timestamp,
    ) {
        let retry_size = if mutated(Mutant::BatchNotSplit) {
            None
        } else {
            retry_size
        };
        let batch_limit = retry_size.unwrap_or(UNSPLIT);
        let lane = self.lanes.get_mut(at.lane);
        lane.mark_failed(at.offset);
        lane.back_off(now.after(delay));
        let partition = &mut self.partitions[at.slot.index()];
        if let Ok(position) = lane.failure_index(at.offset) {
            let clock = (self.stats.wall(), now);
            partition
                .attempts
                .record(&lane.failures[position], at.attempt, delay, clock);
            partition.record_attempts_changed();
        }
        let at = TaskRef {
            attempt: at.attempt.saturating_add(1),
            ..at
        };
        self.requeue(Waiting {
            batch_limit,
            ..Waiting::new(Task { at, payload }, Awaits::CALL)
        });
    }

    /// Schedules another attempt with the same number, so that this one does not count.
    pub(crate) fn repeat_attempt(
        &mut self,
        mut at: TaskRef,
        payload: P,
        delay: Duration,
        retry_size: Option<u32>,
        now: Timestamp,
    ) {
        at.attempt = at.attempt.saturating_sub(1);
        self.schedule_retry(at, payload, delay, retry_size, now);
    }

    /// Puts a record on hold: it blocks its lane and is not retried.
    pub(crate) fn put_on_hold(&mut self, at: TaskRef, payload: P, now: Timestamp) {
        self.partitions[at.slot.index()].on_hold += 1;
        let lane = self.lanes.get_mut(at.lane);
        lane.update_failure(at.offset, |failure| failure.is_on_hold = true);
        self.schedule_retry(at, payload, Duration::MAX, None, now);
    }

    /// Puts an unfinished record back into its lane, or drops it if its partition is being revoked.
    pub(crate) fn requeue(&mut self, waiting: Waiting<P>) {
        let at = waiting.task.at;
        let partition = &mut self.partitions[at.slot.index()];
        if partition.phase == Phase::Assigned {
            self.lanes.get_mut(at.lane).returned.push(waiting);
            if self.routes[partition.route.index()].is_sequential() {
                partition.sequence.record_waiting(at.offset, at.lane);
            }
        } else {
            self.buffers
                .release_record(&mut partition.buffered, at.bytes);
        }
    }

    /// Cancels the lane's retry delay or hold.
    pub(crate) fn end_delay(&mut self, index: LaneIndex) {
        let lane = self.lanes.get_mut(index);
        lane.end_backoff();
        for failure in &mut lane.failures {
            let was_on_hold = std::mem::take(&mut failure.is_on_hold);
            if was_on_hold {
                self.partitions[lane.slot.index()].on_hold -= 1;
            }
        }
        // Otherwise a drain would wait for the timer.
        self.retries.remove(index);
    }

    /// Cancels whatever delays the waiting records of a lane, since earlier ones return to it.
    pub(crate) fn reset_before_rewind(&mut self, index: LaneIndex) {
        if self.lanes.get(index).retry_at() > Timestamp::ZERO {
            self.end_delay(index);
        }
    }

    /// Cancels the retry delay, hold or pending dead letter of a lane's waiting records.
    pub(crate) fn reset_waiting(&mut self, index: LaneIndex) {
        if self.lanes.get(index).is_empty() || self.lanes.get(index).failures.is_empty() {
            return;
        }
        self.end_delay(index);
        let lane = self.lanes.get_mut(index);
        for failure in &mut lane.failures {
            failure.is_dead_letter = false;
        }
        for waiting in lane.waiting.iter_mut().chain(&mut lane.returned) {
            if waiting.is_dead_letter() {
                waiting.awaits = Awaits::CALL;
                self.partitions[lane.slot.index()].dead_letters_waiting -= 1;
            }
        }
    }
}
