//! Runs the rounds. In each one, every entrant consumes the same records once, in an order that changes from round to
//! round.

use std::path::{Path, PathBuf};

use keyway_tests::cluster::Cluster;
use serde::{Deserialize, Serialize};

use crate::cases::Case;
use crate::contender::{Contender, Measurement};
use crate::entrant::Entrant;
use crate::quartiles::Quartiles;
use crate::topics::Topics;

/// The cases to measure, and the number of rounds.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The cases, in report order.
    pub cases: Vec<Case>,
    /// The number of rounds per case.
    pub rounds: usize,
    /// The number of initial rounds in which Java's engine takes part.
    pub java_rounds: usize,
    /// The path of this build.
    pub program: PathBuf,
    /// Another build to compare Keyway's contenders with, instead of the baselines.
    pub beside: Option<PathBuf>,
}

/// The results of a case.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CaseResults {
    /// The benchmark case that was measured.
    pub case: Case,
    /// The entrants with their measurement of each round; `None` for a failed run.
    pub entrants: Vec<(Entrant, Vec<Option<Measurement>>)>,
}

impl Plan {
    /// Measures one case after another. Reports failed runs on stderr.
    pub fn run(self, cluster: &Cluster) -> Vec<CaseResults> {
        let mut topics = Topics::new(cluster);
        let mut compared = Vec::new();
        for case in self.cases {
            let entrants = entrants(&case, &self.program, self.beside.as_deref());
            if entrants.is_empty() {
                continue;
            }
            let topic = topics.with(case.load);
            let mut samples = vec![Vec::with_capacity(self.rounds); entrants.len()];
            for round in 0..self.rounds {
                for index in order(entrants.len(), round) {
                    let entrant = &entrants[index];
                    if entrant.contender.is_java() && round >= self.java_rounds {
                        continue;
                    }
                    let measured = entrant.run(cluster, &case, &topic);
                    log_run(&case, round, entrant, &measured);
                    samples[index].push(measured.ok());
                }
            }
            let entrants = entrants.into_iter().zip(samples).collect();
            compared.push(CaseResults { case, entrants });
        }
        compared
    }
}

fn log_run(case: &Case, round: usize, entrant: &Entrant, measured: &Result<Measurement, String>) {
    let (name, title) = (&case.name, entrant.title());
    match measured {
        Ok(measured) => eprintln!(
            "{name}, round {}: {title}: {:.0} records/s, {:.0} ns of CPU each",
            round + 1,
            measured.rate(),
            measured.cpu()
        ),
        Err(error) => eprintln!("{name}, round {}: {title} FAILED: {error}", round + 1),
    }
}

/// Returns the rows to compare: all contenders of the case, or with `beside` each Keyway contender once per build.
fn entrants(case: &Case, program: &Path, beside: Option<&Path>) -> Vec<Entrant> {
    let entrant = |contender, program: &Path, suffix, baseline| Entrant {
        contender,
        program: program.to_owned(),
        suffix,
        baseline,
    };
    let contenders = case.contenders.iter().copied();
    let Some(other) = beside else {
        return contenders
            .map(|contender| entrant(contender, program, "", 0))
            .collect();
    };
    let keyway_contenders = contenders.filter(|contender| contender.is_keyway());
    let both = |(pair, contender): (usize, Contender)| {
        let before = entrant(contender, other, ", before", 2 * pair);
        [
            before,
            entrant(contender, program, ", this build", 2 * pair),
        ]
    };
    keyway_contenders.enumerate().flat_map(both).collect()
}

/// Returns the order in which the entrants run in a round. With n entrants, each runs once in every position over n
/// rounds, and follows every other entrant equally often over 2n rounds.
pub fn order(entrants: usize, round: usize) -> impl Iterator<Item = usize> {
    let is_mirrored = (round / entrants) % 2 == 1;
    // The sequence 0, 1, -1, 2, -2, .. forms a balanced Latin square, since its successive differences are distinct.
    let step = move |position: usize| {
        if (position % 2 == 1) != is_mirrored {
            position.div_ceil(2)
        } else {
            entrants - position.div_ceil(2)
        }
    };
    (0..entrants).map(move |position| (step(position) + round) % entrants)
}

impl CaseResults {
    /// Returns the number of rounds in which all entrants took part.
    pub fn rounds(&self) -> usize {
        let counts = self.entrants.iter().map(|(_, rounds)| rounds.len());
        counts.min().unwrap_or(0)
    }

    /// Returns the quartiles of a metric over an entrant's rounds.
    pub fn quartiles(
        &self,
        entrant: usize,
        metric: impl Fn(&Measurement) -> f64,
    ) -> Option<Quartiles> {
        let (_, rounds) = &self.entrants[entrant];
        Quartiles::of(rounds.iter().flatten().map(metric))
    }

    /// Returns the quartiles of the per-round ratios to the baseline; `None` for the baseline itself.
    pub fn ratio(&self, entrant: usize, metric: impl Fn(&Measurement) -> f64) -> Option<Quartiles> {
        self.ratio_to(entrant, self.entrants[entrant].0.baseline, metric)
    }

    /// Returns the quartiles of the per-round ratios to `peer`; `None` if that is the entrant itself.
    pub fn ratio_to(
        &self,
        entrant: usize,
        peer: usize,
        metric: impl Fn(&Measurement) -> f64,
    ) -> Option<Quartiles> {
        if peer == entrant {
            return None;
        }
        let pairs = self.entrants[entrant].1.iter().zip(&self.entrants[peer].1);
        let ratio = |(own, other): (&Option<Measurement>, &Option<Measurement>)| {
            Some(metric(own.as_ref()?) / metric(other.as_ref()?))
        };
        Quartiles::of(pairs.filter_map(ratio))
    }

    /// Returns true if a run of any entrant has failed.
    pub fn has_failures(&self) -> bool {
        let mut rounds = self.entrants.iter().flat_map(|(_, rounds)| rounds);
        rounds.any(Option::is_none)
    }
}
