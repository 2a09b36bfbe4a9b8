//! The state descriptor that each assigned partition commits.

use keyway_core::{CommitAnswer, CommitFinished, PartitionSlot};
use keyway_offsets::Offset;
use keyway_rider::descriptor::{FoldState, StateDescriptor};

use super::Partitions;
use super::continuity::Fold;
use crate::api::hooks::FoldCheck;
use crate::kafka::{OutputEnds, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Partitions {
    /// Returns what the partition's commits say of its fold.
    pub(crate) fn fold(&self, slot: PartitionSlot) -> Option<FoldState> {
        self.folds.get(&slot).copied()
    }

    /// Takes over the descriptor in a partition's commit. Returns the check that its preparation has to make.
    pub(super) fn begin_descriptor(
        &mut self,
        core: &mut EngineCore,
        slot: PartitionSlot,
        stored: &StateDescriptor,
        fold: Fold,
    ) -> Option<FoldCheck> {
        self.folds.remove(&slot);
        self.folds.extend(stored.fold.map(|fold| (slot, fold)));
        match fold {
            Fold::Absent(removed) => {
                self.describe_fold(core, slot, removed?);
                None
            }
            Fold::Unchecked(check) => {
                // A committed start offset would hide from the next start that the group had none.
                if check.committed.is_none() {
                    core.withhold_commits(slot);
                }
                Some(check)
            }
        }
    }

    /// Sets what the partition's commits say of its fold. Only a higher end offset can wait for the next record.
    pub(super) fn describe_fold(
        &mut self,
        core: &mut EngineCore,
        slot: PartitionSlot,
        fold: FoldState,
    ) {
        let previous = self.folds.insert(slot, fold);
        if previous.is_none_or(|previous| {
            FoldState {
                end: previous.end,
                ..fold
            } != previous
        }) {
            core.rewrite_rider(slot);
        }
    }

    /// Records how far a transaction has written the changelogs, for the next one's descriptors.
    pub(crate) fn advance_changelogs(
        &mut self,
        cx: &Context,
        finished: &CommitFinished,
        ends: &OutputEnds,
    ) {
        for part in &finished.partitions {
            let is_stored = part.answer == CommitAnswer::Stored
                && cx.slots.epoch(part.slot) == Some(part.epoch);
            let Some(fold) = self.folds.get_mut(&part.slot).filter(|_| is_stored) else {
                continue;
            };
            let source = cx.slots.partition(part.slot);
            let changelog = self.fold_settings.changelogs.get(&source.topic);
            let end = changelog
                .and_then(|topic| ends.get(&TopicPartition::new(topic.clone(), source.partition)));
            fold.end = end.and_then(|end| Offset::new(*end)).unwrap_or(fold.end);
        }
    }
}
