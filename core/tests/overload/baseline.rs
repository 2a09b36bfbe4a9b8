//! The search for scenarios in which Keyway does worse than plain retries. `core/tests/README.md` lists what it finds.
//!
//! The default tests run fixed seeds, and list each loss. The soak runs fresh seeds, and compares their rate of losses with the
//! stated one. `KEYWAY_SCENARIOS=0..5000` selects its seeds. With `--nocapture`, each loss is printed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use keyway_core::{CircuitPolicy, Timestamp};

use self::Loss::{BadGivenUpLate, HealthyGivenUp, Latency, Throughput};
use super::member::Handler;
use super::model::{Model, SECOND, at_second};
use super::scenario::{Incident, Scenario, with_attempts};
use super::server::{Response, Trouble, UNLIMITED};
use crate::support::seeds::{assert_rare, selected_seeds};

/// The default tests run these, and the seeds of their known losses.
const DEFAULT_SEEDS: Range<u64> = 0..300;

const KNOWN_LOSSES: &[(u64, Loss)] = &[(3276, BadGivenUpLate)];

const KNOWN_LOSSES_WITH_BATCHES: &[(u64, Loss)] = &[
    (51, Throughput),
    (68, Throughput),
    (112, Throughput),
    (160, Throughput),
    (173, BadGivenUpLate),
    (216, Throughput),
    (224, Throughput),
    (266, Throughput),
];

/// The shares of the scenarios that may be lost, as `README.md` states them.
const LOSS_RATE: f64 = 0.012;
const LOSS_RATE_WITH_BATCHES: f64 = 0.035;

/// The share that may be lost by giving up healthy records.
const GIVEN_UP_RATE: f64 = 0.001;

/// A scenario whose first run comes close to a loss is decided by the sums of this many.
pub(super) const RUNS: u64 = 8;

/// Healthy records are given up by chance, so thousands of scenarios would have a false alarm. One gets this many runs.
const RUNS_IF_GIVEN_UP: u64 = 128;

/// How Keyway does worse than the plain consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    Throughput,
    Latency,
    HealthyGivenUp,
    BadGivenUpLate,
}

impl Loss {
    fn description(self) -> &'static str {
        match self {
            Throughput => "throughput",
            Latency => "latency",
            HealthyGivenUp => "healthy records given up",
            BadGivenUpLate => "bad records given up late",
        }
    }
}

