//! End-to-end exactly-once processing while members and brokers fail. A `read_committed` consumer finds one output per
//! input, in key order, and the group's commits cover all of them.

use std::time::{Duration, Instant};

use keyway_tests::checker::outputs::RunStats;
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use crate::fleet::{WAIT_TIMEOUT, sleep_millis};
use crate::pipeline::{Pipeline, Setup};

const MEMBERS: usize = 3;
const NODES: usize = 3;

/// How long a kill waits for an open transaction.
const OPEN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(2);

/// An injected fault. All times are in milliseconds.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Kills a member with SIGKILL after `at`, and replaces it after `downtime_millis`.
    Kill {
        slot: usize,
        at: u64,
        downtime_millis: u64,
    },
    /// Kills a member with SIGKILL as soon as a transaction is open.
    KillInTransaction { slot: usize, downtime_millis: u64 },
    /// Suspends a member with SIGSTOP until its session has expired and other members own its partitions. Sends SIGCONT
    /// after a further `extra_millis`.
    Pause { slot: usize, extra_millis: u64 },
    /// Stops a member gracefully, and replaces it after `downtime_millis`.
    Leave { slot: usize, downtime_millis: u64 },
    /// An extra member joins, and leaves after `stay_millis`.
    ExtraMember { stay_millis: u64 },
    /// Kills a broker and restarts it with the same storage.
    Node { node: usize, downtime_millis: u64 },
}

/// The parameters of a round.
struct Scenario {
    records: usize,
    keys: u64,
    /// The kinds of fault, which are injected in random order.
    faults: Vec<fn(&mut Random) -> Fault>,
    /// The minimum time for which one key is stuck.
    stuck: Duration,
}

fn random_slot(random: &mut Random) -> usize {
    random.below(0..MEMBERS as u64) as usize
}

fn kill(random: &mut Random) -> Fault {
    Fault::Kill {
        slot: random_slot(random),
        at: random.below(0..1_500),
        downtime_millis: random.below(0..3_000),
    }
}

fn kill_in_transaction(random: &mut Random) -> Fault {
    Fault::KillInTransaction {
        slot: random_slot(random),
        downtime_millis: random.below(0..3_000),
    }
}

fn pause(random: &mut Random) -> Fault {
    Fault::Pause {
        slot: random_slot(random),
        // Added to the 6 s session timeout, some pauses exceed the 10 s transaction timeout.
        extra_millis: random.below(0..8_000),
    }
}

fn leave(random: &mut Random) -> Fault {
    Fault::Leave {
        slot: random_slot(random),
        downtime_millis: random.below(0..3_000),
    }
}

fn extra(random: &mut Random) -> Fault {
    Fault::ExtraMember {
        stay_millis: random.below(0..3_000),
    }
}

fn node(random: &mut Random) -> Fault {
    Fault::Node {
        node: random.below(1..NODES as u64 + 1) as usize,
        downtime_millis: random.below(0..10_000),
    }
}

/// One kill and one pause are enough to detect a violation: without transactions they duplicate some outputs.
#[test]
fn each_output_once_across_kill_and_pause() {
    let scenario = Scenario {
        records: number("KEYWAY_FAULT_RECORDS").unwrap_or(2_000) as usize,
        keys: 50,
        faults: vec![kill_in_transaction, pause],
        stuck: Duration::ZERO,
    };
    run_rounds(
        Cluster::start(),
        number("KEYWAY_FAULT_ROUNDS").unwrap_or(1),
        &scenario,
    );
}

#[test]
#[ignore = "long"]
fn long_each_output_once_across_all_faults() {
    let scenario = Scenario {
        records: number("KEYWAY_FAULT_RECORDS").unwrap_or(200_000) as usize,
        keys: 1_000,
        faults: vec![
            kill,
            kill,
            kill_in_transaction,
            kill_in_transaction,
            pause,
            pause,
            leave,
            leave,
            extra,
            node,
            node,
        ],
        stuck: Duration::from_secs(60),
    };
    let cluster = Cluster::with(Config {
        nodes: NODES,
        ..Config::default()
    });
    run_rounds(
        &cluster,
        number("KEYWAY_FAULT_ROUNDS").unwrap_or(3),
        &scenario,
    );
}

fn run_rounds(cluster: &Cluster, rounds: u64, scenario: &Scenario) {
    let first = seed("KEYWAY_FAULT_SEED");
    let aborted: usize = (first..first + rounds)
        .map(|seed| run_round(cluster, seed, scenario))
        .sum();
    println!("{rounds} rounds, {aborted} aborted outputs");
}

