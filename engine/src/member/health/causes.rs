//! Finds the causes that block a causal group: the incomplete records that the first waiting record of each partition waits for.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::Timestamp;

use crate::api::causal_status::{Cause, HeldHead};
use crate::kafka::TopicPartition;
use crate::status::snapshot::{Status, Trouble, TroubleKind};

/// A cause is reported when it has been waited for this long beyond the commit interval. Shorter waits are normal.
const REPORTED_AFTER: Duration = Duration::from_secs(10);

/// A record, by partition and offset.
type Place = (TopicPartition, i64);

/// The causes that records wait for.
#[derive(Default)]
pub(super) struct BlockingCauses {
    /// When each cause of the previous snapshot was first seen blocking.
    since: BTreeMap<Place, Timestamp>,
    commit_interval: Duration,
}

impl BlockingCauses {
    pub(super) fn new(commit_interval: Duration) -> Self {
        let since = BTreeMap::new();
        Self {
            since,
            commit_interval,
        }
    }

    /// Adds a problem for each cause that has blocked for long, or that is a problem itself. The records that wait for such
    /// a problem are counted in its `behind` too.
    pub(super) fn add_troubles(
        &mut self,
        troubles: &mut Vec<Trouble>,
        status: &Status,
        now: Timestamp,
    ) {
        let blocked = blocked_by_cause(status);
        self.since.retain(|cause, _| blocked.contains_key(cause));
        for (cause, (waiting, longest_wait)) in blocked {
            let since = *self.since.entry(cause.clone()).or_insert(now);
            let (partition, offset) = cause;
            let own = troubles.iter_mut().find(|trouble| {
                let is_of_record = matches!(
                    trouble.kind,
                    TroubleKind::KeyFails | TroubleKind::OnHold | TroubleKind::CallHangs
                );
                is_of_record
                    && trouble.offset == Some(offset)
                    && trouble.partition().as_ref() == Some(&partition)
            });
            let error = match own {
                Some(own) => {
                    own.behind = Some(own.behind.unwrap_or(0) + waiting);
                    own.error.clone()
                }
                None if now.since(since) >= REPORTED_AFTER + self.commit_interval => None,
                None => continue,
            };
            troubles.push(Trouble {
                behind: Some(waiting),
                error,
                ..Trouble::new(TroubleKind::WaitsForCause, longest_wait).at(&partition, offset)
            });
        }
    }
}

/// Returns the number of waiting records and their longest wait, by cause.
fn blocked_by_cause(status: &Status) -> BTreeMap<Place, (u64, Duration)> {
    let heads = status.causal.iter().flat_map(|causal| &causal.heads);
    let heads: BTreeMap<_, _> = heads.map(|head| (&head.partition, head)).collect();
    let mut blocked = BTreeMap::new();
    for part in &status.partitions {
        let Some(head) = heads.get(&part.partition) else {
            continue;
        };
        let Some(cause) = root_cause(head, &heads) else {
            continue;
        };
        // The unread records of a partition whose buffer is full wait too.
        let with_unread = part.lag().filter(|_| part.paused && !part.awaits_refill);
        let (waiting, longest_wait) = blocked.entry(cause).or_insert((0, Duration::ZERO));
        *waiting += with_unread.unwrap_or(head.held_in_partition as u64);
        *longest_wait = head.waits_for.max(*longest_wait);
    }
    blocked
}

/// Follows the causes of a waiting record for as long as they wait in this member too.
fn root_cause(head: &HeldHead, heads: &BTreeMap<&TopicPartition, &HeldHead>) -> Option<Place> {
    let mut cause = head.blockers.first()?;
    // Forged headers may form a cycle.
    for _ in 0..heads.len() {
        let waiting = heads
            .get(&cause.partition)
            .filter(|head| head.offset == blocking_offset(cause));
        match waiting.and_then(|head| head.blockers.first()) {
            Some(earlier) => cause = earlier,
            None => break,
        }
    }
    Some((cause.partition.clone(), blocking_offset(cause)))
}

/// Returns the offset of the first incomplete record among those that `cause` stands for.
fn blocking_offset(cause: &Cause) -> i64 {
    if cause.is_exact {
        cause.needed
    } else {
        cause.settled + 1
    }
}
