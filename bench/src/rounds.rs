//! Runs the rounds. In each one, every entrant consumes the same records once, in an order that changes from round to
//! round.

use std::path::{Path, PathBuf};
use std::process::Command;

use keyway_tests::cluster::{Cluster, Config, TlsCluster};
use serde::{Deserialize, Serialize};

use crate::cases::{Case, ClusterKind};
use crate::contender::{Contender, Measurement, Work};
use crate::entrant::{Entrant, RunOptions};
use crate::quartiles::Quartiles;
use crate::rivals::{self, Trial};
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
    /// The runs that chose the rivals' settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trials: Vec<Trial>,
}

impl Plan {
    /// Measures one case after another, on this cluster unless a case needs another kind. Reports failed runs on stderr.
    pub fn run(self, shared: &Cluster) -> Vec<CaseResults> {
        let other = self.beside.as_deref().map(OtherBuild::at);
        let mut compared = Vec::new();
        for cases in self
            .cases
            .chunk_by(|a, b| a.setup.cluster == b.setup.cluster)
        {
            let dedicated = match cases[0].setup.cluster {
                ClusterKind::Shared => None,
                ClusterKind::Tls => Some(TlsCluster::start().cluster),
                ClusterKind::ThreeReplicas => Some(Cluster::with(Config {
                    nodes: 3,
                    ..Config::default()
                })),
            };
            let cluster = dedicated.as_ref().unwrap_or(shared);
            let mut topics = Topics::new(cluster);
            let measure = |case| self.measure(case, other.as_ref(), cluster, &mut topics);
            compared.extend(cases.iter().filter_map(measure));
        }
        compared
    }

    /// Returns `None` if the case has no entrant.
    fn measure(
        &self,
        case: &Case,
        other: Option<&OtherBuild>,
        cluster: &Cluster,
        topics: &mut Topics<'_>,
    ) -> Option<CaseResults> {
        let entrants = entrants(case, &self.program, other);
        let warm_up = case.warms_up();
        let mut run = |entrant: &Entrant, capacity, label: String| {
            let topic = topics.with(case.load);
            let measured = entrant.run(cluster, case, &topic, RunOptions { capacity, warm_up });
            log_run(case, &label, entrant, &measured);
            measured.ok()
        };
        let mut trials = Vec::new();
        for entrant in &entrants {
            for capacity in rivals::capacities(entrant.contender, case) {
                let measured = run(entrant, Some(capacity), format!("trying {capacity}"));
                trials.push(Trial {
                    contender: entrant.contender,
                    capacity,
                    rate: measured.as_ref().map_or(0.0, Measurement::rate),
                });
            }
        }
        let mut samples = vec![Vec::with_capacity(self.rounds); entrants.len()];
        for round in (0..self.rounds).filter(|_| !entrants.is_empty()) {
            for index in order(entrants.len(), round) {
                let entrant = &entrants[index];
                if entrant.contender.is_java() && round >= self.java_rounds {
                    continue;
                }
                let capacity = rivals::best(&trials, entrant.contender);
                samples[index].push(run(entrant, capacity, format!("round {}", round + 1)));
            }
        }
        (!entrants.is_empty()).then(|| CaseResults {
            case: case.clone(),
            entrants: entrants.into_iter().zip(samples).collect(),
            trials,
        })
    }
}

/// The build to compare with, which may be too old for some arguments.
struct OtherBuild {
    program: PathBuf,
    /// Its help text for `contend`.
    usage: String,
}

impl OtherBuild {
    fn at(program: &Path) -> Self {
        // If the program can't start, each of its runs reports that.
        let help = Command::new(program).args(["contend", "--help"]).output();
        Self {
            program: program.to_owned(),
            usage: String::from_utf8_lossy(&help.map(|it| it.stdout).unwrap_or_default())
                .into_owned(),
        }
    }

    /// Returns false if that build lacks the case's workload, or its contenders with a store on disk.
    fn can_run(&self, case: &Case) -> bool {
        let lacks = |it: &Contender| it.has_store_on_disk() && !self.usage.contains(&it.name());
        (case.work != Work::Headers || self.usage.contains("headers"))
            && !case.contenders.iter().any(lacks)
    }
}

fn log_run(case: &Case, run: &str, entrant: &Entrant, measured: &Result<Measurement, String>) {
    let (name, title) = (&case.name, entrant.title());
    match measured {
        Ok(measured) => eprintln!(
            "{name}, {run}: {title}: {:.0} records/s, {:.0} ns of CPU each",
            measured.rate(),
            measured.cpu()
        ),
        Err(error) => eprintln!("{name}, {run}: {title} FAILED: {error}"),
    }
}

/// Returns the rows to compare: all contenders of the case, or with `beside` each Keyway contender once per build.
fn entrants(case: &Case, program: &Path, beside: Option<&OtherBuild>) -> Vec<Entrant> {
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
    let keyway_contenders = contenders.filter(|it| it.is_keyway() && other.can_run(case));
    let both = |(pair, contender): (usize, Contender)| {
        let before = entrant(contender, &other.program, ", before", 2 * pair);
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

    /// Returns an entrant's name in the report, with a rival's setting.
    pub fn title(&self, entrant: usize) -> String {
        let (entrant, _) = &self.entrants[entrant];
        match rivals::setting(entrant.contender, &self.case, &self.trials) {
            Some(setting) => format!("{}, {setting}", entrant.title()),
            None => entrant.title(),
        }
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
