//! Values from librdkafka's statistics: bytes fetched, broker latency and throttling.
//!
//! A partition's `rxbytes` counts the uncompressed keys and values of all fetched records, even those discarded later.
//! Headers, framing and control records do not count. The counter resets when librdkafka drops a partition and is
//! assigned it again. So the total is accumulated here from the differences between reports.

use std::collections::HashMap;

use rdkafka::{ClientContext, Statistics};

use crate::base::metrics::{CLIENT_ROUND_TRIP, CLIENT_THROTTLED, series};

/// About how many of the latest records make up the mean record size.
const RECENT_RECORDS: u64 = 10_000;

/// The bytes fetched from all partitions, including those no longer assigned.
#[derive(Debug, Default)]
pub(super) struct FetchedBytes {
    /// The bytes in the statistics so far.
    reported: u64,
    /// The bytes that polls have returned: a lower bound between two reports.
    received: u64,
    /// The latest records and their bytes, both halved from time to time.
    recent: (u64, u64),
    last_rxbytes: HashMap<String, HashMap<i32, u64>>,
}

impl FetchedBytes {
    /// Adds the records that a poll has returned, with the bytes of their keys and values.
    pub(super) fn received(&mut self, records: usize, bytes: u64) {
        self.received += bytes;
        let halvings = u32::from(self.recent.0 > RECENT_RECORDS);
        self.recent.0 = (self.recent.0 >> halvings) + records as u64;
        self.recent.1 = (self.recent.1 >> halvings) + bytes;
    }

    pub(super) fn mean_record_bytes(&self) -> u64 {
        self.recent.1 / self.recent.0.max(1)
    }

    /// Returns the total bytes fetched so far.
    pub(super) fn total(&self) -> u64 {
        self.reported.max(self.received)
    }

    /// Adds a statistics report, and publishes its broker metrics. Ignores invalid JSON.
    pub(super) fn report(&mut self, json: &[u8]) {
        let Some(report) = parse(json) else { return };
        publish_brokers(&report);
        for (topic, statistics) in report.topics {
            for (partition, statistics) in statistics.partitions {
                self.add(&topic, partition, statistics.rxbytes);
            }
        }
    }

    fn add(&mut self, topic: &str, partition: i32, now: u64) {
        if !self.last_rxbytes.contains_key(topic) {
            self.last_rxbytes.insert(topic.to_owned(), HashMap::new());
        }
        let Some(seen) = self.last_rxbytes.get_mut(topic) else {
            return;
        };
        let before = seen.insert(partition, now).unwrap_or(0);
        self.reported += if now >= before { now - before } else { now };
    }
}

/// Publishes each broker's round-trip and throttle time. librdkafka's windows reset with each report.
fn publish_brokers(report: &Statistics) {
    // Bootstrap addresses have no id, and the connection to the coordinator is a second one to its broker.
    let brokers = report.brokers.values();
    for broker in brokers.filter(|broker| broker.nodeid >= 0 && broker.source != "logical") {
        let id = broker.nodeid.to_string();
        let throttled_millis = broker.throttle.as_ref().map_or(0, |window| window.sum);
        series(CLIENT_THROTTLED, &[&id]).add(throttled_millis.max(0) as f64 / 1e3);
        if let Some(micros) = broker.rtt.as_ref().filter(|window| window.cnt > 0) {
            series(CLIENT_ROUND_TRIP, &[&id]).set(micros.avg as f64 / 1e6);
        }
    }
}

/// Parses the statistics with rdkafka's callback, since rdkafka has no other function for it.
fn parse(json: &[u8]) -> Option<Statistics> {
    struct Parsed(std::sync::Mutex<Option<Statistics>>);
    impl ClientContext for Parsed {
        fn stats(&self, statistics: Statistics) {
            if let Ok(mut slot) = self.0.lock() {
                *slot = Some(statistics);
            }
        }
    }
    let parsed = Parsed(std::sync::Mutex::new(None));
    parsed.stats_raw(json);
    parsed.0.into_inner().ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_reset_is_accumulated() {
        let mut fetched = FetchedBytes::default();
        for (reported, total) in [(100, 100), (150, 150), (150, 150), (20, 170), (30, 180)] {
            fetched.add("t", 0, reported);
            assert_eq!(fetched.total(), total);
        }
        fetched.add("t", 1, 5);
        fetched.received(1, 7);
        assert_eq!(fetched.total(), 185);
    }

    #[test]
    fn received_bytes_count_before_report() {
        let mut fetched = FetchedBytes::default();
        fetched.received(1, 40);
        assert_eq!(fetched.total(), 40);
        fetched.report(b"not JSON");
        assert_eq!(fetched.total(), 40);
    }
}
