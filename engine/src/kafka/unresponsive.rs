//! The brokers that have not responded to an engine's cross-checks.
//!
//! Each partition's preparation has a new client, and all of those would wait for the same broker.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// For how long a missing response counts.
const TTL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct UnresponsiveBrokers(Mutex<HashMap<i32, Instant>>);

impl UnresponsiveBrokers {
    pub(super) fn record(&self, broker: i32, has_responded: bool, now: Instant) {
        let mut brokers = self.brokers();
        brokers.retain(|other, at| *other != broker && now < *at + TTL);
        if !has_responded {
            brokers.insert(broker, now);
        }
    }

    pub(super) fn contains(&self, broker: i32, now: Instant) -> bool {
        self.brokers()
            .get(&broker)
            .is_some_and(|at| now < *at + TTL)
    }

    fn brokers(&self) -> MutexGuard<'_, HashMap<i32, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_counts_until_it_responds_or_expires() {
        let (brokers, start) = (UnresponsiveBrokers::default(), Instant::now());
        for (broker, has_responded) in [(1, false), (2, false), (2, true)] {
            brokers.record(broker, has_responded, start);
        }
        assert_eq!(
            [1, 2, 3].map(|id| brokers.contains(id, start)),
            [true, false, false]
        );
        assert!(!brokers.contains(1, start + TTL));
    }
}
