//! Runs the suite against mutants of the core. Each breaks one rule, and the suite has to notice.

#![cfg(feature = "mutants")]

use std::collections::BTreeMap;

use keyway_core::{Mutant, mutate};
use keyway_sim::{DEFAULT_STEPS, run};

/// The seeds that are counted for the table, with `KEYWAY_MUTANT_COUNTS`. Without it a mutant runs until it is caught.
const SEEDS: u64 = 250;

/// The most seeds for a mutant that the first ones don't catch.
const MOST_SEEDS: u64 = 1_500;

#[test]
fn every_mutant_is_caught() {
    // A panic of the core counts as caught. Its text would only bury the table.
    std::panic::set_hook(Box::new(|_| {}));
    let mut missed = Vec::new();
    let counted = std::env::var_os("KEYWAY_MUTANT_COUNTS").map_or(1, |_| SEEDS);
    println!("| mutant | seeds of {counted}, or more until one catches it | by |");
    println!("|---|---|---|");
    let wanted = std::env::var("KEYWAY_MUTANT").ok();
    let is_wanted = |mutant: &&Mutant| {
        let wanted = wanted.as_deref();
        wanted.is_none_or(|wanted| wanted.split(',').any(|name| format!("{mutant:?}") == name))
    };
    for mutant in Mutant::ALL.iter().filter(is_wanted) {
        mutate(Some(*mutant));
        let mut caught: BTreeMap<&str, u64> = BTreeMap::new();
        for seed in 0..MOST_SEEDS {
            if seed >= counted && !caught.is_empty() {
                break;
            }
            if let Err(violation) = run(seed, DEFAULT_STEPS, false) {
                *caught.entry(violation.invariant).or_default() += 1;
            }
        }
        mutate(None);
        let seeds: u64 = caught.values().sum();
        let by: Vec<String> = caught
            .iter()
            .map(|(name, seeds)| format!("{name} {seeds}"))
            .collect();
        println!("| {mutant:?} | {seeds} | {} |", by.join(", "));
        if seeds == 0 {
            missed.push(*mutant);
        }
    }
    drop(std::panic::take_hook());
    assert!(missed.is_empty(), "not caught: {missed:?}");
}
