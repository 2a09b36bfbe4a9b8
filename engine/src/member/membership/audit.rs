//! Checks that each partition of the subscribed topics has an owner, and repairs the group if one has none.
//!
//! Under the classic protocol one member computes the assignment from its own metadata. If that was stale, partitions stay
//! without an owner, and nothing in Kafka notices. A member that waits for its assignment audits too, since the result says
//! why: the group is still rebalancing, or its coordinator can't be reached.
//!
//! A description grows with the group, so a settled group is not audited. An audit follows an event: a rebalance, a changed
//! partition count or member epoch, a long wait for an assignment, or an expired lease.
//!
//! ```text
//!   event --> audit --gap--> audit again 10 s later --gap--> trouble
//!               |                                               |  after a delay by rank
//!            settled        resubscribe; later on, rejoin <-----'  and one more audit
//! ```
//!
//! Under the consumer protocol a partition can also have an owner that does not know of it: see `delivery`.

mod delivery;
mod gap;
mod requests;

use std::collections::BTreeSet;
use std::time::Duration;

use keyway_core::Timestamp;

use self::delivery::Delivery;
use self::gap::{Gap, Repair};
use crate::cluster::jobs::topics::{AuditResult, GroupOwners};
use crate::config::revoke_wait::RevokeWait;
use crate::kafka::TopicPartition;
use crate::member::check_timer::CheckTimer;
use crate::status::snapshot::Ownership;

/// The delay from a rebalance to its audit, so that a series of rebalances has one. Also the delay of a retry.
const SETTLE_DELAY: Duration = Duration::from_secs(2);

/// The interval between one member's audits while a gap or an error lasts.
const MIN_INTERVAL: Duration = Duration::from_secs(20);
const MAX_INTERVAL: Duration = Duration::from_secs(300);

/// A description grows with the group. So a large group's members take turns, one audit in this time between them.
const TURN: Duration = Duration::from_secs(2);

/// An idle member waits only this fraction of its turn, since `idle_for` needs the result.
const IDLE_TURN_DIVISOR: u32 = 20;

/// The time between the two audits that must find a gap.
const CONFIRM_DELAY: Duration = Duration::from_secs(10);

/// A member audits after waiting this long for an assignment. A rebalance of live members takes less.
const UNASSIGNED_DELAY: Duration = Duration::from_secs(10);

/// The audit counts as unavailable if it has had no result for this long.
const RESULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between reads of the member epoch, each of which waits for librdkafka's main thread.
const EPOCH_POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Audit {
    /// If true, the broker assigns, and a rejoin would not close a gap.
    has_consumer_protocol: bool,
    /// In a cooperative rebalance, a moving partition has no owner until its revoke ends.
    revoke_wait: RevokeWait,
    /// Another client's revoke may take up to its `max.poll.interval.ms`, for which this member's stands in.
    rebalance_timeout: Duration,
    ownership: Ownership,
    schedule: Schedule,
    /// Limits how often the schedule is checked.
    timer: CheckTimer,
    /// Since when the member has been waiting for an assignment.
    unassigned_since: Option<Timestamp>,
    rebalanced_at: Timestamp,
    /// Counts the events, to recognize a response from before the latest.
    round: u64,
    has_requested: bool,
    /// Since when audits have been inconclusive.
    failing_since: Option<Timestamp>,
    /// This member's position among the group's member ids, and their number.
    rank: (u32, u32),
    gap: Option<Gap>,
    delivery: Delivery,
    /// The member epoch at the latest audit of a stable group.
    epoch: i32,
    epoch_polled_at: Timestamp,
}

#[derive(Clone, Copy, Debug)]
enum Schedule {
    DueAt(Timestamp),
    InFlight,
    /// The audit at this time found no gap, and there has been no event since.
    SettledAt(Timestamp),
}

/// What the member is doing, as far as it affects when to audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Busy,
    Idle,
    Unassigned,
    LeaseExpired,
}

/// The assignment as the member knows it.
struct MemberView<'a> {
    owns: &'a dyn Fn(&TopicPartition) -> bool,
    has_assignment: bool,
    is_rebalancing: bool,
    is_eager: bool,
}

impl Audit {
    pub(super) fn new(
        has_consumer_protocol: bool,
        revoke_wait: RevokeWait,
        rebalance_timeout: Duration,
    ) -> Self {
        Self {
            has_consumer_protocol,
            revoke_wait,
            rebalance_timeout,
            ownership: Ownership::Pending,
            schedule: Schedule::DueAt(Timestamp::ZERO),
            timer: CheckTimer::default(),
            unassigned_since: None,
            rebalanced_at: Timestamp::ZERO,
            round: 0,
            has_requested: false,
            failing_since: None,
            rank: (0, 1),
            gap: None,
            delivery: Delivery::default(),
            epoch: 0,
            epoch_polled_at: Timestamp::ZERO,
        }
    }

