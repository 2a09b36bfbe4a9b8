//! The completions of one partition that the broker has, and how its answers change that.

use std::time::Duration;

use keyway_offsets::Offset;

use crate::command::CommitAnswer;
use crate::config::CommitConfig;
use crate::ids::Timestamp;
use crate::mutant::{Mutant, mutated};

/// The part of a partition's state that the broker has. A *version* is the tracker's: it grows with each completion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitState {
    /// The version in the last acknowledged commit.
    stored: Option<u64>,
    /// The version in the plan under way.
    in_flight: Option<u64>,
    /// True if the latest plan covers that whole version. False if the map of a transaction had room for a part only.
    covers_all: bool,
    /// True if the map had no room for any staged record when the partition was last to be planned.
    without_room: bool,
    /// The offset in the plan under way.
    planned_base: Offset,
    /// The time of the plan under way.
    planned_at: Timestamp,
    /// The time of the oldest completion that no acknowledged commit contains; [`Timestamp::NEVER`] if there is none.
    since: Timestamp,
    /// The number of further commits that have to be acknowledged. A request without an answer may still be stored
    /// late.
    ambiguous: u8,
    /// No commit is planned before this time.
    not_before: Timestamp,
    /// True if the broker denies commits.
    denied: bool,
}

/// The commits that have to be acknowledged after one without an answer. A late request can overwrite one newer commit,
/// but not two that were acknowledged one after the other.
const AMBIGUOUS_COMMITS: u8 = 2;

/// The longest wait before a commit is tried again that a person or a rebalance has to settle. Normally that is the
/// commit interval; a long interval is cut to this, since a coordinator may only not have heard of a new topic yet.
const DENIED_WAIT: Duration = Duration::from_secs(10);

impl Default for CommitState {
    fn default() -> Self {
        Self {
            stored: None,
            in_flight: None,
            covers_all: true,
            without_room: false,
            planned_base: Offset::ZERO,
            planned_at: Timestamp::ZERO,
            since: Timestamp::NEVER,
            ambiguous: 0,
            not_before: Timestamp::ZERO,
            denied: false,
        }
    }
}

impl CommitState {
    /// Returns the state of a partition whose restored commit says all that `version` does.
    pub(crate) fn restored(version: u64) -> Self {
        Self {
            stored: Some(version),
            ..Self::default()
        }
    }

    /// Begins the end of the assignment: a commit that was denied before is tried once more, at once.
    pub(crate) fn begin_end(&mut self) {
        if self.denied {
            self.denied = false;
            self.not_before = Timestamp::ZERO;
        }
    }

    /// Notes the time of a completion.
    pub(crate) fn note_completion(&mut self, now: Timestamp) {
        if self.since == Timestamp::NEVER {
            self.since = now;
        }
    }

    /// Returns the time of the oldest completion that no acknowledged commit contains.
    pub(crate) fn uncommitted_since(&self) -> Option<Timestamp> {
        Some(self.since).filter(|since| *since != Timestamp::NEVER)
    }

    /// Returns true if an acknowledged commit contains `version`, or a later one.
    pub(super) fn has(&self, version: u64) -> bool {
        self.stored.is_some_and(|stored| stored >= version)
    }

    /// Returns true if the broker has exactly `version`, and no late request can change that.
    pub(crate) fn is_up_to(&self, version: u64) -> bool {
        self.ambiguous == 0 && self.stored == Some(version)
    }

    /// Forgets what the broker has, so that the partition is committed again.
    pub(super) fn forget_stored(&mut self) {
        self.stored = None;
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(crate) fn is_denied(&self) -> bool {
        self.denied
    }

    /// Returns true if a plan stores nothing of the partition: the broker denies its commits, or the map has no room for
    /// any staged record.
    pub(crate) fn stores_nothing(&self) -> bool {
        self.denied || self.without_room
    }

    /// Returns the time before which no commit is planned.
    pub(super) fn not_before(&self) -> Timestamp {
        self.not_before
    }

    pub(super) fn wait_until(&mut self, at: Timestamp) {
        self.not_before = at;
    }

    /// Notes how many staged records the new plan covers: all (`Some(true)`) or some (`Some(false)`).
    ///
    /// `None` means that the map has no room. In that case the partition waits until `retry_at`.
    pub(super) fn note_cover(&mut self, covers_all: Option<bool>, retry_at: Timestamp) {
        self.without_room = covers_all.is_none();
        self.covers_all = covers_all == Some(true);
        if self.without_room {
            self.not_before = retry_at;
        }
    }

    /// Returns true if the latest plan covers every record that was staged.
    pub(crate) fn covers_all(&self) -> bool {
        self.covers_all
    }

    /// Notes a plan of this version, which commits `base`.
    pub(super) fn begin_plan(&mut self, version: u64, base: Offset, now: Timestamp) {
        self.in_flight = Some(version);
        self.planned_at = now;
        self.planned_base = base;
    }

    /// Returns the offset in the latest plan.
    pub(super) fn planned_base(&self) -> Offset {
        self.planned_base
    }

    /// Takes the broker's answer to the plan under way in. `latest` is the version at this moment.
    pub(super) fn take_answer(
        &mut self,
        answer: CommitAnswer,
        latest: u64,
        config: &CommitConfig,
        now: Timestamp,
    ) {
        let version = self.in_flight.take();
        self.denied = answer == CommitAnswer::Denied;
        match answer {
            CommitAnswer::Stored => self.note_stored(version, latest),
            CommitAnswer::Unchanged | CommitAnswer::TooLarge => {}
            CommitAnswer::Repeat => self.not_before = now.after(config.backoff),
            CommitAnswer::Unknown => {
                self.note_unknown(version);
                self.not_before = now.after(config.backoff);
            }
            CommitAnswer::Denied | CommitAnswer::Superseded | CommitAnswer::MemberLost => {
                let wait = config.interval.max(config.backoff).min(DENIED_WAIT);
                self.not_before = now.after(wait);
            }
        }
        if answer != CommitAnswer::Stored && mutated(Mutant::RefusalForgotten) {
            self.stored = version;
        }
    }

    /// Notes that the broker has stored the plan made at `version`.
    fn note_stored(&mut self, version: Option<u64>, latest: u64) {
        if self.covers_all {
            self.stored = version;
        }
        if mutated(Mutant::VersionAtAnswer) {
            self.stored = Some(latest);
        }
        self.ambiguous = self.ambiguous.saturating_sub(1);
        // What came after the snapshot came at the plan's time or later.
        self.since = match version == Some(latest) {
            _ if !self.covers_all => self.since,
            true => Timestamp::NEVER,
            false => self.since.max(self.planned_at),
        };
    }

    /// Notes that the plan has no answer: the broker may still store it, even after a later one.
    fn note_unknown(&mut self, version: Option<u64>) {
        self.ambiguous = AMBIGUOUS_COMMITS;
        self.stored = None;
        if mutated(Mutant::AmbiguousIsStored) {
            (self.ambiguous, self.stored) = (0, version);
        }
        if mutated(Mutant::AmbiguousNeedsOne) {
            self.ambiguous = 1;
        }
    }

    /// Returns when the partition, which has something to commit still, is to be committed after this answer. `None` if
    /// the next periodic commit will do.
    pub(super) fn commits_again_at(&self, answer: CommitAnswer) -> Option<Timestamp> {
        let is_settled = matches!(answer, CommitAnswer::Stored | CommitAnswer::Unchanged);
        (!is_settled || self.ambiguous > 0).then_some(self.not_before)
    }
}
