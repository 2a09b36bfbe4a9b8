//! Checks each partition's fold against the state descriptor in its commit, and keeps that descriptor current.

use std::time::Duration;

use keyway_core::{CommitAnswer, CommitFinished, PartitionSlot, Restored, Timestamp};
use keyway_offsets::Offset;
use keyway_rider::descriptor::FoldState;

use super::Stages;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::{FoldCheck, Prepared};
use crate::base::runbook;
use crate::kafka::{OutputEnds, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::status::snapshot::{Trouble, TroubleKind};

pub(crate) enum Fold {
    /// This member has no fold for the partition. Its commits still describe one that was removed.
    Absent(Option<FoldState>),
    /// The decision needs the changelog, so it is made while the partition is prepared.
    Unchecked(FoldCheck),
}

impl Stages {
    /// Decides whether a partition's fold can be continued. `stored` is what its commit says.
    pub(crate) fn check_fold(
        &self,
        partition: &TopicPartition,
        restored: &Restored,
        stored: Option<FoldState>,
    ) -> Result<Fold, StopReason> {
        let check = FoldCheck {
            partition: partition.clone(),
            committed: restored.committed,
            has_leader_epoch: restored.leader_epoch.is_some(),
            stored,
            accepted_losses: self.fold_settings.accepted_losses.clone(),
        };
        if self.fold_settings.changelogs.contains_key(&partition.topic) {
            return Ok(Fold::Unchecked(check));
        }
        Ok(Fold::Absent(check.decide(None)?))
    }

    /// Returns the changelog partition of a source whose fold reads all of it at each assignment.
    pub(crate) fn changelog_to_read(&self, source: &TopicPartition) -> Option<TopicPartition> {
        let topic = self.fold_settings.changelogs.get(&source.topic)?;
        (!self.fold_settings.is_durable)
            .then(|| TopicPartition::new(topic.clone(), source.partition))
    }

    /// Returns what the partition's commits say of its fold.
    pub(crate) fn fold(&self, slot: PartitionSlot) -> Option<FoldState> {
        self.folds.get(&slot).copied()
    }

    /// Takes over the descriptor in a partition's commit. Returns the check that its preparation has to make.
    pub(crate) fn begin_assignment(
        &mut self,
        core: &mut EngineCore,
        slot: PartitionSlot,
        stored: Option<FoldState>,
        fold: Fold,
    ) -> Option<FoldCheck> {
        self.folds.remove(&slot);
        self.folds.extend(stored.map(|fold| (slot, fold)));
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

    pub(crate) fn end_assignment(&mut self, slot: PartitionSlot) {
        self.folds.remove(&slot);
    }

    /// Takes over the fold that a partition's preparation has checked, or returns its error.
    pub(crate) fn on_prepared(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        prepared: Prepared,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let (slot, _) = prepared.assignment;
        let partition = &cx.slots.partition(slot).clone();
        if prepared.result.is_err() && self.fold_settings.changelogs.contains_key(&partition.topic)
        {
            // Other partitions must not commit to a fold that is about to be rolled back.
            core.end_commits();
        }
        if let Some(fold) = prepared.result? {
            if let Some(offset) = fold.reset_to {
                report_fold_reset(cx, partition, offset.get());
            }
            self.describe_fold(core, slot, fold.state);
            core.release_commits(slot, now);
        }
        Ok(())
    }

    /// Sets what the partition's commits say of its fold. Only a higher end offset can wait for the next record.
    fn describe_fold(&mut self, core: &mut EngineCore, slot: PartitionSlot, fold: FoldState) {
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

/// The member continues, since a commit that predates descriptors can look the same, and so does a reset that restores an expired offset.
fn report_fold_reset(cx: &mut Context, partition: &TopicPartition, offset: i64) {
    let error = "the fold has state, but its commit looks like that of a reset by another tool. If that has moved the offset \
        forwards, the state lacks the skipped records: fold again with a new stage name and a new changelog";
    tracing::warn!(topic = &*partition.topic, %partition, offset, runbook = runbook::FOLD_OFFSET_RESET, "{error}");
    let trouble = Trouble::new(TroubleKind::FoldOffsetReset, Duration::ZERO);
    cx.record_incident(trouble.at(partition, offset).with_error(error));
}
