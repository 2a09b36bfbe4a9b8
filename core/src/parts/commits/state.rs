//! Tracks which completions of a partition are committed, and how commit responses change that.

use std::time::Duration;

use keyway_offsets::Offset;

use crate::base::{CommitAnswer, CommitConfig, Mutant, Timestamp, mutated};

/// The commit state of one partition. A *version* is the partition's counter, which grows with each completion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitState {
    /// The tracker version (completion count) of the last acknowledged commit.
    stored_version: Option<u64>,
    /// The tracker version of the commit in flight.
    in_flight: Option<u64>,
    /// True if the latest commit plan includes all completions of its version. False if only some fit into a
    /// transaction's hole map.
    covers_all_staged: bool,
    /// True if no staged record fit into the hole map when the partition was last planned.
    map_overflows: bool,
    /// The offset of the commit in flight.
    planned_base: Offset,
    /// When the commit in flight was planned.
    planned_at: Timestamp,
    /// The time of the oldest completion that no acknowledged commit contains; [`Timestamp::NEVER`] if there is none.
    oldest_uncommitted_at: Timestamp,
    /// How many more commits must be acknowledged before the broker's state is known again. A commit that got no
    /// response may still be applied late, and overwrite a newer one.
    commits_until_known: u8,
    /// Like `commits_until_known`, after a keep-alive that got no response. A late keep-alive is harmless until a newer
    /// commit follows it.
    commits_until_known_after_keep_alive: u8,
    /// No commit is planned before this time.
    not_before: Timestamp,
    /// True if the broker rejects commits with an authorization error.
    denied: bool,
    /// True if no record starts until a commit succeeds, because denied ones have taken too much of the outputs' capacity.
    is_suspended: bool,
}

/// How many commits must be acknowledged after a commit got no response. The late request can overwrite one newer
/// commit, but not two that were acknowledged in sequence.
const COMMITS_AFTER_UNKNOWN_RESULT: u8 = 2;

/// The max backoff after a commit error that needs an operator or a rebalance. The backoff is normally the commit
/// interval. It is capped because the coordinator may simply not know a new topic yet.
const MAX_DENIED_BACKOFF: Duration = Duration::from_secs(10);

impl Default for CommitState {
    fn default() -> Self {
        Self {
            stored_version: None,
            in_flight: None,
            covers_all_staged: true,
            map_overflows: false,
            planned_base: Offset::ZERO,
            planned_at: Timestamp::ZERO,
            oldest_uncommitted_at: Timestamp::NEVER,
            commits_until_known: 0,
            commits_until_known_after_keep_alive: 0,
            not_before: Timestamp::ZERO,
            denied: false,
            is_suspended: false,
        }
    }
}

impl CommitState {
    /// Returns the state of a partition whose restored commit already covers `version`.
    pub(crate) fn restored(version: u64) -> Self {
        Self {
            stored_version: Some(version),
            ..Self::default()
        }
    }

    /// Prepares for a revoke or shutdown: a previously denied commit is retried once, immediately.
    pub(crate) fn retry_if_denied(&mut self) {
        if self.denied {
            self.denied = false;
            self.not_before = Timestamp::ZERO;
        }
    }

    /// Records the time of a completion.
    pub(crate) fn record_completion(&mut self, now: Timestamp) {
        if self.oldest_uncommitted_at == Timestamp::NEVER {
            self.oldest_uncommitted_at = now;
        }
    }

    /// Returns the time of the oldest completion that no acknowledged commit contains.
    pub(crate) fn uncommitted_since(&self) -> Option<Timestamp> {
        Some(self.oldest_uncommitted_at)
            .filter(|oldest_uncommitted_at| *oldest_uncommitted_at != Timestamp::NEVER)
    }

    /// Returns true if an acknowledged commit contains `version`, or a later one.
    pub(crate) fn has_stored(&self, version: u64) -> bool {
        self.stored_version
            .is_some_and(|stored_version| stored_version >= version)
    }

    /// Returns true if the broker has exactly `version`, and no late request can change that.
    pub(crate) fn is_up_to_date(&self, version: u64) -> bool {
        self.commits_until_known == 0 && self.stored_version == Some(version)
    }

    /// Returns true if the broker's stored commit is known: no commit without a response can have replaced the last
    /// acknowledged one.
    pub(crate) fn is_stored_commit_known(&self) -> bool {
        self.commits_until_known == 0
    }

    /// Records the result of a keep-alive, which leaves the partition as dirty or clean as it was.
    pub(crate) fn record_keep_alive(&mut self, result: CommitAnswer) {
        self.commits_until_known_after_keep_alive = match result {
            CommitAnswer::Unknown if !mutated(Mutant::LateKeepAliveForgotten) => {
                COMMITS_AFTER_UNKNOWN_RESULT
            }
            CommitAnswer::Stored => self.commits_until_known_after_keep_alive.saturating_sub(1),
            _ => self.commits_until_known_after_keep_alive,
        };
    }

