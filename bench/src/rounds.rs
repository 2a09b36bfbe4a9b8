//! Rounds. In each one, every entrant reads the same records once. The order changes from round to round.

use std::path::{Path, PathBuf};

use keyway_tests::cluster::Cluster;

use crate::cases::Case;
use crate::contend::{Contender, Measured};
use crate::entrant::Entrant;
use crate::spread::Spread;
use crate::topics::Topics;

/// The cases to measure, and the number of rounds.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The cases, in the order of the page.
    pub cases: Vec<Case>,
    /// The rounds of each case.
    pub rounds: usize,
    /// The first rounds, in which Java's engine takes part.
    pub java_rounds: usize,
    /// The path of this build.
    pub program: PathBuf,
    /// Another build that Keyway's contenders are compared with, in place of the peers.
    pub beside: Option<PathBuf>,
}

/// The figures of a case.
#[derive(Debug)]
pub struct Compared {
    /// The case.
    pub case: Case,
    /// The entrants with their figures of each round; `None` for a run that failed.
    pub entrants: Vec<(Entrant, Vec<Option<Measured>>)>,
}

impl Plan {
    /// Measures one case after another. Reports failed runs on stderr.
    pub fn run(self, cluster: &Cluster) -> Vec<Compared> {
        let mut topics = Topics::new(cluster);
        let mut compared = Vec::new();
        for case in self.cases {
            let entrants = entrants(&case, &self.program, self.beside.as_deref());
            if entrants.is_empty() {
                continue;
            }
            let topic = topics.with(case.load);
            let mut figures = vec![Vec::with_capacity(self.rounds); entrants.len()];
            for round in 0..self.rounds {
                for place in order(entrants.len(), round) {
                    let entrant = &entrants[place];
                    if entrant.contender.is_java() && round >= self.java_rounds {
                        continue;
                    }
                    let measured = entrant.run(cluster, &case, &topic);
                    tell(&case, round, entrant, &measured);
                    figures[place].push(measured.ok());
                }
            }
            let entrants = entrants.into_iter().zip(figures).collect();
            compared.push(Compared { case, entrants });
        }
        compared
    }
}

fn tell(case: &Case, round: usize, entrant: &Entrant, measured: &Result<Measured, String>) {
    let (name, title) = (&case.name, entrant.title());
    match measured {
        Ok(measured) => eprintln!(
            "{name}, round {}: {title}: {:.0} records/s, {:.0} ns of CPU each",
            round + 1,
            measured.rate(),
            measured.cpu()
        ),
        Err(why) => eprintln!("{name}, round {}: {title} FAILED: {why}", round + 1),
    }
}

/// Returns the entrants: all contenders of the case, or each of Keyway's in both builds.
fn entrants(case: &Case, program: &Path, beside: Option<&Path>) -> Vec<Entrant> {
    let entrant = |contender, program: &Path, suffix, peer| Entrant {
        contender,
        program: program.to_owned(),
        suffix,
        peer,
    };
    let contenders = case.contenders.iter().copied();
    let Some(other) = beside else {
        return contenders
            .map(|contender| entrant(contender, program, "", 0))
            .collect();
    };
    let of_keyway = contenders.filter(|contender| contender.is_keyway());
    let both = |(pair, contender): (usize, Contender)| {
        let before = entrant(contender, other, ", before", 2 * pair);
        [
            before,
            entrant(contender, program, ", this build", 2 * pair),
        ]
    };
    of_keyway.enumerate().flat_map(both).collect()
}

/// Returns the order of the entrants in a round. Over as many rounds as entrants, each one runs once at every position.
/// Over twice as many, each one follows every other equally often.
pub fn order(entrants: usize, round: usize) -> impl Iterator<Item = usize> {
    let is_mirrored = (round / entrants) % 2 == 1;
    // 0, 1, -1, 2, -2, ..: neighbours lie apart by different distances.
    let step = move |turn: usize| match (turn % 2 == 1) != is_mirrored {
        true => turn.div_ceil(2),
        false => entrants - turn.div_ceil(2),
    };
    (0..entrants).map(move |turn| (step(turn) + round) % entrants)
}

impl Compared {
    /// Returns the spread of a figure over the rounds of an entrant.
    pub fn spread(&self, entrant: usize, figure: impl Fn(&Measured) -> f64) -> Option<Spread> {
        let (_, rounds) = &self.entrants[entrant];
        Spread::of(rounds.iter().flatten().map(figure))
    }

    /// Returns the spread of the ratios to the peer, one from each round. Returns `None` for the peer itself.
    pub fn ratio(&self, entrant: usize, figure: impl Fn(&Measured) -> f64) -> Option<Spread> {
        let (Entrant { peer, .. }, rounds) = &self.entrants[entrant];
        if *peer == entrant {
            return None;
        }
        let pairs = rounds.iter().zip(&self.entrants[*peer].1);
        let ratio = |(own, other): (&Option<Measured>, &Option<Measured>)| {
            Some(figure(own.as_ref()?) / figure(other.as_ref()?))
        };
        Spread::of(pairs.filter_map(ratio))
    }

    /// Returns true if a run of any entrant has failed.
    pub fn has_failures(&self) -> bool {
        let mut rounds = self.entrants.iter().flat_map(|(_, rounds)| rounds);
        rounds.any(Option::is_none)
    }
}
