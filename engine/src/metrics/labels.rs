//! The labels that tell the engines of one process apart.

use crate::build_error::{BuildError, in_range};

/// The labels of the first release's metrics, and two that Prometheus reserves for histograms and summaries.
const RESERVED: [&str; 8] = [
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

impl Labels {
    /// Adds a label, or replaces the one of this name.
    pub(crate) fn set(&mut self, name: String, value: String) {
        self.0.retain(|(its, _)| *its != name);
        self.0.push((name, value));
    }

    /// Returns a metric's own labels, followed by these. One with the name of an own label is renamed, as Prometheus does.
    pub(super) fn after(&self, names: &[&str], values: &[String]) -> Vec<(String, String)> {
        let own = names
            .iter()
            .map(|name| (*name).to_owned())
            .zip(values.iter().cloned());
        let given = self
            .0
            .iter()
            .map(|(name, value)| match names.contains(&name.as_str()) {
                true => (format!("exported_{name}"), value.clone()),
                false => (name.clone(), value.clone()),
            });
        own.chain(given).collect()
    }

    pub(crate) fn check(&self) -> Result<(), BuildError> {
        let mut names = self.0.iter().map(|(name, _)| name.as_str());
        names.try_for_each(|name| {
            in_range(
                "metric_label",
                format_args!("`{name}`"),
                !name.is_empty() && !RESERVED.contains(&name),
                "another name: topic, partition, reason, kind, answer and outcome are the engine's own, and Prometheus \
                 reserves le and quantile",
            )
        })
    }
}
