//! The group's committed offsets, which show how far other members have completed their partitions.
//!
//! Responses can arrive out of order. So a committed offset that appears to have decreased is fetched again, and only
//! the second response is trusted.

use std::collections::{BTreeMap, BTreeSet};

use keyway_offsets::Offset;

use super::{CausalGate, CausalStop};
use crate::Channel;

/// Whether a committed offset comes from a first fetch or from a confirming refetch.
#[doc(alias = "refetch")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The offset comes from a regular fetch of committed offsets, not from a confirming refetch.
    First,
    /// The offset comes from a confirming refetch, made because the committed offset appeared to decrease. The refetch
    /// was sent after all requests in flight at that time had completed.
    Again,
}

/// The last known committed offsets of the partitions that the group consumes.
#[derive(Debug, Default)]
pub(super) struct Commits {
    offsets: BTreeMap<Channel, Offset>,
    /// Partitions whose committed offset appeared to decrease, and must be refetched.
    suspects: BTreeSet<Channel>,
}

impl Commits {
    /// Returns the committed offset of a partition, if known.
    pub(super) fn get(&self, channel: Channel) -> Option<Offset> {
        self.offsets.get(&channel).copied()
    }

    /// Records a committed offset. Returns true if it is higher than the known one.
    fn record_offset(&mut self, channel: Channel, committed: Offset) -> bool {
        self.offsets.insert(channel, committed) < Some(committed)
    }

    /// Compares a fetched offset with the known one. Returns true if it can be trusted, and false if it must be
    /// refetched.
    ///
    /// # Errors
    /// The known offset, if the refetched one is still lower.
    fn check(
        &mut self,
        channel: Channel,
        committed: Option<Offset>,
        reading: Reading,
    ) -> Result<bool, Option<Offset>> {
        let before = self.get(channel);
        if before <= committed {
            self.suspects.remove(&channel);
            return Ok(true);
        }
        match reading {
            Reading::First => {
                self.suspects.insert(channel);
                Ok(false)
            }
            Reading::Again => Err(before),
        }
    }
}

impl CausalGate {
    /// Returns the other members' partitions in which a waiting record has a cause. Fetch their committed offsets and
    /// pass those to [`CausalGate::foreign_committed`].
    pub fn foreign_waited_for(&self) -> Vec<Channel> {
        if self.channels.waiting().count() == 0 {
            return Vec::new();
        }
        let owned: BTreeSet<_> = self.frontier.owned().collect();
        let awaited_partitions = self.channels.awaited_partitions();
        let is_foreign = |channel: &Channel| !owned.contains(channel);
        let mut polled: BTreeSet<_> = awaited_partitions.filter(is_foreign).collect();
        if !polled.is_empty() && self.channels.waiting().exact_count() > 0 {
            // A record is queued on one ancestor at a time. Without the maps of the others, each would cost a poll.
            polled.extend(self.channels.behind_stamps().filter(is_foreign));
        }
        polled.into_iter().collect()
    }

    /// Records the offset that another member has committed for a partition, or `None` if nothing is committed. Returns
    /// true if the offset is higher than the last known offset.
    ///
    /// A lower offset may come from a stale response. The partition is then listed in [`suspects`](Self::suspects):
    /// refetch its offset once all requests now in flight have completed.
    #[doc(alias = "committed offset")]
    pub fn foreign_committed(
        &mut self,
        channel: Channel,
        committed: Option<Offset>,
        reading: Reading,
    ) -> bool {
        if self.owns(channel) {
            // This member's own commits are newer than any response.
            self.commits.suspects.remove(&channel);
            return false;
        }
        match self.commits.check(channel, committed, reading) {
            Ok(true) => {}
            Ok(false) => return false,
            Err(before) => {
                self.request_stop(CausalStop::CommittedWentDown {
                    topic: self.shown_topic(channel.topic()),
                    channel,
                    from: before.map_or(-1, Offset::get),
                    to: committed.map_or(-1, Offset::get),
                });
                return false;
            }
        }
        let (Some(committed), true) = (committed, self.channels.is_gated(channel.topic())) else {
            return false;
        };
        self.channels.settle_below(channel, committed);
        self.record_commit(channel, committed)
    }

    /// Records a partition's committed offset. Returns true if it is higher than the known one.
    pub(super) fn record_commit(&mut self, channel: Channel, committed: Offset) -> bool {
        if let Some(cause) = self.channels.record_commit(channel) {
            self.frontier.store_out_of_scope(channel, cause);
        }
        self.commits.record_offset(channel, committed)
    }

    /// Returns the partitions whose committed offset appeared to decrease. Refetch their offsets with
    /// [`Reading::Again`] once all requests that were in flight at that time have completed.
    #[doc(alias = "offset regression")]
    pub fn suspects(&self) -> impl Iterator<Item = Channel> + '_ {
        self.commits.suspects.iter().copied()
    }
}
