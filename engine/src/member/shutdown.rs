//! Graceful shutdown: commit, wait for records to finish, commit again, leave the group.
//!
//! A drain and a stop both commit first, keep committing while they wait, and commit at the end, so a kill in between repeats
//! only the records in flight. A drain turns into a stop shortly before its deadline. Otherwise there would always be something
//! new to commit, and the records in flight at the deadline would be processed again.
//!
//! ```text
//!   requested                                             deadline
//!      |--- start buffered records (drain) ---|              |
//!      |--- wait for running handlers ------------------|    |
//!                                        final commit, leave-|
//! ```
//! A supervisor kills a process that exceeds its grace period, so all of this fits within the deadline. Only when the timeout
//! is very short, or a broker is slow, may the final commit and leaving overrun a little: skipping them would repeat more records.
//! A member that abandons calls ends in time too, and defers leaving (`leave.rs`).

use std::time::Duration;

use keyway_core::{CommitReason, Timestamp};

use super::Member;
use super::context::warn_on_error;
use super::slots::without_slots;
use crate::api::errors::stop::StopReason;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::config::resolved::Settings;

/// The min timeout for the final commit: a few round trips to a distant or slow broker.
const MIN_FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The last part of a drain, in which no more records start. It is long enough for most handlers to return.
const DRAIN_TAIL: Duration = Duration::from_secs(1);

/// The state of the member's shutdown.
#[derive(Debug)]
pub(super) struct Shutdown {
    commit_timeout: Duration,
    /// The number of completed records at which the member stops.
    record_limit: Option<u64>,
    /// Set once a shutdown has begun.
    plan: Option<ShutdownPlan>,
    /// When the first request arrived.
    began_at: Timestamp,
    /// The error that caused the shutdown; `None` if it was requested.
    error: Option<StopReason>,
    /// True if the member exits immediately, as in a crash.
    is_abandoned: bool,
    /// True if a partition was unassigned during the shutdown with complete records that were not committed.
    dropped_uncommitted: bool,
}

impl Shutdown {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            commit_timeout: settings.commit_timeout,
            record_limit: settings.record_limit,
            plan: None,
            began_at: Timestamp::ZERO,
            error: None,
            is_abandoned: false,
            dropped_uncommitted: false,
        }
    }

    /// Returns true once a shutdown has begun. From then on, no assignment is accepted and nothing is fetched.
    pub(super) fn is_in_progress(&self) -> bool {
        self.plan.is_some()
    }

    pub(super) fn began_at(&self) -> Timestamp {
        self.began_at
    }

    pub(super) fn has_record_limit(&self) -> bool {
        self.record_limit.is_some()
    }

    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Records that an assignment ends. Before a shutdown this is ignored: the next owner reprocesses uncommitted records.
    pub(super) fn end_assignment(&mut self, is_committed: bool) {
        self.dropped_uncommitted |= self.is_in_progress() && !is_committed;
    }

    pub(super) fn has_dropped_uncommitted(&self) -> bool {
        self.dropped_uncommitted
    }

    /// Returns true if an error caused the shutdown.
    pub(super) fn has_error(&self) -> bool {
        self.error.is_some()
    }

    pub(super) fn take_error(&mut self) -> Option<StopReason> {
        self.error.take()
    }

    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.plan.map(|plan| plan.deadline)
    }

    /// Returns the time until the shutdown deadline, clamped to `min..=max`.
    pub(super) fn time_until_deadline(
        &self,
        min: Duration,
        max: Duration,
        now: Timestamp,
    ) -> Duration {
        self.plan
            .map_or(max, |plan| plan.deadline.since(now).clamp(min, max))
    }

    /// Returns the times at which the shutdown advances to its next phase.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = Timestamp> {
        let timeout = self.min_commit_timeout();
        self.plan.into_iter().flat_map(move |plan| {
            let final_commit = plan.committing_since.map(|since| since.after(timeout));
            let phases = [
                plan.starts_until,
                plan.runs_until,
                plan.purges_until(),
                plan.deadline,
            ];
            phases.into_iter().chain(final_commit)
        })
    }

    fn min_commit_timeout(&self) -> Duration {
        MIN_FINAL_COMMIT_TIMEOUT.min(self.commit_timeout)
    }

    /// Merges a request into the current plan. Returns true if it starts a shutdown, or turns a drain into a stop.
    fn request(&mut self, requested: ShutdownPlan) -> bool {
        match &mut self.plan {
            Some(plan)
                if requested.mode == ShutdownMode::Drain || plan.mode == ShutdownMode::Stop =>
            {
                plan.shorten(&requested);
                false
            }
            plan => {
                *plan = Some(requested);
                true
            }
        }
    }

    fn set_committing_since(&mut self, since: Option<Timestamp>) {
        if let Some(plan) = &mut self.plan {
            plan.committing_since = since;
        }
    }
}