    pub(super) fn on_rebalance(&mut self, now: Timestamp) {
        // No member repairs sooner after a rebalance, which each sees at a slightly different time.
        let may_be_repair = now.since(self.rebalanced_at) >= CONFIRM_DELAY - SETTLE_DELAY;
        (self.rebalanced_at, self.round) = (now, self.round + 1);
        (self.has_requested, self.failing_since) = (false, None);
        self.ownership = Ownership::Pending;
        self.delivery.reset_timeout();
        self.schedule = Schedule::DueAt(now.after(SETTLE_DELAY + self.turn()));
        if let Some(gap) = &mut self.gap {
            gap.confirms_at = None;
            gap.rebalances = gap.rebalances.or(may_be_repair.then_some(0));
        }
    }

    pub(super) fn on_count_changed(&mut self, now: Timestamp) {
        let at = now.after(SETTLE_DELAY + self.turn());
        self.round += 1;
        self.schedule = Schedule::DueAt(match self.schedule {
            Schedule::DueAt(scheduled) => scheduled.min(at),
            Schedule::InFlight | Schedule::SettledAt(_) => at,
        });
    }

    /// Schedules an audit if the member epoch has changed. A lost assignment causes no rebalance event, but a member of a
    /// stable group gets further partitions only in a new epoch.
    fn poll_epoch(&mut self, epoch: impl FnOnce() -> Option<i32>, now: Timestamp) {
        if !self.has_consumer_protocol
            || !matches!(self.schedule, Schedule::SettledAt(_))
            || now.since(self.epoch_polled_at) < EPOCH_POLL_INTERVAL
        {
            return;
        }
        self.epoch_polled_at = now;
        if epoch().is_some_and(|epoch| epoch != self.epoch) {
            self.schedule = Schedule::DueAt(now.after(SETTLE_DELAY + self.turn()));
        }
    }

