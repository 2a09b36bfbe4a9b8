//! Tracks the partitions whose committed part of the causal frontier (shard) is missing or incomplete. While any such
//! partition exists, outgoing headers could omit causes, so sending is blocked.

use std::collections::BTreeSet;

use keyway_core::{Mutant, mutated};

use super::StampError;
use crate::Channel;

/// The partitions whose causal state was lost, so that outgoing headers could omit causes.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// True if the group's commits have been read.
    is_read: bool,
    /// True if the frontier was rebuilt since the group's commits were last read.
    is_rebuilt: bool,
    /// Partitions whose commit stores no causal state, or state that is flagged as incomplete.
    shards: BTreeSet<Channel>,
    /// Partitions in which a record with an undecodable header was accepted. Rereading the group's commits does not
    /// recover those causes.
    headers: BTreeSet<Channel>,
    /// The partition whose causal state outgrew the offset metadata. No commit of this member stores foreign offsets since.
    overflowed: Option<Channel>,
}

impl Losses {
    /// Clears the list of commits with lost causal state, before the group's commits are read again.
    pub(super) fn reset_for_reload(&mut self) {
        self.is_read = true;
        self.is_rebuilt = false;
        self.shards.clear();
    }

    pub(super) fn is_read(&self) -> bool {
        self.is_read
    }

    /// Records that the causal state missing from the commits was rebuilt.
    pub(super) fn rebuilt(&mut self) {
        self.is_rebuilt = true;
        self.shards.clear();
    }

    /// Records that the partition's commit stores no causal state.
    pub(super) fn record_missing_shard(&mut self, channel: Channel) {
        if !self.is_rebuilt && !mutated(Mutant::LostIsEmpty) {
            self.shards.insert(channel);
        }
    }

    /// Records that the causal state in the partition's commit is flagged as incomplete.
    pub(super) fn record_incomplete_shard(&mut self, channel: Channel) {
        self.shards.insert(channel);
    }

    /// Records that a record of the partition was accepted despite an undecodable header.
    pub(super) fn record_undecodable_header(&mut self, channel: Channel) {
        self.headers.insert(channel);
    }

    /// Records that the partition's causal state did not fit into its commit.
    pub(super) fn record_overflow(&mut self, channel: Channel) {
        self.overflowed = Some(channel);
    }

    /// Returns a partition whose causal state was lost, if there is one.
    pub(super) fn first(&self) -> Option<Channel> {
        self.shards
            .first()
            .or(self.headers.first())
            .copied()
            .or(self.overflowed)
    }

    /// Checks that a causes header built now would include all causes, or that the user has accepted the loss
    /// (`is_accepted`).
    ///
    /// # Errors
    /// If the group's commits have not been read, or if there is a loss that the user has not accepted.
    pub(super) fn check(
        &self,
        is_accepted: bool,
        topic_of: impl Fn(Channel) -> String,
    ) -> Result<(), StampError> {
        if !self.is_read {
            return Err(StampError::NotRead);
        }
        match self.first() {
            Some(channel) if !is_accepted => Err(StampError::FrontierLost {
                topic: topic_of(channel),
                channel,
            }),
            _ => Ok(()),
        }
    }
}
