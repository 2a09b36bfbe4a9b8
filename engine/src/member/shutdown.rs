//! The orderly end: commit, let finish what may finish, commit again, leave.
//!
//! A drain and a stop both commit first, go on committing while they wait, and commit at the end: a kill in between repeats
//! only what was running. A drain becomes a stop shortly before its time is up. As long as handlers are called there is always
//! something new to commit, and the records in their hands would run again.
//!
//! ```text
//!   asked for                                             deadline
//!      |--- buffered records start (drain) ---|              |
//!      |--- running handlers are waited for ------------|    |
//!                                       last commit, leaving-|
//! ```
//! A supervisor kills a process that takes longer than it was given, so all of this fits into the time. Only when the time is
//! very short, or a broker is slow, do the last commit and leaving get a little more: without them more runs again.

use std::time::Duration;

use keyway_core::{CommitReason, Timestamp};

use super::assignments::names;
use super::{Member, log_refusal};
use crate::cluster::Cluster;
use crate::runbook;
use crate::stop::StopReason;

/// The end of the member, and its progress.
#[derive(Debug, Default)]
pub(super) struct Ending {
    shutdown: Option<Shutdown>,
    /// The reason for the end, unless somebody asked for it.
    reason: Option<StopReason>,
    /// True if the member ends at once, as in a crash.
    pub(super) is_abandoned: bool,
    /// True if a partition left during the shutdown with complete records that were not committed.
    left_uncommitted: bool,
}

impl Ending {
    /// Notes the end of an assignment. Before a shutdown it does not count: the next owner runs again what is not committed.
    pub(super) fn note_left(&mut self, is_committed: bool) {
        self.left_uncommitted |= self.shutdown.is_some() && !is_committed;
    }

    pub(super) fn has_left_uncommitted(&self) -> bool {
        self.left_uncommitted
    }

    /// Returns true if the member ends for a reason of its own.
    pub(super) fn has_reason(&self) -> bool {
        self.reason.is_some()
    }

    pub(super) fn take_reason(&mut self) -> Option<StopReason> {
        self.reason.take()
    }

    /// Returns the time that a step of the end may take: the time left until the deadline, but not less than `at_least`
    /// and not more than `at_most`.
    pub(super) fn left(&self, at_least: Duration, at_most: Duration, now: Timestamp) -> Duration {
        self.shutdown.map_or(at_most, |shutdown| {
            shutdown.deadline.since(now).clamp(at_least, at_most)
        })
    }

    /// Returns the moments at which a shutdown goes on by itself.
    pub(super) fn deadlines(&self, commit_timeout: Duration) -> impl Iterator<Item = Timestamp> {
        let shutdown = self.shutdown.into_iter();
        shutdown.flat_map(move |shutdown| shutdown.deadlines(commit_timeout))
    }
}

/// A shutdown under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shutdown {
    finish: Finish,
    /// The time after which nothing more is started.
    starts_until: Timestamp,
    /// The time after which running handlers are given up.
    runs_until: Timestamp,
    /// The time by which the member has to have left.
    deadline: Timestamp,
    /// The time since which only the last commit is left to do.
    committing_since: Option<Timestamp>,
}

/// The records that a shutdown waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finish {
    Buffered,
    Running,
}

/// The least time for the last commit: a few round trips to a broker that is far away or slow.
const COMMIT_AT_LEAST: Duration = Duration::from_secs(2);

/// The last part of a drain's time, in which it starts nothing more. It is long enough for most handlers to return.
const LAST_OF_A_DRAIN: Duration = Duration::from_secs(1);

/// Returns for how long a drain starts buffered records: all of its time but the last tenth, at most the last second.
fn starts_within(drain: Duration) -> Duration {
    drain - LAST_OF_A_DRAIN.min(drain / 10)
}

impl Shutdown {
    /// A shutdown that finishes buffered records.
    pub(super) fn drain<C: Cluster>(deadline: Timestamp, now: Timestamp) -> Self {
        Self {
            finish: Finish::Buffered,
            starts_until: now.after(starts_within(deadline.since(now))),
            ..Self::stop::<C>(deadline, now)
        }
    }

    /// A shutdown that finishes running records only. Keeps a twentieth of the time for the last commit and leaving, at most
    /// what the cluster needs.
    pub(super) fn stop<C: Cluster>(deadline: Timestamp, now: Timestamp) -> Self {
        let within = deadline.since(now);
        Self {
            finish: Finish::Running,
            starts_until: now,
            runs_until: now.after(within - C::TO_LEAVE.min(within / 20)),
            deadline: deadline.max(now),
            committing_since: None,
        }
    }

    /// Returns the same shutdown without further starts.
    fn without_starts(self) -> Self {
        Self {
            finish: Finish::Running,
            ..self
        }
    }

