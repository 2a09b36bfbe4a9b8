//! A cluster of three brokers, which are killed or paused one at a time while two members process a stream of records.

use std::time::Duration;

use keyway_tests::checker::{Rules, RunStats};
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::{CLEAN, Protocol};

use crate::fleet::{Fleet, WAIT_TIMEOUT, sleep_millis};

/// Faults per round.
const FAULTS_PER_ROUND: usize = 2;

const NODES: u64 = 3;

/// The number of records produced at a time.
const BATCH: usize = 160;

/// An injected broker fault. The other brokers take over after six seconds.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The broker is killed, and restarts with the same storage.
    Killed { node: usize, millis: u64 },
    /// The broker is paused: its connections stay open, but it does not respond.
    Paused { node: usize, millis: u64 },
}

impl Fault {
    fn choose_random(random: &mut Random) -> Fault {
        let node = random.below(1..NODES + 1) as usize;
        let millis = random.below(0..10_000);
        match random.below(0..2) {
            0 => Fault::Killed { node, millis },
            _ => Fault::Paused { node, millis },
        }
    }
}

#[test]
#[ignore = "long"]
fn long_brokers_crash_and_pause_under_load() {
    let rounds = number("KEYWAY_FAULT_ROUNDS").unwrap_or(3);
    let first = seed("KEYWAY_FAULT_SEED");
    let cluster = Cluster::with(Config {
        nodes: NODES as usize,
        ..Config::default()
    });
    let all_stats: Vec<RunStats> = (first..first + rounds)
        .map(|seed| run_round(&cluster, seed))
        .collect();
    let records: usize = all_stats.iter().map(|stats| stats.finished).sum();
    let repeated: usize = all_stats.iter().map(|stats| stats.repeated).sum();
    println!("{rounds} rounds on three nodes: {records} records, {repeated} repeated");
}

fn run_round(cluster: &Cluster, seed: u64) -> RunStats {
    let mut random = Random::of(seed);
    let protocol = random.pick(Protocol::selected());
    let faults: Vec<Fault> = (0..FAULTS_PER_ROUND)
        .map(|_| Fault::choose_random(&mut random))
        .collect();
    println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {protocol:?}, {faults:?}");

    let mut fleet = Fleet::new(cluster, protocol, Duration::from_millis(10));
    let slots = [fleet.add_slot(), fleet.add_slot()];
    fleet.feed(BATCH);
    for slot in slots {
        fleet.start(slot, None);
    }
    fleet.until_owned_by(&slots);
    fleet.while_producing(BATCH, |fleet| {
        for fault in faults {
            inject_fault(cluster, fleet, fault);
        }
    });
    fleet.feed(BATCH);
    fleet.until_all_finished();
    for slot in slots {
        fleet.send_sigterm(slot);
    }
    for slot in slots {
        fleet.until_ended(slot);
    }
    // Losing a coordinator can expire sessions. A member that has not yet noticed keeps running its buffered records,
    // and whatever it could not commit runs again.
    let stats = fleet.verify_with(&Rules {
        across_members: false,
        ..CLEAN
    });
    println!("  {} records, {} repeated", stats.finished, stats.repeated);
    stats
}

/// Injects one fault. On return, all brokers are running and records are being processed.
fn inject_fault(cluster: &Cluster, fleet: &Fleet<'_>, fault: Fault) {
    match fault {
        Fault::Killed { node, millis } => {
            cluster.kill_node(node);
            sleep_millis(millis);
            cluster.start_node(node);
        }
        Fault::Paused { node, millis } => {
            cluster.pause_node(node);
            sleep_millis(millis);
            cluster.resume_node(node);
        }
    }
    // Three brokers only tolerate one failure at a time.
    wait::until("all replicas are in sync", WAIT_TIMEOUT, || {
        cluster.is_in_sync().then_some(())
    });
    let finished = fleet.finished();
    wait::until("progress after the fault", WAIT_TIMEOUT, || {
        (fleet.finished() > finished).then_some(())
    });
}
