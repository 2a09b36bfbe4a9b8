//! Scripted test cases, for situations that random seeds rarely hit and for rules that are clearest as an example. Each
//! case drives the real core and gate step by step. It lists the mutants that break its rule, and must fail under each
//! of them (`cargo test -p keyway-causal-sim --features mutants --test cases`).

mod bench;
mod commits;
mod failures;
mod gate;
mod lineages;
mod liveness;
mod rebalance;
mod stamps;
mod topics;

use keyway_core::Mutant;

/// Runs a test case, and then reruns it under each of `mutants`, where it must fail.
fn case(mutants: &[Mutant], test: fn()) {
    test();
    let _ = mutants;
    #[cfg(feature = "mutants")]
    for mutant in mutants {
        keyway_core::mutate(Some(*mutant));
        let ended = std::panic::catch_unwind(test);
        keyway_core::mutate(None);
        assert!(ended.is_err(), "{mutant:?} was not caught");
    }
}
