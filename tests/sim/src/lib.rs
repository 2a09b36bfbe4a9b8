#![doc = include_str!("../README.md")]

mod assignment;
mod broker;
mod coverage;
pub mod driver;
pub mod features;
mod history;
mod invariants;
mod member;
mod membership;
mod pool;
mod rate_limiter;
mod record;
mod rider;
mod runner;
mod scenario;
mod sequence;
mod steps;
mod world;

use std::ops::Range;

pub use coverage::Event;
use driver::{Simulation, Summary, Violation};
use world::World;

/// The simulation of the core.
#[derive(Clone, Copy, Debug)]
pub struct CoreSim;

impl Simulation for CoreSim {
    type Event = Event;

    const PACKAGE: &'static str = env!("CARGO_PKG_NAME");
    const DEFAULT_STEPS: usize = 1_200;
    const DEFAULT_SEEDS: Range<u64> = 0..1_000;

    fn simulate(seed: u64, steps: usize, trace: bool) -> Result<Summary<Event>, Violation> {
        let mut world = World::new(seed, trace);
        world.run(steps)?;
        for index in 0..world.members.len() {
            world.collect_counters(index);
        }
        Ok(Summary {
            steps: world.steps,
            coverage: world.coverage,
        })
    }
}
