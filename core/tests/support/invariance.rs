//! Invariance checks: a scenario runs twice, with a change that should not matter.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{
    Config, Core, Exhausted, Filter, OpenGate, RateLimitDecision, RateLimitPolicy, TaskRef,
    Timestamp,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// A rate limit that never binds.
    Rate,
    /// An expiry that no record reaches.
    Expiry,
    /// A filter that matches nothing.
    Filter,
    IdleRoute,
    OneRejection,
    /// A backlog or an outage that is over when the scenario begins.
    EarlierIncident,
    /// The same keys on twice the partitions.
    MorePartitions,
}

#[derive(Debug)]
struct NoLimit;

impl<P> RateLimitPolicy<P> for NoLimit {
    fn turn(&mut self, _: &TaskRef, _: &P, _: u8, _: Timestamp) -> RateLimitDecision {
        RateLimitDecision::Start
    }
}

/// Returns a core with the change, if that is one of its settings.
pub(crate) fn changed_core<P>(change: Option<Change>, mut config: Config<P>) -> Core<P> {
    match change {
        Some(Change::Expiry) => {
            config.routes[0].overload.expiry = Some((Duration::from_secs(86_400), Exhausted::Skip));
        }
        Some(Change::Filter) => config.filter = Some(Filter::excluding(|_| false)),
        Some(Change::IdleRoute) => config.routes.push(config.routes[0].clone()),
        _ => {}
    }
    let mut core = Core::new(config, Arc::default(), OpenGate, Timestamp::ZERO);
    if change == Some(Change::Rate) {
        core.set_rate_limiter(Some(Box::new(NoLimit)));
    }
    core
}

/// Returns true if two figures are more than 10 % apart, beyond what is `noise`.
pub(crate) fn differ(one: f64, other: f64, noise: f64) -> bool {
    (one - other).abs() > 0.1 * one.max(other) + noise
}

/// Returns the seeds whose change matters. The changes take turns.
pub(crate) fn variant_seeds(seeds: Range<u64>, matters: fn(u64, Change) -> bool) -> Vec<u64> {
    use Change::{EarlierIncident, Expiry, Filter, IdleRoute, MorePartitions, OneRejection, Rate};
    let all = [
        Rate,
        Expiry,
        Filter,
        IdleRoute,
        OneRejection,
        EarlierIncident,
        MorePartitions,
    ];
    let change = |seed: u64| all[seed as usize % all.len()];
    let found = Vec::from_iter(seeds.clone().filter(|seed| matters(*seed, change(*seed))));
    let mut by_change = BTreeMap::<_, u32>::new();
    for seed in &found {
        *by_change.entry(change(*seed)).or_default() += 1;
    }
    println!(
        "{} of the seeds {seeds:?} differ: {by_change:?}",
        found.len()
    );
    found
}