/// The mode and the deadlines of a shutdown.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShutdownPlan {
    mode: ShutdownMode,
    /// No record starts after this time.
    starts_until: Timestamp,
    /// Handlers that are still running at this time are abandoned.
    runs_until: Timestamp,
    /// The member must have left the group by this time.
    deadline: Timestamp,
    /// Since when the shutdown has been waiting only for the final commit.
    committing_since: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShutdownMode {
    /// Waits for all buffered records.
    Drain,
    /// Waits only for the records in flight.
    Stop,
}

impl ShutdownPlan {
    /// Plans a drain. It starts buffered records for all but the last tenth of its time, or all but the last second if that is
    /// shorter.
    pub(super) fn drain<C: Cluster>(deadline: Timestamp, now: Timestamp) -> Self {
        let timeout = deadline.since(now);
        Self {
            mode: ShutdownMode::Drain,
            starts_until: now.after(timeout - DRAIN_TAIL.min(timeout / 10)),
            ..Self::stop::<C>(deadline, now)
        }
    }

    /// Plans a stop. It reserves a twentieth of its time for the final commit and leaving, but no more than the cluster needs.
    pub(super) fn stop<C: Cluster>(deadline: Timestamp, now: Timestamp) -> Self {
        let timeout = deadline.since(now);
        Self {
            mode: ShutdownMode::Stop,
            starts_until: now,
            runs_until: now.after(timeout - C::LEAVE_RESERVE.min(timeout / 20)),
            deadline: deadline.max(now),
            committing_since: None,
        }
    }

    /// Returns until when unacknowledged writes may delay leaving, which gets the other half of the reserve.
    fn purges_until(&self) -> Timestamp {
        self.runs_until
            .after(self.deadline.since(self.runs_until) / 2)
    }

    /// Moves each deadline to that of `other`, if `other`'s is earlier.
    fn shorten(&mut self, other: &Self) {
        self.starts_until = self.starts_until.min(other.starts_until);
        self.runs_until = self.runs_until.min(other.runs_until);
        self.deadline = self.deadline.min(other.deadline);
    }
}

impl<C: Cluster> Member<C> {
    /// Stops the member with an error, which [`Engine::wait`](crate::Engine::wait) returns.
    pub(super) fn stop_with(&mut self, reason: StopReason, now: Timestamp) {
        if !self.shutdown.has_error() {
            tracing::error!(%reason, runbook = runbook::ENDED, "the engine is stopping because of an error");
            self.shutdown.error = Some(reason);
        }
        self.stop(now);
    }

    pub(super) fn stop_on_error(&mut self, result: Result<(), StopReason>, now: Timestamp) {
        if let Err(reason) = result {
            self.stop_with(reason, now);
        }
    }

    /// Stops the member with an error, and without a final commit, which could part offsets from their state.
    pub(super) fn stop_without_commit(&mut self, reason: StopReason, now: Timestamp) {
        self.core.end_commits();
        self.stop_with(reason, now);
    }

    /// Stops the member if the causal gate has hit a fatal condition.
    pub(super) fn stop_if_gate_failed(&mut self, now: Timestamp) {
        let gate = self.core.gate_mut().as_causal_mut();
        if let Some(stop) = gate.and_then(|gate| gate.take_stop()) {
            self.stop_with(StopReason::Causal(stop), now);
        }
    }

