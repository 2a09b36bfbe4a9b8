//! Decides from librdkafka's broker states whether clients can't connect.
//!
//! A broker that rejects a certificate may just close the connection, so the error's text is no help. Open connections
//! outlive their certificates, so they prove nothing either. Two things count, until any handshake succeeds:
//!
//! - Handshakes keep failing.
//! - No connection is open, and attempts fail at any stage.
//!
//! One broker that refuses connections does not count, or its maintenance would restart every member.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// How long connections must have failed, so that a brief network fault restarts nothing.
pub(super) const MIN_FAILING: Duration = Duration::from_secs(10);

/// The time without a failure after which the clients have stopped trying. By default librdkafka takes up to 30 s for an
/// attempt, and backs off for up to 10 s.
const MAX_FAILURE_GAP: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Connecting,
    /// Lasts until the first response: with TLS 1.3 a client learns only then whether its certificate was accepted.
    Handshake,
    /// Includes the SASL login, whose failure no certificate fixes.
    Established,
}

/// The times of the first and the last of some consecutive failures.
#[derive(Default)]
struct Streak(Option<(Instant, Instant)>);

impl Streak {
    fn ongoing(&self, now: Instant) -> Option<(Instant, Instant)> {
        self.0.filter(|(_, last)| now < *last + MAX_FAILURE_GAP)
    }

    fn extend(&mut self, now: Instant) {
        let first = self.ongoing(now).map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
    }
}

pub(super) struct Connections<Id> {
    phases: HashMap<Id, Phase>,
    /// Failed handshakes.
    rejected: Streak,
    /// Failed attempts while no connection was established.
    disconnected: Streak,
}

impl<Id> Default for Connections<Id> {
    fn default() -> Self {
        Self {
            phases: HashMap::new(),
            rejected: Streak::default(),
            disconnected: Streak::default(),
        }
    }
}

impl<Id: Eq + Hash> Connections<Id> {
    /// `state` is one of `rd_kafka_broker_state_names`.
    pub(super) fn on_state(&mut self, id: Id, state: &str, now: Instant) {
        match (self.phases.get(&id).copied(), state) {
            (_, "CONNECT") => _ = self.phases.insert(id, Phase::Connecting),
            (_, "SSL_HANDSHAKE") => _ = self.phases.insert(id, Phase::Handshake),
            (Some(Phase::Handshake), "UP" | "AUTH_HANDSHAKE" | "AUTH_LEGACY" | "AUTH_REQ") => {
                self.phases.insert(id, Phase::Established);
                (self.rejected, self.disconnected) = Default::default();
            }
            (Some(Phase::Established), "DOWN") => _ = self.phases.remove(&id),
            (Some(phase), "DOWN") => {
                self.phases.remove(&id);
                if phase == Phase::Handshake {
                    self.rejected.extend(now);
                }
                if !self.phases.values().any(|it| *it == Phase::Established) {
                    self.disconnected.extend(now);
                }
            }
            _ => {}
        }
    }

    pub(super) fn is_failing(&self, now: Instant) -> bool {
        // A client with other connections may never retry a broker, so only the time between its failures counts.
        let (rejected, disconnected) = (self.rejected.ongoing(now), self.disconnected.ongoing(now));
        rejected.is_some_and(|(first, last)| last >= first + MIN_FAILING)
            || disconnected.is_some_and(|(first, _)| now >= first + MIN_FAILING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: &str = "CONNECT SSL_HANDSHAKE APIVERSION_QUERY UP";
    const REFUSED: &str = "CONNECT DOWN INIT";
    const BAD_CA: &str = "CONNECT SSL_HANDSHAKE DOWN";
    const BAD_CERTIFICATE: &str = "CONNECT SSL_HANDSHAKE APIVERSION_QUERY DOWN";

    /// Each attempt is a connection with its time in seconds and its states.
    fn is_failing(attempts: &[(u64, &str)], now: u64) -> bool {
        let (start, mut connections) = (Instant::now(), Connections::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (id, (seconds, states)) in attempts.iter().enumerate() {
            for state in states.split(' ') {
                connections.on_state(id, state, at(*seconds));
            }
        }
        connections.is_failing(at(now))
    }

    #[test]
    fn rejections_count_beside_open_connections() {
        for bad in [BAD_CA, BAD_CERTIFICATE] {
            assert!(is_failing(&[(0, OPEN), (0, bad), (10, bad)], 10));
            assert!(!is_failing(&[(0, OPEN), (0, bad), (9, bad)], 30));
        }
    }

    #[test]
    fn refusals_count_only_without_connections() {
        assert!(!is_failing(&[(0, OPEN), (0, REFUSED), (20, REFUSED)], 20));
        assert!(!is_failing(&[(0, REFUSED)], 9));
        // librdkafka's internal broker is up without a connection.
        assert!(is_failing(&[(0, "TRY_CONNECT UP"), (0, REFUSED)], 10));
    }

    #[test]
    fn success_or_silence_ends_failure() {
        assert!(!is_failing(&[(0, BAD_CA), (10, BAD_CA), (11, OPEN)], 11));
        assert!(!is_failing(&[(0, BAD_CA), (10, BAD_CA)], 70));
        assert!(!is_failing(&[(0, BAD_CA), (60, BAD_CA)], 60));
    }

    #[test]
    fn idle_close_and_bad_password_are_ignored() {
        for end in ["UP DOWN", "AUTH_HANDSHAKE AUTH_REQ DOWN"] {
            let states = format!("CONNECT SSL_HANDSHAKE APIVERSION_QUERY {end}");
            assert!(!is_failing(&[(0, &states), (20, &states)], 20));
        }
    }
}
