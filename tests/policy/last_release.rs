//! Compares the policy with that of the last release, on the same scenarios with the same luck.

use std::ops::Range;

use keyway_tests::released;

use crate::draw::Trouble;
use crate::process::{run, run_with, seeds};
use crate::scenario::{Results, Scenario};

/// The scenarios of each kind of trouble.
const SCENARIOS: u64 = 150;

/// A sum of differences is beyond chance from this many standard deviations on. Each comparison then fails by chance less than once
/// in 30,000 times.
const DEVIATIONS: f64 = 4.0;

/// The logarithm of a ratio of delays counts within this range. Less is jitter, and one scenario with more would hide all others.
const DELAY_CHANGE: Range<f64> = 0.02..0.2;

/// Delays count from this many seconds on, so that milliseconds make no ratio.
const MIN_DELAY: f64 = 1.0;

type Filter = fn(&Scenario) -> bool;

/// Each is compared by itself too, so that a gain elsewhere can't hide its loss.
const GROUPS: [(&str, Filter); 8] = [
    ("all", |_| true),
    ("slow calls", |it| it.service.latency > 1.0),
    ("tenants", |it| it.member.has_tenants),
    ("transactions", |it| it.member.has_transactions),
    ("batches", |it| it.member.batches.is_some()),
    ("restarts and rebalances", |it| it.interruptions.is_some()),
    ("a breaker", |it| it.member.breaker.is_some()),
    ("no breaker", |it| it.member.breaker.is_none()),
];

/// One scenario on both builds.
struct Pair {
    scenario: Scenario,
    new: Results,
    old: Results,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Measure {
    HealthyDeadLetters,
    Stalls,
    Delay,
}

impl Measure {
    const ALL: [Self; 3] = [Self::HealthyDeadLetters, Self::Stalls, Self::Delay];

    fn of(self, results: &Results) -> f64 {
        match self {
            Self::HealthyDeadLetters => results.healthy_dead_letters as f64,
            Self::Stalls => f64::from(results.healthy_left > 0),
            Self::Delay => (MIN_DELAY + results.mean_delay).ln(),
        }
    }

    /// Returns by how much the new build is worse.
    fn excess(self, pair: &Pair) -> f64 {
        let difference = self.of(&pair.new) - self.of(&pair.old);
        let accepted = difference.clamp(0.0, accepted_dead_letters(&pair.scenario));
        match self {
            // Giving up healthy records is no way to be fast.
            Self::Delay if pair.new.healthy_dead_letters < pair.old.healthy_dead_letters => 0.0,
            Self::Delay if difference.abs() < DELAY_CHANGE.start => 0.0,
            Self::Delay => difference.clamp(-DELAY_CHANGE.end, DELAY_CHANGE.end),
            Self::HealthyDeadLetters => difference - accepted,
            Self::Stalls => difference,
        }
    }
}

/// Returns the healthy records that a long outage may cost beyond the last release's: one after 10, 30 and 70 minutes.
fn accepted_dead_letters(scenario: &Scenario) -> f64 {
    let seconds = scenario.service.outages.map_or(0.0, |it| it.length_of_last);
    (seconds / 600.0 + 1.0).log2().floor()
}

/// Returns the sum of the differences in standard deviations, if each were as likely to be negative as positive.
fn deviations(differences: impl Iterator<Item = f64>) -> f64 {
    let (sum, squares) = differences.fold((0.0, 0.0), |(sum, squares), it| {
        (sum + it, squares + it * it)
    });
    if squares > 0.0 {
        sum / squares.sqrt()
    } else {
        0.0
    }
}

/// Prints the means, and returns what is worse.
fn compare(trouble: Trouble, pairs: &[Pair]) -> Vec<String> {
    let mut losses = Vec::new();
    for measure in Measure::ALL {
        let excess = |pair: &Pair| measure.excess(pair);
        for (group, is_in_group) in GROUPS {
            let pairs = pairs.iter().filter(|pair| is_in_group(&pair.scenario));
            let deviations = deviations(pairs.clone().map(excess));
            let worst = pairs.max_by(|one, other| excess(one).total_cmp(&excess(other)));
            if let Some(worst) = worst.filter(|_| deviations > DEVIATIONS) {
                losses.push(format!(
                    "{trouble:?}, {group}: {measure:?} by {deviations:.1} standard deviations. The worst is {:.2} against {:.2}, in {}",
                    measure.of(&worst.new),
                    measure.of(&worst.old),
                    serde_json::json!(worst.scenario)
                ));
            }
        }
    }
    let [dead_letters, stalls, delay] = Measure::ALL.map(|measure| {
        let sums = pairs
            .iter()
            .map(|pair| [&pair.new, &pair.old].map(|it| measure.of(it)));
        let sums = sums.fold([0.0; 2], |[new, old], it| [new + it[0], old + it[1]]);
        sums.map(|sum| sum / pairs.len() as f64)
    });
    println!(
        "{trouble:?}, new and old: healthy dead letters {dead_letters:.2?}, stalls {stalls:.3?}, delay {:.2} times",
        (delay[0] - delay[1]).exp()
    );
    losses
}

// check: builds
#[test]
#[ignore = "policy"]
fn last_release_builds() {
    assert!(released::LAST.policy_runner().exists());
}

#[test]
#[ignore = "policy"]
fn no_worse_than_the_last_release() {
    let old_runner = released::LAST.policy_runner();
    let mut losses = Vec::new();
    let names = std::env::var("KEYWAY_POLICY_TROUBLE").unwrap_or_default();
    let is_selected = |it: &Trouble| {
        names
            .split(',')
            .any(|name| format!("{it:?}").contains(name))
    };
    for trouble in Trouble::ALL.into_iter().filter(is_selected) {
        let scenarios = Vec::from_iter(seeds(0..SCENARIOS).map(|seed| trouble.draw(seed)));
        let results = run(&scenarios)
            .into_iter()
            .zip(run_with(&old_runner, &scenarios));
        let pair = |(scenario, (new, old))| Pair { scenario, new, old };
        let pairs = Vec::from_iter(scenarios.into_iter().zip(results).map(pair));
        losses.extend(compare(trouble, &pairs));
    }
    assert!(losses.is_empty(), "{}", losses.join("\n"));
}

#[test]
fn only_consistent_losses_are_beyond_chance() {
    let of = |losses, gains| {
        let differences = [(1.0, losses), (-1.0, gains), (0.0, 1_000)];
        deviations(
            differences
                .into_iter()
                .flat_map(|(it, count)| vec![it; count]),
        )
    };
    assert!(of(17, 0) > DEVIATIONS && of(80, 20) > DEVIATIONS);
    assert!(of(16, 0) <= DEVIATIONS && of(60, 40) <= DEVIATIONS && of(0, 0) <= DEVIATIONS);
}
