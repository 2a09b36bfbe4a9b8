//! Rounds of random faults while records keep arriving. The seed determines the protocol and the faults.

use std::fmt;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::crash_point::{CrashPoint, Point};
use keyway_tests::event_log::Kind;
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use crate::crash_points::start_and_crash;
use crate::fleet::{Fleet, WAIT_TIMEOUT, sleep_millis};

/// Faults per round.
const FAULTS_PER_ROUND: usize = 2;

/// The number of records produced at a time.
const BATCH: usize = 160;

/// An injected member fault.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// SIGKILL after this many milliseconds of processing.
    Kill(u64),
    /// The member kills itself at this point.
    Crash(CrashPoint),
    /// SIGTERM, then SIGKILL after this many milliseconds.
    TermThenKill(u64),
    /// SIGSTOP after this many milliseconds, and SIGCONT once other members own the partitions.
    Pause(u64),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill(millis) => write!(f, "killed after {millis} ms"),
            Fault::Crash(crash_at) => write!(f, "crashes at {crash_at}"),
            Fault::TermThenKill(millis) => write!(f, "SIGTERM, and SIGKILL {millis} ms later"),
            Fault::Pause(millis) => write!(f, "paused after {millis} ms"),
        }
    }
}

impl Fault {
    fn choose_random(random: &mut Random) -> Fault {
        let at = random.pick(&Point::ALL);
        let time = match at {
            Point::BeforeHandler | Point::AfterHandler => random.below(1..200),
            Point::BeforeCommit | Point::AfterCommit => random.below(1..40),
            _ => random.below(1..3),
        };
        let millis = random.below(0..1_500);
        match random.below(0..5) {
            0 => Fault::Kill(millis),
            1 => Fault::TermThenKill(millis / 5),
            2 => Fault::Pause(millis),
            _ => Fault::Crash(CrashPoint { at, time }),
        }
    }
}

/// Totals over all rounds.
#[derive(Default)]
struct Totals {
    records: usize,
    repeated: usize,
    kills: usize,
}

#[test]
#[ignore = "faults"]
fn rounds_of_faults() {
    let rounds = number("KEYWAY_FAULT_ROUNDS").unwrap_or(3);
    let first = seed("KEYWAY_FAULT_SEED");
    let mut totals = Totals::default();
    let mut run = 0;
    // A member may exit after SIGTERM before it is killed. Extra rounds make up for that.
    while run < rounds || (totals.kills < rounds as usize && run < 3 * rounds) {
        run_round(first + run, &mut totals);
        run += 1;
    }
    println!(
        "{run} rounds: {} records, {} repeated, {} members killed or paused",
        totals.records, totals.repeated, totals.kills
    );
    assert!(totals.kills >= rounds as usize, "too few faults occurred");
}

fn run_round(seed: u64, totals: &mut Totals) {
    let mut random = Random::of(seed);
    let protocol = random.pick(Protocol::selected());
    let faults: Vec<Fault> = (0..FAULTS_PER_ROUND)
        .map(|_| Fault::choose_random(&mut random))
        .collect();
    let descriptions: Vec<String> = faults.iter().map(Fault::to_string).collect();
    let began = Instant::now();
    println!(
        "KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {protocol:?}, {}",
        descriptions.join(", ")
    );

    let mut fleet = Fleet::new(Cluster::start(), protocol, Duration::from_millis(10));
    let (survivor, victim) = (fleet.add_slot(), fleet.add_slot());
    fleet.feed(BATCH);
    fleet.start_survivor(survivor);
    let mut injected = 0;
    for fault in faults {
        let occurred =
            fleet.while_producing(BATCH, |fleet| inject_fault(fleet, survivor, victim, fault));
        injected += usize::from(occurred);
    }
    fleet.start(victim, None);
    fleet.until_owned_by(&[survivor, victim]);
    fleet.feed(BATCH);
    fleet.until_all_finished();
    for slot in [survivor, victim] {
        fleet.send_sigterm(slot);
    }
    for slot in [survivor, victim] {
        fleet.until_ended(slot);
    }
    let stats = fleet.verify();
    println!(
        "  {:.0?}: {} records, {} repeated, {} killed or paused",
        began.elapsed(),
        stats.finished,
        stats.repeated,
        stats.kills
    );
    assert_eq!(stats.kills, injected, "{stats:?}");
    totals.records += stats.finished;
    totals.repeated += stats.repeated;
    totals.kills += stats.kills;
}

/// Injects one fault, after which the victim is gone. Returns false if it exited before it could be killed.
fn inject_fault(fleet: &mut Fleet<'_>, survivor: usize, victim: usize, fault: Fault) -> bool {
    if let Fault::Crash(crash_at) = fault {
        start_and_crash(fleet, survivor, victim, crash_at);
        return true;
    }
    let done = fleet.log(victim).count(Kind::Done);
    fleet.start(victim, None);
    wait::until("the victim is processing", WAIT_TIMEOUT, || {
        (fleet.log(victim).count(Kind::Done) > done).then_some(())
    });
    match fault {
        Fault::Kill(millis) => {
            sleep_millis(millis);
            fleet.kill(victim);
            true
        }
        Fault::TermThenKill(millis) => {
            fleet.send_sigterm(victim);
            sleep_millis(millis);
            fleet.kill_if_running(victim)
        }
        Fault::Pause(millis) => {
            sleep_millis(millis);
            fleet.pause(victim);
            fleet.until_owned_by(&[survivor]);
            fleet.resume(victim);
            fleet.until_owned_by(&[survivor, victim]);
            fleet.end(victim);
            true
        }
        Fault::Crash(_) => unreachable!("handled above"),
    }
}
