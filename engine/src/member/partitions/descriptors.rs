//! The state descriptor that each assigned partition commits.

use std::collections::BTreeMap;

use keyway_core::{CommitAnswer, CommitFinished, CommitPlan, PartitionSlot};
use keyway_offsets::Offset;
use keyway_rider::descriptor::{FoldState, GatedTopics, StateDescriptor};

use super::Partitions;
use super::continuity::Fold;
use crate::api::hooks::FoldCheck;
use crate::kafka::{OutputEnds, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Partitions {
    /// Returns the descriptors of a plan's partitions, except the empty ones.
    pub(crate) fn descriptors(
        &mut self,
        plan: &CommitPlan,
    ) -> BTreeMap<PartitionSlot, StateDescriptor> {
        self.topic_lists.on_planned();
        let full = self.causal.gated();
        let short = full.map(GatedTopics::to_short);
        let all = plan.partitions.iter().map(|part| {
            let gated = if self.topic_lists.has_list(part.slot) {
                full.cloned()
            } else {
                short.clone()
            };
            let fold = self.folds.get(&part.slot).copied();
            (part.slot, StateDescriptor { gated, fold })
        });
        all.filter(|(_, it)| *it != StateDescriptor::default())
            .collect()
    }

    /// Decides which commits list the group's topics. Call it after the assignment has changed.
    pub(crate) fn place_topic_lists(&mut self, core: &mut EngineCore, cx: &Context) {
        if let Some(gated) = self.causal.gated() {
            self.topic_lists
                .choose_holders(core, &cx.slots, &cx.owned, gated);
        }
    }

    /// Moves a topic list for which a commit had no space.
    pub(crate) fn check_topic_lists(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        finished: &CommitFinished,
    ) {
        if self.topic_lists.on_commit(finished, &cx.owned) {
            self.place_topic_lists(core, cx);
        }
    }

    /// Takes over the descriptor in a partition's commit. Returns the check that its preparation has to make.
    pub(super) fn begin_descriptor(
        &mut self,
        core: &mut EngineCore,
        slot: PartitionSlot,
        stored: &StateDescriptor,
        fold: Fold,
    ) -> Option<FoldCheck> {
        if self
            .causal
            .gated()
            .is_some_and(|own| stored.gated.as_ref() != Some(own))
        {
            core.rewrite_rider(slot);
        }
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
