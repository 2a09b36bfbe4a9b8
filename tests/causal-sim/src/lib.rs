#![doc = include_str!("../README.md")]

mod bits;
mod broker;
mod coverage;
mod invariants;
mod member;
mod producer;
mod record;
mod scenario;
mod steps;
mod world;

use std::ops::Range;

pub use coverage::Event;
use keyway_sim::driver::{Simulation, Summary, Violation};
use world::World;

/// The simulation of causal delivery.
#[derive(Clone, Copy, Debug)]
pub struct CausalSim;

impl Simulation for CausalSim {
    type Event = Event;

    const PACKAGE: &'static str = env!("CARGO_PKG_NAME");
    const DEFAULT_STEPS: usize = 900;
    const DEFAULT_SEEDS: Range<u64> = 0..4_000;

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
