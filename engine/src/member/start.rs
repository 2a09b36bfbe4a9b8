//! Constructs a member from the settings and its externally created parts.

use std::sync::Arc;

use keyway_core::{Core, Leases};

use super::causal::Causal;
use super::context::Context;
use super::core_config::{core_config, new_gate};
use super::handlers::Handlers;
use super::health::HealthMonitor;
use super::membership::Membership;
use super::partitions::Partitions;
use super::receive::PollState;
use super::records::Records;
use super::shutdown::Shutdown;
use super::slots::Slots;
use super::stages::Stages;
use super::topics::Topics;
use super::writes::Writes;
use super::{Inbound, Inbox, Member, RefreshSchedule};
use crate::api::context::Shared;
use crate::api::observer::Observer;
use crate::cluster::Cluster;
use crate::cluster::owned::OwnedPartitions;
use crate::config::resolved::Settings;
use crate::workers::{Reports, WorkerPool};

/// The parts of a member that the caller creates, because they don't follow from the settings alone.
pub(crate) struct MemberParts<C> {
    pub(crate) cluster: C,
    pub(crate) shared: Arc<Shared>,
    /// The partition leases, which the workers check before each record.
    pub(crate) leases: Arc<Leases>,
    /// The workers of each route.
    pub(crate) pools: Vec<WorkerPool>,
    pub(crate) reports: Reports,
    pub(crate) inbox: Inbox,
    pub(crate) owned: Arc<OwnedPartitions>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// The schedule for refreshing the topics that match a pattern; `None` to refresh only after assignments.
    pub(crate) refresh_schedule: Option<RefreshSchedule>,
    /// The seed for lane hashes.
    pub(crate) seed: u64,
}

impl<C: Cluster> Member<C> {
    pub(crate) fn new(settings: &Settings, parts: MemberParts<C>) -> Self {
        let MemberParts {
            cluster,
            shared,
            leases,
            pools,
            reports,
            inbox,
            owned,
            observer,
            refresh_schedule,
            seed,
        } = parts;
        let mut cx = Context::new(Slots::new(settings), shared, owned, observer);
        let config = core_config::<C>(settings, &pools, &cx, seed);
        let mut core = Core::new(config, leases, new_gate(settings, &cx), cx.now());
        let records = Records::new(settings, &mut core, seed);
        let handlers = Handlers::new(settings, pools, reports);
        let prepared = inbox.sender().replies(Inbound::Prepared);
        let partitions = Partitions::new(settings, prepared);
        let now = cx.now();
        let health = HealthMonitor::new(settings, &cx, now);
        cx.record_event("started", "the engine has started".to_owned());
        let mut member = Self {
            core,
            cluster,
            cx,
            poll_state: PollState::default(),
            records,
            handlers,
            writes: Writes::new(settings, inbox.sender().replies(Inbound::Stream)),
            inbox,
            topics: Topics::new(settings, refresh_schedule),
            membership: Membership::new::<C>(settings),
            partitions,
            causal: Causal::of(settings),
            stages: Stages::new(settings),
            health,
            shutdown: Shutdown::new(settings),
        };
        member.publish_status(now);
        member
    }
}
