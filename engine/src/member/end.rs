//! After the last turn: give everything back, leave the group, and report.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Member;
use crate::cluster::Cluster;
use crate::kafka::LeaveOutcome;
use crate::panics::guarded;
use crate::runbook;
use crate::stop::{Report, StopReason};
use crate::workers::WorkerPool;

/// The longest time for leaving the group. The coordinator answers in milliseconds if at all.
const LEAVE: Duration = Duration::from_secs(5);

/// The least time for leaving the group. If it is not done by then, it goes on for as long as the process lives.
const LEAVE_AT_LEAST: Duration = Duration::from_secs(1);

/// The longest time for the workers' threads to end. None of them is inside a handler by then.
const JOIN: Duration = Duration::from_secs(1);

/// The least time for that. Threads outside a handler were asked to end before the group was left, and the others don't end.
const JOIN_AT_LEAST: Duration = Duration::from_millis(100);

impl<C: Cluster> Member<C> {
    /// Ends the member after its last turn.
    pub(crate) fn finish(self) -> Result<Report, StopReason> {
        let shared = self.shared.clone();
        let end = match self.state.ending.is_abandoned {
            true => self.break_off_as_a_crash(),
            false => self.leave(),
        };
        shared.floods().tell_all(shared.clock().now());
        end
    }

    fn break_off_as_a_crash(mut self) -> Result<Report, StopReason> {
        self.state.publishing.end();
        self.cluster.abandon();
        self.pools.iter_mut().for_each(WorkerPool::close);
        Err(StopReason::Abandoned)
    }

    fn leave(mut self) -> Result<Report, StopReason> {
        let now = self.now();
        let mut report = self.report(now);
        // The last status and the last metrics say that the member is not ready.
        self.publish_now(now);
        self.state.publishing.end();
        self.end_rebalancing();
        let assigned = self.assigned();
        for (_, name) in &assigned {
            if let Some(observer) = &self.observer {
                guarded(|| observer.revoked(name));
            }
        }
        self.end_assignments(&assigned);
        self.pools.iter_mut().for_each(WorkerPool::close);
        let clock = self.shared.clock().clone();
        let ending = &mut self.state.ending;
        match self
            .cluster
            .leave(ending.left(LEAVE_AT_LEAST, LEAVE, clock.now()))
        {
            LeaveOutcome::Left => {}
            LeaveOutcome::Unfinished => tracing::warn!(
                runbook = runbook::STOPPING,
                "the group was not left in time: the client goes on trying in the background"
            ),
            LeaveOutcome::Fatal(error) => tracing::warn!(
                %error,
                runbook = runbook::STOPPING,
                "the group was not left"
            ),
        }
        let now = clock.now();
        let joined_by = now.after(ending.left(JOIN_AT_LEAST, JOIN, now));
        let pools = self.pools.iter_mut();
        report.left_running = pools
            .map(|pool| pool.join(joined_by.since(clock.now())))
            .sum();
        match ending.take_reason() {
            Some(reason) => Err(reason),
            None => Ok(report),
        }
    }

    fn report(&self, now: Timestamp) -> Report {
        let counters = self.core.counters();
        let (open, _) = self.core.load();
        Report {
            records: counters.completed,
            failed: counters.failed,
            commits: counters.commits,
            running: self.state.progress.running(),
            assigned: self.state.progress.assigned_for(now),
            fetched_bytes: self.cluster.fetched_bytes(),
            left_open: open,
            left_running: 0,
            all_committed: self.core.is_all_committed()
                && !self.state.ending.has_left_uncommitted(),
        }
    }
}
