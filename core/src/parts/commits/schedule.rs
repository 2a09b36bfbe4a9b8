//! The commit schedule, the plan in flight, and the metadata limit learned from the broker.

use std::collections::BTreeMap;

use keyway_offsets::Limits;
use keyway_rider::MapFormat;

use crate::base::{Mutant, PartitionAnswer, PartitionSlot, PlanId, Timestamp, mutated};

/// The state of commits that all partitions share.
#[derive(Debug)]
pub(crate) struct Commits {
    /// The limits of the offset metadata, lowered to what the broker is known to accept.
    limits: Limits,
    /// The hole map format for the next commit.
    format: MapFormat,
    /// The hole map format of the most recently planned commit.
    planned_format: MapFormat,
    /// The length in characters of the compact (dense) metadata whose rejection caused the fallback to Java's format.
    rejected_compact_chars: Option<usize>,
    in_flight: Option<PlanId>,
    /// The partitions of the commit in flight.
    planned_slots: Vec<PartitionSlot>,
    last_id: u64,
    /// When the next periodic commit is due.
    next_commit_at: Timestamp,
    /// True if there may be something new to commit since the last commit was planned.
    may_have_changes: bool,
    /// Partitions with a pending commit, each with the time of the first commit attempt since its last successful one.
    pending_commits: BTreeMap<PartitionSlot, Timestamp>,
    /// True once no further commit may be planned.
    pub(crate) has_ended: bool,
}

/// After the broker rejects metadata as too large, the limit is lowered to this fraction of the rejected length: seven
/// eighths. A few rejections find any limit, and the next commit is not rejected for one more character.
const LIMIT_SHRINK_RATIO: (usize, usize) = (7, 8);

impl Commits {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            format: MapFormat::Java,
            planned_format: MapFormat::Java,
            rejected_compact_chars: None,
            in_flight: None,
            planned_slots: Vec::new(),
            last_id: 0,
            next_commit_at: Timestamp::ZERO,
            may_have_changes: false,
            pending_commits: BTreeMap::new(),
            has_ended: false,
        }
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn format(&self) -> MapFormat {
        self.format
    }

    pub(crate) fn set_format(&mut self, format: MapFormat) {
        self.format = format;
    }

    /// Marks that the next periodic commit may have something to store.
    pub(crate) fn mark_changed(&mut self) {
        self.may_have_changes = true;
    }

    /// Schedules a commit at `at`, unless one is due earlier.
    pub(crate) fn schedule_commit_at(&mut self, at: Timestamp) {
        self.may_have_changes = true;
        self.next_commit_at = self.next_commit_at.min(at);
    }

    /// Sets when the next periodic commit is due.
    pub(crate) fn wait_until(&mut self, at: Timestamp) {
        self.next_commit_at = at;
    }

    /// Returns when a commit is due: [`Timestamp::NEVER`] while nothing has changed or a plan is in flight.
    pub(crate) fn deadline(&self) -> Timestamp {
        let free = self.in_flight.is_none() || mutated(Mutant::TwoPlans);
        if self.may_have_changes && free {
            self.next_commit_at
        } else {
            Timestamp::NEVER
        }
    }

    /// Records whether the commit being planned leaves anything for a later commit.
    pub(crate) fn set_has_changes(&mut self, has_changes: bool) {
        self.may_have_changes = has_changes;
    }

    /// Marks a commit plan of these partitions as in flight, and returns its id.
    pub(crate) fn begin(&mut self, slots: impl Iterator<Item = PartitionSlot>) -> PlanId {
        self.last_id += 1;
        let id = PlanId(self.last_id);
        self.in_flight = Some(id);
        self.planned_format = self.format;
        self.planned_slots.clear();
        self.planned_slots.extend(slots);
        id
    }

    /// Marks each partition of the plan in flight as having a pending commit, until a commit of it succeeds.
    pub(crate) fn mark_commits_pending(&mut self, now: Timestamp) {
        for slot in &self.planned_slots {
            self.pending_commits.entry(*slot).or_insert(now);
        }
    }

    /// Ends the commit plan in flight. Returns false if `plan` is a different one.
    pub(crate) fn end(&mut self, plan: PlanId) -> bool {
        let is_in_flight = self.in_flight == Some(plan);
        if is_in_flight {
            self.in_flight = None;
        }
        is_in_flight
    }

    /// Returns the plan in flight.
    pub(crate) fn in_flight(&self) -> Option<PlanId> {
        self.in_flight
    }

    /// Returns true if the commit in flight includes this partition slot, even for an assignment that has since ended.
    pub(crate) fn is_planned(&self, slot: PartitionSlot) -> bool {
        self.in_flight.is_some() && self.planned_slots.contains(&slot)
    }

    /// Returns the partitions with a pending commit, each with the time of the first commit attempt since its last
    /// successful one.
    pub(crate) fn pending_commits(&self) -> impl Iterator<Item = (PartitionSlot, Timestamp)> + '_ {
        self.pending_commits
            .iter()
            .map(|(slot, since)| (*slot, *since))
    }

    /// Clears the partition's pending commit: it was stored, or the assignment has ended.
    pub(crate) fn clear_pending_commit(&mut self, slot: PartitionSlot) {
        self.pending_commits.remove(&slot);
    }

    /// Lowers the metadata limit (the cap) after the broker rejected metadata as too large. Returns true if the limit
    /// changed.
    ///
    /// Compact (dense) metadata may have been rejected by a broker that counts bytes, three per character. Unless the
    /// cap was measured, the format falls back to Java's until a learned cap explains the rejection.
    pub(crate) fn lower_metadata_limit(&mut self, response: &PartitionAnswer) -> bool {
        if self.planned_format == MapFormat::Compact && response.takes.is_none() {
            self.format = MapFormat::Java;
            let shortest = self.rejected_compact_chars.unwrap_or(usize::MAX);
            self.rejected_compact_chars = Some(shortest.min(response.chars));
            return false;
        }
        let guessed = response.chars * LIMIT_SHRINK_RATIO.0 / LIMIT_SHRINK_RATIO.1;
        let cap = response.takes.unwrap_or(guessed);
        if cap >= self.limits.cap_chars || mutated(Mutant::LearnedCapIgnored) {
            return false;
        }
        // If a rider made the metadata too long, the hole map's threshold stays unchanged.
        self.limits = if response.chars > response.inner_chars {
            self.limits.capped_at(cap)
        } else {
            self.limits.lowered_to(cap)
        };
        if self
            .rejected_compact_chars
            .take_if(|chars| cap < *chars)
            .is_some()
        {
            self.format = MapFormat::Compact;
        }
        true
    }
}
