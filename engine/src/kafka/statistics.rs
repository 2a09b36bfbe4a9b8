//! Figures from librdkafka's statistics: the bytes fetched, the brokers' delays, and a producer's epoch.
//!
//! `rxbytes` of a partition counts the uncompressed keys and values of all fetched records, even of those that are discarded
//! later. Headers, framing and control records do not count. When librdkafka forgets a partition and gets it again, the figure
//! restarts at
//! 0. So the sum is kept here, from the difference between two reports.

use std::collections::HashMap;

use rdkafka::{ClientContext, Statistics};

use crate::metrics::{CLIENT_ROUND_TRIP, CLIENT_THROTTLED, series};

/// The sum over all partitions, those that were given back included.
#[derive(Debug, Default)]
pub(super) struct FetchedBytes {
    /// The bytes in the statistics so far.
    reported: u64,
    /// The bytes that polls have returned: a lower bound between two reports.
    received: u64,
    last: HashMap<String, HashMap<i32, u64>>,
}

impl FetchedBytes {
    /// Adds the keys and values that a poll has returned.
    pub(super) fn received(&mut self, bytes: u64) {
        self.received += bytes;
    }

    /// Returns the sum so far.
    pub(super) fn total(&self) -> u64 {
        self.reported.max(self.received)
    }

    /// Adds a report, and publishes its figures about brokers. Ignores text that is none.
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
        if !self.last.contains_key(topic) {
            self.last.insert(topic.to_owned(), HashMap::new());
        }
        let Some(seen) = self.last.get_mut(topic) else {
            return;
        };
        let before = seen.insert(partition, now).unwrap_or(0);
        self.reported += if now >= before { now - before } else { now };
    }
}

/// Publishes each broker's round trip and throttled time. librdkafka's windows begin anew with each report.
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

/// Returns the producer's epoch, once it has one. For a transactional id, that is how often another producer has taken it over.
pub(super) fn producer_epoch(json: &[u8]) -> Option<i64> {
    let epoch = parse(json)?.eos?.producer_epoch;
    (epoch >= 0).then_some(epoch)
}

/// Parses the statistics with rdkafka's callback, since rdkafka has no other function for it.
fn parse(json: &[u8]) -> Option<Statistics> {
    struct Parsed(std::sync::Mutex<Option<Statistics>>);
    impl ClientContext for Parsed {
        fn stats(&self, statistics: Statistics) {
            if let Ok(mut place) = self.0.lock() {
                *place = Some(statistics);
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
    fn a_partition_that_starts_again_at_zero_is_added() {
        let mut fetched = FetchedBytes::default();
        for (reported, total) in [(100, 100), (150, 150), (150, 150), (20, 170), (30, 180)] {
            fetched.add("t", 0, reported);
            assert_eq!(fetched.total(), total);
        }
        fetched.add("t", 1, 5);
        fetched.received(7);
        assert_eq!(fetched.total(), 185);
    }

    #[test]
    fn what_was_received_counts_until_it_is_reported() {
        let mut fetched = FetchedBytes::default();
        fetched.received(40);
        assert_eq!(fetched.total(), 40);
        fetched.report(b"not JSON");
        assert_eq!(fetched.total(), 40);
    }
}
