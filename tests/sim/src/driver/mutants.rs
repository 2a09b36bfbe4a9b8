//! Mutation testing: runs seeds against mutants of the core. Each mutant breaks one rule, and an invariant must catch it.

use std::collections::BTreeMap;

use keyway_core::{Mutant, mutate};

use super::{Simulation, run};

/// The mutants that a simulator must catch, and how many seeds it may use.
///
/// `KEYWAY_MUTANT=A,B` selects some of the mutants. With `KEYWAY_MUTANT_COUNTS` set, all `seeds` run even after a mutant
/// is caught, so that the printed table has the full counts.
#[derive(Clone, Copy, Debug)]
pub struct MutantHunt {
    /// The mutants to catch.
    pub mutants: &'static [Mutant],
    /// Returns the minimum number of seeds that must catch a mutant.
    pub min_catches: fn(Mutant) -> u64,
    /// The number of seeds to run per mutant; at least `min_catches` of them must catch it.
    pub seeds: u64,
    /// The maximum number of seeds for a mutant that none of the first `seeds` catches.
    pub max_seeds: u64,
}

impl MutantHunt {
    /// Runs the seeds against each mutant, and prints a table of the invariants that caught it.
    ///
    /// # Panics
    /// If too few seeds catch a mutant.
    pub fn assert_all_caught<S: Simulation>(&self) {
        let filter = std::env::var("KEYWAY_MUTANT").ok();
        let is_selected = |mutant: &Mutant| {
            let filter = filter.as_deref();
            filter.is_none_or(|names| names.split(',').any(|name| format!("{mutant:?}") == name))
        };
        let count_all = std::env::var_os("KEYWAY_MUTANT_COUNTS").is_some();
        // A panic in the core counts as catching the mutant. Silence the panic messages, which would bury the results
        // table.
        std::panic::set_hook(Box::new(|_| {}));
        println!("| mutant | seeds that caught it | minimum | invariants |");
        println!("|---|---|---|---|");
        let mut missed = Vec::new();
        for mutant in self.mutants.iter().copied().filter(is_selected) {
            let min = (self.min_catches)(mutant);
            let (seeds, catches) = self.hunt::<S>(mutant, if count_all { u64::MAX } else { min });
            let total: u64 = catches.values().sum();
            let invariants: Vec<String> = catches
                .iter()
                .map(|(invariant, count)| format!("{invariant} {count}"))
                .collect();
            let invariants = invariants.join(", ");
            println!("| {mutant:?} | {total} of {seeds} | {min} | {invariants} |");
            if total < min {
                missed.push((mutant, total, min));
            }
        }
        drop(std::panic::take_hook());
        assert!(
            missed.is_empty(),
            "caught by too few seeds (mutant, catches, minimum): {missed:?}"
        );
    }

    /// Runs seeds until `target` of them have caught the mutant, or the seeds are used up. Returns the number of seeds
    /// run, and the catches per invariant.
    fn hunt<S: Simulation>(
        &self,
        mutant: Mutant,
        target: u64,
    ) -> (u64, BTreeMap<&'static str, u64>) {
        mutate(Some(mutant));
        let mut catches = BTreeMap::new();
        let mut tried = 0;
        while catches.values().sum::<u64>() < target
            && (tried < self.seeds || (tried < self.max_seeds && catches.is_empty()))
        {
            let seed = (first_seed(mutant) + tried) % self.max_seeds;
            if let Err(violation) = run::<S>(seed, S::DEFAULT_STEPS, false) {
                *catches.entry(violation.invariant).or_default() += 1;
            }
            tried += 1;
        }
        mutate(None);
        (tried, catches)
    }
}

/// Returns the seed at which the search starts; it wraps around at `max_seeds`. For the rarest mutants this is a seed that
/// is known to catch them. If a change to the simulator outdates it, the search only takes longer.
fn first_seed(mutant: Mutant) -> u64 {
    match mutant {
        Mutant::ForgetsWhenFetched => 1_486,
        Mutant::NewerEpochAccepted => 435,
        Mutant::ReadOfOldEpoch => 345,
        Mutant::SlowKeysTakeAllEntries => 175,
        Mutant::SkipStaysBehindRejection => 134,
        Mutant::TenantNeverProbed => 128,
        Mutant::StagedNotInFloor => 124,
        Mutant::DeferredKeyOvertakesBacklog => 108,
        _ => 0,
    }
}
