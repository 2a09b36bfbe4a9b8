//! Comparisons for a wait's condition, with which the wait times out only when a count stands still.
//!
//! ```text
//! member.until("the backlog", |status| count::at_least(status.completed, 40_000));
//! ```
//!
//! A comparison reports its distance from the target to the [`Timeout`] that polls it on this thread, so it works in any
//! helper's condition. The timeout restarts when a count is closer than ever before. That can't go on for ever, even if
//! the count oscillates or overshoots.
//!
//! Test programs that don't depend on this crate include this file by its path.

use std::cell::RefCell;
use std::collections::HashMap;
use std::iter::zip;
use std::panic::Location;
use std::time::{Duration, Instant};

use serde_json::Value;

type CallSite = &'static Location<'static>;

thread_local! {
    /// The distances that the current poll has reported; `None` outside a poll. A loop reports several for one call site.
    static DISTANCES: RefCell<Option<HashMap<CallSite, Vec<u128>>>> = const { RefCell::new(None) };
}

/// An integer that may be missing. A missing one fails every comparison.
pub trait Count {
    /// Returns the integer.
    fn value(self) -> Option<i128>;
}

macro_rules! impl_count {
    ($($integer:ty),+) => {$(
        impl Count for $integer {
            fn value(self) -> Option<i128> {
                Some(self as i128)
            }
        }
    )+};
}

impl_count!(i32, i64, u32, u64, usize);

impl<T: Count> Count for Option<T> {
    fn value(self) -> Option<i128> {
        self?.value()
    }
}

impl Count for &Value {
    fn value(self) -> Option<i128> {
        self.as_i64().value()
    }
}

/// Returns `count == target`. The count may rise or fall to its target.
#[track_caller]
pub fn exactly(count: impl Count, target: impl Count) -> bool {
    report(shortfall(count, target))
}

/// Returns `count >= target`.
#[track_caller]
pub fn at_least(count: impl Count, target: impl Count) -> bool {
    report(shortfall(count, target).map(|shortfall| shortfall.max(0)))
}

/// Returns `count > target`.
#[track_caller]
pub fn more_than(count: impl Count, target: impl Count) -> bool {
    report(shortfall(count, target).map(|shortfall| (shortfall + 1).max(0)))
}

/// Returns true if the counts, such as each partition's offset, equal their targets. Progress of any of them counts.
#[track_caller]
pub fn each_exactly<T: Count + Copy>(counts: impl IntoIterator<Item = T>, targets: &[T]) -> bool {
    let counts = Vec::from_iter(counts);
    let mut is_met = counts.len() == targets.len();
    for (count, target) in zip(counts, targets) {
        is_met &= exactly(count, *target);
    }
    is_met
}

fn shortfall(count: impl Count, target: impl Count) -> Option<i128> {
    Some(target.value()? - count.value()?)
}

/// Reports a distance to the current poll. Returns true if it is zero.
#[track_caller]
fn report(shortfall: Option<i128>) -> bool {
    let site = Location::caller();
    let distance = shortfall.map_or(u128::MAX, i128::unsigned_abs);
    DISTANCES.with_borrow_mut(|distances| {
        if let Some(distances) = distances {
            distances.entry(site).or_default().push(distance);
        }
    });
    distance == 0
}

/// The timeout of one wait. It runs from the last progress of a count, or else from the wait's start.
#[derive(Debug)]
pub struct Timeout {
    duration: Duration,
    since: Instant,
    polled_at: Instant,
    min_distances: HashMap<(CallSite, usize), u128>,
}

impl Timeout {
    /// Starts the timeout.
    pub fn start(duration: Duration) -> Self {
        let now = Instant::now();
        Self {
            duration,
            since: now,
            polled_at: now,
            min_distances: HashMap::new(),
        }
    }

    /// Evaluates `condition` once, and restarts the timeout if one of its counts has made progress.
    pub fn poll<T>(&mut self, condition: impl FnOnce() -> T) -> T {
        // A condition may contain a wait of its own.
        let outer = DISTANCES.replace(Some(HashMap::new()));
        let result = condition();
        self.polled_at = Instant::now();
        for (site, distances) in DISTANCES.replace(outer).unwrap_or_default() {
            for (index, distance) in distances.into_iter().enumerate() {
                let min = self.min_distances.entry((site, index)).or_insert(u128::MAX);
                if distance < *min {
                    (*min, self.since) = (distance, self.polled_at);
                }
            }
        }
        result
    }

    /// Returns true if the timeout had passed at the last poll.
    pub fn is_expired(&self) -> bool {
        self.polled_at - self.since >= self.duration
    }
}
