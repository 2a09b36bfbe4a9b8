//! The thread that polls the [`Barrier`]s of a merge. It has one client for each upstream group.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, TryRecvError};
use keyway_offsets::{HoleMap, Offset};
use rdkafka::ClientConfig;

use crate::admin::TokenSource;
use crate::base::clock::Clock;
use crate::base::replies::Replies;
use crate::cluster::jobs::barrier::{Barrier, UpstreamQueries, committed_map};
use crate::kafka::{AdminClient, ClientError, LogRange, TopicPartition};

/// The pause between polls: half of a stage's default commit interval. It also limits the rate of barriers.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The max wait for a response. The next poll tries again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct BarrierPoller {
    pub(super) config: ClientConfig,
    pub(super) tokens: Option<TokenSource>,
    pub(super) clock: Clock,
    pub(super) replies: Replies<Box<Barrier>>,
    pub(super) clients: HashMap<String, AdminClient>,
}

impl BarrierPoller {
    /// Runs the thread until the job sender is dropped.
    pub(super) fn run(mut self, jobs: &Receiver<Box<Barrier>>) {
        let mut pending = Vec::new();
        loop {
            // Only a poll delivers a client's request for a new token.
            self.clients.values().for_each(AdminClient::poll_events);
            match jobs.try_recv() {
                Ok(barrier) => pending.push(barrier),
                Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => {
                    for mut barrier in std::mem::take(&mut pending) {
                        let now = self.clock.now();
                        if barrier.poll(&mut self, now) {
                            self.replies.send(barrier);
                        } else {
                            pending.push(barrier);
                        }
                    }
                    std::thread::sleep(POLL_INTERVAL);
                }
            }
        }
    }

    fn client(&mut self, group: &str) -> Result<&AdminClient, ClientError> {
        let entry = match self.clients.entry(group.to_owned()) {
            Entry::Occupied(open) => return Ok(open.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        let tokens = self.tokens.clone().map(TokenSource::into_requester);
        // A busy group always has an open transaction, so stable offsets would be awaited for long.
        let client = AdminClient::with_tokens(self.config.set("group.id", group), false, tokens)
            .map_err(|error| ClientError::unsupported(&error.to_string()))??;
        client.poll_events();
        Ok(entry.insert(client))
    }
}

impl UpstreamQueries for BarrierPoller {
    fn partitions(
        &mut self,
        group: &str,
        topics: &[Arc<str>],
    ) -> Result<Vec<TopicPartition>, ClientError> {
        self.client(group)?
            .group()
            .existing_partitions_of(topics, REQUEST_TIMEOUT)
    }

    fn log_ranges(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<LogRange>, ClientError> {
        let logs = self
            .client(group)?
            .log_ranges(partitions, REQUEST_TIMEOUT)?;
        logs.into_iter().map(|(_, log)| log).collect()
    }

    fn committed(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<HoleMap>>, ClientError> {
        let client = self.client(group)?;
        let commits = client
            .committed(partitions, REQUEST_TIMEOUT)
            .map_err(|error| {
                // Without the group's ACL the client finds no coordinator. The request times out, and an event has the reason.
                client.poll_events();
                client.auth_error(true).map_or(error, |(denied, _)| denied)
            })?;
        client.clear_auth_error();
        let maps = commits.into_iter().map(|(_, commit)| {
            let commit = commit?;
            let offset = commit.offset.and_then(Offset::new);
            Ok(offset.map(|offset| committed_map(offset, &commit.metadata)))
        });
        maps.collect()
    }

    fn on_stall(&mut self, group: &str, topics: &[Arc<str>], stalled_for: Duration) {
        if let (Some(client), Some(topic)) = (self.clients.get(group), topics.first()) {
            client.group().cross_check_if_stalled(topic, stalled_for);
        }
    }
}
