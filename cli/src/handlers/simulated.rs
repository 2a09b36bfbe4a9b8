//! The built-in handlers, which only simulate work.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use keyway::{BatchOutcome, Outcome, Record, Route};

use super::OnSuccess;
use super::admission::{Admission, not_admitted};

/// Returns a route whose handler computes each outcome immediately.
pub(super) fn blocking_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    decide: impl Fn(&Record) -> Outcome + Send + Sync + 'static,
) -> Route {
    match batch {
        None => Route::handler(move |record: &Record| {
            let Some(_guard) = admission.enter(1) else {
                return not_admitted();
            };
            decide(record)
        }),
        Some(max) => Route::batch_handler(move |records: Vec<Record>| {
            let Some(_guard) = admission.enter(records.len()) else {
                return not_admitted();
            };
            BatchOutcome::Each(records.iter().map(&decide).collect())
        })
        .batch_max(max),
    }
}

/// Returns a handler that keeps a core busy for `time` in each call.
pub(super) fn spin_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    time: Duration,
    on_success: OnSuccess,
) -> Route {
    match batch {
        None => Route::cpu_handler(move |record: &Record| {
            let Some(_guard) = admission.enter(1) else {
                return not_admitted();
            };
            spin(time);
            on_success.of(record)
        }),
        Some(max) => Route::cpu_batch_handler(move |records: Vec<Record>| {
            let Some(_guard) = admission.enter(records.len()) else {
                return not_admitted();
            };
            spin(time);
            on_success.of_all(&records)
        })
        .batch_max(max),
    }
}

fn spin(time: Duration) {
    let started = Instant::now();
    while started.elapsed() < time {
        std::hint::spin_loop();
    }
}

/// Returns a handler that waits for `time` in each call, without a thread.
pub(super) fn sleep_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    time: Duration,
    on_success: OnSuccess,
) -> Route {
    match batch {
        None => Route::async_handler(move |record: Record| {
            let (admission, on_success) = (Arc::clone(&admission), on_success.clone());
            async move {
                let Some(_guard) = admission.enter(1) else {
                    return not_admitted();
                };
                tokio::time::sleep(time).await;
                on_success.of(&record)
            }
        }),
        Some(max) => Route::async_batch_handler(move |records: Vec<Record>| {
            let (admission, on_success) = (Arc::clone(&admission), on_success.clone());
            async move {
                let Some(_guard) = admission.enter(records.len()) else {
                    return not_admitted();
                };
                tokio::time::sleep(time).await;
                on_success.of_all(&records)
            }
        })
        .batch_max(max),
    }
}

/// A lock-free random source that returns true with a given probability.
#[derive(Debug)]
pub(super) struct Bernoulli {
    probability: f64,
    state: AtomicU64,
}

impl Bernoulli {
    pub(super) fn new(probability: f64) -> Self {
        Self {
            probability,
            state: AtomicU64::new(RandomState::new().hash_one(0_u8)),
        }
    }

    pub(super) fn sample(&self) -> bool {
        // SplitMix64: a Weyl sequence and Stafford's mixer 13.
        let mut mixed = self
            .state
            .fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        // Takes the 53 bits that a float can represent exactly, as a number from 0 to below 1.
        ((mixed >> 11) as f64) / ((1_u64 << 53) as f64) < self.probability
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_rate_matches_probability() {
        let times = |probability| {
            let bernoulli = Bernoulli::new(probability);
            (0..100_000).filter(|_| bernoulli.sample()).count()
        };
        assert_eq!(times(0.0), 0);
        assert_eq!(times(1.0), 100_000);
        // The range allows ten standard deviations on either side of the expected 10,000.
        assert!((9_000..11_000).contains(&times(0.1)));
    }
}
