//! The pruned ranges of `keyway-receipts` on their way through the group's commits, which outlast a restore of the database.
//!
//! ```text
//!   a partition's commit --> inherited --> each claim, until the pruner has checked them
//!   the next commits <-- the pruner's newest range
//! ```
//!
//! A pruner writes to its database in the transaction that checks the inherited ranges. A backup that lacks any of those also
//! lacks that write, so the pruner's newest range then stands for them all.
//!
//! Each pruner also learns here which records have become dead letters, so that it keeps their receipts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyway_core::PartitionSlot;
use keyway_rider::descriptor::fingerprint;
use keyway_rider::pruned::PrunedRange;

use super::dead_letter_offsets::DeadLetterOffsets;
use crate::kafka::TopicPartition;

/// The max number of partitions in one commit that store the section. A transaction's offsets must fit into one request, and any
/// partition's section is enough to find a restore.
const MAX_PARTITIONS: usize = 256;

/// The pruned ranges of one member. A `source` identifies one `Receipts`, and so one database.
#[derive(Debug, Default)]
pub struct PrunedRanges(Mutex<State>);

/// Counts the assignments that have inherited ranges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(u64);

#[derive(Debug, Default)]
struct State {
    generation: Generation,
    /// An entry outlasts its assignment, since a claim may still be the first to check it.
    inherited: BTreeMap<PartitionSlot, (Generation, Vec<PrunedRange>)>,
    pruners: BTreeMap<usize, Pruner>,
}

#[derive(Debug)]
struct Pruner {
    name: u32,
    checked: Generation,
    newest: Option<PrunedRange>,
    is_running: bool,
    dead_letters: DeadLetterOffsets,
}

impl PrunedRanges {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a pruner starts. It replaces those of its name that have ended.
    pub fn start_pruner(&self, source: usize, name: &str) {
        let pruner = Pruner {
            name: fingerprint(name.as_bytes()),
            checked: Generation::default(),
            newest: None,
            is_running: true,
            dead_letters: DeadLetterOffsets::default(),
        };
        let pruners = &mut self.lock().pruners;
        pruners.retain(|_, it| it.is_running || it.name != pruner.name);
        pruners.insert(source, pruner);
    }

    /// Records that a pruner has ended. Commits keep its newest range.
    pub fn end_pruner(&self, source: usize) {
        if let Some(pruner) = self.lock().pruners.get_mut(&source) {
            pruner.is_running = false;
        }
    }

    /// Returns the inherited ranges of this name that the source's pruner has not checked, and the newest generation.
    pub fn unchecked(&self, source: usize, name: &str) -> (BTreeSet<PrunedRange>, Generation) {
        let state = self.lock();
        let checked = state.pruners.get(&source).map(|it| it.checked);
        let checked = checked.unwrap_or_default();
        if checked == state.generation {
            return (BTreeSet::new(), checked);
        }
        let name = fingerprint(name.as_bytes());
        let newer = state.inherited.values().filter(|(it, _)| *it > checked);
        let ranges = newer.flat_map(|(_, ranges)| ranges);
        let ranges = ranges.filter(|range| range.name == name).cloned();
        (ranges.collect(), state.generation)
    }

    /// Records that a pruner's database has the ranges up to this generation, and the newest range that the pruner has written.
    pub fn set_newest(&self, source: usize, checked: Generation, newest: Option<PrunedRange>) {
        if let Some(pruner) = self.lock().pruners.get_mut(&source) {
            (pruner.checked, pruner.newest) = (checked, newest);
        }
    }

    /// Returns up to `max` offsets of dead letters, from `start` on, whose receipts the source's pruner has yet to keep.
    pub fn dead_letters(
        &self,
        source: usize,
        partition: &TopicPartition,
        start: i64,
        max: usize,
    ) -> Vec<i64> {
        let state = self.lock();
        let pruner = state.pruners.get(&source).into_iter();
        let offsets = pruner.flat_map(|it| it.dead_letters.iter_from(partition, start));
        offsets.take(max).collect()
    }

    /// Records that a pruner has kept the receipts of these dead letters.
    pub fn forget_dead_letters(&self, source: usize, partition: &TopicPartition, offsets: &[i64]) {
        if let Some(pruner) = self.lock().pruners.get_mut(&source) {
            pruner.dead_letters.remove(partition, offsets);
        }
    }

    /// Records a dead letter whose record may have been applied. Call it before the status shows its offset as committed.
    pub(crate) fn add_dead_letter(&self, partition: &TopicPartition, offset: i64) {
        for pruner in self.lock().pruners.values_mut().filter(|it| it.is_running) {
            pruner.dead_letters.insert(partition, offset);
        }
    }

    /// Takes over the section of a partition's commit. Call it before the assignment's first record is dispatched.
    pub(crate) fn inherit(&self, slot: PartitionSlot, section: Option<&[u8]>) {
        let state = &mut *self.lock();
        let Some(ranges) = section.and_then(PrunedRange::decode_all) else {
            state.inherited.remove(&slot);
            return;
        };
        state.generation.0 += 1;
        state.inherited.insert(slot, (state.generation, ranges));
    }

