//! Responses to librdkafka's rebalance events.
//!
//! ```text
//!   librdkafka: Assign ---> event ---> engine restores ---> assign(starts)   positions set, fetching
//!               Revoke ---> event ---> engine commits  ---> unassign(..)     released
//!               (nothing is delivered between event and response)
//! ```
//! The newest event needs a response, even an empty one. Under the classic protocol librdkafka may rejoin, and send the
//! next event, without waiting for it. A call of the other kind changes what is fetched, and is no response.

use super::TopicPartition;
use super::errors::ClientError;
use super::group::{SharedClient, list_of};
use super::native::{PartitionList, Protocol};
use super::positions::Positions;
use super::source::Start;

/// The rebalance event that librdkafka awaits a response to, if any.
#[derive(Debug, Default)]
pub(super) struct Rebalance {
    outstanding: Option<Outstanding>,
    /// True if librdkafka has rejoined during the latest event, and that was a cooperative revoke.
    has_skipped_revoke: bool,
}

#[derive(Debug)]
struct Outstanding {
    protocol: Protocol,
    /// The revoked partitions; `None` for an assignment.
    revoked: Option<Vec<TopicPartition>>,
}

impl Rebalance {
    /// Records that librdkafka announced an assignment.
    pub(super) fn assign_announced(&mut self, protocol: Protocol) {
        self.outstanding = Some(Outstanding {
            protocol,
            revoked: None,
        });
    }

    /// Records that librdkafka announced revoked or lost partitions.
    pub(super) fn revoke_announced(&mut self, protocol: Protocol, partitions: Vec<TopicPartition>) {
        self.has_skipped_revoke = false;
        self.outstanding = Some(Outstanding {
            protocol,
            revoked: Some(partitions),
        });
    }

    /// Records that librdkafka has sent a JoinGroup request since the latest event.
    pub(super) fn rejoined(&mut self) {
        self.has_skipped_revoke |= self.outstanding.as_ref().is_some_and(|event| {
            event.protocol == Protocol::Cooperative && event.revoked.is_some()
        });
    }

    /// Checks that the client is still usable, when it announces an assignment.
    ///
    /// librdkafka (2.16.0) keeps the second half of a cooperative rebalance until the revoke has its response. If it
    /// rejoins first, only another revoke replaces that half. Without one it considers itself rebalancing for good, and
    /// ignores the group's rebalances and its own eviction.
    pub(super) fn check_usable(&self) -> Result<(), ClientError> {
        if self.has_skipped_revoke {
            return Err(ClientError::stuck_in_rebalance());
        }
        Ok(())
    }

    /// Returns true if librdkafka awaits a response.
    pub(super) fn is_outstanding(&self) -> bool {
        self.outstanding.is_some()
    }

    /// Assigns partitions, each with the offset that it starts from.
    pub(super) fn assign(
        &mut self,
        shared: &SharedClient,
        starts: &[Start],
    ) -> Result<Protocol, ClientError> {
        let list = starts_list(starts)?;
        let client = shared.client();
        let _lock = shared.lock();
        let protocol = self.protocol(shared);
        let outcome = match protocol {
            Protocol::Cooperative => client.incremental_assign(&list),
            Protocol::Eager | Protocol::None => client.assign_all(Some(&list)),
        };
        self.outstanding.take_if(|event| event.revoked.is_none());
        outcome.map(|()| protocol).map_err(ClientError::of)
    }

    /// Unassigns partitions.
    pub(super) fn unassign(
        &mut self,
        shared: &SharedClient,
        partitions: &[TopicPartition],
    ) -> Result<Protocol, ClientError> {
        let list = list_of(partitions)?;
        let client = shared.client();
        let _lock = shared.lock();
        let protocol = self.protocol(shared);
        let outcome = match protocol {
            Protocol::Cooperative => client.incremental_unassign(&list),
            Protocol::Eager | Protocol::None => client.assign_all(None),
        };
        self.outstanding.take_if(|event| event.revoked.is_some());
        outcome.map(|()| protocol).map_err(ClientError::of)
    }

    /// Restarts partitions that librdkafka has stopped, by removing them from the assignment and adding them again.
    /// Under an eager protocol that is only possible for all partitions at once.
    pub(super) fn restart(
        &self,
        shared: &SharedClient,
        starts: &[Start],
        positions: &Positions,
    ) -> Result<(), ClientError> {
        if starts.is_empty() {
            return Ok(());
        }
        let client = shared.client();
        let _lock = shared.lock();
        let outcome = match client.protocol() {
            Protocol::Cooperative => {
                let list = starts_list(starts)?;
                client
                    .incremental_unassign(&list)
                    .and_then(|()| client.incremental_assign(&list))
            }
            Protocol::Eager | Protocol::None => {
                let moved =
                    |start: &Start| starts.iter().find(|moved| moved.tp == start.tp).cloned();
                let all: Vec<Start> = positions
                    .all()
                    .into_iter()
                    .map(|start| moved(&start).unwrap_or(start))
                    .collect();
                client.assign_all(Some(&starts_list(&all)?))
            }
        };
        outcome.map_err(ClientError::of)
    }

    /// Responds to the outstanding event without accepting any partition, for a client that is leaving. With `closing`,
    /// librdkafka treats every response as releasing all partitions.
    pub(super) fn respond_empty(&mut self, shared: &SharedClient, closing: bool) {
        let Some(Outstanding { protocol, revoked }) = self.outstanding.take() else {
            return;
        };
        let client = shared.client();
        let _lock = shared.lock();
        let outcome = match (protocol, revoked) {
            (Protocol::Cooperative, Some(mut revoked)) if !closing => {
                // librdkafka rejects the response if it names a partition that was never accepted, and then waits for good.
                if !client.has_partitions() {
                    revoked.clear();
                }
                list_of(&revoked).map(|list| client.incremental_unassign(&list))
            }
            (Protocol::Cooperative, None) if !closing => {
                Ok(client.incremental_assign(&PartitionList::with_capacity(0)))
            }
            _ => Ok(client.assign_all(None)),
        };
        if let Err(error) = outcome.and_then(|outcome| outcome.map_err(ClientError::of)) {
            tracing::debug!(%error, "librdkafka rejected a rebalance response while leaving the group");
        }
    }

    /// Returns the protocol of the outstanding event, or the current one if there is none.
    fn protocol(&self, shared: &SharedClient) -> Protocol {
        self.outstanding.as_ref().map_or_else(
            || shared.client().protocol(),
            |outstanding| outstanding.protocol,
        )
    }
}

/// Builds librdkafka's list of these partitions, with their offsets and the leader epochs to validate.
pub(super) fn starts_list(starts: &[Start]) -> Result<PartitionList, ClientError> {
    let mut list = PartitionList::with_capacity(starts.len());
    for Start {
        tp,
        offset,
        epoch_bound,
    } in starts
    {
        let leader_epoch = epoch_bound.map(|epoch_bound| epoch_bound.leader_epoch);
        list.push(&tp.topic, tp.partition, *offset, leader_epoch, &[])
            .map_err(ClientError::of)?;
    }
    Ok(list)
}
