//! Constant labels that distinguish the engines of one process.

use std::fmt;

/// Label names that the application may not use: those of the first release's metrics, and two that Prometheus reserves
/// for histograms and summaries.
const RESERVED_LABELS: [&str; 8] = [
    "answer",
    "kind",
    "outcome",
    "partition",
    "reason",
    "topic",
    "le",
    "quantile",
];

/// The labels that the application gives to an engine's metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Labels(Vec<(String, String)>);

/// The order of labels does not distinguish series.
impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().all(|label| other.0.contains(label))
    }
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = self.0.iter().map(|(name, value)| (name, value));
        f.debug_map().entries(labels).finish()
    }
}

impl Labels {
    /// Returns the first name that is empty or reserved.
    pub(crate) fn invalid_name(&self) -> Option<&str> {
        let mut names = self.0.iter().map(|(name, _)| name.as_str());
        names.find(|name| name.is_empty() || RESERVED_LABELS.contains(name))
    }

    /// Adds a label, or replaces the one of this name.
    pub(crate) fn set(&mut self, name: String, value: String) {
        self.0.retain(|(existing, _)| *existing != name);
        self.0.push((name, value));
    }

    /// Returns a metric's own labels, followed by the application's. A clashing name gets the prefix `exported_`, as in
    /// Prometheus.
    pub(super) fn appended_to(&self, names: &[&str], values: &[String]) -> Vec<(String, String)> {
        let own = names
            .iter()
            .map(|name| (*name).to_owned())
            .zip(values.iter().cloned());
        let given = self.0.iter().map(|(name, value)| {
            if names.contains(&name.as_str()) {
                (format!("exported_{name}"), value.clone())
            } else {
                (name.clone(), value.clone())
            }
        });
        own.chain(given).collect()
    }
}
