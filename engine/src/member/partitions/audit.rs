//! Checks that each partition of the subscribed topics has an owner, and repairs the group if one has none.
//!
//! Under the classic protocol one member computes the assignment from its own metadata. If that was stale, partitions stay
//! without an owner, and nothing in Kafka notices. A member that waits for its assignment audits too, since the result says
//! why: the group is still rebalancing, or its coordinator can't be reached.
//!
//! ```text
//!   rebalance, or periodically --> audit --gap--> audit again 10 s later --gap--> trouble
//!                                                                                   |  after a delay by rank
//!                     resubscribe with fresh metadata; then rejoin, three times <---'  and one more audit
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Timestamp;

use super::Partitions;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::kafka::topic_query::{AuditResult, GroupOwners, TopicQuery};
use crate::kafka::TopicPartition;
use crate::member::context::{Context, warn_on_error};
use crate::status::snapshot::{Ownership, Trouble, TroubleKind};

/// The delay from a rebalance to its audit, so that a series of rebalances has one. Also the delay of a retry.
const SETTLE_DELAY: Duration = Duration::from_secs(2);

/// The interval between one member's audits in a small group.
const MIN_INTERVAL: Duration = Duration::from_secs(20);
const MAX_INTERVAL: Duration = Duration::from_secs(300);

/// A description grows with the group. So a large group's members take turns, one audit in this time between them.
const TURN: Duration = Duration::from_secs(2);

/// The time between the two audits that must find a gap.
const CONFIRM_DELAY: Duration = Duration::from_secs(10);

/// A member audits after waiting this long for an assignment. A rebalance of live members takes less.
const UNASSIGNED_DELAY: Duration = Duration::from_secs(10);

/// The audit counts as unavailable if it has had no result for this long.
const RESULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The max number of rejoins for one gap, since each rebalances the whole group.
const MAX_REJOINS: u32 = 3;

#[derive(Debug)]
pub(super) struct Audit {
    /// False under the consumer protocol, where the broker assigns, and a rejoin would not help.
    repairs: bool,
    /// In a cooperative rebalance, a moving partition has no owner until its revoke ends, which may take this long.
    max_revoke: Duration,
    ownership: Ownership,
    /// `None` while a request is in flight.
    due_at: Option<Timestamp>,
    /// Since when the member has been waiting for an assignment.
    unassigned_since: Option<Timestamp>,
    rebalanced_at: Timestamp,
    /// Counts the rebalances, to recognize a response from before the latest.
    round: u64,
    has_requested: bool,
    /// Since when audits have been inconclusive.
    failing_since: Option<Timestamp>,
    /// This member's position among the group's member ids, and their number.
    rank: (u32, u32),
    gap: Option<Gap>,
}

/// Partitions that were without an owner in each audit since `since`.
#[derive(Debug)]
struct Gap {
    partitions: BTreeSet<TopicPartition>,
    since: Timestamp,
    /// When an audit that still finds the gap confirms it; `None` until one has found it since the last rebalance.
    confirms_at: Option<Timestamp>,
    is_confirmed: bool,
    repairs: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repair {
    Resubscribe,
    Rejoin,
}

impl Audit {
    pub(super) fn new(has_consumer_protocol: bool, revoke_wait: Duration) -> Self {
        Self {
            repairs: !has_consumer_protocol,
            max_revoke: revoke_wait.saturating_mul(2),
            ownership: Ownership::Pending,
            due_at: Some(Timestamp::ZERO),
            unassigned_since: None,
            rebalanced_at: Timestamp::ZERO,
            round: 0,
            has_requested: false,
            failing_since: None,
            rank: (0, 1),
            gap: None,
        }
    }

    pub(super) fn on_rebalance(&mut self, now: Timestamp) {
        (self.rebalanced_at, self.round) = (now, self.round + 1);
        (self.has_requested, self.failing_since) = (false, None);
        self.ownership = Ownership::Pending;
        self.due_at = Some(now.after(SETTLE_DELAY + self.turn()));
        if let Some(gap) = &mut self.gap {
            gap.confirms_at = None;
        }
    }