    /// Makes it as short as another one.
    fn shorten(&mut self, other: &Self) {
        self.starts_until = self.starts_until.min(other.starts_until);
        self.runs_until = self.runs_until.min(other.runs_until);
        self.deadline = self.deadline.min(other.deadline);
    }

    fn deadlines(&self, commit_timeout: Duration) -> impl Iterator<Item = Timestamp> + use<> {
        let at_least = COMMIT_AT_LEAST.min(commit_timeout);
        let last_commit = self.committing_since.map(|since| since.after(at_least));
        let planned = [self.starts_until, self.runs_until, self.deadline];
        planned.into_iter().chain(last_commit)
    }
}

impl<C: Cluster> Member<C> {
    /// Returns true once a shutdown has begun: no partition is taken any more, and nothing is fetched.
    pub(super) fn is_stopping(&self) -> bool {
        self.state.ending.shutdown.is_some()
    }

    /// Begins a shutdown for a reason that [`Engine::wait`](crate::Engine::wait) returns.
    pub(super) fn stop_because(&mut self, reason: StopReason, now: Timestamp) {
        if !self.state.ending.has_reason() {
            tracing::error!(%reason, runbook = runbook::ENDED, "the engine stops");
            self.state.ending.reason = Some(reason);
        }
        self.stop_soon(now);
    }

    /// Begins a shutdown when as many records are complete as this member is to process.
    pub(super) fn stop_at_limit(&mut self, now: Timestamp) {
        let completed = self.core.counters().completed;
        if self.record_limit.is_some_and(|limit| completed >= limit) {
            self.stop_soon(now);
        }
    }

    pub(super) fn stop_soon(&mut self, now: Timestamp) {
        let deadline = now.after(self.commit_timeout);
        self.begin_shutdown(Shutdown::stop::<C>(deadline, now), now);
    }

    /// Begins a shutdown, or makes the one under way shorter. A stop ends a drain.
    pub(super) fn begin_shutdown(&mut self, wanted: Shutdown, now: Timestamp) {
        let is_first = !self.is_stopping();
        if is_first {
            self.note_event("stopping", "the engine is stopping".to_owned());
        }
        match &mut self.state.ending.shutdown {
            Some(under_way) => {
                if wanted.finish == Finish::Buffered || under_way.finish == Finish::Running {
                    under_way.shorten(&wanted);
                    return;
                }
                *under_way = wanted;
            }
            None => self.state.ending.shutdown = Some(wanted),
        }
        match wanted.finish {
            Finish::Buffered => {
                tracing::info!("the engine is draining: it finishes buffered records, then ends");
                self.core.begin_drain(now);
            }
            Finish::Running => {
                tracing::info!("the engine is stopping: it finishes running records, then ends");
                self.core.begin_stop();
                self.take_all_back(now);
            }
        }
        if is_first {
            let assigned = names(&self.assigned());
            if !assigned.is_empty() {
                log_refusal(self.cluster.pause(&assigned));
            }
            self.core.commit_now(CommitReason::Shutdown, None, now);
        }
        self.carry_out(now);
    }

    /// Goes on with a shutdown. Returns true when the end has come.
    pub(super) fn progress_shutdown(&mut self, now: Timestamp) -> bool {
        let Some(mut shutdown) = self.state.ending.shutdown else {
            return false;
        };
        if shutdown.finish == Finish::Buffered && now > shutdown.starts_until {
            shutdown = shutdown.without_starts();
            self.begin_shutdown(shutdown, now);
        }
        let is_finished = match shutdown.finish {
            Finish::Buffered => self.core.is_drained(shutdown.starts_until),
            Finish::Running => self.core.is_all_quiet(),
        };
        if (!is_finished || self.inbox.has_unsent()) && now < shutdown.runs_until {
            if let Some(under_way) = &mut self.state.ending.shutdown {
                // A record runs again after a refused output: the last commit is still to come, with all its time.
                under_way.committing_since = None;
            }
            return false;
        }
        self.commit_last(shutdown, now)
    }

    /// Makes the last commit. Returns true when nothing is left to commit, or there was no answer in time.
    fn commit_last(&mut self, shutdown: Shutdown, now: Timestamp) -> bool {
        self.core.begin_last_commit();
        if self.core.is_all_settled() {
            return true;
        }
        let since = shutdown.committing_since.unwrap_or(now);
        if let Some(under_way) = &mut self.state.ending.shutdown {
            under_way.committing_since = Some(since);
        }
        let at_least = COMMIT_AT_LEAST.min(self.commit_timeout);
        if now >= shutdown.deadline.max(since.after(at_least)) {
            tracing::warn!(
                runbook = runbook::LAST_COMMIT,
                "no answer in time to the last commit: its records may run again"
            );
            return true;
        }
        self.core.commit_now(CommitReason::Shutdown, None, now);
        self.carry_out(now);
        false
    }
}
