//! After the last loop iteration: releases all partitions, leaves the group, and builds the final report.
//!
//! Leaving hands the partitions over at once, and a call that is still running could then overwrite what their next owner has
//! written. So a member that abandons such a call ends on time, but its client stays in the group (`kafka/close.rs`).

use std::time::Duration;

use keyway_core::Timestamp;

use super::Member;
use super::handlers::{AbandonedPool, RouteCalls};
use super::shutdown::Shutdown;
use crate::api::errors::stop::{Report, StopReason};
use crate::api::stream::AbandonedLane;
use crate::base::runbook;
use crate::base::setting_names::is_command;
use crate::cluster::Cluster;
use crate::kafka::{DeferredLeave, LeaveOutcome};

/// The max timeout for leaving the group. The coordinator responds in milliseconds, if at all.
const MAX_LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The min timeout for leaving the group. After the timeout, leaving continues in the background until the process exits.
const MIN_LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The max timeout for joining the worker threads. None of them should be inside a handler by then.
const MAX_JOIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The min timeout for joining the worker threads. Idle threads were told to exit before the member left the group, and
/// threads inside a handler won't exit.
const MIN_JOIN_TIMEOUT: Duration = Duration::from_millis(100);

/// The handler calls and stream records that the stop could not wait for.
struct AbandonedCalls {
    calls: Vec<RouteCalls>,
    lanes: Vec<AbandonedLane>,
    /// How long they may defer leaving.
    timeout: Duration,
}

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
        let abandoned = self.abandoned_calls();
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
        let error = self.shutdown.take_error();
        report.left_running = match abandoned {
            Some(abandoned) => self.leave_after(abandoned),
            None => self.leave_now(),
        };
        error.map_or(Ok(report), Err)
    }

    /// Returns the calls that defer leaving, if there are any. Call it before the assignments end.
    fn abandoned_calls(&mut self) -> Option<AbandonedCalls> {
        let timeout = self.membership.max_leave_delay()?;
        let (cx, began) = (&self.cx, self.shutdown.began_at());
        let awaited = self.membership.awaited_at_stop(cx, began);
        let calls = self.handlers.running_calls(&self.core, cx, &awaited);
        let mut lanes = self.writes.abandon_stream_acks(cx, &awaited);
        lanes.retain_mut(|lane| !lane.has_finished());
        if calls.is_empty() && lanes.is_empty() {
            return None;
        }
        let text = format!("calls are abandoned: their partitions move within {timeout:?}");
        self.cx.record_event("stopping", text);
        Some(AbandonedCalls {
            calls,
            lanes,
            timeout,
        })
    }

    /// Leaves the group, and returns the number of handlers that are left running.
    fn leave_now(mut self) -> usize {
        leave(self.cluster, &self.shutdown, self.cx.now());
        let now = self.cx.now();
        let timeout = self
            .shutdown
            .time_until_deadline(MIN_JOIN_TIMEOUT, MAX_JOIN_TIMEOUT, now);
        self.handlers.join_pools(&self.cx, now.after(timeout))
    }

    /// Like [`Member::leave_now`], but if the calls are still running, another thread leaves once they have ended.
    fn leave_after(mut self, abandoned: AbandonedCalls) -> usize {
        let AbandonedCalls {
            calls,
            mut lanes,
            timeout,
        } = abandoned;
        let deadline = self.cx.now().after(MIN_JOIN_TIMEOUT);
        let left_running = self.handlers.join_pools(&self.cx, deadline);
        let pools = self.handlers.abandon(calls);
        let mut have_ended = move || {
            pools.iter().all(AbandonedPool::has_finished)
                && lanes.iter_mut().all(AbandonedLane::has_finished)
        };
        if have_ended() {
            leave(self.cluster, &self.shutdown, self.cx.now());
            return left_running;
        }
        tracing::warn!(
            runbook = runbook::STOPPING,
            "the stop has abandoned running calls, so the member keeps its partitions until they end, at most for {timeout:?}. \
             If the process exits first, the partitions move when its session expires"
        );
        // The command is about to kill its children and exit. That ends their calls, but not the requests that they have sent.
        let is_due = Box::new(move || !is_command() && have_ended());
        self.cluster.leave_later(DeferredLeave { is_due, timeout });
        left_running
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

fn leave(cluster: impl Cluster, shutdown: &Shutdown, now: Timestamp) {
    match cluster.leave(shutdown.time_until_deadline(MIN_LEAVE_TIMEOUT, MAX_LEAVE_TIMEOUT, now)) {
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
}