    fn interval(&self) -> Duration {
        (TURN * self.rank.1).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    /// Returns how long after the first member this one acts.
    fn turn(&self) -> Duration {
        (TURN * self.rank.0).min(self.interval() * self.rank.0 / self.rank.1)
    }

    /// Returns true if an audit is to be requested now. An idle member does not wait for its first one.
    fn take_due(&mut self, is_unassigned: bool, is_idle: bool, now: Timestamp) -> bool {
        self.unassigned_since = is_unassigned.then(|| self.unassigned_since.unwrap_or(now));
        if self
            .unassigned_since
            .is_some_and(|since| now.since(since) < UNASSIGNED_DELAY)
        {
            return false;
        }
        let is_awaited = is_idle && !self.has_requested;
        let is_due = self.due_at.take_if(|at| *at <= now || is_awaited).is_some();
        self.has_requested |= is_due;
        is_due
    }

    fn on_result(&mut self, result: AuditResult, now: Timestamp) -> Option<Repair> {
        self.due_at = Some(now.after(self.interval()));
        let error = match result {
            AuditResult::Stable(owners) => return self.on_owners(owners, now),
            AuditResult::Unsettled(why) => {
                if now.since(*self.failing_since.get_or_insert(now)) < RESULT_TIMEOUT {
                    let delay = match self.unassigned_since {
                        Some(_) => UNASSIGNED_DELAY,
                        None => SETTLE_DELAY + self.turn(),
                    };
                    self.due_at = Some(now.after(delay));
                    if let Some(gap) = &mut self.gap {
                        gap.confirms_at = None;
                    }
                    return None;
                }
                why
            }
            AuditResult::Failed(why) => why,
        };
        tracing::debug!(error, "the group's assignment can't be audited");
        (self.ownership, self.gap) = (Ownership::Unavailable(error.into()), None);
        None
    }

    fn on_owners(&mut self, owners: GroupOwners, now: Timestamp) -> Option<Repair> {
        (self.rank, self.failing_since) = ((owners.rank, owners.members), None);
        let known = self
            .gap
            .take()
            .filter(|gap| !gap.partitions.is_disjoint(&owners.unowned));
        if owners.unowned.is_empty() {
            self.ownership = Ownership::Complete;
            return None;
        }
        self.ownership = Ownership::Incomplete;
        let (turn, interval) = (self.turn(), self.interval());
        let gap = self.gap.insert(known.unwrap_or(Gap {
            partitions: BTreeSet::new(),
            since: now,
            confirms_at: None,
            is_confirmed: false,
            repairs: 0,
        }));
        gap.partitions = owners.unowned;
        let handover = if owners.members > 1 {
            self.max_revoke + SETTLE_DELAY
        } else {
            Duration::ZERO
        };
        let earliest = now
            .after(CONFIRM_DELAY)
            .max(self.rebalanced_at.after(handover));
        let confirms_at = *gap.confirms_at.get_or_insert(earliest);
        gap.is_confirmed |= now >= confirms_at;
        let next = [confirms_at, confirms_at.after(turn)]
            .into_iter()
            .find(|at| *at > now);
        if next.is_some() || !self.repairs || gap.repairs > MAX_REJOINS {
            self.due_at = Some(next.unwrap_or(Timestamp::NEVER).min(now.after(interval)));
            return None;
        }
        // If the repair starts no rebalance, two more audits must confirm the gap.
        (gap.repairs, gap.confirms_at) = (gap.repairs + 1, None);
        self.due_at = Some(now.after(SETTLE_DELAY));
        Some(if gap.repairs == 1 {
            Repair::Resubscribe
        } else {
            Repair::Rejoin
        })
    }
}

impl Partitions {
    /// Requests an audit of the group's assignment, if one is due.
    pub(crate) fn audit_if_due(
        &mut self,
        cluster: &mut impl Cluster,
        is_idle: bool,
        now: Timestamp,
    ) {
        if self.audit.take_due(self.expects_assignment(), is_idle, now) {
            cluster.topic_query(TopicQuery::Audit {
                subscribed: self.topics.subscribed().cloned().collect(),
                round: self.audit.round,
            });
        }
    }

    /// Takes an audit that lists this member without partitions as its assignment, and returns true if so. Under the
    /// consumer protocol librdkafka reports no empty assignment after a join.
    pub(crate) fn accept_empty_assignment(
        &mut self,
        round: u64,
        result: &AuditResult,
        now: Timestamp,
    ) -> bool {
        let is_accepted = round == self.audit.round
            && self.topics.has_consumer_protocol()
            && !self.has_assignment()
            && !self.is_rebalancing()
            && matches!(result, AuditResult::Stable(owners) if owners.is_spare);
        if is_accepted {
            tracing::info!("the group has no partition left for this member");
            self.rebalances.complete_assignment(now);
        }
        is_accepted
    }

    /// Handles the result of the audit that was requested in `round`, and starts a repair if one is due.
    pub(crate) fn on_audit(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        (round, mut result): (u64, AuditResult),
        now: Timestamp,
    ) {
        if round != self.audit.round {
            return;
        }
        let is_own = |partition| cx.slots.is_assigned(partition);
        if matches!(&result, AuditResult::Stable(owners) if self.expects_assignment() || owners.unowned.iter().any(is_own))
        {
            result = AuditResult::Unsettled(
                "the coordinator does not list this member's partitions".to_owned(),
            );
        }
        let is_unexplained = self.ownership().error().is_none() && !self.has_assignment();
        let repair = self.audit.on_result(result, now);
        if let Some(error) = self.ownership().error().filter(|_| is_unexplained) {
            tracing::warn!(
                error,
                runbook = runbook::UNASSIGNED,
                "the member gets no assignment"
            );
        }
        let Some(repair) = repair else {
            return;
        };
        tracing::warn!(
            partitions = ?Vec::from_iter(self.audit.gap.iter().flat_map(|gap| &gap.partitions).take(Trouble::MAX_LISTED_PARTITIONS)),
            ?repair,
            runbook = runbook::UNOWNED,
            "partitions have no owner: starting a rebalance"
        );
        match repair {
            Repair::Resubscribe => {
                self.topics.force_resubscription();
                self.refresh_topics(cluster, now);
            }
            Repair::Rejoin => {
                self.await_assignment();
                warn_on_error(cluster.rejoin());
            }
        }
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

#[cfg(test)]
mod tests;
