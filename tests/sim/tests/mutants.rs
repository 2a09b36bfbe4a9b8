//! Runs the seeds against mutants of the core. Each mutant breaks one rule, and an invariant must catch it.

#![cfg(feature = "mutants")]

use keyway_core::Mutant;
use keyway_sim::CoreSim;
use keyway_sim::driver::MutantHunt;
use keyway_sim::features::FeatureSim;

#[test]
fn every_mutant_is_caught() {
    let hunt = MutantHunt {
        mutants: Mutant::ALL,
        min_catches: |_| 1,
        seeds: 250,
        max_seeds: 1_500,
    };
    hunt.assert_all_caught::<CoreSim>();
}

#[test]
fn every_deferral_mutant_is_caught() {
    let hunt = MutantHunt {
        mutants: Mutant::DEFERRAL,
        min_catches: |_| 1,
        seeds: 250,
        max_seeds: 3_000,
    };
    hunt.assert_all_caught::<FeatureSim>();
}

#[test]
fn every_overload_mutant_is_caught() {
    let hunt = MutantHunt {
        mutants: Mutant::OVERLOAD,
        min_catches: |_| 1,
        seeds: 250,
        max_seeds: 3_000,
    };
    hunt.assert_all_caught::<FeatureSim>();
}

#[test]
fn every_pipelining_mutant_is_caught() {
    let hunt = MutantHunt {
        mutants: Mutant::PIPELINING,
        min_catches: |_| 1,
        seeds: 100,
        max_seeds: 1_000,
    };
    hunt.assert_all_caught::<FeatureSim>();
}

#[test]
fn every_tenant_mutant_is_caught() {
    let hunt = MutantHunt {
        mutants: Mutant::TENANTS,
        min_catches: |_| 1,
        seeds: 100,
        max_seeds: 1_000,
    };
    hunt.assert_all_caught::<FeatureSim>();
}

#[test]
fn every_ledger_mutant_is_caught() {
    let hunt = MutantHunt {
        mutants: Mutant::LEDGER,
        min_catches: |_| 1,
        seeds: 100,
        max_seeds: 3_000,
    };
    hunt.assert_all_caught::<FeatureSim>();
}