/// What one consumer has achieved, as sums over runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Results {
    pub(super) runs: f64,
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

    pub(super) fn add(&mut self, model: &Model, end: u32) {
        let mut ended_at = vec![super::model::at_second(end); model.arrived.len()];
        for call in model.calls(0..end) {
            if call.record.response == Response::Done {
                ended_at[call.record.id as usize] = call.ends_at;
                self.completed += 1.0;
            }
        }
        for (record, at) in &model.given_up {
            if record.is_bad {
                ended_at[record.id as usize] = *at;
            } else {
                self.healthy_given_up += 1.0;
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
    fn losses(&self, plain: &Self, has_attempt_limit: bool, strictness: f64) -> Vec<Loss> {
        // Whoever gets through more records also meets more failures, so this compares shares.
        let [own_ended, plain_ended] = [self, plain].map(|it| it.completed + it.healthy_given_up);
        let own = self.healthy_given_up;
        let other = plain.healthy_given_up * (own_ended / plain_ended.max(1.0)).max(1.0);
        let p99_margin = plain.p99_seconds + 5.0 * self.runs;
        let kinds = [
            (
                Throughput,
                self.completed < (1.0 - 0.1 * strictness) * plain.completed,
            ),
            (
                Latency,
                self.p99_seconds > plain.p99_seconds + strictness * p99_margin,
            ),
            // Two standard deviations of the difference of two counts.
            (
                HealthyGivenUp,
                own - other > (4.0 * strictness - 2.0) * (own + other).sqrt(),
            ),
            (
                BadGivenUpLate,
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
fn losses(scenario: &Scenario) -> Vec<Loss> {
    let (mut keyway, mut plain) = (Results::default(), Results::default());
    let has_limit = scenario.settings.retry.attempts.is_some();
    for run in 0..RUNS_IF_GIVEN_UP {
        if run == RUNS
            && !keyway
                .losses(&plain, has_limit, 1.0)
                .contains(&HealthyGivenUp)
        {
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
        let kinds = Vec::from_iter(losses.iter().map(|loss| loss.description()));
        println!("{kinds:?} {scenario}\n  Keyway {keyway:.0?}\n  plain  {plain:.0?}");
    }
    losses
}

/// Returns each loss with its seed.
fn search(draw: fn(u64) -> Scenario, seeds: impl IntoIterator<Item = u64>) -> Vec<(u64, Loss)> {
    let (mut found, mut by_kind) = (Vec::new(), BTreeMap::<_, u32>::new());
    for seed in seeds {
        for loss in losses(&draw(seed)) {
            *by_kind.entry(loss).or_default() += 1;
            found.push((seed, loss));
        }
    }
    println!("losses: {by_kind:?}");
    found
}

/// Runs the fixed seeds. If some of them are selected, it runs only those.
fn assert_known_losses(draw: fn(u64) -> Scenario, known: &[(u64, Loss)]) {
    let mut seeds = BTreeSet::from_iter(DEFAULT_SEEDS.chain(known.iter().map(|(seed, _)| *seed)));
    if let Some(selected) =
        selected_seeds().filter(|range| seeds.iter().any(|seed| range.contains(seed)))
    {
        seeds.retain(|seed| selected.contains(seed));
    }
    let found = search(draw, seeds.iter().copied());
    let new = Vec::from_iter(found.iter().filter(|loss| !known.contains(loss)));
    let expected = known.iter().filter(|(seed, _)| seeds.contains(seed));
    let gone = Vec::from_iter(expected.filter(|loss| !found.contains(loss)));
    assert!(
        new.is_empty() && gone.is_empty(),
        "new losses: {new:?}; listed, but no longer lost: {gone:?}"
    );
}

#[test]
fn never_worse_than_plain_retries() {
    assert_known_losses(Scenario::draw, KNOWN_LOSSES);
}

#[test]
fn batches_are_never_worse_than_plain_retries() {
    assert_known_losses(Scenario::draw_with_batches, KNOWN_LOSSES_WITH_BATCHES);
}

fn assert_stated_rates(draw: fn(u64) -> Scenario, default_seeds: Range<u64>, loss_rate: f64) {
    let seeds = selected_seeds().unwrap_or(default_seeds);
    let found = search(draw, seeds.clone());
    let given_up = found.iter().filter(|(_, loss)| *loss == HealthyGivenUp);
    assert_rare(given_up.count(), &seeds, GIVEN_UP_RATE);
    let lost = BTreeSet::from_iter(found.iter().map(|(seed, _)| seed));
    assert_rare(lost.len(), &seeds, loss_rate);
}

#[test]
#[ignore = "soak"]
fn loss_rate_of_records() {
    assert_stated_rates(Scenario::draw, 0..5_000, LOSS_RATE);
}

#[test]
#[ignore = "soak"]
fn loss_rate_of_batches() {
    assert_stated_rates(
        Scenario::draw_with_batches,
        0..1_000,
        LOSS_RATE_WITH_BATCHES,
    );
}

/// Returns the sums for Keyway and for the plain consumer.
fn healthy_given_up(scenario: &Scenario, runs: u64) -> [f64; 2] {
    [false, true].map(|is_plain| {
        let mut results = Results::default();
        (0..runs).for_each(|run| results.add(&scenario.run(run, is_plain), scenario.seconds));
        results.healthy_given_up
    })
}

fn assert_gives_up_no_more_than_plain(scenario: &Scenario, runs: u64) {
    let [own, plain] = healthy_given_up(scenario, runs);
    assert!(own <= plain, "{own} against {plain} in {scenario}");
}

/// Three keys share a batch, and three restarts fall in step with their backoffs.
#[test]
fn split_batch_outlasts_three_restarts() {
    let mut scenario = Scenario::draw_with_batches(681);
    for attempts in [3, 4, 5, 6] {
        scenario.settings.retry = with_attempts(attempts);
        assert_gives_up_no_more_than_plain(&scenario, RUNS_IF_GIVEN_UP);
    }
}

/// Quick failures empty every queue, so the retries that have waited in one all run in a restart's first moments.
#[test]
fn random_failure_outlasts_the_next_restart() {
    for (seed, runs) in [(556_536_331, RUNS_IF_GIVEN_UP), (556_537_788, 1)] {
        let mut scenario = Scenario::draw(seed);
        for attempts in [4, 5, 6] {
            scenario.settings.retry = with_attempts(attempts);
            assert_gives_up_no_more_than_plain(&scenario, runs);
        }
    }
}

#[test]
fn backlog_outlasts_brief_restarts() {
    let mut scenario = Scenario::draw(3276);
    for seconds in [0.2, 0.5, 1.0, 1.2] {
        scenario.incident = Incident::RestartEachMinute(seconds);
        for breaker in [Some(CircuitPolicy::default()), None] {
            scenario.settings.circuit = breaker;
            let results = Results::of(&scenario.run(0, false), scenario.seconds);
            assert_eq!(results.healthy_given_up, 0.0, "{scenario}");
        }
    }
}

/// A record can be among the first calls of each outage by chance, so a run may give up one or two more.
fn assert_rarely_gives_up_more(draw: fn(u64) -> Scenario) {
    let seeds = selected_seeds().unwrap_or(0..50);
    let mut found = search(draw, seeds.clone());
    found.retain(|(seed, loss)| {
        *loss == HealthyGivenUp && {
            let [own, plain] = healthy_given_up(&draw(*seed), RUNS);
            own > plain + 2.0 * RUNS as f64
        }
    });
    assert_rare(found.len(), &seeds, GIVEN_UP_RATE);
}

#[test]
fn brief_outages_give_up_no_more_than_plain() {
    assert_rarely_gives_up_more(Scenario::draw_brief_outages);
}

#[test]
fn bad_records_end_beside_flaky_traffic() {
    let mut model = Model::seeded(UNLIMITED, 1, 1);
    (model.settings.retry, model.settings.circuit) = (with_attempts(3), None);
    (model.trouble, model.faults.noise) = (Some(Trouble::Fails), Some((0.3, Response::Error)));
    let bad = (0..2_000).map(|key| (at_second(0), key, true));
    let live = (0..600).map(|n| (at_second(0).after(n * SECOND / 5), 2_000 + n, false));
    model.script(bad.chain(live).collect());
    model.join(4, keyway_core::Adaptive::Off).run_until(40);
    let given_up = model.given_up.iter().filter(|(record, _)| record.is_bad);
    assert_eq!(given_up.count(), 2_000);
}

#[test]
fn bad_worker_gives_up_no_more_than_plain() {
    assert_rarely_gives_up_more(Scenario::draw_bad_worker);
}

#[test]
fn constructors_match_the_command() {
    let (mut given_up, mut scenarios) = ([0.0; Handler::ALL.len()], 0);
    for mut scenario in selected_seeds().unwrap_or(0..1_000).map(Scenario::draw) {
        let settings = scenario.settings;
        if scenario.has_only_restarts() && settings.circuit.and(settings.retry.attempts).is_some() {
            scenarios += 1;
            for (sum, handler) in given_up.iter_mut().zip(Handler::ALL) {
                scenario.settings.handler = handler;
                *sum += Results::of(&scenario.run(0, false), scenario.seconds).healthy_given_up;
            }
        }
    }
    println!(
        "healthy records given up in {scenarios} scenarios, by {:?}: {given_up:?}",
        Handler::ALL
    );
    let [plain_errors, constructors, command] = given_up;
    assert!(constructors <= command && command < plain_errors);
}

/// Three quick restarts open the breakers of all tenants, on a route without one.
#[test]
fn tenants_recover_with_their_service() {
    assert_eq!(losses(&Scenario::draw(687)), []);
}

/// Each of twenty keys has failed when the breaker opens.
#[test]
fn few_keys_recover_before_the_scheduled_probe() {
    assert_eq!(losses(&Scenario::draw(1_211)), []);
}

/// A thousand keys are ready whenever a bad record's backoff ends.
#[test]
fn retries_pass_a_backlog() {
    assert_eq!(losses(&Scenario::draw(1_177)), []);
}
