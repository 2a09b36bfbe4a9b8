//! The results file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::rounds::CaseResults;

/// The figures of each scenario, by its name.
pub(super) type Scenarios = BTreeMap<String, Value>;

/// The latest measurements of each suite.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    /// Where the measurements come from, oldest first. No suite is in two runs.
    pub runs: Vec<Run>,
    /// The figures of each scenario, by its name.
    pub scenarios: Scenarios,
    /// Each round of the throughput and latency cases.
    pub cases: Vec<CaseResults>,
}

/// One run of `report`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Run {
    /// The hardware and the software versions.
    pub machine: Vec<String>,
    /// The duration of each suite that has finished.
    pub suite_seconds: BTreeMap<String, u64>,
}

impl Results {
    /// Creates the results of a run that has measured nothing yet.
    pub fn starting_on(machine: Vec<String>) -> Self {
        let run = Run {
            machine,
            ..Run::default()
        };
        Self {
            runs: vec![run],
            ..Self::default()
        }
    }

    /// Reads a results file.
    ///
    /// # Errors
    /// If it is missing or invalid.
    pub fn load(path: &Path) -> Result<Self, String> {
        let read = fs::read(path).and_then(|json| Ok(serde_json::from_slice(&json)?));
        read.map_err(|error| format!("{}: {error}; run `report` without options", path.display()))
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), String> {
        let json = serde_json::to_string_pretty(self).expect("results serialize to JSON");
        fs::write(path, json + "\n").map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Returns true if this suite has been measured.
    pub fn has(&self, suite: &str) -> bool {
        self.runs
            .iter()
            .any(|run| run.suite_seconds.contains_key(suite))
    }

    /// Replaces what `newer` has measured, and keeps the rest. A run is forgotten once all its suites are replaced.
    pub fn merge(&mut self, newer: Self) {
        for run in &mut self.runs {
            run.suite_seconds.retain(|suite, _| !newer.has(suite));
        }
        self.runs.retain(|run| !run.suite_seconds.is_empty());
        self.runs.extend(newer.runs);
        self.scenarios.extend(newer.scenarios);
        for results in newer.cases {
            match self
                .cases
                .iter_mut()
                .find(|it| it.case.name == results.case.name)
            {
                Some(older) => *older = results,
                None => self.cases.push(results),
            }
        }
    }
}