    /// Stops the member if no handler can run again. A stop that was requested only ends sooner.
    pub(super) fn stop_if_runtime_lost(&mut self, now: Timestamp) {
        if !self.cx.shared.is_stopping() && self.handlers.has_lost_runtime() {
            self.stop_with(StopReason::RuntimeShutDown, now);
        }
    }

    pub(super) fn stop_at_record_limit(&mut self, now: Timestamp) {
        let completed = self.core.counters().completed;
        if self
            .shutdown
            .record_limit
            .is_some_and(|limit| completed >= limit)
        {
            self.stop(now);
        }
    }

    /// Stops the member within the commit timeout.
    pub(super) fn stop(&mut self, now: Timestamp) {
        let deadline = now.after(self.shutdown.commit_timeout);
        self.begin_shutdown(ShutdownPlan::stop::<C>(deadline, now), now);
    }

    /// Begins a shutdown, or shortens the one in progress. A stop overrides a drain.
    pub(super) fn begin_shutdown(&mut self, plan: ShutdownPlan, now: Timestamp) {
        let is_first = !self.shutdown.is_in_progress();
        if is_first {
            self.shutdown.began_at = now;
            self.cx
                .record_event("stopping", "the engine is stopping".to_owned());
        }
        if !self.shutdown.request(plan) {
            return;
        }
        match plan.mode {
            ShutdownMode::Drain => {
                tracing::info!(
                    "the engine is draining: it finishes buffered records, then shuts down"
                );
                self.core.begin_drain(now);
            }
            ShutdownMode::Stop => {
                tracing::info!(
                    "the engine is stopping: it finishes in-flight records, then shuts down"
                );
                self.core.begin_stop();
                self.cx.shared.notify_cancelled();
                self.reclaim_all_queued(now);
            }
        }
        if is_first {
            let assigned = without_slots(&self.cx.slots.assigned_partitions());
            if !assigned.is_empty() {
                warn_on_error(self.cluster.pause(&assigned));
            }
            self.core.commit_now(CommitReason::Shutdown, None, now);
        }
        self.execute_actions(now);
    }

    /// Advances a shutdown in progress. Returns true when the loop should exit.
    pub(super) fn poll_shutdown(&mut self, now: Timestamp) -> bool {
        let Some(mut plan) = self.shutdown.plan else {
            return false;
        };
        if plan.mode == ShutdownMode::Drain && now > plan.starts_until {
            plan.mode = ShutdownMode::Stop;
            self.begin_shutdown(plan, now);
        }
        let is_finished = match plan.mode {
            ShutdownMode::Drain => self.core.is_drained(plan.starts_until),
            ShutdownMode::Stop => self.core.is_all_quiet(),
        };
        if (!is_finished || self.inbox.has_unacked_sends()) && now < plan.runs_until {
            // Records are still unfinished, perhaps because one is retried after a rejected output. Reset the final
            // commit's timer, so that it later gets its full timeout.
            self.shutdown.set_committing_since(None);
            return false;
        }
        let is_purged =
            now < plan.runs_until || self.membership.purge_all_writes(&self.core, &self.cx);
        self.poll_final_commit(plan, now) && (is_purged || now >= plan.purges_until())
    }

    /// Drives the final commit. Returns true when everything is committed, or the commit has timed out.
    fn poll_final_commit(&mut self, plan: ShutdownPlan, now: Timestamp) -> bool {
        self.core.begin_last_commit();
        let is_settled = self.core.is_all_settled();
        if is_settled {
            self.core.last_keep_alive(now);
            self.execute_actions(now);
            if !self.core.is_keeping_alive() {
                return true;
            }
        }
        let since = plan.committing_since.unwrap_or(now);
        self.shutdown.set_committing_since(Some(since));
        let min_deadline = since.after(self.shutdown.min_commit_timeout());
        if is_settled {
            // Losing the keep-alive commit repeats no record, so an unreachable coordinator must not delay the stop for long.
            return now >= plan.deadline.min(min_deadline);
        }
        if now >= plan.deadline.max(min_deadline) {
            tracing::warn!(
                runbook = runbook::LAST_COMMIT,
                "the final commit timed out: its records may be processed again"
            );
            return true;
        }
        self.core.commit_now(CommitReason::Shutdown, None, now);
        self.execute_actions(now);
        false
    }
}
