//! After the last loop iteration: releases all partitions, leaves the group, and builds the final report.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Member;
use crate::api::errors::stop::{Report, StopReason};
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::kafka::LeaveOutcome;

/// The max timeout for leaving the group. The coordinator responds in milliseconds, if at all.
const MAX_LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The min timeout for leaving the group. After the timeout, leaving continues in the background until the process exits.
const MIN_LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The max timeout for joining the worker threads. None of them should be inside a handler by then.
const MAX_JOIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The min timeout for joining the worker threads. Idle threads were told to exit before the member left the group, and
/// threads inside a handler won't exit.
const MIN_JOIN_TIMEOUT: Duration = Duration::from_millis(100);

impl<C: Cluster> Member<C> {
    /// Ends the member after its last loop iteration.
    pub(crate) fn finish(self) -> Result<Report, StopReason> {
        let shared = self.cx.shared.clone();
        let result = if self.shutdown.is_abandoned() {
            self.simulate_crash()
        } else {
            self.leave_group()
        };
        shared.log_limiter().flush_all(shared.clock().now());
        result
    }

    fn simulate_crash(mut self) -> Result<Report, StopReason> {
        self.core.begin_stop();
        self.cx.shared.notify_cancelled();
        self.health.remove_stale_metrics();
        self.cluster.abandon();
        self.handlers.close_pools();
        Err(StopReason::Abandoned)
    }

    fn leave_group(mut self) -> Result<Report, StopReason> {
        let now = self.cx.now();
        let mut report = self.final_report(now);
        // The final status and metrics show the member as not ready.
        self.check_and_publish(now);
        self.health.remove_stale_metrics();
        if let Some(revoked) = self.membership.abort_revoke() {
            self.end_assignments(&revoked);
        }
        self.partitions.cancel_restores();
        let assigned = self.cx.slots.assigned_partitions();
        for (_, partition) in &assigned {
            self.cx.notify(|observer| observer.revoked(partition));
        }
        self.end_assignments(&assigned);
        self.handlers.close_pools();
        let timeout =
            self.shutdown
                .time_until_deadline(MIN_LEAVE_TIMEOUT, MAX_LEAVE_TIMEOUT, self.cx.now());
        match self.cluster.leave(timeout) {
            LeaveOutcome::Left => {}
            LeaveOutcome::Unfinished => tracing::warn!(
                runbook = runbook::STOPPING,
                "leaving the group timed out: the client keeps trying in the background"
            ),
            LeaveOutcome::Fatal(error) => tracing::warn!(
                %error,
                runbook = runbook::STOPPING,
                "failed to leave the group"
            ),
        }
        let now = self.cx.now();
        let deadline = now.after(self.shutdown.time_until_deadline(
            MIN_JOIN_TIMEOUT,
            MAX_JOIN_TIMEOUT,
            now,
        ));
        report.left_running = self.handlers.join_pools(&self.cx, deadline);
        match self.shutdown.take_error() {
            Some(reason) => Err(reason),
            None => Ok(report),
        }
    }

    fn final_report(&self, now: Timestamp) -> Report {
        let counters = self.core.counters();
        let (buffered, _) = self.core.load();
        Report {
            records: counters.completed,
            failed: counters.failed,
            commits: counters.commits,
            running: self.handlers.processing_time(),
            assigned: self.membership.time_since_first_assignment(now),
            fetched_bytes: self.cluster.fetched_bytes(),
            left_open: buffered,
            left_running: 0,
            all_committed: self.core.is_all_committed() && !self.shutdown.has_dropped_uncommitted(),
        }
    }
}
