//! Where a causal member starts a partition: no record may run after its effects, or be lost while effects can still come.
//!
//! If the start offset depends on the log, only the partition's owner knows it, and decides. Meanwhile other members' records wait
//! for its commit.

use std::collections::BTreeMap;

use keyway_causal::{CausalGate, CausalStop, Causes, Channel};
use keyway_core::Restored;

use super::Causal;
use crate::api::errors::stop::StopReason;
use crate::base::runbook;
use crate::cluster::causal::delivered::{Delivered, DeliveredPast};
use crate::cluster::jobs::causal::GroupSnapshot;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::kafka::TopicPartition;
use crate::member::gate::EngineCore;

/// What decides the start of partitions that join the group.
pub(super) struct Joins {
    /// Of the partitions that were joining when the group's commits were last read.
    pub(super) delivered: DeliveredPast,
    /// True if a partition without a commit is read from its log start.
    pub(super) starts_at_earliest: bool,
    /// True if records whose effects have run are skipped. Otherwise they stop the member.
    pub(super) may_skip: bool,
}

impl Causal {
    /// Stops this member if another one would stop for a joining partition. Otherwise the topic's other partitions would get commits,
    /// and a rejected deploy would be half applied.
    pub(super) fn stop_if_join_is_rejected(&self, gate: &mut CausalGate, group: &GroupSnapshot) {
        if self.joins.may_skip || group.changes.delivered.is_empty() {
            return;
        }
        let commits = BTreeMap::from_iter(group.subscribed_commits());
        let mut rejected = Causes::default();
        for (&channel, &delivered) in &group.changes.delivered {
            let runs_late = commits
                .get(&channel)
                .map_or(self.joins.starts_at_earliest, |it| {
                    it.committed < delivered.position().next()
                });
            if let Some(partition) = group.name_of(channel).filter(|_| runs_late) {
                warn_if_inexact(&partition, channel, delivered);
                rejected.merge(channel, delivered.position());
            }
        }
        gate.join(&rejected);
    }

    /// Returns what the group has delivered of a partition that joins it.
    fn joining(
        &self,
        gate: &CausalGate,
        partition: &TopicPartition,
    ) -> Option<(Channel, Delivered)> {
        let channel = Channel::from_kafka(gate.topic_id(&partition.topic)?, partition.partition)?;
        Some((channel, *self.joins.delivered.get(&channel)?))
    }

    /// Checks that retention has deleted no unread records, which may be the causes of records that are still to come. Those that
    /// `skip_joined` skips don't count.
    pub(crate) fn check_deleted(
        &self,
        core: &EngineCore,
        partition: &TopicPartition,
        restored: &Restored,
    ) -> Result<(), StopReason> {
        let joining = core
            .gate()
            .as_causal()
            .and_then(|gate| self.joining(gate, partition));
        let skipped_to = joining.map(|(_, delivered)| delivered.position().next());
        match restored.committed {
            Some(committed) if Some(committed).max(skipped_to) < Some(restored.start) => {
                Err(StopReason::PositionsDiscardedUnread {
                    partition: partition.clone(),
                    committed: committed.get(),
                    log_start: restored.start.get(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns the start state of a partition. One that joins the group starts after the records whose effects have run.
    ///
    /// # Errors
    /// If that would skip records without `skip_joined`.
    pub(crate) fn adjust_start(
        &self,
        core: &EngineCore,
        partition: &TopicPartition,
        found: &ResolvedStart,
    ) -> Result<Restored, StopReason> {
        let mut restored = found.restored.clone();
        let Some(gate) = core.gate().as_causal() else {
            return Ok(restored);
        };
        // No old record runs in a topic that is added at its end, even if a member without it has just run a newer one's effect.
        let is_at_end = restored.committed.is_none() && Some(restored.start) == found.log_end;
        let joining = self.joining(gate, partition);
        let mut resume_at = restored.committed.unwrap_or(restored.start);
        if let (Some((channel, delivered)), false) = (joining, is_at_end) {
            warn_if_inexact(partition, channel, delivered);
            let position = delivered.position();
            if position.next() > resume_at && !self.joins.may_skip {
                return Err(StopReason::Causal(CausalStop::ChannelJoined {
                    topic: partition.topic.to_string(),
                    channel,
                    position,
                }));
            }
            resume_at = resume_at.max(position.next());
        }
        // A start below the commit follows a truncation, whose new records have no effects yet.
        if resume_at > restored.start && Some(resume_at) > restored.committed {
            tracing::warn!(
                topic = &*partition.topic,
                %partition,
                from = %restored.start,
                to = %resume_at,
                runbook = runbook::CAUSAL_DELIVERY,
                "skipping records that the group has not processed: their effects were processed before the group \
                 subscribed to this topic"
            );
            restored.start = resume_at;
        }
        Ok(restored)
    }
}

fn warn_if_inexact(partition: &TopicPartition, channel: Channel, delivered: Delivered) {
    let doubt = match delivered {
        Delivered::Exactly(_) => return,
        Delivered::AtMost(_) => {
            "the recent records don't show which effects of this joining partition have run: assuming all that were received, so \
             more may be skipped than necessary"
        }
        Delivered::AtLeast(_) => {
            "only recent records were searched for effects of this joining partition, and the group has received later causes than \
             they show. If an older record named one, that cause now runs after its effect. To rule that out, start a new group"
        }
    };
    tracing::warn!(
        topic = &*partition.topic,
        %partition,
        %channel,
        offset = %delivered.position(),
        runbook = runbook::CAUSAL_DELIVERY,
        "{doubt}"
    );
}
