//! A polled record's path to the core, and the rate limits under which it starts.
//!
//! ```text
//!   Cluster::poll --> lane ------> early records --> core
//!                     lanes.rs     early.rs          deliver.rs
//! ```
//!
//! The records of deferred keys reach the core through `deferred.rs` instead.
//!
//! This is the hot path. It reuses its buffers, and does not allocate per record.

mod deferred;
mod deliver;
mod early;
mod group_share;
mod lanes;
mod order_conflicts;
mod partitioners;
mod rate_limiter;
mod timestamps;

use std::collections::BTreeMap;
use std::sync::Arc;

use keyway_causal::TopicId;
use keyway_core::{CommitPlan, PartitionSlot, Timestamp};

pub(super) use self::deferred::DeferredKeys;
use self::deliver::Delivery;
use self::early::EarlyRecords;
pub(super) use self::early::notify_causal_holds;
use self::group_share::GroupShare;
use self::lanes::LaneAssigner;
use self::partitioners::PartitionerCheck;
use self::rate_limiter::RateLimits;
use super::context::Context;
use super::gate::EngineCore;
use crate::cluster::Cluster;
use crate::config::limits::Change;
use crate::config::resolved::Settings;

/// Everything between the cluster's poll and the core.
pub(crate) struct Records {
    rate_limits: RateLimits,
    group_share: GroupShare,
    lanes: LaneAssigner,
    /// `None` unless the group is co-partitioned.
    partitioners: Option<PartitionerCheck>,
    delivery: Delivery,
    skips_wakes: bool,
    early: EarlyRecords,
    deferred: DeferredKeys,
}

impl Records {
    /// Creates the component and installs its rate limits in the core. `seed` is for hashing keys.
    pub(crate) fn new(settings: &Settings, core: &mut EngineCore, seed: u64) -> Self {
        let rate_limits = RateLimits::new(settings, seed);
        rate_limits.apply_to(core);
        let causal = settings.causal.as_ref();
        Self {
            rate_limits,
            group_share: GroupShare::new(settings.group_rate.is_some()),
            lanes: LaneAssigner::new(settings, seed),
            partitioners: causal
                .is_some_and(|settings| settings.causal.config.scope.is_copartitioned)
                .then(PartitionerCheck::default),
            delivery: Delivery::new(settings),
            skips_wakes: settings.skips_wakes,
            early: EarlyRecords::new(settings),
            deferred: DeferredKeys::new(settings),
        }
    }

    pub(crate) fn change_rate_limit(&self, core: &mut EngineCore, change: &Change, now: Timestamp) {
        self.rate_limits.change(change, core, now);
    }

    /// Adjusts this member's share of the group's rate limit to its assignment.
    pub(crate) fn update_group_share(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        now: Timestamp,
    ) {
        self.group_share
            .update(cx.slots.assigned().count(), cluster, now);
        self.apply_group_share(now);
    }

    /// Publishes the signs in recent records that their order is at risk.
    pub(crate) fn report_order_problems(&mut self, cx: &mut Context, now: Timestamp) {
        self.lanes.conflicts.report(cx, now);
        if let Some(check) = &mut self.partitioners {
            check.report(cx);
        }
    }

    /// Takes the topics of a causal group, each with its id and partition count.
    pub(crate) fn on_causal_topics(&mut self, topics: &[(Arc<str>, TopicId, u32)]) {
        if let Some(check) = &mut self.partitioners {
            check.set_topics(topics);
        }
    }

    pub(crate) fn on_rebalance(&mut self) {
        self.group_share.on_rebalance();
    }

    pub(crate) fn on_partitions_counted(&mut self, total: Option<usize>, now: Timestamp) {
        self.group_share.on_counted(total, now);
        self.apply_group_share(now);
    }

    fn apply_group_share(&mut self, now: Timestamp) {
        if let Some(fraction) = self.group_share.fraction() {
            self.rate_limits.set_group_share(fraction, now);
        }
    }

    /// Returns the number of partitions of all subscribed topics, once they have been counted.
    pub(crate) fn group_partitions(&self) -> Option<usize> {
        self.group_share.total()
    }

    pub(crate) fn group_share(&self) -> Option<f64> {
        self.group_share.fraction()
    }

    /// Returns the known timestamps at the offsets of a commit plan, if a rider supplier or state needs them.
    pub(crate) fn timestamps_at(&mut self, plan: &CommitPlan) -> BTreeMap<PartitionSlot, i64> {
        let timestamps = self.delivery.timestamps.as_mut();
        timestamps.map_or_else(BTreeMap::new, |timestamps| timestamps.at_offsets(plan))
    }

    pub(crate) fn early(&self) -> &EarlyRecords {
        &self.early
    }

    pub(crate) fn deferred(&self) -> &DeferredKeys {
        &self.deferred
    }

    pub(crate) fn deferred_mut(&mut self) -> &mut DeferredKeys {
        &mut self.deferred
    }
}
