//! Compares a run with the speed that Keyway is to have.

use std::fmt::Write as _;

use crate::cases::grouped;
use crate::contend::{Contender, Measured};
use crate::rounds::Compared;

/// A ratio that is to be reached.
struct Target {
    case: &'static str,
    contender: Contender,
    figure: Figure,
    over: Over,
    goal: f64,
    /// The reason why it may not be reached, as profiles show it.
    in_the_way: &'static str,
}

/// The figure that is compared.
#[derive(Clone, Copy)]
enum Figure {
    /// Processor time for a record: less is better.
    Cpu,
    /// Records a second: more is better.
    Rate,
}

/// The divisor of a figure.
enum Over {
    /// The same figure of the case's first contender, in the same round.
    First,
    /// The same contender's median in another case.
    Case(&'static str),
    /// This many a second. Such a target holds for one machine and run.
    Rate(u64),
}

const FETCHING: &str =
    "on two cores, which the broker shares: librdkafka needs half of a record's time to fetch it";
const TASKS: &str = "each record has a task of its own, so that handlers can use all cores: that is over half of its CPU, and \
    the order of keys a quarter. Using tasks again gains nothing. The peer's futures share one task";
const ROUND_TRIP: &str = "a free call gets its next record by way of the member's thread, which has to wake up. The peer starts \
    the next one where the last has ended";
const VERSIONS: &str = "each step leaves a version of its state, which the member's thread moves to the changelog and the store";

const TARGETS: &[Target] = &[
    cpu("nothing", Contender::Key, 0.85, FETCHING),
    rate("nothing", Contender::Key, 1.15, FETCHING),
    rate("nothing", Contender::Partition, 1.15, FETCHING),
    rate("nothing", Contender::Unordered, 1.15, FETCHING),
    cpu("nothing-1000-partitions", Contender::Key, 1.0, FETCHING),
    Target {
        over: Over::Case("nothing"),
        ..rate(
            "nothing-million-keys",
            Contender::Key,
            0.9,
            "the table of a million keys is larger than the processor's caches",
        )
    },
    rate("wait-1ms-64", Contender::Key, 1.0, ROUND_TRIP),
    rate("wait-1ms-256", Contender::Key, 1.0, ROUND_TRIP),
    rate("wait-1ms-1024", Contender::Key, 1.0, ROUND_TRIP),
    rate("wait-1ms-10000", Contender::Key, 1.0, ROUND_TRIP),
    cpu("wait-1ms-64", Contender::Key, 1.3, TASKS),
    rate(
        "causal-past",
        Contender::Causal,
        0.8,
        "reading the header of each record. And the price of the next case: a fetch takes less of each partition, so it brings \
         only one of these large batches",
    ),
    rate(
        "causal-recent",
        Contender::Causal,
        0.6,
        "a batch of each partition has to be in memory at once, up to 1 MB each. librdkafka fetches some partitions three times \
         before another once; those that get too far ahead wait in the gate, and are paused and fetched again",
    ),
    rate(
        "stages-new-keys",
        Contender::Fold,
        0.6,
        "twice as many messages are written",
    ),
    rate("stages-few-keys", Contender::Fold, 0.8, VERSIONS),
    rate("stages-new-keys", Contender::StateOnly, 0.8, VERSIONS),
    Target {
        over: Over::Rate(300_000),
        ..rate("stages-restore", Contender::Restore, 1.0, FETCHING)
    },
    Target {
        over: Over::Rate(1_000_000),
        ..rate(
            "stages-restore",
            Contender::Restart,
            1.0,
            "when fjall is opened, it puts its whole journal into memory again, some 64 MB. No setting makes that smaller",
        )
    },
];

const fn cpu(
    case: &'static str,
    contender: Contender,
    goal: f64,
    in_the_way: &'static str,
) -> Target {
    Target {
        case,
        contender,
        figure: Figure::Cpu,
        over: Over::First,
        goal,
        in_the_way,
    }
}

const fn rate(
    case: &'static str,
    contender: Contender,
    goal: f64,
    in_the_way: &'static str,
) -> Target {
    Target {
        figure: Figure::Rate,
        ..cpu(case, contender, goal, in_the_way)
    }
}

impl Figure {
    fn of(self, measured: &Measured) -> f64 {
        match self {
            Figure::Cpu => measured.cpu(),
            Figure::Rate => measured.rate(),
        }
    }
}

impl Target {
    /// Returns the ratio in this run, with the titles of what was divided; `None` if the run lacks one of them.
    fn measured(&self, all: &[Compared]) -> Option<(f64, String)> {
        let case = |name: &str| all.iter().find(|found| found.case.name == name);
        let place = |found: &Compared| {
            let mut entrants = found.entrants.iter();
            entrants.position(|(entrant, _)| entrant.contender == self.contender)
        };
        let figure = |measured: &Measured| self.figure.of(measured);
        let found = case(self.case)?;
        let own = place(found)?;
        let title = found.entrants[own].0.title();
        let what = match self.figure {
            Figure::Cpu => "CPU",
            Figure::Rate => "rate",
        };
        match self.over {
            Over::First => {
                let ratio = found.ratio(own, figure)?;
                let peer = found.entrants[found.entrants[own].0.peer].0.title();
                let case = &found.case.title;
                Some((ratio.middle, format!("{what}, {case}: {title} / {peer}")))
            }
            Over::Rate(rate) => {
                let ratio = found.spread(own, figure)?.middle / rate as f64;
                Some((
                    ratio,
                    format!("{what}, {title} / {} keys a second", grouped(rate)),
                ))
            }
            Over::Case(other) => {
                let other = case(other)?;
                let before = other.spread(place(other)?, figure)?;
                let ratio = found.spread(own, figure)?.middle / before.middle;
                let (case, other) = (&found.case.title, &other.case.title);
                Some((ratio, format!("{what}, {title}: {case} / {other}")))
            }
        }
    }

    fn is_reached(&self, ratio: f64) -> bool {
        match self.figure {
            Figure::Cpu => ratio <= self.goal,
            Figure::Rate => ratio >= self.goal,
        }
    }
}

/// Returns the targets that this run has measured, as a table; nothing if there are none.
pub fn table(all: &[Compared]) -> String {
    let mut lines = String::new();
    for target in TARGETS {
        let Some((ratio, what)) = target.measured(all) else {
            continue;
        };
        let sign = match target.figure {
            Figure::Cpu => "at most",
            Figure::Rate => "at least",
        };
        let in_the_way = match target.is_reached(ratio) {
            true => "",
            false => target.in_the_way,
        };
        writeln!(
            lines,
            "| {what} | {sign} {:.2} | {ratio:.2} | {in_the_way} |",
            target.goal
        )
        .expect("a string takes all");
    }
    if lines.is_empty() {
        return lines;
    }
    format!(
        "## Beside what we want\n\nRatios, medians of the rounds. Where one falls short, the last column says what profiles show in \
         the way.\n\n| ratio | goal | now | in the way |\n|---|---:|---:|---|\n{lines}\n"
    )
}
