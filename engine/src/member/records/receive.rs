//! The blocking part of a loop iteration: waits for records, a wake-up or a deadline.

use std::time::Duration;

use keyway_core::Timestamp;

use super::{Records, WORKER_CHECK_INTERVAL};
use crate::cluster::Cluster;
use crate::kafka::NativeRecord;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::inbox::Inbox;
use crate::workers::WorkerPool;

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

impl Records {
    /// Waits for records, a wake-up, a deadline or `wake_at`. With `wake_on_report`, every worker report ends the wait.
    ///
    /// Pass the returned buffer to [`Records::recycle_batch`] once it is empty.
    pub(crate) fn poll(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        cx: &Context,
        inbox: &Inbox,
        wake_on_report: bool,
        wake_at: Timestamp,
    ) -> Vec<NativeRecord> {
        let mut batch = std::mem::take(&mut self.poll_state.batch);
        let timeout = self.sleep_time(core, cx, wake_at);
        if core.is_full() || self.early.is_full(core) {
            let interval = if core.is_overdrawn() {
                OVERDRAWN_POLL_INTERVAL
            } else {
                MAX_SLEEP
            };
            self.wait_for_capacity((timeout, interval), cluster, cx, inbox, &mut batch);
            return batch;
        }
        // A report wakes the loop only if the loop may have to react to it.
        let needs_reports =
            wake_on_report || self.needs_reports(core) || core.slots_with_deferred_keys().len() > 0;
        let may_sleep = (!needs_reports || self.reports.may_sleep()) && inbox.may_sleep();
        let timeout = if may_sleep { timeout } else { Duration::ZERO };
        cluster.poll(
            MAX_POLL_RECORDS.min(core.max_records_to_fetch()),
            timeout,
            &mut batch,
        );
        self.reports.mark_awake();
        inbox.mark_awake();
        batch
    }

    pub(crate) fn recycle_batch(&mut self, batch: Vec<NativeRecord>) {
        self.poll_state.batch = batch;
    }

    /// Waits for a worker report or a message while the buffers are full. The client is still polled periodically for one record, because
    /// its callbacks only run inside a poll.
    fn wait_for_capacity(
        &mut self,
        (timeout, poll_interval): (Duration, Duration),
        cluster: &mut impl Cluster,
        cx: &Context,
        inbox: &Inbox,
        batch: &mut Vec<NativeRecord>,
    ) {
        self.reports.wait_with(inbox.receiver(), timeout);
        let now = cx.now();
        if now.since(self.poll_state.polled_while_full_at) >= poll_interval {
            self.poll_state.polled_while_full_at = now;
            cluster.poll(1, Duration::ZERO, batch);
        }
    }

    fn needs_reports(&self, core: &EngineCore) -> bool {
        let (buffered, running) = core.load();
        buffered > running
            || self.pools_need_polling()
            || self.early.deadline() < Timestamp::NEVER
            || core.has_outputs()
            || core.commits_at_once()
    }

    fn sleep_time(&self, core: &EngineCore, cx: &Context, wake_at: Timestamp) -> Duration {
        if cx.shared.clock().is_manual() {
            return Duration::ZERO;
        }
        let now = cx.now();
        let next_read = self
            .deferred
            .rate_limited_until(now)
            .unwrap_or(Timestamp::NEVER);
        let deadline = core
            .next_deadline()
            .min(self.early.deadline())
            .min(next_read)
            .min(wake_at);
        let mut sleep = deadline.since(now).min(MAX_SLEEP);
        if core.has_backlogged_worker() {
            sleep = sleep.min(WORKER_CHECK_INTERVAL);
        }
        if self.pools_need_polling() {
            sleep = sleep.min(RESULT_POLL_INTERVAL);
        }
        sleep
    }

    fn pools_need_polling(&self) -> bool {
        self.pools.iter().any(WorkerPool::needs_polling)
    }
}
