//! Counts a contender's requests to the group coordinator. A proxy sees them, so any build can be measured.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::proxy::{OFFSET_COMMIT, OFFSET_FETCH, Proxy};

use crate::contender::{Measurement, RequestRates};

/// The members of every contender whose requests are counted. The proxy can't tell them apart.
const MEMBERS: f64 = 2.0;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// The proxy's counters at one time.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The time since the contender's start.
    pub time: Duration,
    /// OffsetCommit requests so far.
    pub commits: usize,
    /// OffsetFetch requests so far.
    pub polls: usize,
}

/// Runs a contender that is connected to `proxy`, and adds its request rates to the measurement.
pub(crate) fn count_requests(
    proxy: &Proxy,
    run: impl FnOnce() -> Result<Measurement, String>,
) -> Result<Measurement, String> {
    let start = Instant::now();
    let sample = || Sample {
        time: start.elapsed(),
        commits: proxy.responses(OFFSET_COMMIT).iter().sum(),
        polls: proxy.responses(OFFSET_FETCH).iter().sum(),
    };
    thread::scope(|scope| {
        let (stop, stopped) = mpsc::channel::<()>();
        let sampler = scope.spawn(move || {
            let mut samples = Vec::new();
            while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                samples.push(sample());
            }
            samples
        });
        let mut measured = run()?;
        drop(stop);
        let samples = sampler.join().expect("no panic");
        let rates = rates_in_last(Duration::from_nanos(measured.nanos), &samples);
        measured.requests = Some(rates.ok_or("too short to count requests: raise --records")?);
        Ok(measured)
    })
}

/// Returns a member's mean rates in the last `window` of the samples, or `None` if that has fewer than two.
///
/// A contender reports as soon as its measured time ends, so that time is the end of its run.
pub fn rates_in_last(window: Duration, samples: &[Sample]) -> Option<RequestRates> {
    let (last, earlier) = samples.split_last()?;
    let first = earlier.iter().find(|it| last.time - it.time <= window)?;
    let rate = |count: usize| count as f64 / (last.time - first.time).as_secs_f64() / MEMBERS;
    Some(RequestRates {
        commits: rate(last.commits - first.commits),
        polls: rate(last.polls - first.polls),
    })
}
