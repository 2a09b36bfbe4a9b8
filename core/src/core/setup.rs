//! The constructor that the engine and all simulators share, so that they test the core as it ships.

use std::sync::Arc;
use std::time::Duration;

use keyway_rider::MapFormat;

use super::Core;
use crate::base::{CoreConfig, Filter, Gate, LetterBound, OverloadHooks, OverloadPolicy};
use crate::parts::crashes::guard::CrashGuard;
use crate::parts::stats::Lens;
use crate::resilience::Setting;
use crate::shared::leases::Leases;
use crate::state::route::shedding::Shedding;

/// The settings beyond [`CoreConfig`], which can't gain fields.
#[derive(Debug)]
pub struct Setup<P> {
    /// See [`Core::set_map_format`].
    pub map_format: MapFormat,
    /// See [`Core::set_lens`].
    pub lens: Lens<P>,
    /// Without them, no record supersedes another.
    pub hooks: OverloadHooks<P>,
    /// Without it, every record is for the handler.
    pub filter: Option<Filter<P>>,
    /// See [`Core::chain_lanes`].
    pub chains_lanes: bool,
    /// Set to pipeline outputs. It has no effect with transactions, in which a lane never waits for its outputs.
    pub pipelining: Option<Pipelining<P>>,
    /// Set to keep a failure ledger for each partition. It must not be combined with a merge.
    pub ledger: Option<LedgerSetup<P>>,
    /// By route. Routes beyond these get the default.
    pub routes: Vec<RouteSetup>,
}

impl<P> Default for Setup<P> {
    fn default() -> Self {
        Self {
            map_format: MapFormat::Compact,
            lens: Lens::empty(),
            hooks: OverloadHooks::default(),
            filter: None,
            chains_lanes: false,
            pipelining: None,
            ledger: None,
            routes: Vec::new(),
        }
    }
}

/// The settings of pipelined outputs. Workers must report every success and every skip as
/// [`Verdict::Staged`](crate::Verdict::Staged), with 0 bytes if it has no outputs, so that it can be rewound.
#[derive(Debug)]
pub struct Pipelining<P> {
    /// Returns true if the handler has skipped the record.
    pub is_skipped: fn(&P) -> bool,
    /// Like `is_skipped`, and removes that mark.
    pub take_skipped: fn(&P) -> bool,
}

impl<P> Clone for Pipelining<P> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<P> Copy for Pipelining<P> {}

/// The settings of the failure ledgers.
#[derive(Debug)]
pub struct LedgerSetup<P> {
    /// It must differ from that of other members.
    pub process: u32,
    /// Stores in a payload, for its dead letter, that it was blamed for crashes at this Unix time in milliseconds.
    pub mark_blamed: fn(P, i64) -> P,
}

/// The settings of a route beyond its [`RouteConfig`](crate::RouteConfig).
#[derive(Clone, Copy, Debug)]
pub struct RouteSetup {
    /// The latency limit, delay and shedding.
    pub overload: OverloadPolicy,
    /// How long other records wait for a call that must run apart from them.
    pub max_call_time: Duration,
    /// See [`Core::bound_letters`].
    pub dead_letter_rate: Option<LetterBound>,
    /// See [`Core::limit_dead_letter_streak`].
    pub dead_letter_streak: Option<u32>,
    /// See [`Core::enable_early_probes`].
    pub has_early_probes: bool,
    /// True if all calls go to the same host.
    pub has_one_host: bool,
    /// True if the run must end soon, even by giving up records in an outage.
    pub is_finite: bool,
}

impl Default for RouteSetup {
    /// Returns the engine's defaults.
    fn default() -> Self {
        Self {
            overload: OverloadPolicy::default(),
            max_call_time: Duration::from_secs(300),
            dead_letter_rate: None,
            dead_letter_streak: None,
            has_early_probes: true,
            has_one_host: false,
            is_finite: false,
        }
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns a core without partitions. Unlike [`Core::with_gate`], it isolates records that crash a route's dependency,
    /// and keeps attempts beyond an assignment.
    #[doc(hidden)]
    pub fn with_setup(config: CoreConfig, setup: Setup<P>, leases: Arc<Leases>, gate: G) -> Self {
        let mut core = Self::with_gate(config, leases, gate);
        core.set_map_format(setup.map_format);
        core.set_lens(setup.lens);
        if setup.chains_lanes {
            core.chain_lanes();
        }
        core.pipelining = setup.pipelining.filter(|_| !core.is_transactional());
        let guard = |its: LedgerSetup<P>| Box::new(CrashGuard::new(its.process, its.mark_blamed));
        core.crash_guard = setup.ledger.map(guard);
        for (index, route) in core.routes.iter_mut().enumerate() {
            let own = setup.routes.get(index).copied().unwrap_or_default();
            route.hooks = setup.hooks;
            route.shedding = Shedding::new(own.overload, setup.filter.clone());
            route.max_call_time = Some(own.max_call_time);
            let (concurrency, policy) = (route.concurrency(), &mut route.resilience);
            policy.configure(Setting::Adaptive {
                mode: own.overload.adaptive,
                concurrency,
            });
            policy.configure(Setting::CrashIsolation {
                max_call_time: own.max_call_time,
            });
            if let Some(bound) = own.dead_letter_rate {
                policy.configure(Setting::DeadLetterRate(bound));
            }
            if let Some(max) = own.dead_letter_streak {
                policy.configure(Setting::DeadLetterStreak(max));
            }
            if !own.is_finite {
                policy.configure(Setting::Rationing);
            }
            if own.has_one_host {
                policy.configure(Setting::OneHost);
            }
            if own.has_early_probes {
                policy.configure(Setting::EarlyProbes);
            }
        }
        core
    }
}
