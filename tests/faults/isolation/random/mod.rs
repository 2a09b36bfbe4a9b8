//! Seeded isolations of any broker, while four groups work and their members join, leave and crash.
//!
//! ```text
//!   plan.rs:      seed --> isolations: which node, how long
//!   timeline.rs:  one thread isolates and reconnects; each group's thread changes its members meanwhile
//!   workloads:    causal | rider state | fold | exactly-once     each checks its own results at the end
//! ```
//! A client may stay with the isolated node, so a group has to make progress only once that is reconnected.

mod causal;
mod exactly_once;
mod fold;
mod plan;
mod rider_state;
mod timeline;

use std::time::Instant;

use keyway_tests::cluster::Cluster;
use keyway_tests::random::{Random, number, seed};
use keyway_tests::world::Protocol;

use self::plan::Isolation;
use self::timeline::{Conductor, Timeline};
use super::run_all;

type Workload = fn(&Cluster, Protocol, Random, Timeline);

const WORKLOADS: [(&str, Workload); 4] = [
    ("causal", causal::run),
    ("rider state", rider_state::run),
    ("fold", fold::run),
    ("exactly-once", exactly_once::run),
];

#[test]
#[ignore = "long"]
fn random_isolations_keep_totals_and_order() {
    let first = seed("KEYWAY_FAULT_SEED");
    (first..first + number("KEYWAY_FAULT_ROUNDS").unwrap_or(1)).for_each(run_round);
}

fn run_round(seed: u64) {
    let mut random = Random::of(seed);
    let isolations = Isolation::plan(&mut random);
    println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {isolations:?}");
    let began = Instant::now();
    let cluster = &Cluster::partitionable();
    let mut conductor = Conductor::default();
    let mut tasks: Vec<(String, Box<dyn FnOnce() + Send + '_>)> = Vec::new();
    for (name, run) in WORKLOADS {
        let protocol = random.pick(Protocol::selected());
        let mut own_random = || Random::of(random.below(0..u64::MAX));
        let (timeline, random) = (conductor.add_timeline(own_random()), own_random());
        let task = move || run(cluster, protocol, random, timeline);
        tasks.push((format!("{name}, {protocol}"), Box::new(task)));
    }
    let conduct = move || conductor.run(cluster, &isolations);
    tasks.push(("isolations".to_owned(), Box::new(conduct)));
    run_all(tasks);
    println!("  seed {seed} passed in {:.0?}", began.elapsed());
}
