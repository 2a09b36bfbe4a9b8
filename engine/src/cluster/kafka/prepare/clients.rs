//! The clients that read logs outside the group, and their reuse.

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keyway_causal::TopicId;
use rdkafka::ClientConfig;

use crate::admin::{Group, OpenTransactions, TokenSource};
use crate::api::errors::group::GroupError;
use crate::api::hooks::{LogReader, Visit};
use crate::kafka::{LogRange, TopicPartition, shorten_fetch_wait};

/// The request timeout, after which the request is logged and retried.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for an open transaction between two checks for cancellation.
const TRANSACTION_WAIT: Duration = Duration::from_secs(3);

/// Creates clients that read committed records.
#[derive(Clone)]
pub(in crate::cluster::kafka) struct LogClients {
    config: ClientConfig,
    tokens: Option<TokenSource>,
}

impl LogClients {
    /// `config` has the properties as the user supplied them.
    pub(in crate::cluster::kafka) fn new(
        mut config: ClientConfig,
        tokens: Option<TokenSource>,
    ) -> Self {
        config.set("isolation.level", "read_committed");
        // A client reads one partition after another, and each request waits behind the last fetch of the one before.
        shorten_fetch_wait(&mut config);
        Self { config, tokens }
    }

    pub(in crate::cluster::kafka) fn open(&self) -> Result<Group, GroupError> {
        let (config, tokens) = (&self.config, self.tokens.clone());
        let group = Group::open_as(config, REQUEST_TIMEOUT, OpenTransactions::WaitFor, tokens)?;
        Ok(group.wait_for_transactions(TRANSACTION_WAIT))
    }
}

/// Clients that no preparation uses at the moment.
pub(super) struct ClientPool {
    clients: LogClients,
    idle: Mutex<Vec<Group>>,
}

impl ClientPool {
    pub(super) fn new(clients: LogClients) -> Self {
        let idle = Mutex::default();
        Self { clients, idle }
    }

    pub(super) fn lease(self: &Arc<Self>) -> Lease {
        Lease {
            pool: Arc::clone(self),
            client: OnceCell::new(),
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Group>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Takes a client from the pool at its first use, and returns it when dropped.
pub(super) struct Lease {
    pool: Arc<ClientPool>,
    client: OnceCell<Group>,
}

impl Lease {
    pub(super) fn get(&self) -> Result<&Group, GroupError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let idle = self.pool.idle().pop();
        let client = idle.map_or_else(|| self.pool.clients.open(), Ok)?;
        Ok(self.client.get_or_init(|| client))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.idle().extend(self.client.take());
    }
}

impl LogReader for Group {
    fn range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        // A new client may have started from a former leader, whose log lacks the latest records.
        self.cross_check_metadata(&partition.topic);
        self.log_range(partition)
    }

    fn current_id(&self, partition: &TopicPartition) -> Result<Option<TopicId>, GroupError> {
        let detail = match self.topic_id(&partition.topic) {
            Ok(None) => "the brokers reported none".to_owned(),
            Err(error) => error.to_string(),
            found => return found,
        };
        // This ends the retries if the topic is missing or not authorized.
        self.log_range(partition)?;
        Err(GroupError::NoAnswer {
            about: "the topic's id",
            within: REQUEST_TIMEOUT,
            detail,
        })
    }

    fn visit(
        &self,
        partition: &TopicPartition,
        Range { start, end }: Range<i64>,
        visit: Visit<'_>,
    ) -> Result<(), GroupError> {
        if start >= end {
            return Ok(());
        }
        self.scan(&[(partition.clone(), LogRange { start, end })], visit)
    }
}
