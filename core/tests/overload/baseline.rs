//! The search for scenarios in which Keyway does worse than plain retries. `docs/failure-policy.md` lists what it finds.
//!
//! `KEYWAY_SCENARIOS=0..5000` selects the seeds. With `--nocapture`, each loss is printed.

use std::collections::BTreeMap;
use std::ops::Range;

use keyway_core::Timestamp;

use super::model::Model;
use super::scenario::Scenario;
use super::server::Response;

const DEFAULT_SEEDS: Range<u64> = 0..300;

/// The share of the scenarios that may be lost, without and with batches: a little above those in the manual.
const MAX_LOST: f64 = 0.012;
const MAX_LOST_WITH_BATCHES: f64 = 0.05;

/// A scenario whose first run comes close to a loss is decided by the sums of this many.
const RUNS: u64 = 8;

/// Healthy records are given up by chance, so thousands of scenarios would have a false alarm. One gets this many runs.
const RUNS_IF_GIVEN_UP: u64 = 128;

const GIVEN_UP: &str = "healthy records given up";

/// What one consumer has achieved, as sums over runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Results {
    runs: f64,
    pub(super) completed: f64,
    /// A record that is not done counts with its age at the end.
    pub(super) p99_seconds: f64,
    pub(super) healthy_given_up: f64,
    /// The mean time from a bad record's first call until it is given up, or until the end.
    pub(super) bad_seconds: f64,
}

impl Results {
    pub(super) fn of(model: &Model, end: u32) -> Self {
        let mut results = Self::default();
        results.add(model, end);
        results
    }

    fn add(&mut self, model: &Model, end: u32) {
        let mut ended_at = vec![super::model::at_second(end); model.arrived.len()];
        for call in model.calls(0..end) {
            if call.record.response == Response::Done {
                ended_at[call.record.id as usize] = call.ends_at;
                self.completed += 1.0;
            }
        }
        for (record, at) in &model.given_up {
            match record.is_bad {
                true => ended_at[record.id as usize] = *at,
                false => self.healthy_given_up += 1.0,
            }
        }
        let until_end =
            |id: u32, since: Timestamp| ended_at[id as usize].since(since).as_secs_f64();
        let healthy = model.arrived.iter().filter(|its| !its.is_bad);
        let mut healthy = Vec::from_iter(healthy.map(|its| until_end(its.id, its.arrived_at)));
        let bad = model
            .calls(0..end)
            .filter(|call| call.record.is_bad && call.record.calls == 1);
        let bad = Vec::from_iter(
            bad.map(|call| until_end(call.record.id, call.ends_at.before(call.took))),
        );
        if !healthy.is_empty() {
            let rank = (healthy.len() - 1) * 99 / 100;
            self.p99_seconds += *healthy.select_nth_unstable_by(rank, f64::total_cmp).1;
        }
        self.bad_seconds += bad.iter().sum::<f64>() / bad.len().max(1) as f64;
        self.runs += 1.0;
    }

    /// Returns how these results lose against the plain consumer's. `strictness` scales the tolerances: 1 decides, and
    /// less finds what comes close.
    fn losses(&self, plain: &Self, has_attempt_limit: bool, strictness: f64) -> Vec<&'static str> {
        let (own, other) = (self.healthy_given_up, plain.healthy_given_up);
        let p99_margin = plain.p99_seconds + 5.0 * self.runs;
        let kinds = [
            (
                "throughput",
                self.completed < (1.0 - 0.1 * strictness) * plain.completed,
            ),
            (
                "latency",
                self.p99_seconds > plain.p99_seconds + strictness * p99_margin,
            ),
            // Two standard deviations of the difference of two counts.
            (
                GIVEN_UP,
                own - other > (4.0 * strictness - 2.0) * (own + other).sqrt(),
            ),
            (
                "bad records given up late",
                has_attempt_limit
                    && self.bad_seconds > plain.bad_seconds + strictness * 60.0 * self.runs,
            ),
        ];
        Vec::from_iter(
            kinds
                .into_iter()
                .filter_map(|(kind, is_lost)| is_lost.then_some(kind)),
        )
    }
}

/// Runs both consumers on the same records and faults. Returns how Keyway loses, and prints it.
fn losses(scenario: &Scenario) -> Vec<&'static str> {
    let (mut keyway, mut plain) = (Results::default(), Results::default());
    let has_limit = scenario.settings.retry.attempts.is_some();
    for run in 0..RUNS_IF_GIVEN_UP {
        if run == RUNS && !keyway.losses(&plain, has_limit, 1.0).contains(&GIVEN_UP) {
            break;
        }
        keyway.add(&scenario.run(run, false), scenario.seconds);
        plain.add(&scenario.run(run, true), scenario.seconds);
        if keyway.losses(&plain, has_limit, 0.5).is_empty() && run == 0 {
            return Vec::new();
        }
    }
    let losses = keyway.losses(&plain, has_limit, 1.0);
    if !losses.is_empty() {
        println!("{losses:?} {scenario}\n  Keyway {keyway:.0?}\n  plain  {plain:.0?}");
    }
    losses
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("KEYWAY_SCENARIOS") else {
        return DEFAULT_SEEDS;
    };
    let bounds = text.split_once("..");
    let seeds = bounds.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    seeds.expect("KEYWAY_SCENARIOS has the form 0..5000")
}

#[test]
fn never_worse_than_plain_retries() {
    search(Scenario::draw, MAX_LOST);
}

#[test]
fn batches_are_never_worse_than_plain_retries() {
    search(Scenario::draw_with_batches, MAX_LOST_WITH_BATCHES);
}

fn search(draw: fn(u64) -> Scenario, max_lost: f64) {
    let (mut lost, mut by_kind) = (0.0, BTreeMap::<_, u32>::new());
    for seed in seeds() {
        let losses = losses(&draw(seed));
        lost += f64::from(!losses.is_empty());
        for kind in losses {
            *by_kind.entry(kind).or_default() += 1;
        }
    }
    let count = seeds().count() as f64;
    println!("lost {lost} of {count} scenarios: {by_kind:?}");
    assert!(!by_kind.contains_key(GIVEN_UP));
    // A small sample may exceed the share by two standard deviations.
    let expected = max_lost * count;
    assert!(lost <= expected + 2.0 * expected.sqrt());
}

/// Three quick restarts open the breakers of all tenants, on a route without one.
#[test]
pub(super) fn tenants_recover_with_their_service() {
    assert_eq!(losses(&Scenario::draw(687)), [""; 0]);
}

/// Each of twenty keys has failed when the breaker opens.
#[test]
pub(super) fn few_keys_recover_before_the_scheduled_probe() {
    assert_eq!(losses(&Scenario::draw(1_211)), [""; 0]);
}

/// A thousand keys are ready whenever a bad record's backoff ends.
#[test]
pub(super) fn retries_pass_a_backlog() {
    assert_eq!(losses(&Scenario::draw(1_177)), [""; 0]);
}
