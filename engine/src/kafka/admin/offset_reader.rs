//! A client that reads a group's commits, and leaves a coordinator that is cut off from the other brokers.
//!
//! Such a broker goes on answering offset fetches with old commits. A member notices, because its commits fail. A reader gets no
//! error, and librdkafka (2.16.0) asks the broker that it used last for the coordinator, which names itself. So a reader whose
//! commits stand still is replaced.
//!
//! librdkafka does not say which broker it takes for the coordinator, and `bootstrap.servers` may name only that one. So each new
//! client starts from all brokers but one, in turn. The healthy ones don't list the isolated broker, so it is not chosen again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::AdminClient;
use crate::kafka::ClientError;

/// The min interval between two new clients, and how long commits may stand still before the first. Brokers take about as long to
/// replace a coordinator.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// The interval grows to this while a wait lasts: a stuck record can take days, and each client authenticates again.
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The max wait for the list of brokers.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";

pub(crate) struct OffsetReader {
    client: AdminClient,
    /// The user's `bootstrap.servers`.
    configured_servers: String,
    /// A topic to request when only the brokers are needed.
    topic: Option<Arc<str>>,
    reopened_at: Option<Instant>,
    reopen_count: usize,
}

impl OffsetReader {
    /// Takes a client that does not wait for open transactions.
    pub(crate) fn new(client: AdminClient) -> Self {
        let servers = client.config.get(BOOTSTRAP_SERVERS).unwrap_or_default();
        Self {
            configured_servers: servers.to_owned(),
            client,
            topic: None,
            reopened_at: None,
            reopen_count: 0,
        }
    }

    pub(crate) fn client(&self) -> &AdminClient {
        &self.client
    }

    /// Lets the reader find brokers with a request for the first of these topics, and not for all of the cluster's.
    pub(crate) fn avoid_full_listings(&mut self, topics: &[Arc<str>]) {
        self.topic = topics.first().cloned();
    }

    /// Call it when a request has succeeded, but the awaited commits have not advanced for `stalled_for`.
    pub(crate) fn on_stall(&mut self, stalled_for: Duration) {
        if stalled_for >= MIN_INTERVAL && self.is_older_than(interval_after(stalled_for)) {
            self.reopen_at_other_brokers();
        }
    }

    /// Call it when the commits are known to be old.
    pub(crate) fn on_stale(&mut self) {
        self.on_stall(MIN_INTERVAL);
    }

    /// Call it when a request has failed. The addresses from which the client has started may no longer exist.
    pub(crate) fn on_error(&mut self) {
        let servers = self
            .client
            .config
            .get(BOOTSTRAP_SERVERS)
            .unwrap_or_default();
        if servers != self.configured_servers && self.is_older_than(MIN_INTERVAL) {
            self.reopen(self.configured_servers.clone());
        }
    }

    fn is_older_than(&self, age: Duration) -> bool {
        self.reopened_at.is_none_or(|at| at.elapsed() >= age)
    }

    fn reopen_at_other_brokers(&mut self) {
        self.client.avoid_full_listings(self.topic.as_slice());
        match self.client.client().brokers(METADATA_TIMEOUT) {
            // A single broker can't be replaced as the coordinator.
            Ok(brokers) if brokers.len() == 1 => self.reopened_at = Some(Instant::now()),
            brokers => {
                let servers = all_but_one(brokers.unwrap_or_default(), self.reopen_count);
                self.reopen(servers.unwrap_or_else(|| self.configured_servers.clone()));
            }
        }
    }

    fn reopen(&mut self, servers: String) {
        self.reopened_at = Some(Instant::now());
        self.reopen_count += 1;
        let group = self.client.group_id().to_owned();
        match self.open(&servers) {
            Ok(client) => {
                tracing::debug!(
                    group,
                    servers,
                    "reopened the client that reads the group's commits"
                );
                self.client = client;
            }
            Err(error) => {
                tracing::debug!(group, %error, "could not reopen the client that reads the group's commits")
            }
        }
    }

    fn open(&self, servers: &str) -> Result<AdminClient, ClientError> {
        let mut config = self.client.config.clone();
        config.set(BOOTSTRAP_SERVERS, servers);
        let client = AdminClient::with(config, false, self.client.request_token.clone())?;
        // This delivers its request for a token.
        client.poll_events();
        Ok(client)
    }
}

fn interval_after(stalled_for: Duration) -> Duration {
    (stalled_for / 4).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

/// Returns the addresses of all brokers except the one whose `turn` it is.
fn all_but_one(mut brokers: Vec<(i32, String)>, turn: usize) -> Option<String> {
    brokers.sort_unstable();
    brokers.remove(turn.checked_rem(brokers.len())?);
    Some(Vec::from_iter(brokers.into_iter().map(|(_, address)| address)).join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_is_left_out_in_turn() {
        let servers = |ids: [i32; 3], turn| {
            all_but_one(ids.map(|id| (id, format!("b{id}:9092"))).into(), turn)
        };
        assert_eq!(servers([3, 1, 2], 0).as_deref(), Some("b2:9092,b3:9092"));
        assert_eq!(servers([1, 2, 3], 1).as_deref(), Some("b1:9092,b3:9092"));
        assert_eq!(servers([2, 3, 1], 5).as_deref(), Some("b1:9092,b2:9092"));
        assert_eq!(all_but_one(Vec::new(), 0), None);
    }
}