    /// Returns the sections for a commit of these partitions.
    pub(crate) fn sections(
        &self,
        slots: impl Iterator<Item = PartitionSlot>,
    ) -> BTreeMap<PartitionSlot, Vec<u8>> {
        let state = self.lock();
        let pruners = state.pruners.iter();
        let newest = Vec::from_iter(pruners.filter_map(|(source, _)| state.newest_of(*source)));
        let sections = slots.filter_map(|slot| {
            let ranges = BTreeSet::from_iter(state.still_inherited(slot).chain(&newest));
            (!ranges.is_empty()).then(|| (slot, PrunedRange::encode_all(ranges)))
        });
        sections.take(MAX_PARTITIONS).collect()
    }
}

impl State {
    /// Returns a pruner's range as it is stored. Databases that share a name are told apart by their histories. If those are
    /// equal or unknown there is no range, since one database would be blamed for lacking the other's.
    fn newest_of(&self, source: usize) -> Option<PrunedRange> {
        let mut range = self.pruners.get(&source)?.newest.clone()?;
        let others = self.pruners.iter();
        let others = others.filter(|(other, it)| **other != source && it.name == range.name);
        let others: Option<Vec<_>> = others.map(|(_, it)| it.newest.as_ref()).collect();
        let others = others?;
        if others.is_empty() {
            range.history.clear();
        }
        let is_distinct = others.iter().all(|other| other.history != range.history);
        is_distinct.then_some(range)
    }

    /// Returns the inherited ranges that a commit passes on. Once any pruner is past them, names without a pruner are dropped.
    fn still_inherited(&self, slot: PartitionSlot) -> impl Iterator<Item = &PrunedRange> {
        let inherited = self.inherited.get(&slot).into_iter();
        inherited.flat_map(move |(generation, ranges)| {
            ranges.iter().filter(move |range| {
                let is_behind = |pruner: &Pruner| pruner.checked < *generation;
                let pruners = || self.pruners.values();
                pruners().all(is_behind)
                    || pruners().any(|it| it.name == range.name && is_behind(it))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: PartitionSlot = PartitionSlot(0);

    fn range(name: &str, end: i64, history: &str) -> PrunedRange {
        PrunedRange {
            name: fingerprint(name.as_bytes()),
            topic_id: [1; 16],
            partition: 0,
            is_counter: false,
            start: 0,
            end,
            confirmed_at: 0,
            history: history.to_owned(),
        }
    }

    fn stored(ranges: &PrunedRanges) -> BTreeSet<PrunedRange> {
        let sections = ranges.sections([SLOT].into_iter());
        let section = sections.get(&SLOT).map_or(&[][..], Vec::as_slice);
        BTreeSet::from_iter(PrunedRange::decode_all(section).expect("valid"))
    }

    #[test]
    fn inherited_range_stays_until_it_is_checked() {
        let ranges = PrunedRanges::default();
        let [a, b, former] = ["a", "b", "former"].map(|name| range(name, 5, ""));
        let section = PrunedRange::encode_all([&a, &b, &former]);
        ranges.inherit(SLOT, Some(&section));
        assert_eq!(stored(&ranges).len(), 3);

        ranges.start_pruner(1, "a");
        ranges.start_pruner(2, "b");
        let (unchecked, generation) = ranges.unchecked(1, "a");
        assert_eq!(unchecked, [a.clone()].into());
        ranges.set_newest(1, generation, Some(range("a", 9, "5/6")));
        assert!(ranges.unchecked(1, "a").0.is_empty());
        assert_eq!(stored(&ranges), [range("a", 9, ""), b].into());

        ranges.inherit(SLOT, Some(&section));
        assert_eq!(ranges.unchecked(1, "a").0, [a].into());
    }

    #[test]
    fn shared_name_needs_distinct_histories() {
        let (ranges, checked) = (PrunedRanges::default(), Generation::default());
        ranges.start_pruner(1, "a");
        ranges.start_pruner(2, "a");
        ranges.set_newest(1, checked, Some(range("a", 1, "5/6")));
        assert!(stored(&ranges).is_empty());
        ranges.set_newest(2, checked, Some(range("a", 2, "5/6")));
        assert!(stored(&ranges).is_empty());
        ranges.set_newest(2, checked, Some(range("a", 2, "5/7")));
        ranges.end_pruner(2);
        let both = [range("a", 1, "5/6"), range("a", 2, "5/7")];
        assert_eq!(stored(&ranges), both.into());

        ranges.end_pruner(1);
        ranges.start_pruner(3, "a");
        ranges.set_newest(3, checked, Some(range("a", 3, "5/6")));
        assert_eq!(stored(&ranges), [range("a", 3, "")].into());
    }

    #[test]
    fn large_commit_has_few_sections() {
        let ranges = PrunedRanges::default();
        ranges.start_pruner(1, "a");
        ranges.set_newest(1, Generation::default(), Some(range("a", 1, "")));
        let sections = ranges.sections((0..10_000).map(PartitionSlot));
        assert_eq!(sections.len(), MAX_PARTITIONS);
    }
}
