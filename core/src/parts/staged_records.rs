//! One partition's staged records, and the selection of as many as fit into a transaction's hole map.

use std::collections::BTreeMap;

use keyway_offsets::{Offset, Progress, Tracker};

use super::deferred_keys::DeferredKeys;
use crate::base::{Carried, LaneId, Mutant, StageOrder, Staged, mutated};
use crate::parts::commits::map_budget::HoleMapBudget;

/// The records of one partition that are finished but neither complete nor in the transaction in flight.
#[derive(Debug)]
pub(crate) struct StagedRecords<P> {
    records: Vec<Staged<P>>,
    /// The payloads of skipped records that may have to run again, until their commit. They are no part of a transaction,
    /// whose hooks would take them for successes.
    skipped: BTreeMap<Offset, Skipped<P>>,
}

/// A skipped record that keeps its payload.
#[derive(Debug)]
pub(crate) struct Skipped<P> {
    pub(crate) payload: P,
    /// True if the core has skipped it, and owes an [`Action::Skipped`](crate::Action::Skipped). False if its handler has.
    pub(crate) owes_action: bool,
}

impl<P> Default for StagedRecords<P> {
    fn default() -> Self {
        Self {
            records: Vec::new(),
            skipped: BTreeMap::new(),
        }
    }
}

/// What a partition has finished, staged records included.
pub(crate) type FinishedRecords<'p> = (&'p Tracker, &'p DeferredKeys);

/// The part of a transaction that one partition contributes.
pub(crate) struct StagedSelection<P> {
    pub(crate) progress: Progress,
    pub(crate) staged: Vec<Staged<P>>,
    /// True if no staged record is left out.
    pub(crate) includes_all_staged: bool,
}

impl<P> StagedRecords<P> {
    pub(crate) fn push(&mut self, staged: Staged<P>) {
        self.records.push(staged);
    }

    pub(crate) fn keep_skipped(&mut self, offset: Offset, skipped: Skipped<P>) {
        self.skipped.insert(offset, skipped);
    }

    /// Returns the payload of a skipped record, if it was kept.
    #[inline]
    pub(crate) fn skipped(&self, offset: Offset) -> Option<&P> {
        self.skipped.get(&offset).map(|skipped| &skipped.payload)
    }

