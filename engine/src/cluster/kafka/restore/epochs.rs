//! Checks the log of each partition whose hole map has no leader epoch.
//!
//! That takes a client of its own, but happens only after a failover, or a migration from Java's Parallel Consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::ClientConfig;

use super::queries::OffsetsByPartition;
use super::start_offset::PartitionOffsets;
use super::{REQUEST_TIMEOUT, RestorePolicy};
use crate::admin::{Commit, Group, OpenTransactions, TokenSource};
use crate::api::errors::group::GroupError;
use crate::config::resolved::Settings;
use crate::kafka::{ClientError, shorten_fetch_wait};

/// What it takes to open that client.
pub(crate) struct EpochCheck {
    client: ClientConfig,
    tokens: Option<TokenSource>,
}

impl EpochCheck {
    pub(crate) fn new(settings: &Settings, tokens: Option<TokenSource>) -> Self {
        let mut client = settings.user_client.clone();
        shorten_fetch_wait(&mut client);
        Self { client, tokens }
    }

    /// Sets [`PartitionOffsets::missing_epoch`]. If a topic's log can't be read, its partitions with such a map get the error.
    pub(super) fn run(&self, offsets: &mut OffsetsByPartition, policy: &RestorePolicy) {
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for (name, entry) in offsets {
            if entry.as_ref().is_ok_and(|it| it.needs_epoch_check(policy)) {
                by_topic.entry(&name.topic).or_default().push(entry);
            }
        }
        let mut group = None;
        for mut entries in by_topic.into_values() {
            let checked = match group.get_or_insert_with(|| self.open()) {
                Ok(group) => {
                    let entries = entries.iter_mut().filter_map(|it| it.as_mut().ok());
                    find_missing_epochs(group, entries.collect())
                }
                Err(error) => Err(error.clone()),
            };
            if let Err(error) = checked.map_err(client_error) {
                for entry in entries {
                    *entry = Err(error.clone());
                }
            }
        }
    }

    fn open(&self) -> Result<Group, GroupError> {
        let (client, tokens) = (&self.client, self.tokens.clone());
        let group = Group::open_as(client, REQUEST_TIMEOUT, OpenTransactions::WaitFor, tokens)?;
        // The restorer retries, and has other partitions to resolve meanwhile.
        Ok(group.wait_for_transactions(Duration::ZERO))
    }
}

/// Sets [`PartitionOffsets::missing_epoch`] of these partitions.
pub(super) fn find_missing_epochs(
    group: &Group,
    entries: Vec<&mut PartitionOffsets>,
) -> Result<(), GroupError> {
    let commits = Vec::from_iter(entries.iter().map(|entry| Commit {
        offset: entry.committed.offset.unwrap_or_default(),
        leader_epoch: entry.committed.leader_epoch,
        ..Commit::NONE
    }));
    let missing = group.missing_epochs(entries.iter().map(|entry| &entry.name).zip(&commits))?;
    for entry in entries {
        entry.missing_epoch = missing.get(&entry.name).copied();
    }
    Ok(())
}

fn client_error(error: GroupError) -> ClientError {
    match error {
        GroupError::Client(error) | GroupError::Refused { error, .. } => error,
        _ => ClientError::timed_out(),
    }
}