/// Runs a round. Returns how many outputs were in aborted transactions.
fn run_round(cluster: &Cluster, seed: u64, scenario: &Scenario) -> usize {
    let mut random = Random::of(seed);
    let protocol = random.pick(Protocol::selected());
    let setup = Setup {
        protocol,
        // Under the consumer protocol, a static member gets a fatal error while its previous process's session lasts.
        static_members: random.below(0..2) == 0 && protocol != Protocol::Consumer,
        keys: scenario.keys,
    };
    let faults = shuffled_faults(&mut random, scenario);
    let began = Instant::now();
    println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {setup:?}, {faults:?}");

    let mut pipeline = Pipeline::new(cluster, setup, random);
    for _ in 0..MEMBERS {
        let slot = pipeline.add_slot();
        pipeline.start(slot);
    }
    pipeline.until_balanced();
    let (stuck_since, mut stuck) = (Instant::now(), true);
    let share = scenario.records / faults.len();
    let mut remaining = scenario.records;
    for (n, &fault) in (1..).zip(&faults) {
        let records = if n == faults.len() { remaining } else { share };
        remaining -= records;
        // Keep a fifth of the records for after the fault.
        pipeline.while_producing(records - records / 5, |pipeline| {
            inject_fault(cluster, pipeline, fault);
        });
        pipeline.until_more_outputs(records / 5);
        let stats = pipeline.check_so_far();
        println!(
            "  {:.0?}: {fault:?}, {} outputs so far",
            began.elapsed(),
            stats.outputs
        );
        if stuck && n < faults.len() && stuck_since.elapsed() >= scenario.stuck {
            pipeline.unstick_key();
            stuck = false;
        }
    }
    wait::until(
        "the key has been stuck for long enough",
        scenario.stuck + WAIT_TIMEOUT,
        || (stuck_since.elapsed() >= scenario.stuck).then_some(()),
    );
    pipeline.unstick_key();
    let RunStats { outputs, members } = pipeline.finish();
    let aborted = pipeline.aborted_outputs();
    println!(
        "  {:.0?}: {outputs} outputs from {members} members, each once and in order, {aborted} aborted",
        began.elapsed()
    );
    assert_eq!(outputs, scenario.records);
    assert!(members >= MEMBERS, "every member produced outputs");
    aborted
}

/// Returns the faults in a random order.
fn shuffled_faults(random: &mut Random, scenario: &Scenario) -> Vec<Fault> {
    let mut remaining = scenario.faults.clone();
    let mut faults = Vec::new();
    while !remaining.is_empty() {
        let next = random.below(0..remaining.len() as u64) as usize;
        faults.push(remaining.remove(next)(random));
    }
    faults
}

/// Injects one fault. On return, all members and brokers are running again.
fn inject_fault(cluster: &Cluster, pipeline: &mut Pipeline<'_>, fault: Fault) {
    match fault {
        Fault::Kill {
            slot,
            at,
            downtime_millis,
        } => {
            sleep_millis(at);
            pipeline.kill(slot);
            sleep_millis(downtime_millis);
            pipeline.start(slot);
        }
        Fault::KillInTransaction {
            slot,
            downtime_millis,
        } => {
            wait::try_until(OPEN_TRANSACTION_TIMEOUT, || {
                pipeline.is_in_transaction().then_some(())
            });
            pipeline.kill(slot);
            sleep_millis(downtime_millis);
            pipeline.start(slot);
        }
        Fault::Pause { slot, extra_millis } => {
            pipeline.pause(slot);
            pipeline.until_balanced();
            sleep_millis(extra_millis);
            pipeline.resume(slot);
        }
        Fault::Leave {
            slot,
            downtime_millis,
        } => {
            pipeline.leave(slot);
            sleep_millis(downtime_millis);
            pipeline.start(slot);
        }
        Fault::ExtraMember { stay_millis } => {
            let extra = pipeline.add_slot();
            pipeline.start(extra);
            pipeline.until_balanced();
            sleep_millis(stay_millis);
            pipeline.leave(extra);
        }
        Fault::Node {
            node,
            downtime_millis,
        } => {
            cluster.kill_node(node);
            sleep_millis(downtime_millis);
            cluster.start_node(node);
            // Three brokers only tolerate one failure at a time.
            wait::until("all replicas are in sync", WAIT_TIMEOUT, || {
                cluster.is_in_sync().then_some(())
            });
        }
    }
    pipeline.until_balanced();
}
