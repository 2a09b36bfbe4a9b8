//! Shortens the causal step between two members while a backlog waits for it.
//!
//! ```text
//!   member A:  completes --> commits early                     polls sooner --> releases --> ..
//!                                    \                          /
//!   member B:                 polls sooner --> releases --> commits early
//! ```
//!
//! The coordinator is shared with other groups. So live traffic that keeps up and a stuck cause cost it nothing extra, and the requests for a
//! backlog are rate limited. One request of each kind is in flight, so a distant or busy coordinator gets fewer.

use std::time::Duration;

use keyway_core::{CommitReason, Timestamp};

use super::polls::MIN_POLL_INTERVAL;
use crate::config::resolved::Settings;
use crate::member::gate::EngineCore;

/// The min time between two commits, and between two polls: 200 requests a second of each kind.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_millis(5);

/// The time that each byte of a commit adds before the next early one: 1 MB a second.
const TIME_PER_BYTE: Duration = Duration::from_micros(1);

/// What the coordinator stores for a partition beside its metadata: the names of the group and the topic, and some numbers.
const PARTITION_OVERHEAD_BYTES: usize = 100;

/// For how long a backlog counts after it last advanced. One slow call stalls all of it, and should not end the acceleration.
const HOLD_TIME: Duration = Duration::from_secs(1);

/// While no commit changes, the poll interval is the length of that stall divided by this. So polling adds little to a
/// step of any length.
const STALL_PER_POLL_INTERVAL: u32 = 8;

/// An early commit gains nothing if no other member waits for it. If one does, its own commits follow. So each poll that
/// shows progress allows this many early commits, since a step can take several.
const COMMITS_PER_PROGRESS: u32 = 2;

/// The max number of early commits that earlier progress allows.
const MAX_COMMIT_CREDIT: u32 = 16;

/// The state of early commits and shorter poll intervals.
#[derive(Default)]
pub(super) struct Acceleration {
    /// The shortest poll interval. `None` if this member never accelerates.
    min_poll_interval: Option<Duration>,
    /// False if the user has chosen when to commit.
    allows_early_commits: bool,
    ends_at: Timestamp,
    commit_credit: u32,
    last_commit_at: Timestamp,
    next_commit_at: Timestamp,
    /// The number of completed records at the last early commit.
    completed: u64,
}

impl Acceleration {
    pub(super) fn new(settings: &Settings) -> Self {
        let allows_early_commits = settings
            .causal
            .as_ref()
            .is_some_and(|causal| causal.allows_early_commits);
        let min_poll_interval = if allows_early_commits {
            MIN_REQUEST_INTERVAL
        } else {
            settings.commit.interval.max(MIN_REQUEST_INTERVAL)
        };
        // A delay makes a lag that looks like a backlog at each assignment, and for as long as the delay.
        let mut routes = settings.routes.iter();
        let has_delay = routes.any(|route| !route.overload.delay.is_zero());
        let can_help = min_poll_interval < MIN_POLL_INTERVAL && !has_delay;
        Self {
            min_poll_interval: can_help.then_some(min_poll_interval),
            allows_early_commits,
            ..Self::default()
        }
    }

    pub(super) fn is_active(&self, now: Timestamp) -> bool {
        self.min_poll_interval.is_some() && now < self.ends_at
    }

    pub(super) fn on_backlog_advanced(&mut self, now: Timestamp) {
        self.ends_at = now.after(HOLD_TIME);
    }

    /// Records that a poll has shown progress of another member.
    pub(super) fn on_progress(&mut self) {
        self.commit_credit = (self.commit_credit + COMMITS_PER_PROGRESS).min(MAX_COMMIT_CREDIT);
    }

    /// Returns the poll interval after this long without progress; `None` unless it is shortened.
    pub(super) fn poll_interval(&self, stalled_for: Duration, now: Timestamp) -> Option<Duration> {
        let min = self.min_poll_interval.filter(|_| self.is_active(now))?;
        Some((stalled_for / STALL_PER_POLL_INTERVAL).clamp(min, MIN_POLL_INTERVAL))
    }

    /// Counts a commit, early or not, towards the rate limit.
    pub(super) fn on_commit_sent(&mut self, now: Timestamp) {
        if self.is_active(now) {
            self.last_commit_at = now;
            self.next_commit_at = self.next_commit_at.max(now).after(MIN_REQUEST_INTERVAL);
        }
    }

    /// Counts a commit's size, which is known only once it is encoded.
    pub(super) fn on_commit_response(
        &mut self,
        metadata_bytes: impl Iterator<Item = usize>,
        now: Timestamp,
    ) {
        if !self.is_active(now) {
            return;
        }
        let bytes: usize = metadata_bytes
            .map(|bytes| bytes + PARTITION_OVERHEAD_BYTES)
            .sum();
        let delay = TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        self.next_commit_at = self.next_commit_at.max(self.last_commit_at.after(delay));
    }

    /// Returns when an early commit is due, if records have completed since the last one.
    pub(super) fn commit_deadline(&self, core: &EngineCore, now: Timestamp) -> Option<Timestamp> {
        let is_wanted = self.allows_early_commits
            && self.is_active(now)
            && self.commit_credit > 0
            && core.commit_in_flight().is_none()
            && core.counters().completed != self.completed;
        is_wanted.then_some(self.next_commit_at)
    }

    pub(super) fn commit_if_due(&mut self, core: &mut EngineCore, now: Timestamp) {
        if self.commit_deadline(core, now).is_some_and(|at| now >= at) {
            self.completed = core.counters().completed;
            if core.commit_now(CommitReason::Periodic, None, now).is_some() {
                self.commit_credit -= 1;
            }
        }
    }

    /// Ends the acceleration until the backlog advances again.
    pub(super) fn end(&mut self) {
        self.ends_at = Timestamp::ZERO;
    }
}