    /// Forgets the stored version, so that the partition is committed again.
    pub(crate) fn forget_stored(&mut self) {
        self.stored_version = None;
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(crate) fn is_denied(&self) -> bool {
        self.denied
    }

    /// Keeps the partition's records from starting until a commit succeeds.
    pub(crate) fn suspend(&mut self) {
        self.is_suspended = true;
        // After the rollback, nothing else may be left to commit.
        self.forget_stored();
    }

    /// Ends a suspension if no commit can: the holes that its rollback has left don't fit into the map. Returns true then.
    pub(crate) fn resume_if_uncommittable(&mut self) -> bool {
        self.map_overflows && std::mem::take(&mut self.is_suspended)
    }

    #[inline]
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    pub(crate) fn is_withheld(&self) -> bool {
        self.not_before == Timestamp::NEVER
    }

    /// Returns true if commits of the partition can't progress: the broker denies them, no staged record fits into the
    /// hole map, or they are withheld.
    pub(crate) fn is_blocked(&self) -> bool {
        self.denied || self.map_overflows || self.is_withheld()
    }

    /// Returns the time before which no commit is planned.
    pub(crate) fn not_before(&self) -> Timestamp {
        self.not_before
    }

    pub(crate) fn wait_until(&mut self, at: Timestamp) {
        self.not_before = at;
    }

    /// Records how many staged records the new plan covers: all (`Some(true)`) or some (`Some(false)`).
    ///
    /// `None` means that the hole map does not fit. The partition then waits until `retry_at`.
    pub(crate) fn record_coverage(&mut self, covers_all_staged: Option<bool>, retry_at: Timestamp) {
        self.map_overflows = covers_all_staged.is_none();
        self.covers_all_staged = covers_all_staged == Some(true);
        if self.map_overflows {
            self.not_before = retry_at;
        }
    }

    /// Returns true if the latest plan covers every record that was staged.
    pub(crate) fn covers_all_staged(&self) -> bool {
        self.covers_all_staged
    }

    /// Records that a commit of offset `base` was planned at this tracker version.
    pub(crate) fn begin_plan(&mut self, version: u64, base: Offset, now: Timestamp) {
        self.in_flight = Some(version);
        self.planned_at = now;
        self.planned_base = base;
    }

    /// Returns the offset of the most recently planned commit.
    pub(crate) fn planned_base(&self) -> Offset {
        self.planned_base
    }

    /// Returns when the latest commit was planned.
    pub(crate) fn planned_at(&self) -> Timestamp {
        self.planned_at
    }

    /// Applies the broker's response to the plan in flight. `latest` is the current version.
    pub(crate) fn apply_response(
        &mut self,
        response: CommitAnswer,
        latest: u64,
        config: &CommitConfig,
        now: Timestamp,
    ) {
        let version = self.in_flight.take();
        self.denied = response == CommitAnswer::Denied;
        self.is_suspended &= !matches!(response, CommitAnswer::Stored | CommitAnswer::Unchanged);
        match response {
            CommitAnswer::Stored => self.record_stored(version, latest),
            CommitAnswer::Unchanged | CommitAnswer::TooLarge => {}
            CommitAnswer::Repeat => self.not_before = now.after(config.backoff),
            CommitAnswer::Unknown => {
                self.record_unknown(version);
                self.not_before = now.after(config.backoff);
            }
            CommitAnswer::Denied | CommitAnswer::Superseded | CommitAnswer::MemberLost => {
                let wait = config.interval.max(config.backoff).min(MAX_DENIED_BACKOFF);
                self.not_before = now.after(wait);
            }
        }
        if response != CommitAnswer::Stored && mutated(Mutant::RefusalForgotten) {
            self.stored_version = version;
        }
    }

    /// Records that the broker has stored the plan made at `version`.
    fn record_stored(&mut self, version: Option<u64>, latest: u64) {
        if self.covers_all_staged {
            self.stored_version = version;
        }
        if mutated(Mutant::VersionAtAnswer) {
            self.stored_version = Some(latest);
        }
        let after_keep_alive = std::mem::take(&mut self.commits_until_known_after_keep_alive);
        self.commits_until_known = self
            .commits_until_known
            .max(after_keep_alive)
            .saturating_sub(1);
        // Any completion that this commit missed happened after the commit was planned.
        self.oldest_uncommitted_at = match version == Some(latest) {
            _ if !self.covers_all_staged => self.oldest_uncommitted_at,
            true => Timestamp::NEVER,
            false => self.oldest_uncommitted_at.max(self.planned_at),
        };
    }

    /// Records that the commit got no response: the broker may still apply it, even after a later commit.
    fn record_unknown(&mut self, version: Option<u64>) {
        self.commits_until_known = COMMITS_AFTER_UNKNOWN_RESULT;
        self.stored_version = None;
        if mutated(Mutant::AmbiguousIsStored) {
            (self.commits_until_known, self.stored_version) = (0, version);
        }
        if mutated(Mutant::AmbiguousNeedsOne) {
            self.commits_until_known = 1;
        }
    }

    /// Returns when to commit a partition that is still dirty after this response. `None` if the next periodic commit
    /// is soon enough.
    pub(crate) fn retry_commit_at(&self, response: CommitAnswer) -> Option<Timestamp> {
        let is_settled = matches!(response, CommitAnswer::Stored | CommitAnswer::Unchanged);
        (!is_settled || self.commits_until_known > 0).then_some(self.not_before)
    }
}
