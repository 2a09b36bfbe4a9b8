//! The driver that both simulators share: it runs seeds, reports invariant violations and runs mutation tests.
//!
//! A simulator implements [`Simulation`], which runs one seed. Everything that works on many seeds is here: the command
//! line ([`main`]), the seed tests ([`check_seeds`], [`assert_deterministic`]) and, with the feature `mutants`, the mutant
//! test.

mod cli;
mod coverage;
#[cfg(feature = "mutants")]
pub mod mutants;
mod rng;

use std::ops::Range;
use std::panic::catch_unwind;

pub use cli::main;
pub use coverage::{Coverage, EventKind};
pub use rng::Rng;

/// The environment variable that sets the first seed of [`check_seeds`].
const SEED_VARIABLE: &str = "KEYWAY_SIM_SEED";

/// How often each event must occur by default. A single occurrence may be an accident of one seed.
const MIN_OCCURRENCES: u64 = 5;

/// A deterministic simulation: the seed alone decides the run.
pub trait Simulation {
    /// The events that a run counts.
    type Event: EventKind;

    /// The name of the Cargo package, for the usage text and the replay command.
    const PACKAGE: &'static str;
    /// The default number of steps with fault injection in one run.
    const DEFAULT_STEPS: usize;
    /// The seeds that the command line runs by default.
    const DEFAULT_SEEDS: Range<u64>;

    /// Runs one seed: `steps` steps with fault injection, then fault-free steps until all records are done.
    ///
    /// # Errors
    /// The first invariant violation.
    fn simulate(seed: u64, steps: usize, trace: bool) -> Result<Summary<Self::Event>, Violation>;
}

/// The statistics of one or more runs that violated no invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary<E> {
    /// The number of steps, including the fault-free ones.
    pub steps: usize,
    /// How often each event occurred.
    pub coverage: Coverage<E>,
}

impl<E: EventKind> Summary<E> {
    fn empty() -> Self {
        Self {
            steps: 0,
            coverage: Coverage::default(),
        }
    }

    fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.coverage.add(&other.coverage);
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// Where the invariant was violated, and the values found.
    pub detail: String,
}

impl Violation {
    /// Describes the violation, with the command that replays its run.
    fn report<S: Simulation>(&self, seed: u64, steps: usize) -> String {
        let Self { invariant, detail } = self;
        let package = S::PACKAGE;
        format!(
            "seed {seed}: {invariant}: {detail}\n    \
             cargo run -p {package} -- --seed {seed} --steps {steps} --trace"
        )
    }
}

/// The result of checking an invariant.
pub type Check = Result<(), Violation>;

/// Checks one condition of an invariant.
///
/// # Errors
/// A violation of `invariant`, unless `holds` is true.
pub fn ensure(holds: bool, invariant: &'static str, detail: impl FnOnce() -> String) -> Check {
    if holds {
        Ok(())
    } else {
        Err(Violation {
            invariant,
            detail: detail(),
        })
    }
}

/// Runs one seed. A panic, such as a failed assertion in the core, counts as a violation.
fn run<S: Simulation>(
    seed: u64,
    steps: usize,
    trace: bool,
) -> Result<Summary<S::Event>, Violation> {
    catch_unwind(|| S::simulate(seed, steps, trace)).unwrap_or_else(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("a panic without a message");
        Err(Violation {
            invariant: "panic",
            detail: message.to_owned(),
        })
    })
}

/// Runs one seed in a test, and panics with the replay command if it violates an invariant.
fn run_or_panic<S: Simulation>(seed: u64) -> Summary<S::Event> {
    run::<S>(seed, S::DEFAULT_STEPS, false)
        .unwrap_or_else(|violation| panic!("{}", violation.report::<S>(seed, S::DEFAULT_STEPS)))
}

/// How many seeds [`check_seeds`] runs.
#[derive(Clone, Copy, Debug)]
pub enum Budget {
    /// Run a fixed number of seeds.
    Seeds(u64),
    /// Run as many seeds as it takes to reach this total number of steps.
    Steps(usize),
}

/// Runs consecutive seeds, starting at 0 or at `KEYWAY_SIM_SEED`, until the budget is used up.
///
/// # Panics
/// If a seed violates an invariant, or if an event occurs too rarely: less often than its entry in `min_counts`, or fewer
/// than five times if it has none. The minimums are calibrated for the default seeds, so they don't apply to other seeds.
pub fn check_seeds<S: Simulation>(budget: Budget, min_counts: &[(S::Event, u64)]) {
    let first_seed = std::env::var(SEED_VARIABLE).map_or(0, |value| {
        value
            .parse::<u64>()
            .unwrap_or_else(|error| panic!("{SEED_VARIABLE}={value} is not a seed: {error}"))
    });
    let mut total = Summary::empty();
    let mut seeds = 0;
    while match budget {
        Budget::Seeds(max) => seeds < max,
        Budget::Steps(min) => total.steps < min,
    } {
        total.add(&run_or_panic::<S>(first_seed.wrapping_add(seeds)));
        seeds += 1;
    }
    print!("{}", total.coverage);
    println!("{} steps in {seeds} seeds from {first_seed}", total.steps);
    if first_seed != 0 {
        return;
    }
    for (event, count) in total.coverage.counts() {
        let entry = min_counts.iter().find(|(listed, _)| *listed == event);
        let min = entry.map_or(MIN_OCCURRENCES, |(_, min)| *min);
        assert!(
            count >= min,
            "occurred {count} times, expected at least {min}: {}",
            event.description()
        );
    }
}

/// Runs a few seeds twice each.
///
/// # Panics
/// If the two runs of a seed differ, or violate an invariant.
pub fn assert_deterministic<S: Simulation>() {
    for seed in [1, 7, 42] {
        let (first, second) = (run_or_panic::<S>(seed), run_or_panic::<S>(seed));
        assert_eq!(first, second, "seed {seed}");
    }
}
