//! Statistics over the produced records and a contender's calls. All times are in seconds since the Unix epoch.

use std::collections::HashMap;
use std::ops::Range;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::contender::percentiles;

/// A produced record.
#[derive(Debug)]
pub struct Sent {
    /// Its key.
    pub key: String,
    /// When it was produced.
    pub at: f64,
}

/// A call of the handler.
#[derive(Debug, Serialize, Deserialize)]
pub struct Call {
    /// The numbers of its records.
    pub records: Vec<usize>,
    /// When it started.
    pub start: f64,
    /// When it returned.
    pub end: f64,
}

/// The seconds from producing records to the start of their calls.
#[derive(Debug, PartialEq)]
pub struct Latency {
    /// The 99th percentile.
    pub p99: f64,
    /// The maximum.
    pub max: f64,
    /// True if some records have not started, so that both are lower bounds.
    pub is_lower_bound: bool,
}

impl Latency {
    /// Measures these records, given with their numbers. Those without a call have waited until `now`.
    pub fn of<'a>(
        records: impl Iterator<Item = (usize, &'a Sent)>,
        calls: &[Call],
        now: f64,
    ) -> Self {
        let starts = calls
            .iter()
            .flat_map(|call| call.records.iter().map(|number| (*number, call.start)));
        let starts: HashMap<_, _> = starts.collect();
        let (mut waits, mut is_lower_bound) = (Vec::new(), false);
        for (number, sent) in records {
            is_lower_bound |= !starts.contains_key(&number);
            waits.push(starts.get(&number).unwrap_or(&now) - sent.at);
        }
        Self {
            p99: percentiles(waits.iter().copied()).map_or(f64::NAN, |[_, p99, _]| p99),
            max: waits.into_iter().fold(f64::NAN, f64::max),
            is_lower_bound,
        }
    }
}

/// Returns the min time in which any schedule makes these calls of one record each, divided by the time that they took.
pub fn share_of_limit(sent: &[Sent], calls: &[Call], workers: u32) -> f64 {
    let mut work: HashMap<&str, f64> = HashMap::new();
    let (mut first, mut last) = (f64::MAX, f64::MIN);
    for call in calls {
        *work.entry(&sent[call.records[0]].key).or_default() += call.end - call.start;
        (first, last) = (first.min(call.start), last.max(call.end));
    }
    let per_worker = work.values().sum::<f64>() / f64::from(workers);
    work.into_values().fold(per_worker, f64::max) / (last - first)
}

/// Returns the records per second and per call, of the calls that ended in `window`.
pub(super) fn throughput(calls: &[Call], window: &Range<f64>) -> (f64, f64) {
    let within = || calls.iter().filter(|call| window.contains(&call.end));
    let records = within().map(|call| call.records.len()).sum::<usize>() as f64;
    (
        records / (window.end - window.start),
        records / within().count() as f64,
    )
}

/// Returns the wall clock, which all processes share.
pub(super) fn unix_seconds() -> f64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64()
}
