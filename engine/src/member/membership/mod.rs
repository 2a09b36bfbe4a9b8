//! The member's standing in its group: whether it has an assignment, and whether the group still counts it as a member.
//!
//! | file | handles |
//! |---|---|
//! | `revoke.rs` | the wait for running handlers and the final commit |
//! | `lease.rs`, `keep_alive.rs` | the membership lease, and the commits that renew it |
//! | `contested.rs`, `stale.rs`, `rejoins.rs` | partitions that the member must not run, and gives up by rejoining |
//! | `audit.rs` | partitions that the group has assigned to no member |
//!
//! `member/rebalance.rs` calls these in order for each rebalance event.

mod audit;
mod contested;
mod eager_pause;
mod keep_alive;
mod lease;
mod rejoins;
mod revoke;
mod stale;

use std::collections::HashSet;
use std::time::Duration;

use keyway_core::Timestamp;

use self::audit::Audit;
use self::eager_pause::EagerPause;
pub(super) use self::lease::LeaseTimes;
use self::lease::{Lease, session_timeout};
use self::rejoins::Rejoins;
use self::revoke::PendingRevoke;
use super::awaited::Awaited;
use super::context::Context;
use super::slots::SlottedPartition;
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::config::resolved::Settings;
use crate::config::revoke_wait::RevokeWait;
use crate::kafka::{TopicPartition, max_poll_interval};

/// The state of the member's rebalances and its membership lease.
pub(crate) struct Membership {
    has_consumer_protocol: bool,
    revoke_wait: RevokeWait,
    revoke: Option<PendingRevoke>,
    max_leave_delay: Option<Duration>,
    /// True if the member has its full assignment, which may be empty.
    has_assignment: bool,
    first_assigned_at: Option<Timestamp>,
    eager_pause: EagerPause,
    rejoins: Rejoins,
    /// Assigned partitions outside the subscription, which only a rejoin gives up.
    stale: HashSet<TopicPartition>,
    audit: Audit,
    lease: Lease,
}

impl Membership {
    pub(crate) fn new<C: Cluster>(settings: &Settings) -> Self {
        let has_consumer_protocol = settings.has_consumer_protocol();
        let rebalance_timeout = max_poll_interval(&settings.client.client);
        let instance_id = settings.client.client.get("group.instance.id");
        let is_dynamic = instance_id.is_none_or(str::is_empty);
        Self {
            has_consumer_protocol,
            revoke_wait: settings.revoke_wait,
            revoke: None,
            max_leave_delay: is_dynamic.then(|| session_timeout(settings)),
            has_assignment: false,
            first_assigned_at: None,
            eager_pause: EagerPause::default(),
            rejoins: Rejoins::default(),
            stale: HashSet::new(),
            audit: Audit::new(
                has_consumer_protocol,
                settings.revoke_wait,
                rebalance_timeout,
            ),
            lease: Lease::new::<C>(settings),
        }
    }

    /// Returns the times at which a revoke stops waiting, or a rejoin is due.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Timestamp> {
        let of_revoke = self.revoke.iter().flat_map(PendingRevoke::deadlines);
        of_revoke.chain(self.rejoins.deadline())
    }

    /// Selects the calls for which a stop that `began` then defers leaving the group.
    pub(crate) fn awaited_at_stop(&self, cx: &Context, began: Timestamp) -> Awaited {
        let slots = cx.slots.assigned().map(|(slot, _)| slot);
        Awaited::new(slots, self.revoke_wait.calls, began, cx.now())
    }

    /// Returns how long a member that has stopped may stay in its group. `None` for a static member, whose successor would fence it,
    /// or be fenced.
    pub(crate) fn max_leave_delay(&self) -> Option<Duration> {
        self.max_leave_delay
    }

    /// Records that the member has received its full assignment, which may be empty.
    pub(crate) fn complete_assignment(&mut self, now: Timestamp) {
        self.has_assignment = true;
        self.first_assigned_at.get_or_insert(now);
    }

    /// Returns true if the member has its full assignment, which may be empty.
    pub(crate) fn has_assignment(&self) -> bool {
        self.has_assignment
    }

    /// Marks the member as unassigned until the next assignment.
    pub(crate) fn await_assignment(&mut self) {
        self.has_assignment = false;
    }

    pub(crate) fn was_ever_assigned(&self) -> bool {
        self.first_assigned_at.is_some()
    }

    /// Returns zero before the first assignment.
    pub(crate) fn time_since_first_assignment(&self, now: Timestamp) -> Duration {
        let first = self.first_assigned_at;
        first.map_or(Duration::ZERO, |first| now.since(first))
    }

    /// Reports a new assignment, and schedules its audit.
    pub(crate) fn on_assign(
        &mut self,
        cx: &mut Context,
        partitions: &[TopicPartition],
        now: Timestamp,
    ) {
        tracing::info!(?partitions, "partitions are assigned");
        record_rebalance(cx, "assigned", partitions);
        self.eager_pause.end(now);
        self.audit.on_rebalance(now);
    }

    /// Reports lost partitions, and returns those whose assignments have to end.
    pub(crate) fn on_lost(
        &mut self,
        cx: &mut Context,
        partitions: &[TopicPartition],
    ) -> Vec<SlottedPartition> {
        tracing::warn!(
            ?partitions,
            runbook = runbook::PARTITIONS_LOST,
            "partitions are lost: their next owner will reprocess uncommitted records"
        );
        record_rebalance(cx, "lost", partitions);
        self.eager_pause.cancel();
        self.release_stale(partitions);
        self.await_assignment();
        cx.slots.with_slots(partitions)
    }
}

/// Counts a rebalance event and adds it to the status history. `verb` is `assigned`, `revoked` or `lost`.
fn record_rebalance(cx: &mut Context, verb: &'static str, partitions: &[TopicPartition]) {
    metrics::count_one(metrics::REBALANCES, verb);
    if !partitions.is_empty() {
        cx.record_partition_event(verb, partitions);
    }
}