    fn interval(&self) -> Duration {
        (TURN * self.rank.1).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    /// Returns how long after the first member this one acts.
    fn turn(&self) -> Duration {
        (TURN * self.rank.0).min(self.interval() * self.rank.0 / self.rank.1)
    }

    /// Returns true if an audit is to be requested now.
    fn take_due(&mut self, activity: Activity, now: Timestamp) -> bool {
        let is_unassigned = activity == Activity::Unassigned;
        self.unassigned_since = is_unassigned.then(|| self.unassigned_since.unwrap_or(now));
        if self
            .unassigned_since
            .is_some_and(|since| now.since(since) < UNASSIGNED_DELAY)
        {
            return false;
        }
        let due_at = match (self.schedule, activity) {
            (Schedule::DueAt(_), Activity::Idle) if !self.has_requested => {
                self.rebalanced_at.after(self.turn() / IDLE_TURN_DIVISOR)
            }
            (Schedule::DueAt(at), _) => at,
            (Schedule::SettledAt(_), Activity::Unassigned) => now,
            (Schedule::SettledAt(at), Activity::LeaseExpired) => at.after(self.interval()),
            (Schedule::SettledAt(_) | Schedule::InFlight, _) => return false,
        };
        let is_due = due_at <= now;
        if is_due {
            (self.schedule, self.has_requested) = (Schedule::InFlight, true);
        }
        is_due
    }

    /// Compares a result with the member's own view, and handles it. A repair comes with the partitions that need it.
    fn on_response(
        &mut self,
        mut result: AuditResult,
        member: &MemberView<'_>,
        now: Timestamp,
    ) -> Option<(Repair, BTreeSet<TopicPartition>)> {
        if let AuditResult::Stable(owners) = &result {
            if self.has_consumer_protocol && !member.is_rebalancing {
                let mut missing = owners.own.clone();
                missing.retain(|partition| !(member.owns)(partition));
                let is_lost = self.delivery.on_audit(&missing, now);
                if !missing.is_empty() {
                    (self.ownership, self.failing_since) = (Ownership::Incomplete, None);
                    self.schedule = Schedule::DueAt(if is_lost {
                        // An empty assignment after the rejoin has no event, so only an audit finds it.
                        now.after(SETTLE_DELAY)
                    } else {
                        self.delivery.deadline().min(now.after(self.interval()))
                    });
                    return is_lost.then_some((Repair::Rejoin, missing));
                }
            }
            if member.is_rebalancing
                || !member.has_assignment
                || owners.unowned.iter().any(member.owns)
            {
                result = AuditResult::Unsettled(
                    "the coordinator does not list this member's partitions".to_owned(),
                );
            }
        }
        self.delivery.reset_timeout();
        let repair = self.on_result(result, member.is_eager, now)?;
        Some((repair, self.gap.as_ref()?.partitions.clone()))
    }

    fn on_result(&mut self, result: AuditResult, is_eager: bool, now: Timestamp) -> Option<Repair> {
        let (error, tolerated) = match result {
            AuditResult::Stable(owners) => return self.on_owners(owners, is_eager, now),
            AuditResult::Unsettled(why) => (why, RESULT_TIMEOUT),
            AuditResult::Failed(why) => (why, Duration::ZERO),
        };
        let failing_for = now.since(*self.failing_since.get_or_insert(now));
        let is_unavailable = failing_for >= tolerated;
        let delay = match (is_unavailable, self.unassigned_since) {
            (false, Some(_)) => UNASSIGNED_DELAY,
            (false, None) => SETTLE_DELAY + self.turn(),
            // The readiness of a member without partitions waits for the result.
            (true, Some(_)) => self.interval(),
            // Waiting as long as the errors have lasted doubles the backoff each time.
            (true, None) => failing_for.clamp(self.interval(), MAX_INTERVAL),
        };
        self.schedule = Schedule::DueAt(now.after(delay));
        // The gap is kept, so that an error does not reset its count of rebalances.
        if let Some(gap) = &mut self.gap {
            gap.confirms_at = None;
            gap.is_confirmed &= !is_unavailable;
        }
        if is_unavailable {
            tracing::debug!(error, "the group's assignment can't be audited");
            self.ownership = Ownership::Unavailable(error.into());
        }
        None
    }

    fn on_owners(&mut self, owners: GroupOwners, is_eager: bool, now: Timestamp) -> Option<Repair> {
        (self.rank, self.failing_since) = ((owners.rank, owners.members), None);
        self.epoch = owners.generation;
        let known = self
            .gap
            .take()
            .filter(|gap| !gap.partitions.is_disjoint(&owners.unowned));
        if owners.unowned.is_empty() {
            (self.ownership, self.schedule) = (Ownership::Complete, Schedule::SettledAt(now));
            return None;
        }
        self.ownership = Ownership::Incomplete;
        // In a cooperative group the gap may be another member's slow revoke. A rebalance would wait for that member, and
        // pause this one meanwhile. So the gap is reported once a revoke would have ended, and repaired only after the rebalance
        // timeout. Under the other protocols, a group is not stable during a revoke.
        let quick_revoke = self.revoke_wait.base.saturating_mul(2);
        let [reports_from, repairs_from] = match (owners.members, is_eager) {
            (1, _) => [Duration::ZERO; 2],
            (_, true) => [quick_revoke; 2],
            _ if self.has_consumer_protocol => [quick_revoke, self.rebalance_timeout],
            _ => [self.revoke_wait.total(), self.rebalance_timeout],
        }
        .map(|wait| self.rebalanced_at.after(wait + SETTLE_DELAY));
        let (turn, interval) = (self.turn(), self.interval());
        let gap = self.gap.insert(known.unwrap_or(Gap {
            partitions: BTreeSet::new(),
            since: now,
            confirms_at: None,
            is_confirmed: false,
            generation: owners.generation,
            rebalances: None,
            repairs: 0,
        }));
        gap.update(owners);
        let confirms_at = *gap
            .confirms_at
            .get_or_insert(now.after(CONFIRM_DELAY).max(reports_from));
        gap.is_confirmed |= now >= confirms_at;
        let repairs_at = confirms_at.max(repairs_from).after(turn);
        let repair = gap
            .next_repair(self.rank.1)
            .filter(|_| !self.has_consumer_protocol && now >= repairs_at);
        self.schedule = Schedule::DueAt(if repair.is_some() {
            // If the repair starts no rebalance, two more audits must confirm the gap.
            (gap.repairs, gap.confirms_at) = (gap.repairs + 1, None);
            now.after(SETTLE_DELAY)
        } else {
            let ahead = [confirms_at, repairs_at].into_iter().filter(|at| *at > now);
            ahead.fold(now.after(interval), Timestamp::min)
        });
        repair
    }
}

#[cfg(test)]
mod tests;
