//! The parts of a member, and its creation from them.

use std::sync::Arc;

use keyway_core::Leases;

use super::assignments::Assignments;
use super::detach::Detaching;
use super::{Inbox, LoopState, Member, Rhythm, Slots, Topics, Watch};
use crate::cluster::Cluster;
use crate::context::Shared;
use crate::observer::Observer;
use crate::owned::Owned;
use crate::route::RoutePlan;
use crate::settings::Settings;
use crate::status::Board;
use crate::workers::{Reports, WorkerPool};

/// The parts that do not follow from the settings alone.
pub(crate) struct Parts<C> {
    pub(crate) cluster: C,
    pub(crate) shared: Arc<Shared>,
    /// Shared with the workers.
    pub(crate) leases: Arc<Leases>,
    /// The workers of each route.
    pub(crate) pools: Vec<WorkerPool>,
    pub(crate) reports: Reports,
    pub(crate) inbox: Inbox,
    pub(crate) owned: Arc<Owned>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// The moments to look for topics that match a pattern; `None` to look only after assignments.
    pub(crate) rhythm: Option<Rhythm>,
    /// The seed of the lanes' hashes.
    pub(crate) seed: u64,
}

impl<C: Cluster> Member<C> {
    pub(crate) fn new(settings: &Settings, parts: Parts<C>) -> Self {
        let Parts {
            cluster,
            shared,
            leases,
            pools,
            reports,
            inbox,
            owned,
            observer,
            rhythm,
            seed,
        } = parts;
        let mut core = settings.core(leases);
        let rates = settings.rates(seed);
        rates.apply_to(&mut core);
        let client = &settings.client.client;
        let protocol = client.get("group.protocol");
        let is_free = protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case("consumer"));
        let has_fences = client.get("group.instance.id").is_none();
        let watch = |route: &RoutePlan| Watch {
            stuck_after: route.stuck_after,
            replace: route.replace_stuck,
        };
        let stream = |route: &RoutePlan| Some(route.needs.stream.as_ref()?.open());
        let mut member = Self {
            core,
            cluster,
            slots: Slots::new(settings, seed),
            board: Arc::new(Board::new(settings, shared.clock().clone())),
            shared,
            pools,
            streams: settings.routes.iter().filter_map(stream).collect(),
            rates,
            watches: settings.routes.iter().map(watch).collect(),
            reports,
            inbox,
            topics: Topics::new(Arc::clone(&settings.subscription), rhythm, is_free),
            assignments: Assignments::new(owned, settings.riders.clone(), has_fences),
            group_id: client.get("group.id").unwrap_or_default().into(),
            observer,
            hooks: settings.hooks.clone(),
            revoke_wait: settings.revoke_wait,
            commit_timeout: settings.commit_timeout,
            record_limit: settings.record_limit,
            detaching: Detaching::new(&settings.buffers),
            state: LoopState::default(),
        };
        member.begin_publishing(settings.subscription.names());
        member
    }
}
