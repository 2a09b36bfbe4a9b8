//! Replays a seed against each mutant of the core. Each mutant breaks one rule, and an invariant must catch it.

#![cfg(feature = "mutants")]

use std::ops::Range;

use keyway_core::Mutant;
use keyway_sim::driver::mutants::{Miss, assert_all_caught, catch};
use keyway_sim::driver::{Simulation, Summary, Violation};
use keyway_sim::features::FeatureSim;
use keyway_sim::{CoreSim, Event};

#[test]
fn every_mutant_is_caught() {
    assert_all_caught::<CoreSim>(Mutant::ALL, "tests/mutants.txt");
}

/// Takes every list that has no test of its own, so that a new one can't be forgotten.
#[test]
fn every_feature_mutant_is_caught() {
    let others = [
        Mutant::ALL,
        Mutant::LIVENESS,
        Mutant::CAUSAL,
        Mutant::LINEAGE,
    ]
    .concat();
    let mut mutants = Mutant::EVERY.to_vec();
    mutants.retain(|mutant| !others.contains(mutant));
    assert_all_caught::<FeatureSim>(&mutants, "tests/feature-mutants.txt");
}

/// This simulator has no causal gate, so the gate's mutants do nothing.
#[test]
fn mutant_without_effect_survives() {
    assert_eq!(catch::<CoreSim>(Mutant::NoDemotion, 0), Err(Miss::Survived));
}

#[test]
fn failing_seed_catches_nothing() {
    struct Broken;

    impl Simulation for Broken {
        type Event = Event;
        const PACKAGE: &'static str = CoreSim::PACKAGE;
        const DEFAULT_STEPS: usize = 1;
        const DEFAULT_SEEDS: Range<u64> = 0..1;

        fn simulate(_: u64, _: usize, _: bool) -> Result<Summary<Event>, Violation> {
            panic!("with or without a mutant");
        }
    }

    let caught = catch::<Broken>(Mutant::HeldRuns, 0);
    assert_eq!(caught, Err(Miss::FailsAnyway("panic")));
}
