//! Counts the brokers' responses, for choosing the fetch size and for reporting when it limits throughput.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;

use super::config::partition_fetch_bytes;

const FETCH_API_KEY: i16 = 1;

/// What a client has received since it was created.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseTotals {
    /// The number of Fetch responses.
    pub(crate) fetches: u64,
    /// The size of the latest Fetch response, as compressed on the wire.
    pub(crate) last_fetch_bytes: u64,
    /// The size of the largest.
    pub(crate) max_fetch_bytes: u64,
    /// By broker id, the time spent waiting for fetches that were cut off by a size limit.
    pub(crate) full_fetch_time: BTreeMap<i32, Duration>,
    /// The shortest time from a request to its response, which is close to the network's round trip.
    pub(crate) min_round_trip: Option<Duration>,
    /// The time for which brokers have throttled the client to enforce a quota.
    pub(crate) throttle_time: Duration,
}

/// Written by librdkafka's broker threads.
#[derive(Debug)]
pub(super) struct Responses {
    /// The size from which a response counts as cut off. A broker may stop at the last whole batch within the limit.
    full_bytes: u64,
    totals: Mutex<ResponseTotals>,
}

impl Responses {
    pub(super) fn new(properties: &ClientConfig) -> Self {
        Self {
            full_bytes: partition_fetch_bytes(properties) / 2,
            totals: Mutex::default(),
        }
    }

    pub(super) fn record(&self, broker: i32, api_key: i16, bytes: u64, round_trip: Duration) {
        let mut totals = self.lock();
        let min = totals.min_round_trip.get_or_insert(round_trip);
        *min = round_trip.min(*min);
        if api_key == FETCH_API_KEY {
            totals.fetches += 1;
            totals.last_fetch_bytes = bytes;
            totals.max_fetch_bytes = totals.max_fetch_bytes.max(bytes);
            if bytes >= self.full_bytes {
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

    fn lock(&self) -> MutexGuard<'_, ResponseTotals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
