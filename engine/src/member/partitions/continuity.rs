//! Decides whether an assigned partition's state can be continued. If not, its assignment never begins, so its commit stays as it is.

use std::time::Duration;

use keyway_causal::sections_of;
use keyway_core::{PartitionSlot, Restored};
use keyway_rider::descriptor::{FoldState, StateDescriptor};
use keyway_rider::{Rider, StateCell};

use super::Partitions;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::FoldCheck;
use crate::api::rider::Assigned;
use crate::base::runbook;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

/// The state with which an assignment begins.
pub(crate) struct Continued {
    /// The commit and the start offset, which causal delivery may have raised.
    pub(crate) restored: Restored,
    pub(super) assigned: Assigned,
    pub(super) state: Option<StateCell>,
    /// The descriptor in the commit.
    pub(crate) stored: StateDescriptor,
    pub(super) fold: Fold,
}

pub(super) enum Fold {
    /// This member has no fold for the partition. Its commits still describe one that was removed.
    Absent(Option<FoldState>),
    /// The decision needs the changelog, so it is made while the partition is prepared.
    Unchecked(FoldCheck),
}

impl Partitions {
    /// Returns the state that belongs to a partition's commit.
    ///
    /// # Errors
    /// If a part of it is missing.
    pub(crate) fn continue_state(
        &self,

        cx: &mut Context,
        slot: PartitionSlot,
        found: &ResolvedStart,
        restored: Restored,
    ) -> Result<Continued, StopReason> {
        let partition = cx.slots.partition(slot);

        let sections = sections_of(&restored.rider);
        let stored = sections.descriptor.as_deref().map(StateDescriptor::decode);
        if stored == Some(None) {
            tracing::warn!(topic = &*partition.topic, %partition, runbook = runbook::METADATA_DISCARDED, "ignoring a damaged state descriptor");
        }
        let stored = stored.flatten().unwrap_or_default();
        let check = FoldCheck {
            partition: partition.clone(),
            committed: restored.committed,
            has_leader_epoch: restored.leader_epoch.is_some(),
            stored: stored.fold,
            accepted_losses: self.fold_settings.accepted_losses.clone(),
        };
        let fold = if self.fold_settings.changelogs.contains_key(&partition.topic) {
            Fold::Unchecked(check)
        } else {
            Fold::Absent(check.decide(None)?)
        };
        let assigned = Assigned {
            partition: partition.clone(),
            offset: restored.committed.unwrap_or(restored.start).get(),
            rider: sections.application,
            map_discarded: found.map_discarded,
            log_truncated: found.log_truncated,
        };
        let state = self.riders.deliver_restored_rider(&assigned)?;
        if let Some(error) = mismatch_of(&assigned).filter(|_| state.is_some()) {
            report_lost_state(cx, &assigned, error);
        }
        Ok(Continued {
            restored,
            assigned,
            state,
            stored,
            fold,
        })
    }
}

/// Returns why a rider state that is restored from this assignment does not match its offsets.
fn mismatch_of(assigned: &Assigned) -> Option<String> {
    match &assigned.rider {
        Rider::Dropped | Rider::Unreadable => {
            Some(format!("the committed rider is {}", assigned.rider.name()))
        }
        Rider::Present(_) if assigned.log_truncated => {
            Some("the rider includes records that the log has lost".to_owned())
        }
        Rider::Present(_) if assigned.map_discarded => Some(
            "the hole map is discarded, so the rider includes records that run again".to_owned(),
        ),
        _ => None,
    }
}

/// The budget ladder may drop a rider, and no earlier commit is left to go back to. So the member continues.
fn report_lost_state(cx: &mut Context, assigned: &Assigned, error: String) {
    let Assigned {
        partition, offset, ..
    } = assigned;
    tracing::warn!(
        topic = &*partition.topic,
        %partition,
        offset,
        runbook = runbook::RIDER_STATE_LOST,
        "{error}: the rider state does not match the committed offset"
    );
    let trouble = Trouble::new(TroubleKind::RiderStateLost, Duration::ZERO);
    cx.record_incident(trouble.at(partition, *offset).with_error(error));
}

/// The member continues, since version 0.1.5 can write the same commit, and so does a reset that restores an expired offset.
pub(super) fn report_fold_reset(cx: &mut Context, partition: &TopicPartition, offset: i64) {
    let error = "the fold has state, but its commit looks like that of a reset by another tool. If that has moved the offset \
        forwards, the state lacks the skipped records: fold again with a new stage name and a new changelog";
    tracing::warn!(topic = &*partition.topic, %partition, offset, runbook = runbook::FOLD_OFFSET_RESET, "{error}");
    let trouble = Trouble::new(TroubleKind::FoldOffsetReset, Duration::ZERO);
    cx.record_incident(trouble.at(partition, offset).with_error(error));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rider_without_its_map_or_log_is_reported() {
        let is_reported = |rider: &Rider, map_discarded, log_truncated| {
            let assigned = Assigned {
                partition: TopicPartition::new("t", 0),
                offset: 7,
                rider: rider.clone(),
                map_discarded,
                log_truncated,
            };
            mismatch_of(&assigned).is_some()
        };
        let present = Rider::Present([1].into());
        assert!(is_reported(&present, true, false) && is_reported(&present, false, true));
        assert!(!is_reported(&present, false, false) && !is_reported(&Rider::None, true, true));
    }
}
