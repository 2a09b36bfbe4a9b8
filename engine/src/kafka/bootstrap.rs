//! Decides when a client that has no broker gets its bootstrap servers again.
//!
//! librdkafka (2.16.0, its issue 5301) drops every broker that a Metadata response omits, and Kafka lists none while all are fenced.
//! It bootstraps again only if it notices that its last connection went down. Otherwise it is left without an address for good.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;

/// How long a client is without a connection before each attempt. librdkafka keeps a copy of the addresses for each.
const REBOOTSTRAP_INTERVAL: Duration = Duration::from_secs(60);

/// One client's connections.
#[derive(Debug)]
pub(super) struct Bootstrap {
    /// `None` with `metadata.recovery.strategy=none`.
    servers: Option<CString>,
    /// False while a connection is up, and once the client closes. A poll then takes no lock.
    is_needed: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    connected: BTreeSet<usize>,
    /// When the last connection went down, or the latest attempt was made.
    since: Instant,
    is_closing: bool,
}

impl Bootstrap {
    pub(super) fn new(properties: &ClientConfig, now: Instant) -> Self {
        let strategy = properties.get("metadata.recovery.strategy");
        let is_disabled = strategy.is_some_and(|it| it.trim().eq_ignore_ascii_case("none"));
        let servers = properties
            .get("bootstrap.servers")
            .or(properties.get("metadata.broker.list"));
        let servers = servers.filter(|_| !is_disabled);
        Self {
            servers: servers.and_then(|it| CString::new(it).ok()),
            is_needed: AtomicBool::new(true),
            state: Mutex::new(State {
                connected: BTreeSet::new(),
                since: now,
                is_closing: false,
            }),
        }
    }

    /// `broker` is unique among the client's brokers. Their ids are not, since all bootstrap addresses have the same one.
    pub(super) fn on_broker_state(&self, broker: usize, is_up: bool, now: Instant) {
        let mut state = self.state();
        if is_up {
            state.connected.insert(broker);
        } else if state.connected.remove(&broker) {
            state.since = now;
        }
        let is_needed = state.connected.is_empty() && !state.is_closing;
        self.is_needed.store(is_needed, Ordering::Relaxed);
    }

    pub(super) fn on_close(&self) {
        let mut state = self.state();
        state.is_closing = true;
        self.is_needed.store(false, Ordering::Relaxed);
    }

    /// Returns the servers to add, if an attempt is due.
    pub(super) fn take_due(&self, now: impl FnOnce() -> Instant) -> Option<&CStr> {
        if !self.is_needed.load(Ordering::Relaxed) {
            return None;
        }
        let (now, mut state) = (now(), self.state());
        if now < state.since + REBOOTSTRAP_INTERVAL {
            return None;
        }
        state.since = now;
        self.servers.as_deref()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstrap(strategy: &str, now: Instant) -> Bootstrap {
        let mut properties = ClientConfig::new();
        properties
            .set("bootstrap.servers", "localhost:9092")
            .set("metadata.recovery.strategy", strategy);
        Bootstrap::new(&properties, now)
    }

    #[test]
    fn servers_are_added_once_a_minute_without_a_broker() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let bootstrap = bootstrap("rebootstrap", start);
        let is_due = |seconds| bootstrap.take_due(|| at(seconds)).is_some();
        bootstrap.on_broker_state(1, true, at(1));
        bootstrap.on_broker_state(2, true, at(2));
        bootstrap.on_broker_state(1, false, at(3));
        assert!(!is_due(100));
        bootstrap.on_broker_state(2, false, at(100));
        // A failed attempt to connect changes nothing.
        bootstrap.on_broker_state(3, false, at(150));
        assert_eq!([159, 160, 219, 220].map(is_due), [false, true, false, true]);
        bootstrap.on_close();
        bootstrap.on_broker_state(3, false, at(230));
        assert!(!is_due(1_000));
    }

    #[test]
    fn strategy_none_adds_no_servers() {
        let start = Instant::now();
        let later = || start + 2 * REBOOTSTRAP_INTERVAL;
        assert_eq!(bootstrap("none", start).take_due(later), None);
    }
}
