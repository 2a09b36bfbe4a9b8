//! The blocking part of a loop iteration: waits for records, a wake-up or a deadline.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Member;
use super::handlers::WORKER_CHECK_INTERVAL;
use crate::cluster::Cluster;
use crate::kafka::{NativeRecord, TopicPartition};

/// The max number of records per poll: enough to amortize the cost of a loop iteration, and few enough that worker reports
/// are read every few hundred microseconds.
const MAX_POLL_RECORDS: usize = 1_000;

/// The max time that results wait in a ready queue whose workers don't signal them.
const RESULT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The max sleep, which bounds the cost of a lost wake-up.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// The interval between polls while the buffers are overdrawn. Each may add a large record, and delays a rebalance by as much.
const OVERDRAWN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state that is kept between polls.
#[derive(Default)]
pub(super) struct PollState {
    /// The buffer for polled records.
    batch: Vec<NativeRecord>,
    /// The time of the last poll while the buffers were full.
    polled_while_full_at: Timestamp,
}

impl<C: Cluster> Member<C> {
    /// Waits for records, a wake-up or a deadline, and delivers the records to the core.
    pub(super) fn receive(&mut self) {
        let mut batch = std::mem::take(&mut self.poll_state.batch);
        self.poll(&mut batch);
        self.stop_if_cluster_changed();
        if let Some(causal) = &self.causal {
            causal.reserve_beside_shard(&mut self.core, &self.cx);
        }
        if !batch.is_empty() {
            let now = self.drain_reports();
            self.handlers.on_received(now);
            self.records.begin_delivery();
            let mut polled = batch.drain(..);
            while let Some((reason, record)) = self.records.deliver(
                &mut self.core,
                &mut self.cluster,
                &mut self.cx,
                &mut polled,
                |tp: &TopicPartition| self.health.on_partition_read(tp),
                now,
            ) {
                self.stop_with(reason, now);
                self.records.rewind_to_failed(
                    &mut self.core,
                    &mut self.cluster,
                    &self.cx,
                    record,
                    |tp: &TopicPartition| self.health.on_partition_read(tp),
                    now,
                );
            }
            self.release_early_records(now);
            self.execute_actions(now);
        }
        self.poll_state.batch = batch;
    }

    fn poll(&mut self, batch: &mut Vec<NativeRecord>) {
        let timeout = self.sleep_time();
        if self.core.is_full() || self.records.early().is_full(&self.core) {
            return self.wait_for_capacity(timeout, batch);
        }
        let has_no_report = if self.needs_reports() {
            self.handlers.reports().may_sleep()
        } else {
            self.handlers.reports().may_sleep_until_failure()
        };
        let may_sleep = has_no_report && self.inbox.may_sleep();
        let timeout = if may_sleep { timeout } else { Duration::ZERO };
        let max = MAX_POLL_RECORDS.min(self.core.max_records_to_fetch());
        self.cluster.poll(max, timeout, batch);
        self.handlers.reports().mark_awake();
        self.inbox.mark_awake();
    }

    /// Waits for a worker report or a message while the buffers are full. The client is still polled periodically for one record, because
    /// its callbacks only run inside a poll.
    fn wait_for_capacity(&mut self, timeout: Duration, batch: &mut Vec<NativeRecord>) {
        let poll_interval = if self.core.is_overdrawn() {
            OVERDRAWN_POLL_INTERVAL
        } else {
            MAX_SLEEP
        };
        let inbox = self.inbox.receiver();
        self.handlers.reports().wait_with(inbox, timeout);
        let now = self.cx.now();
        if now.since(self.poll_state.polled_while_full_at) >= poll_interval {
            self.poll_state.polled_while_full_at = now;
            self.cluster.poll(1, Duration::ZERO, batch);
        }
    }

    /// Returns true if the loop may have to react to a worker's report. Otherwise only a failure wakes it.
    fn needs_reports(&self) -> bool {
        let (buffered, running) = self.core.load();
        buffered > running
            || self.shutdown.is_in_progress()
            || self.is_rebalancing()
            || self.shutdown.has_record_limit()
            || self.writes.has_ordered_stream()
            || self.handlers.need_polling()
            || self.records.early().deadline() < Timestamp::NEVER
            || self.core.has_outputs()
            || self.core.commits_at_once()
            || self.core.slots_with_deferred_keys().len() > 0
    }

    fn sleep_time(&self) -> Duration {
        if self.cx.shared.clock().is_manual() {
            return Duration::ZERO;
        }
        let (core, now) = (&self.core, self.cx.now());
        let next_read = self.records.deferred().rate_limited_until(now);
        let causal_poll = self.causal.as_ref().map(|causal| causal.wake_at(core, now));
        let deadline = core.next_deadline().min(self.records.early().deadline());
        let deadline = next_read
            .into_iter()
            .chain(causal_poll)
            .chain(self.handlers.stream_deadlines())
            .fold(deadline, Timestamp::min);
        let mut sleep = deadline.since(now).min(MAX_SLEEP);
        if core.has_backlogged_worker() {
            sleep = sleep.min(WORKER_CHECK_INTERVAL);
        }
        if self.handlers.need_polling() {
            sleep = sleep.min(RESULT_POLL_INTERVAL);
        }
        sleep
    }
}
