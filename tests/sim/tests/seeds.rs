//! Runs the default seeds: none may violate an invariant, and every event must occur. `KEYWAY_SIM_SEED` sets another first
//! seed.

use keyway_sim::CoreSim;
use keyway_sim::driver::{Budget, Simulation, assert_deterministic, check_seeds};
use keyway_sim::features::FeatureSim;

#[test]
fn invariants_hold_and_all_events_occur() {
    check_seeds::<CoreSim>(Budget::Steps(6_000_000), &[]);
}

#[test]
fn invariants_hold_with_all_features() {
    check_seeds::<FeatureSim>(Budget::Seeds(600), &[]);
}

// The default seeds don't reach the next four cases. A change to the random draws needs new seeds for them.

#[test]
fn crash_suspect_uses_an_attempt_as_the_breaker_opens() {
    let result = CoreSim::simulate(810_039_354, CoreSim::DEFAULT_STEPS, false);
    assert_eq!(result.err(), None);
}

/// A record with rejected outputs is given up while later ones of its lane are in flight.
#[test]
fn merge_passes_a_rolled_back_lane() {
    let result = CoreSim::simulate(102_239, CoreSim::DEFAULT_STEPS, false);
    assert_eq!(result.err(), None);
}

#[test]
fn timeouts_are_reported_as_overload() {
    let result = FeatureSim::simulate(556_535_871, FeatureSim::DEFAULT_STEPS, false);
    assert_eq!(result.err(), None);
}

#[test]
fn failed_output_withholds_its_successors() {
    let result = FeatureSim::simulate(556_536_260, FeatureSim::DEFAULT_STEPS, false);
    assert_eq!(result.err(), None);
}

#[test]
fn same_seed_gives_same_run() {
    assert_deterministic::<CoreSim>();
    assert_deterministic::<FeatureSim>();
}