    #[inline]
    pub(crate) fn take_skipped(&mut self, offset: Offset) -> Option<Skipped<P>> {
        self.skipped.remove(&offset)
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Staged<P>> + Clone {
        self.records.iter()
    }

    pub(crate) fn take_all(&mut self) -> Vec<Staged<P>> {
        std::mem::take(&mut self.records)
    }

    /// Removes and returns the records for which `is_taken` returns true.
    pub(crate) fn take_where(&mut self, is_taken: impl Fn(&Staged<P>) -> bool) -> Vec<Staged<P>> {
        let (taken, stays) = self.take_all().into_iter().partition(is_taken);
        self.records = stays;
        taken
    }

    /// Puts records back in front of those that were staged since.
    pub(crate) fn prepend(&mut self, mut staged: Vec<Staged<P>>) {
        staged.append(&mut self.records);
        self.records = staged;
    }

    /// Removes the records that a transaction can include: all that were staged before `bound`, or as many of the
    /// lowest offsets as fit into the hole map.
    ///
    /// Returns `None` if no staged record fits, or if nothing is staged and the map still does not fit. A transaction
    /// never omits the hole map: without it, outputs would be written twice.
    pub(crate) fn select_for_commit(
        &mut self,
        finished: FinishedRecords<'_>,
        budget: &HoleMapBudget,
        bound: StageOrder,
    ) -> Option<StagedSelection<P>> {
        let progress = self.progress_covering(finished, self.records.len());
        if (bound == StageOrder::END && budget.fits(&progress)) || mutated(Mutant::CoverWithoutRoom)
        {
            return Some(StagedSelection {
                progress,
                staged: self.take_all(),
                includes_all_staged: true,
            });
        }
        let max = self.count_fitting(finished, budget, bound)?;
        Some(StagedSelection {
            progress: self.progress_covering(finished, max),
            staged: self.records.drain(..max).collect(),
            includes_all_staged: self.records.is_empty(),
        })
    }

    /// Returns a selection without any staged record, if its hole map fits.
    pub(crate) fn select_none(
        &self,
        finished: FinishedRecords<'_>,
        budget: &HoleMapBudget,
    ) -> Option<StagedSelection<P>> {
        let progress = self.progress_covering(finished, 0);
        budget.fits(&progress).then(|| StagedSelection {
            progress,
            staged: Vec::new(),
            includes_all_staged: self.records.is_empty(),
        })
    }

    /// Returns how many records staged before `bound` fit into the hole map, and sorts them to the front. Returns
    /// `None` if not even one fits, or if none is staged and the map alone does not fit: the last commit is then still
    /// accurate.
    fn count_fitting(
        &mut self,
        finished: FinishedRecords<'_>,
        budget: &HoleMapBudget,
        bound: StageOrder,
    ) -> Option<usize> {
        self.records
            .sort_by_key(|staged| (staged.order >= bound, staged.at.offset));
        let all = self.records.partition_point(|staged| staged.order < bound);
        if budget.fits(&self.progress_covering(finished, all)) {
            return Some(all);
        }
        let (mut max, mut too_many) = (0, all);
        while too_many - max > 1 {
            let middle = max + (too_many - max) / 2;
            if budget.fits(&self.progress_covering(finished, middle)) {
                max = middle;
            } else {
                too_many = middle;
            }
        }
        (max > 0).then_some(max)
    }

    /// Returns the earliest record staged before `bound` that does not fit into the hole map.
    pub(crate) fn first_excluded(
        &mut self,
        finished: FinishedRecords<'_>,
        budget: &HoleMapBudget,
        bound: StageOrder,
    ) -> Option<StageOrder> {
        let max = self.count_fitting(finished, budget, bound).unwrap_or(0);
        let left = self.records[max..].iter().map(|staged| staged.order);
        left.filter(|order| *order < bound).min()
    }

    /// Returns the length of the metadata that commits all staged records, if it exceeds the budget and no lower record
    /// can help: the lowest uncommitted record is staged, or even the last commit exceeds the budget.
    pub(crate) fn overflowing_chars(
        &self,
        finished: FinishedRecords<'_>,
        budget: &HoleMapBudget,
    ) -> Option<usize> {
        let [last_commit, all] =
            [0, self.records.len()].map(|covered| self.progress_covering(finished, covered));
        let waits_in_vain = last_commit.committed() < all.committed() || !budget.fits(&last_commit);
        (!self.records.is_empty() && waits_in_vain && !budget.fits(&all))
            .then(|| budget.chars(&all))
    }

    /// Returns the progress in which only the first `covered` staged records are complete.
    fn progress_covering(
        &self,
        (tracker, deferred): FinishedRecords<'_>,
        covered: usize,
    ) -> Progress {
        let rest = self.records[covered..]
            .iter()
            .map(|staged| (staged.lane, staged.at.offset));
        let map = if covered == self.records.len() {
            tracker.snapshot()
        } else {
            let mut tracker = tracker.clone();
            let tracked = rest
                .clone()
                .filter(|(lane, offset)| !deferred.owns(*lane, *offset));
            tracker.reopen(tracked.map(|(_, offset)| offset));
            tracker.snapshot()
        };
        deferred.progress(map, tracker.next(), rest)
    }

    /// Adds to `back` the staged records that must be rolled back along with it, and sorts `back` by offset. The added
    /// records are the later ones of the same lanes that [rerun](reruns_with_lane).
    pub(crate) fn add_dependents(&mut self, back: &mut Vec<Staged<P>>, chains_lanes: bool) {
        let mut lowest_offset: BTreeMap<LaneId, Offset> = BTreeMap::new();
        for staged in &*back {
            let first = lowest_offset.entry(staged.lane).or_insert(staged.at.offset);
            *first = (*first).min(staged.at.offset);
        }
        back.extend(self.take_where(|staged| {
            let first = lowest_offset.get(&staged.lane);
            reruns_with_lane(staged, chains_lanes)
                && first.is_some_and(|first| staged.at.offset > *first)
                && !mutated(Mutant::LaterOutputsStay)
        }));
        back.sort_by_key(|staged| staged.at.offset);
    }
}

/// Returns true if the record is rolled back with an earlier one of its lane: if it has succeeded or, if lanes are chained, has
/// a dead letter.
pub(crate) fn reruns_with_lane<P>(staged: &Staged<P>, chains_lanes: bool) -> bool {
    match staged.carried {
        Carried::Nothing => false,
        Carried::Outputs(_) => true,
        Carried::Letter { .. } => chains_lanes,
    }
}
