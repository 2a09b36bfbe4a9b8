//! Counts the brokers' responses, for choosing the fetch size and timeouts, and for reporting when that size limits throughput.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;

use super::config::{configured_duration, partition_fetch_bytes};
use super::joins::{JOIN_GROUP_API_KEY, SYNC_GROUP_API_KEY};

const FETCH_API_KEY: i16 = 1;

/// A fetch that takes more round trips than this mostly waits for the link or the broker's disk. A larger one would be no
/// faster, and could outlast `socket.timeout.ms`.
const MAX_FULL_FETCH_ROUND_TRIPS: u32 = 2;

/// What a healthy broker may take to serve a fetch, beyond those round trips.
const FETCH_SERVICE_TIME: Duration = Duration::from_millis(10);

/// A query waits for this many responses on its connection: the fetch in flight, a metadata lookup, and its own.
const RESPONSES_PER_QUERY: u32 = 3;

/// The max extension of a timeout, which is librdkafka's default `socket.timeout.ms`.
const MAX_TIMEOUT_EXTENSION: Duration = Duration::from_secs(60);

/// How long a latency counts if no newer one replaces it.
const LATENCY_TTL: Duration = Duration::from_secs(60);

/// What a client has received since it was created.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseTotals {
    /// The number of Fetch responses.
    pub(crate) fetches: u64,
    /// The size of the latest Fetch response, as compressed on the wire.
    pub(crate) last_fetch_bytes: u64,
    /// The size of the largest.
    pub(crate) max_fetch_bytes: u64,
    /// The highest rate at which a Fetch response has arrived, in bytes per second. The link is at least this fast.
    pub(crate) max_fetch_rate: u64,
    /// By broker id, the time spent waiting for fetches that were cut off by a size limit, and took about one round trip.
    pub(crate) full_fetch_time: BTreeMap<i32, Duration>,
    /// The shortest time from a request to its response, which is close to the network's round trip.
    pub(crate) min_round_trip: Option<Duration>,
    /// The time for which brokers have throttled the client to enforce a quota.
    pub(crate) throttle_time: Duration,
    brokers: BTreeMap<i32, BrokerLatency>,
}

#[derive(Clone, Copy, Debug)]
struct BrokerLatency {
    min_round_trip: Duration,
    /// The latest Fetch response's latency beyond the fetch wait, and when it arrived.
    fetch: Option<(Duration, Instant)>,
    /// The same for any other request, which on a slow link can be much less.
    other: Option<(Duration, Instant)>,
}

impl ResponseTotals {
    /// Returns what to add to a query's timeout, so that the slowest broker that still responds is not taken for a dead one.
    pub(crate) fn timeout_extension(&self, now: Instant) -> Duration {
        let latest = self
            .brokers
            .values()
            .flat_map(|it| [it.fetch, it.other])
            .flatten();
        let recent = latest.filter(|(_, at)| now.saturating_duration_since(*at) < LATENCY_TTL);
        let slowest = recent.map(|(latency, _)| latency).max().unwrap_or_default();
        slowest
            .saturating_mul(RESPONSES_PER_QUERY)
            .min(MAX_TIMEOUT_EXTENSION)
    }
}

/// Written by librdkafka's broker threads.
#[derive(Debug)]
pub(super) struct Responses {
    /// The size from which a response counts as cut off. A broker may stop at the last whole batch within the limit.
    full_bytes: u64,
    /// How long a broker holds a fetch that finds no records.
    fetch_wait: Duration,
    totals: Mutex<ResponseTotals>,
}

impl Responses {
    pub(super) fn new(properties: &ClientConfig) -> Self {
        Self {
            full_bytes: partition_fetch_bytes(properties) / 2,
            fetch_wait: configured_duration(properties, "fetch.wait.max.ms").unwrap_or_default(),
            totals: Mutex::default(),
        }
    }

    pub(super) fn record(&self, broker: i32, api_key: i16, bytes: u64, round_trip: Duration) {
        let mut totals = self.lock();
        let min = totals.min_round_trip.get_or_insert(round_trip);
        *min = round_trip.min(*min);
        let latency = totals.brokers.entry(broker).or_insert(BrokerLatency {
            min_round_trip: round_trip,
            fetch: None,
            other: None,
        });
        latency.min_round_trip = latency.min_round_trip.min(round_trip);
        let is_prompt =
            round_trip <= latency.min_round_trip * MAX_FULL_FETCH_ROUND_TRIPS + FETCH_SERVICE_TIME;
        // Any request may have waited behind a fetch that the broker has held.
        let latest = Some((round_trip.saturating_sub(self.fetch_wait), Instant::now()));
        match api_key {
            FETCH_API_KEY => latency.fetch = latest,
            // These wait for the other members.
            JOIN_GROUP_API_KEY | SYNC_GROUP_API_KEY => {}
            _ => latency.other = latest,
        }
        if api_key == FETCH_API_KEY {
            totals.fetches += 1;
            totals.last_fetch_bytes = bytes;
            totals.max_fetch_bytes = totals.max_fetch_bytes.max(bytes);
            let rate = (bytes as f64 / round_trip.as_secs_f64()) as u64;
            totals.max_fetch_rate = totals.max_fetch_rate.max(rate);
            if bytes >= self.full_bytes && is_prompt {
                *totals.full_fetch_time.entry(broker).or_default() += round_trip;
            }
        }
    }

    pub(super) fn record_throttle(&self, time: Duration) {
        self.lock().throttle_time += time;
    }

    pub(super) fn totals(&self) -> ResponseTotals {
        self.lock().clone()
    }

    pub(super) fn min_round_trip(&self) -> Option<Duration> {
        self.lock().min_round_trip
    }

    fn lock(&self) -> MutexGuard<'_, ResponseTotals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const METADATA_API_KEY: i16 = 3;
    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_late_responses_extend_timeouts() {
        let responses = Responses::new(ClientConfig::new().set("fetch.wait.max.ms", "500"));
        for (broker, api_key, millis, seconds) in [
            (1, FETCH_API_KEY, 500, 0),
            (1, JOIN_GROUP_API_KEY, 20_000, 0),
            (1, FETCH_API_KEY, 8_500, 24),
            (1, METADATA_API_KEY, 40, 24),
            (2, FETCH_API_KEY, 1, 24),
            (1, FETCH_API_KEY, 1, 0),
            (2, METADATA_API_KEY, 50_000, 60),
        ] {
            responses.record(broker, api_key, 100, millis * MS);
            let extension = responses.totals().timeout_extension(Instant::now());
            assert_eq!(extension.as_secs(), seconds, "{api_key}, {millis} ms");
        }
        let later = Instant::now() + LATENCY_TTL;
        assert_eq!(responses.totals().timeout_extension(later), Duration::ZERO);
    }

    #[test]
    fn size_limits_only_fetches_of_about_one_round_trip() {
        for (round_trip, fetch, is_limited) in [
            (200, 290, true),
            (0, 3, true),
            (40, 8_000, false),
            (200, 900, false),
        ] {
            let responses = Responses::new(&ClientConfig::new());
            // Another broker is nearer.
            responses.record(2, METADATA_API_KEY, 100, Duration::ZERO);
            responses.record(1, METADATA_API_KEY, 100, round_trip * MS);
            responses.record(1, FETCH_API_KEY, 1 << 20, fetch * MS);
            let waited = responses.totals().full_fetch_time;
            assert_eq!(waited.contains_key(&1), is_limited, "{fetch} ms");
        }
    }
}
