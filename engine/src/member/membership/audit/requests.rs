//! Sends the audit's requests, executes its repairs, and reports its result.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyway_core::Timestamp;

use super::{Activity, MemberView, Repair};
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::topics::{AuditResult, TopicQuery};
use crate::kafka::TopicPartition;
use crate::member::context::{Context, warn_on_error};
use crate::member::gate::EngineCore;
use crate::member::membership::Membership;
use crate::status::snapshot::{Ownership, Trouble, TroubleKind};

impl Membership {
    /// Requests an audit of the group's assignment, if one is due.
    pub(crate) fn audit_if_due(
        &mut self,
        core: &EngineCore,
        cluster: &mut impl Cluster,
        subscribed: &BTreeSet<Arc<str>>,
        is_rebalancing: bool,
        now: Timestamp,
    ) {
        if !self.audit.timer.take_due(now) {
            return;
        }
        let activity = if !self.has_assignment || is_rebalancing {
            Activity::Unassigned
        } else if core.lease_expired_at().is_some() {
            Activity::LeaseExpired
        } else if core.is_idle() {
            Activity::Idle
        } else {
            Activity::Busy
        };
        self.audit
            .poll_epoch(|| cluster.member().map(|member| member.generation), now);
        if self.audit.take_due(activity, now) {
            cluster.topic_query(TopicQuery::Audit {
                subscribed: subscribed.iter().cloned().collect(),
                round: self.audit.round,
                is_stalled: matches!(activity, Activity::Unassigned | Activity::LeaseExpired),
            });
        }
    }

    /// Takes an audit that lists this member without partitions as its assignment, and returns true if so. Under the
    /// consumer protocol librdkafka reports no empty assignment after a join.
    pub(crate) fn accept_empty_assignment(
        &mut self,
        round: u64,
        result: &AuditResult,
        is_rebalancing: bool,
        now: Timestamp,
    ) -> bool {
        let is_accepted = round == self.audit.round
            && self.has_consumer_protocol
            && !self.has_assignment()
            && !is_rebalancing
            && matches!(result, AuditResult::Stable(owners) if owners.is_spare);
        if is_accepted {
            tracing::info!("the group has no partition left for this member");
            self.complete_assignment(now);
        }
        is_accepted
    }

    /// Handles the result of the audit that was requested in `round`, and rejoins if that is due. Returns true if the
    /// member has to resubscribe instead.
    pub(crate) fn on_audit(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        (round, result): (u64, AuditResult),
        is_rebalancing: bool,
        now: Timestamp,
    ) -> bool {
        if round != self.audit.round {
            return false;
        }
        let member = MemberView {
            owns: &|partition| cx.slots.is_assigned(partition),
            has_assignment: self.has_assignment(),
            is_rebalancing,
            is_eager: cluster.is_eager(),
        };
        let is_unexplained = self.ownership().error().is_none() && !self.has_assignment();
        let repair = self.audit.on_response(result, &member, now);
        if let Some(error) = self.ownership().error().filter(|_| is_unexplained) {
            tracing::warn!(
                error,
                runbook = runbook::UNASSIGNED,
                "the member gets no assignment"
            );
        }
        let Some((repair, partitions)) = repair else {
            return false;
        };
        tracing::warn!(
            partitions = ?Vec::from_iter(partitions.iter().take(Trouble::MAX_LISTED_PARTITIONS)),
            ?repair,
            runbook = runbook::UNOWNED,
            "partitions have no owner: starting a rebalance"
        );
        if repair == Repair::Rejoin {
            self.await_assignment();
            warn_on_error(cluster.rejoin());
        }
        repair == Repair::Resubscribe
    }

    /// Schedules an audit, since the assignor may not have seen the new partition count.
    pub(crate) fn on_count_changed(&mut self, now: Timestamp) {
        self.audit.on_count_changed(now);
    }

    pub(crate) fn ownership(&self) -> &Ownership {
        &self.audit.ownership
    }

    /// Returns one problem for each topic with partitions that have no owner.
    pub(crate) fn unowned_troubles(&self, now: Timestamp) -> Vec<Trouble> {
        let Some(gap) = self.audit.gap.as_ref().filter(|gap| gap.is_confirmed) else {
            return Vec::new();
        };
        let partitions = Vec::from_iter(&gap.partitions);
        let of_topic = |partitions: &[&TopicPartition]| {
            let trouble = Trouble {
                topic: Some(Arc::clone(&partitions[0].topic)),
                partitions: partitions.iter().map(|it| it.partition).collect(),
                ..Trouble::new(TroubleKind::Unowned, now.since(gap.since))
            };
            let error = format!(
                "the group has assigned {} to no member",
                trouble.listed_partitions()
            );
            trouble.with_error(error)
        };
        partitions
            .chunk_by(|one, other| one.topic == other.topic)
            .map(of_topic)
            .collect()
    }
}
