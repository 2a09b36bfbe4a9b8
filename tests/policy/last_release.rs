//! Compares the policy with that of the last release, on the same scenarios with the same luck.

use std::ops::Range;

use keyway_tests::released::{self, Release};

use crate::draw::Trouble;
use crate::process::{run, run_with, seeds};
use crate::scenario::{Interruption, Results, Scenario};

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

    /// Returns by how much the new build is worse, beyond what is accepted.
    fn excess(self, trouble: Trouble, pair: &Pair, old: &Release) -> f64 {
        let difference = self.of(&pair.new) - self.of(&pair.old);
        match self {
            // Giving up healthy records is no way to be fast.
            Self::Delay if pair.new.healthy_dead_letters < pair.old.healthy_dead_letters => 0.0,
            Self::Delay if difference.abs() < DELAY_CHANGE.start => 0.0,
            Self::Delay => difference.clamp(-DELAY_CHANGE.end, DELAY_CHANGE.end),
            Self::HealthyDeadLetters if old.version() == "0.1.7" => {
                difference - accepted_dead_letters(trouble, pair)
            }
            Self::HealthyDeadLetters | Self::Stalls => difference,
        }
    }
}

/// Returns the healthy dead letters that a scenario may have on average beyond those of 0.1.7, in which bad records can stop a route
/// for good. Against a later release, none are accepted.
fn accepted_dead_letters(trouble: Trouble, pair: &Pair) -> f64 {
    const PER_ASSIGNMENT: f64 = 3.0;
    let Scenario {
        member, service, ..
    } = pair.scenario;
    if member.breaker.is_none() && !member.has_tenants && !member.limits_dead_letters {
        return 0.0;
    }
    let of_outage = match trouble {
        Trouble::OutageBesideQuickFailures
        | Trouble::OutageBesideBadRecords
        | Trouble::GradualOutage
        | Trouble::OutageAfterBriefOnes => 1.5,
        Trouble::OutageAtStart => PER_ASSIGNMENT,
        Trouble::BriefOutages => 0.25 * pair.old.healthy_dead_letters as f64,
        _ => 0.0,
    };
    let Some((interruptions, outages)) = pair.scenario.interruptions.zip(service.outages) else {
        return of_outage;
    };
    let times = (1..=interruptions.count).map(|number| interruptions.every * f64::from(number));
    let during_outage = times.filter(|at| outages.failing_share(*at) > 0.0).count();
    let new_members = match interruptions.kind {
        Interruption::Restart => during_outage,
        Interruption::Rebalance => during_outage.min(1),
    };
    of_outage + PER_ASSIGNMENT * new_members as f64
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
fn compare(trouble: Trouble, pairs: &[Pair], old: &Release) -> Vec<String> {
    let mut losses = Vec::new();
    for measure in Measure::ALL {
        let excess = |pair: &Pair| measure.excess(trouble, pair, old);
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

/// Returns the release that stands in for the workspace, if `KEYWAY_POLICY_RELEASE` names one, and the release to compare with.
fn releases() -> (Option<&'static Release>, &'static Release) {
    let Ok(version) = std::env::var("KEYWAY_POLICY_RELEASE") else {
        return (None, released::LAST);
    };
    let [previous, last] = released::RECENT;
    assert_eq!(version, last.version(), "KEYWAY_POLICY_RELEASE");
    (Some(last), previous)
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
    let (new, old) = releases();
    let mut losses = Vec::new();
    let names = std::env::var("KEYWAY_POLICY_TROUBLE").unwrap_or_default();
    let is_selected = |it: &Trouble| {
        names
            .split(',')
            .any(|name| format!("{it:?}").contains(name))
    };
    for trouble in Trouble::ALL.into_iter().filter(is_selected) {
        let scenarios = Vec::from_iter(seeds(0..SCENARIOS).map(|seed| trouble.draw(seed)));
        let of_new = match new {
            Some(release) => run_with(&release.policy_runner(), &scenarios),
            None => run(&scenarios),
        };
        let results = of_new
            .into_iter()
            .zip(run_with(&old.policy_runner(), &scenarios));
        let pair = |(scenario, (new, old))| Pair { scenario, new, old };
        let pairs = Vec::from_iter(scenarios.into_iter().zip(results).map(pair));
        losses.extend(compare(trouble, &pairs, old));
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
