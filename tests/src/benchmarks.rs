//! Argument parsing, a producer, medians and output, shared by the benchmarks.

use std::collections::BTreeMap;

use rdkafka::ClientConfig;
use rdkafka::producer::BaseProducer;

use crate::cluster::Cluster;

/// Parses numeric command-line options such as `--records 1000`. Options that are not given keep their defaults.
///
/// # Panics
/// If an option is unknown, or its value is not a number.
pub fn numeric_options<const N: usize>(
    defaults: [(&'static str, u64); N],
) -> BTreeMap<&'static str, u64> {
    let mut numeric_options = BTreeMap::from(defaults);
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    for pair in arguments.chunks(2) {
        let [name, value] = pair else {
            panic!("option {} has no value", pair[0])
        };
        let known: Vec<_> = numeric_options.keys().copied().collect();
        let number = name
            .strip_prefix("--")
            .and_then(|name| numeric_options.get_mut(name))
            .unwrap_or_else(|| panic!("unknown option {name}; expected one of {known:?}"));
        *number = value
            .parse()
            .unwrap_or_else(|_| panic!("{name} {value}: expected a number"));
    }
    numeric_options
}

/// Creates an idempotent producer that writes large batches in order. Without idempotence a new topic may reject the
/// first batch and reorder the records, so that records which name their causes by offset would depend on themselves.
///
/// # Panics
/// If librdkafka rejects its configuration.
pub fn producer(cluster: &Cluster) -> BaseProducer {
    producer_config(cluster).create().expect("a producer")
}

/// Returns the properties of [`producer`].
pub fn producer_config(cluster: &Cluster) -> ClientConfig {
    let mut client = cluster.client();
    client
        .set("enable.idempotence", "true")
        .set("linger.ms", "20")
        .set("batch.num.messages", "10000")
        .set("queue.buffering.max.messages", "1000000");
    client
}

/// Prints a scenario's figures as one line of JSON, which `keyway-bench report` collects.
pub fn print_figures(scenario: &str, figures: &serde_json::Value) {
    println!("{}", serde_json::json!({ scenario: figures }));
}

/// Returns the median.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
