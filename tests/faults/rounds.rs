//! Rounds of random faults, while records are fed without a pause. The seed determines the protocol and the faults.

use std::fmt;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::doom::{Doom, Point};
use keyway_tests::event_log::Kind;
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use crate::crew::{Crew, PATIENCE, pass};
use crate::points::die;

/// Faults of one round.
const FAULTS: usize = 2;

/// Records that are fed each time the members are checked.
const PORTION: usize = 160;

/// The faults of a member.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// SIGKILL after this many milliseconds of work.
    Kill(u64),
    /// The member kills itself at this point.
    Die(Doom),
    /// SIGTERM, then SIGKILL after this many milliseconds.
    Hurry(u64),
    /// SIGSTOP until other members own its partitions, then SIGCONT.
    Pause(u64),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill(millis) => write!(f, "killed after {millis} ms"),
            Fault::Die(doom) => write!(f, "dies at {doom}"),
            Fault::Hurry(millis) => write!(f, "told to end, killed {millis} ms later"),
            Fault::Pause(millis) => write!(f, "paused after {millis} ms"),
        }
    }
}

impl Fault {
    fn drawn(random: &mut Random) -> Fault {
        let at = random.pick(&Point::ALL);
        let time = match at {
            Point::BeforeHandler | Point::AfterHandler => random.below(1..200),
            Point::BeforeCommit | Point::AfterCommit => random.below(1..40),
            _ => random.below(1..3),
        };
        let millis = random.below(0..1_500);
        match random.below(0..5) {
            0 => Fault::Kill(millis),
            1 => Fault::Hurry(millis / 5),
            2 => Fault::Pause(millis),
            _ => Fault::Die(Doom { at, time }),
        }
    }
}

/// Counts over all rounds.
#[derive(Default)]
struct Figures {
    records: usize,
    repeated: usize,
    kills: usize,
}

#[test]
fn rounds_of_faults() {
    let rounds = number("KEYWAY_FAULT_ROUNDS").unwrap_or(3);
    let first = seed("KEYWAY_FAULT_SEED");
    let mut figures = Figures::default();
    let mut run = 0;
    // A member that is told to end may be gone before its kill. Further rounds make up for that.
    while run < rounds || (figures.kills < rounds as usize && run < 3 * rounds) {
        round(first + run, &mut figures);
        run += 1;
    }
    println!(
        "{run} rounds: {} records, {} repeated, {} members killed or paused",
        figures.records, figures.repeated, figures.kills
    );
    assert!(figures.kills >= rounds as usize, "faults occurred");
}

fn round(seed: u64, figures: &mut Figures) {
    let mut random = Random::of(seed);
    let protocol = random.pick(&Protocol::ALL);
    let faults: Vec<Fault> = (0..FAULTS).map(|_| Fault::drawn(&mut random)).collect();
    let told: Vec<String> = faults.iter().map(Fault::to_string).collect();
    let began = Instant::now();
    println!(
        "KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {protocol:?}, {}",
        told.join(", ")
    );

    let mut crew = Crew::new(Cluster::start(), protocol, Duration::from_millis(10));
    let (stays, suffers) = (crew.seat(), crew.seat());
    crew.feed(PORTION);
    crew.start(stays, None);
    let mut suffered = 0;
    for fault in faults {
        let came = crew.while_fed(PORTION, |crew| suffer(crew, stays, suffers, fault));
        suffered += usize::from(came);
    }
    crew.start(suffers, None);
    crew.until_held_by(&[stays, suffers]);
    crew.feed(PORTION);
    crew.until_all_finished();
    for seat in [stays, suffers] {
        crew.ask_to_end(seat);
    }
    for seat in [stays, suffers] {
        crew.until_ended(seat);
    }
    let tally = crew.judge();
    println!(
        "  {:.0?}: {} records, {} repeated, {} killed or paused",
        began.elapsed(),
        tally.finished,
        tally.repeated,
        tally.kills
    );
    assert_eq!(tally.kills, suffered, "{tally:?}");
    figures.records += tally.finished;
    figures.repeated += tally.repeated;
    figures.kills += tally.kills;
}

/// Inflicts one fault, after which that member is gone. Returns false if the member ended by itself before it could be
/// killed.
fn suffer(crew: &mut Crew<'_>, stays: usize, suffers: usize, fault: Fault) -> bool {
    if let Fault::Die(doom) = fault {
        die(crew, stays, suffers, doom);
        return true;
    }
    let done = crew.log(suffers).count(Kind::Done);
    crew.start(suffers, None);
    wait::until("work of its own", PATIENCE, || {
        (crew.log(suffers).count(Kind::Done) > done).then_some(())
    });
    match fault {
        Fault::Kill(millis) => {
            pass(millis);
            crew.kill(suffers);
            true
        }
        Fault::Hurry(millis) => {
            crew.ask_to_end(suffers);
            pass(millis);
            crew.kill_if_there(suffers)
        }
        Fault::Pause(millis) => {
            pass(millis);
            crew.pause(suffers);
            crew.until_held_by(&[stays]);
            crew.resume(suffers);
            crew.until_held_by(&[stays, suffers]);
            crew.end(suffers);
            true
        }
        Fault::Die(_) => unreachable!("it was dealt with above"),
    }
}
