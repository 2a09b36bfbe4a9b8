//! Runs the default seeds: none may violate an invariant, and every event must occur. `KEYWAY_SIM_SEED` sets another first
//! seed.

use keyway_sim::CoreSim;
use keyway_sim::driver::{Budget, assert_deterministic, check_seeds};
use keyway_sim::features::FeatureSim;

#[test]
fn invariants_hold_and_all_events_occur() {
    check_seeds::<CoreSim>(Budget::Steps(6_000_000), &[]);
}

#[test]
fn invariants_hold_with_all_features() {
    check_seeds::<FeatureSim>(Budget::Seeds(600), &[]);
}

#[test]
fn same_seed_gives_same_run() {
    assert_deterministic::<CoreSim>();
    assert_deterministic::<FeatureSim>();
}
