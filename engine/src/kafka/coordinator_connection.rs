//! A transactional producer's connection to the group coordinator, and the requests that carry offsets there.
//!
//! librdkafka (2.16.0) caches that broker, and keeps it when it decommissions the broker: after all connections were down,
//! or when the broker leaves the cluster. `rd_kafka_send_offsets_to_transaction` then waits for it without a timeout, and
//! the producer can't be destroyed. Only the lost connection shows from outside.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

const ADD_OFFSETS_TO_TXN: i16 = 25;
const TXN_OFFSET_COMMIT: i16 = 28;

/// Bootstrap addresses have the id -1.
const NO_BROKER: i32 = i32::MIN;

#[derive(Debug)]
pub(super) struct CoordinatorConnection {
    /// The broker that got the latest offsets.
    broker: AtomicI32,
    is_lost: AtomicBool,
    /// True from an AddOffsetsToTxn request to the TxnOffsetCommit request that follows its success.
    is_adding_offsets: AtomicBool,
    retries: AtomicU64,
}

impl CoordinatorConnection {
    pub(super) fn new() -> Self {
        Self {
            broker: AtomicI32::new(NO_BROKER),
            is_lost: AtomicBool::new(false),
            is_adding_offsets: AtomicBool::new(false),
            retries: AtomicU64::new(0),
        }
    }

    pub(super) fn on_request(&self, broker: i32, api_key: i16) {
        if api_key == ADD_OFFSETS_TO_TXN && self.is_adding_offsets.swap(true, Ordering::Relaxed) {
            self.retries.fetch_add(1, Ordering::Relaxed);
        }
        if api_key == TXN_OFFSET_COMMIT {
            self.is_adding_offsets.store(false, Ordering::Relaxed);
            self.broker.store(broker, Ordering::Relaxed);
            self.is_lost.store(false, Ordering::Relaxed);
        }
    }

    pub(super) fn on_broker_state(&self, broker: i32, state: &str) {
        if state == "DOWN" && broker == self.broker.load(Ordering::Relaxed) {
            self.is_lost.store(true, Ordering::Relaxed);
        }
    }

    /// Returns how often AddOffsetsToTxn was sent again.
    pub(super) fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Returns true if the connection has closed since the latest offsets were sent.
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_add_offsets_is_a_retry() {
        let connection = CoordinatorConnection::new();
        for (requests, retries) in [(1, 0), (1, 0), (3, 2), (1, 2)] {
            (0..requests).for_each(|_| connection.on_request(1, ADD_OFFSETS_TO_TXN));
            connection.on_request(2, TXN_OFFSET_COMMIT);
            assert_eq!(connection.retries(), retries);
        }
    }

    #[test]
    fn only_the_cached_coordinator_counts() {
        let connection = CoordinatorConnection::new();
        connection.on_broker_state(-1, "DOWN");
        connection.on_broker_state(1, "DOWN");
        assert!(!connection.is_lost());
        connection.on_request(1, TXN_OFFSET_COMMIT);
        connection.on_request(2, 0);
        connection.on_broker_state(2, "DOWN");
        assert!(!connection.is_lost());
        connection.on_broker_state(1, "DOWN");
        connection.on_broker_state(1, "UP");
        assert!(connection.is_lost());
    }
}
