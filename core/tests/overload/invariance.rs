//! Changes that should not matter while calls fail.

use super::baseline::{RUNS, Results};
use super::scenario::Scenario;
use crate::support::invariance::{Change, differ, variant_seeds};
use crate::support::seeds::{assert_rare, selected_seeds};

/// Any change shifts the jitter of backoffs. So if the first runs differ, the sums of several decide.
fn matters(seed: u64, change: Change) -> bool {
    let draws = [
        Scenario::draw,
        Scenario::draw_with_batches,
        Scenario::draw_long,
    ];
    let scenario = draws[seed as usize % draws.len()](seed);
    let mut changed = scenario;
    changed.settings.change = Some(change);
    let (mut one, mut other) = (Results::default(), Results::default());
    for run in 0..RUNS {
        one.add(&scenario.run(run, false), scenario.end());
        other.add(&changed.run(run, false), changed.end());
        let call_and_backoff = scenario.latency_millis as f64 / 1e3 + 1.0;
        // The standard deviation of the difference of two counts.
        let deviation = (one.healthy_given_up + other.healthy_given_up).sqrt();
        let differs = differ(one.completed, other.completed, 0.0)
            || differ(
                one.p99_seconds,
                other.p99_seconds,
                one.runs * call_and_backoff,
            )
            || differ(
                one.healthy_given_up,
                other.healthy_given_up,
                2.0 * deviation,
            );
        if !differs && (run == 0 || run + 1 == RUNS) {
            return false;
        }
    }
    println!("{change:?} {scenario}\n  without {one:.0?}\n  with    {other:.0?}");
    true
}

#[test]
#[ignore = "soak"]
fn changes_rarely_matter() {
    let seeds = selected_seeds().unwrap_or(0..1_000);
    assert_rare(variant_seeds(seeds.clone(), matters).len(), &seeds, 0.01);
}
