//! The results file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::rounds::CaseResults;

/// The figures of each scenario, by its name.
pub(super) type Scenarios = BTreeMap<String, Value>;

/// Everything that one run has measured.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    /// The hardware and the software versions.
    pub machine: Vec<String>,
    /// The duration of each suite that has finished.
    pub suite_seconds: BTreeMap<String, u64>,
    /// The figures of each scenario, by its name.
    pub scenarios: Scenarios,
    /// Each round of the throughput and latency cases.
    pub cases: Vec<CaseResults>,
}

impl Results {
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
}
