//! Translates the engine's settings into the core's configuration.

use std::hash::{BuildHasher, RandomState};

use keyway_causal::{CausalConfig, CausalGate};
use keyway_core::{
    Config, KeyDeferral, LaneNames, LedgerSetup, MergeSettings, Pipelining, RouteSettings,
};

use super::context::Context;
use super::gate::EngineGate;
use super::membership::LeaseTimes;
use crate::api::dead_letters::DeadLetters;
use crate::api::errors::build::MAX_DURATION;
use crate::api::record::Message;
use crate::cluster::Cluster;
use crate::config::causal::CausalSettings;
use crate::config::key_isolation::{Deferral, KeyOffsetSupport};
use crate::config::resolved::Settings;
use crate::config::route::RoutePlan;
use crate::workers::WorkerPool;

/// The max size of the outputs in a member's first transaction. At a produce quota of 50 kB/s, sending them takes half
/// of the default transaction timeout.
const FIRST_TRANSACTION_BYTES: usize = 256 << 10;

/// `seed` is that of the lane ids.
pub(super) fn core_config<C: Cluster>(
    settings: &Settings,
    pools: &[WorkerPool],
    cx: &Context,
    seed: u64,
) -> Config<Message> {
    let times = LeaseTimes::of::<C>(settings);
    let is_streamed = settings.routes.iter().any(|it| it.needs.is_ordered_stream);
    Config {
        routes: routes(settings, pools),
        buffers: settings.buffers,
        commit: settings.commit,
        limits: settings.limits,
        map_format: settings.map_format,
        riders: settings.riders.source(),
        keep_alive_interval: times.map(|times| times.keep_alive_interval),
        lease: times.and_then(|times| times.length),
        max_starts: settings.record_limit,
        // The test kit's log has no quota, and its tests expect one transaction for each commit.
        first_transaction_bytes: (!cx.shared.clock().is_manual())
            .then_some(FIRST_TRANSACTION_BYTES),
        chains_lanes: settings.stages_done_records,
        pipelining: Pipelining {
            is_skipped: Message::is_skipped,
            take_skipped: Message::take_skipped,
            // An ordered stream notifies the observer of each `Ack`.
            reports_completions: cx.observer().is_some() && !is_streamed,
            is_streamed,
        },
        ledger: settings.remembers_failures.then(|| LedgerSetup {
            // Not the lanes' seed, which the test kit's members share.
            process: RandomState::new().hash_one(()) as u32,
            mark_blamed: Message::with_crashes,
        }),
        filter: settings.filter.for_core(),
        accessors: Message::accessors(settings.log_keys),
        hooks: Message::overload_hooks(),
        lane_names: LaneNames::new(seed),
        hash_key: Message::ordering_hash,
        tenant_of: Message::tenant,
    }
}

fn routes(settings: &Settings, pools: &[WorkerPool]) -> Vec<RouteSettings> {
    let plans = settings.routes.iter().zip(pools);
    let mut routes = Vec::from_iter(plans.map(|(plan, pool)| route(settings, plan, pool)));
    let key_offsets = settings
        .key_offset_support()
        .into_iter()
        .zip(settings.deferrals());
    for (route, (support, deferral)) in routes.iter_mut().zip(key_offsets) {
        if let KeyOffsetSupport::Ordered(selector) | KeyOffsetSupport::Batched(selector) = support {
            let deferral = match deferral {
                _ if selector.has_tenants() => KeyDeferral::Tenants {
                    has_breakers: !settings.key_isolation.has_no_tenant_breakers,
                },
                Deferral::IfUseful => KeyDeferral::IfUseful,
                Deferral::IfBlocked => KeyDeferral::IfBlocked,
                Deferral::Never(_) => KeyDeferral::Never,
            };
            route.keys = Some((selector, deferral));
        }
    }
    if let Some(sequencing) = &settings.sequencing {
        let route = &mut routes[settings.default_route.unwrap_or(0)];
        route.is_sequential = true;
        route.merge = sequencing.has_merge().then(|| MergeSettings {
            topics: sequencing.merged_topics.len(),
            idle_wait: sequencing.idle_wait.min(MAX_DURATION),
            with_upstream: Vec::from_iter(
                sequencing.topics_with_upstream().map(|(topic, _)| topic),
            ),
        });
    }
    routes
}

fn route(settings: &Settings, plan: &RoutePlan, pool: &WorkerPool) -> RouteSettings {
    let dead_letters = plan.dead_letters.as_ref();
    RouteSettings {
        shape: plan.handler.shape(plan.concurrency),
        has_ready_queue: pool.has_ready_queue(),
        batch: plan.handler.is_batch().then_some(plan.batch),
        overload: plan.overload,
        retry: plan.retry.policy(),
        is_strict: plan.retry.is_strict(),
        circuit: plan.circuit.map(|circuit| circuit.policy()),
        has_early_probes: plan
            .circuit
            .is_some_and(|circuit| circuit.has_early_probes()),
        dead_letters: dead_letters.is_some(),
        dead_letter_rate: dead_letters.and_then(DeadLetters::bound),
        dead_letter_streak: dead_letters.and_then(DeadLetters::max_in_a_row),
        max_call_time: plan.stuck_after,
        // Only the command sets this, and it has one URL.
        has_one_host: settings.admin_api.is_some(),
        is_finite: settings.ends_when_idle || settings.record_limit.is_some(),
        ..RouteSettings::default()
    }
}

/// Creates the gate, which is open without causal delivery. Its state has to fit in the offset metadata.
pub(super) fn new_gate(settings: &Settings, cx: &Context) -> EngineGate {
    let Some(CausalSettings { causal, .. }) = &settings.causal else {
        return EngineGate::default();
    };
    let config = CausalConfig {
        shard_budget: keyway_rider::most_bytes(&settings.limits),
        ..causal.config.clone()
    };
    let histories = cx.shared.stamping().and_then(|it| it.key_histories());
    let mut gate = CausalGate::new(config).with_key_histories(histories.cloned());
    for topic in &causal.forgotten_topics {
        gate.forget_topic(*topic);
    }
    EngineGate::causal(gate, settings.observer.is_some())
}
