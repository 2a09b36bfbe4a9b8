//! Constructs a member from the settings and its externally created parts.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use keyway_causal::{CausalConfig, CausalGate};
use keyway_core::{Core, CoreConfig, Leases, LedgerSetup, Pipelining, RouteId, RouteSetup, Setup};
use keyway_offsets::Limits;

use super::context::Context;
use super::gate::{EngineCore, EngineGate};
use super::health::HealthMonitor;
use super::ordered_stream::OrderedStream;
use super::partitions::Partitions;
use super::records::Records;
use super::shutdown::Shutdown;
use super::slots::Slots;
use super::writes::Writes;
use super::{Inbound, Inbox, Member, RefreshSchedule};
use crate::api::context::Shared;
use crate::api::dead_letters::DeadLetters;
use crate::api::errors::build::MAX_DURATION;
use crate::api::observer::Observer;
use crate::api::record::Message;
use crate::cluster::Cluster;
use crate::cluster::owned::OwnedPartitions;
use crate::config::causal::CausalSettings;
use crate::config::resolved::Settings;
use crate::config::route::RoutePlan;
use crate::workers::{Reports, WorkerPool};

/// The max size of the outputs in a member's first transaction. At a produce quota of 50 kB/s, sending them takes half
/// of the default transaction timeout.
const FIRST_TRANSACTION_BYTES: usize = 256 << 10;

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
        let mut core = new_core(settings, leases);
        // The test kit's log has no quota, and its tests expect one transaction for each commit.
        if !shared.clock().is_manual() {
            core.slow_start_transactions(FIRST_TRANSACTION_BYTES);
        }
        let records = Records::new(settings, &mut core, pools, reports, seed);
        let mut cx = Context::new(Slots::new(settings), shared, observer);
        let prepared = inbox.sender().replies(Inbound::Prepared);
        let partitions = Partitions::new::<C>(
            settings,
            &mut core,
            owned,
            refresh_schedule,
            prepared,
            cx.now(),
        );
        let now = cx.now();
        let health = HealthMonitor::new(settings, &cx, now);
        cx.record_event("started", "the engine has started".to_owned());
        let mut member = Self {
            core,
            cluster,
            cx,
            records,
            ordered_stream: OrderedStream::of(settings, inbox.sender().replies(Inbound::Ack)),
            inbox,
            partitions,
            writes: Writes::new(settings),
            health,
            shutdown: Shutdown::new(settings),
        };
        member.publish_status(now);
        member
    }
}

/// Creates the core state machine for these settings.
fn new_core(settings: &Settings, leases: Arc<Leases>) -> EngineCore {
    let gate = settings
        .causal
        .as_ref()
        .map(|causal| new_gate(causal, &settings.limits, settings.observer.is_some()));
    let config = CoreConfig {
        routes: settings.routes.iter().map(RoutePlan::config).collect(),
        limits: settings.limits,
        buffers: settings.buffers,
        commit: settings.commit,
        riders: settings.riders.source(),
    };
    let setup = Setup {
        map_format: settings.map_format,
        lens: Message::lens(settings.log_keys),
        hooks: Message::overload_hooks(),
        filter: settings.filter.for_core(),
        chains_lanes: settings.stages_done_records,
        pipelining: settings.pipelines_outputs.then_some(Pipelining {
            is_skipped: Message::is_skipped,
            take_skipped: Message::take_skipped,
        }),
        ledger: settings.remembers_failures.then(|| LedgerSetup {
            // Not the lanes' seed, which the test kit's members share.
            process: RandomState::new().hash_one(()) as u32,
            mark_blamed: Message::with_crashes,
        }),
        routes: settings
            .routes
            .iter()
            .map(|route| route_setup(route, settings))
            .collect(),
    };
    let mut core = Core::with_setup(config, setup, leases, gate.unwrap_or_default());
    if let Some(limit) = settings.record_limit {
        core.limit_starts(limit);
    }
    if let Some(sequencing) = &settings.sequencing {
        let route = RouteId(settings.default_route.unwrap_or(0) as u16);
        core.dispatch_sequentially(route);
        if sequencing.has_merge() {
            core.merge_by_timestamp(
                route,
                sequencing.merged_topics.len(),
                sequencing.idle_wait.min(MAX_DURATION),
            );
            for (topic, _) in sequencing.topics_with_upstream() {
                core.merge_after_upstream(route, topic);
            }
        }
    }
    core
}

fn route_setup(route: &RoutePlan, settings: &Settings) -> RouteSetup {
    let dead_letters = route.dead_letters.as_ref();
    RouteSetup {
        overload: route.overload,
        max_call_time: route.stuck_after,
        dead_letter_rate: dead_letters.and_then(DeadLetters::bound),
        dead_letter_streak: dead_letters.and_then(DeadLetters::max_in_a_row),
        has_early_probes: route.circuit.is_some_and(|its| its.has_early_probes()),
        // Only the command sets this, and it has one URL.
        has_one_host: settings.admin_api.is_some(),
        is_finite: settings.ends_when_idle || settings.record_limit.is_some(),
    }
}

/// Creates the causal gate. The causal state that it stores with each commit has to fit in the offset metadata.
fn new_gate(settings: &CausalSettings, limits: &Limits, observed: bool) -> EngineGate {
    let config = CausalConfig {
        shard_budget: keyway_rider::most_bytes(limits),
        ..settings.causal.config.clone()
    };
    let mut gate = CausalGate::new(config);
    if settings.causal.is_copartitioned {
        gate = gate.copartitioned();
    }
    if settings.causal.follows_lineage {
        gate = gate.follow_lineage();
    }
    for topic in &settings.causal.forgotten_topics {
        gate.forget_topic(*topic);
    }
    EngineGate::causal(gate, observed)
}
