//! Arguments, a producer and medians, shared by all measurements.

use std::collections::BTreeMap;

use rdkafka::producer::BaseProducer;

use crate::cluster::Cluster;

/// Reads numeric options such as `--records 1000`. Those that are not given keep their defaults.
///
/// # Panics
/// At an unknown name, or a value that is not a number.
pub fn numbers<const N: usize>(defaults: [(&'static str, u64); N]) -> BTreeMap<&'static str, u64> {
    let mut numbers = BTreeMap::from(defaults);
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    for pair in arguments.chunks(2) {
        let [name, value] = pair else {
            panic!("{} has no value", pair[0])
        };
        let known: Vec<_> = numbers.keys().copied().collect();
        let number = name
            .strip_prefix("--")
            .and_then(|name| numbers.get_mut(name))
            .unwrap_or_else(|| panic!("no such option: {name}; there are {known:?}"));
        *number = value
            .parse()
            .unwrap_or_else(|_| panic!("{name} {value}: a number"));
    }
    numbers
}

/// Creates a producer that writes in large batches, and in order: a new topic may refuse the first batch, and records that name others
/// by their offsets would then be their own causes.
///
/// # Panics
/// If librdkafka refuses its configuration.
pub fn producer(cluster: &Cluster) -> BaseProducer {
    cluster
        .client()
        .set("enable.idempotence", "true")
        .set("linger.ms", "20")
        .set("batch.num.messages", "10000")
        .set("queue.buffering.max.messages", "1000000")
        .create()
        .expect("a producer")
}

/// Returns the median.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
