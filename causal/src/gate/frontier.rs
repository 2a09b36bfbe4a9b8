//! The frontier: a vector clock with the highest offset per partition that the member and its group have seen. The
//! causes header (*stamp*) of each outgoing record is built from the frontier, and each commit stores a part of it (a
//! *shard*).
//!
//! ```text
//!   headers of received records ──┐
//!   shards of the whole group ────┼──> everything known ──> stamp of each send
//!   offsets started here ─────────┘          |
//!                                            '── of channels outside the subscription, and in no shard yet
//!                                                   '──> shards of the partitions owned here
//! ```
//!
//! Offsets in partitions that the group consumes need no shard entry: either their records are redelivered, or their
//! own partition's commit says how far they are complete. Offsets in other topics would be lost when the process exits.
//! So they are stored in the commit of some owned partition, and that partition's next owner inherits them. The same
//! holds for the causes that a record did not wait for, in the co-partitioned scope or under its lineage.

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use hashbrown::HashMap;
use keyway_core::{Mutant, PartitionSlot, mutated};
use keyway_offsets::Offset;

use crate::{Causes, Channel, Position, Shard, TopicId};

/// Generous estimates of what a topic and each of its partitions take in a shard. They don't depend on the offsets, so a
/// frontier that fits still does when those have grown.
const SHARD_BYTES_PER_TOPIC: usize = 32;
const SHARD_BYTES_PER_PARTITION: usize = 7;

/// A member's vector clock: the highest offset per partition that the member and its group have seen.
#[derive(Debug, Default)]
pub(super) struct Frontier {
    /// The highest known offset per partition, without the offsets of started records, which are in `slots`.
    known: Causes,
    /// The frontier entries that other members' commits already store, as last read or acknowledged.
    in_foreign_shards: Causes,
    /// The entries of consumed partitions that need a shard, because a record did not wait for them.
    out_of_scope: Causes,
    /// The partitions that this member owns, indexed by `PartitionSlot`.
    slots: Vec<Option<OwnedPartition>>,
    /// For each frontier entry, the owned partition whose commits store it.
    shard_of_channel: HashMap<Channel, PartitionSlot>,
    /// The cached causes header for outgoing records. Any change to the frontier clears the cache.
    stamp: Option<Arc<[u8]>>,
    /// True if any shard has changed since [`Frontier::take_has_changes`] was last called.
    has_changes: bool,
    /// The owned partitions whose shards have gained an entry, until [`Frontier::next_grown`] returns them.
    grown: BTreeSet<PartitionSlot>,
    /// True once a shard has outgrown the offset metadata. No entries are added to shards from then on.
    has_overflowed: bool,
    /// Topics that the user has declared deleted. Their entries are not merged, unless the group consumes them.
    forgotten: BTreeSet<TopicId>,
}

/// The causal state of one partition that this member owns.
#[derive(Debug)]
struct OwnedPartition {
    channel: Channel,
    /// The part of the frontier that this partition's commits store: offsets in other topics, and the partition's own
    /// highest completed offset.
    shard: Shard,
    /// The offset below which everything is complete.
    base: Offset,
    /// The highest offset that this member has dispatched to a worker.
    started: Option<Position>,
    /// The frontier entries in the last commit that the broker acknowledged.
    acked_entries: Causes,
    /// Incremented whenever the frontier entries in `shard` change.
    version: u64,
    in_flight_version: Option<u64>,
    stored_version: Option<u64>,
}

impl Frontier {
    /// Returns the header for a record that is sent now.
    pub(super) fn stamp(&mut self) -> Arc<[u8]> {
        if let Some(stamp) = &self.stamp {
            return Arc::clone(stamp);
        }
        let stamp: Arc<[u8]> = self.everything_seen().encode().into();
        self.stamp = Some(Arc::clone(&stamp));
        stamp
    }

    /// Returns the frontier, with the records that have started here.
    pub(super) fn everything_seen(&mut self) -> &Causes {
        for owned in self.slots.iter().flatten() {
            let seen = match owned.started {
                _ if mutated(Mutant::StampWithoutRunning) => owned.shard.highest_complete,
                _ if mutated(Mutant::StampByWatermark) => Position::before(owned.base),
                started => started,
            };
            if let Some(position) = seen {
                self.known.merge(owned.channel, position);
            }
        }
        &self.known
    }

    /// Returns the number of partitions in the frontier, and the size of its causes header in bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.known.len(), self.known.encoded_len())
    }

    /// Returns true if a shard of `budget` bytes could store the whole frontier. Entries
    /// move between shards with their partitions, so any shard may have to take them all.
    pub(super) fn fits_one_shard(&self, budget: usize) -> bool {
        let topics = self.known.topics().len();
        (topics + 1) * SHARD_BYTES_PER_TOPIC + self.known.len() * SHARD_BYTES_PER_PARTITION
            <= budget
    }

    /// Merges one partition's offset into the frontier. Returns true if the partition is new.
    pub(super) fn merge_offset(
        &mut self,
        channel: Channel,
        position: Position,
        is_gated: bool,
    ) -> bool {
        let entry = iter::once((channel.partition(), position));
        self.merge_topic_offsets(channel.topic(), entry, is_gated)
    }

    /// Merges a non-empty, sorted list of one topic's (partition, offset) pairs into the frontier. Returns true if a
    /// partition is new.
    pub(super) fn merge_topic_offsets(
        &mut self,
        topic: TopicId,
        entries: impl Iterator<Item = (u32, Position)> + Clone,
        is_gated: bool,
    ) -> bool {
        if !is_gated && self.forgotten.contains(&topic) {
            return false;
        }
        let channels = self.known.len();
        if mutated(Mutant::MergeTakesLatest) {
            for (partition, _) in entries.clone() {
                self.known
                    .retain(|channel, _| channel != Channel::valid(topic, partition));
            }
        }
        let mut raised = Vec::new();
        let has_changed = self
            .known
            .merge_topic(topic, entries, |partition, position| {
                if !is_gated {
                    raised.push((Channel::valid(topic, partition), position));
                }
            });
        if has_changed {
            self.stamp = None;
        }
        for (channel, position) in raised {
            self.assign_to_shard(channel, position);
        }
        self.known.len() > channels
    }

    /// Stores a cause in a consumed partition that may be incomplete when its effect is committed.
    pub(super) fn store_out_of_scope(&mut self, channel: Channel, position: Position) {
        if self.out_of_scope.merge(channel, position) && !mutated(Mutant::OutOfScopeNotStored) {
            self.assign_to_shard(channel, position);
        }
    }

    /// Records that a record was dispatched to a worker.
    pub(super) fn started(&mut self, slot: PartitionSlot, offset: Offset) {
        if let Some(owned) = self.owned_mut(slot) {
            raise_position(&mut owned.started, offset);
            self.stamp = None;
        }
    }

    pub(super) fn completed(&mut self, slot: PartitionSlot, offset: Offset) {
        if let Some(owned) = self.owned_mut(slot) {
            raise_position(&mut owned.shard.highest_complete, offset);
        }
    }

    /// Puts what a rebuild knows of a partition back into its lost shard. That may be above the commit, but a lower
    /// offset could be a transaction marker or an aborted record, which a stamp must not name.
    pub(super) fn restore_highest_complete(&mut self, slot: PartitionSlot) {
        let known = self
            .channel(slot)
            .and_then(|channel| self.known.get(channel));
        if let Some(offset) = known.and_then(|known| Offset::new(known.get())) {
            self.completed(slot, offset);
        }
    }

    /// Merges the frontier entries from the commit of a partition that this member does not own.
    pub(super) fn read(
        &mut self,
        shard: &Shard,
        partition: u32,
        is_gated: impl Fn(TopicId) -> bool,
    ) {
        if is_gated(shard.topic) {
            self.in_foreign_shards.merge_all(&shard.learned);
        }
        // If the group no longer consumes the shard's topic, that topic's commits expire, and the frontier entries
        // stored in them are lost. So the entries are copied into this member's commits.
        for (channel, position) in shard.learned.iter() {
            self.merge_offset(channel, position, is_gated(channel.topic()));
        }
        if let (Some(channel), Some(position)) =
            (Channel::new(shard.topic, partition), shard.highest_complete)
        {
            self.merge_offset(channel, position, is_gated(shard.topic));
        }
    }

    /// Takes ownership of a partition, with the part of the frontier (shard) that its previous owner committed. If the
    /// shard is flagged as incomplete and the user has accepted the loss (`is_accepted`), the shard is rewritten, so
    /// that the next owner need not accept the loss again.
    pub(super) fn add_partition(
        &mut self,
        slot: PartitionSlot,
        channel: Channel,
        baseline: Offset,
        shard: Option<Shard>,
        is_accepted: bool,
        is_gated: impl Fn(TopicId) -> bool,
    ) {
        if self.slots.len() <= slot.index() {
            self.slots.resize_with(slot.index() + 1, || None);
        }
        let is_kept = |channel: Channel| {
            is_gated(channel.topic()) || !self.forgotten.contains(&channel.topic())
        };
        let is_up_to_date = |shard: &Shard| {
            !(shard.is_lossy && is_accepted)
                && shard.learned.iter().all(|(channel, _)| is_kept(channel))
        };
        let is_written = shard.as_ref().is_some_and(is_up_to_date);
        let mut shard = shard.unwrap_or_else(|| Shard {
            topic: channel.topic(),
            baseline,
            highest_complete: None,
            learned: Causes::default(),
            is_lossy: false,
        });
        shard.learned.retain(|channel, _| is_kept(channel));
        let known: Vec<_> = shard.learned.iter().collect();
        if let Some(position) = shard.highest_complete {
            self.merge_offset(channel, position, true);
        }
        let acked_entries = shard.learned.clone();
        if mutated(Mutant::NoCustody) {
            shard.learned = Causes::default();
        }
        self.slots[slot.index()] = Some(OwnedPartition {
            channel,
            shard,
            base: Offset::ZERO,
            started: None,
            acked_entries,
            version: 0,
            in_flight_version: None,
            // Every commit, even the first, must store its part of the frontier (a shard). So a commit without a shard
            // proves that state was lost.
            stored_version: is_written.then_some(0),
        });
        self.has_changes = true;
        for (channel, position) in known {
            if !mutated(Mutant::NoCustody) {
                self.shard_of_channel.entry(channel).or_insert(slot);
            }
            self.merge_offset(channel, position, is_gated(channel.topic()));
        }
        if !mutated(Mutant::NoCustody) {
            self.assign_all_to_shards(is_gated);
        }
    }

    /// Releases a partition. Its next owner inherits the frontier entries that were committed. Entries that are not
    /// committed yet move to the commits of this member's other partitions.
    pub(super) fn release_partition(
        &mut self,
        slot: PartitionSlot,
        is_gated: impl Fn(TopicId) -> bool,
    ) {
        let Some(owned) = self.slots.get_mut(slot.index()).and_then(Option::take) else {
            return;
        };
        for position in [owned.started, owned.shard.highest_complete]
            .into_iter()
            .flatten()
        {
            self.known.merge(owned.channel, position);
        }
        self.in_foreign_shards.merge_all(&owned.acked_entries);
        self.shard_of_channel.retain(|_, current| *current != slot);
        self.grown.remove(&slot);
        self.assign_all_to_shards(is_gated);
    }

    /// Removes a deleted topic. The frontier entries stored in its partitions' commits were deleted with the topic.
    pub(super) fn forget_topic(&mut self, topic: TopicId) {
        self.known.remove_topic(topic);
        self.out_of_scope.remove_topic(topic);
        self.in_foreign_shards = Causes::default();
        self.stamp = None;
        for owned in self.slots.iter_mut().flatten() {
            owned.shard.learned.remove_topic(topic);
        }
    }

    /// Ignores a topic's entries from now on, unless the group consumes it.
    pub(super) fn ignore_topic(&mut self, topic: TopicId) {
        self.forgotten.insert(topic);
    }

    /// Removes the entries that `is_unneeded` selects from a partition's shard. They stay in the frontier.
    pub(super) fn remove_from_shard(
        &mut self,
        slot: PartitionSlot,
        is_unneeded: impl Fn(Channel, Position) -> bool,
    ) {
        self.out_of_scope
            .retain(|channel, position| !is_unneeded(channel, position));
        let Some(owned) = self.slots.get_mut(slot.index()).and_then(Option::as_mut) else {
            return;
        };
        owned.shard.learned.retain(|channel, position| {
            let is_removed = is_unneeded(channel, position);
            if is_removed && self.shard_of_channel.get(&channel) == Some(&slot) {
                self.shard_of_channel.remove(&channel);
            }
            !is_removed
        });
    }

    /// Removes the offsets of other topics from all shards, because they don't fit. They stay in the frontier.
    pub(super) fn drop_shard_entries(&mut self) {
        self.has_overflowed = true;
        self.shard_of_channel.clear();
        for owned in self.slots.iter_mut().flatten() {
            owned.shard.learned = Causes::default();
        }
        self.mark_all_dirty();
    }

    /// Assigns each frontier entry that no commit stores yet to an owned partition, whose next commit will store it.
    pub(super) fn assign_all_to_shards(&mut self, is_gated: impl Fn(TopicId) -> bool) {
        let outside = self.known.iter();
        let outside: Vec<_> = outside
            .filter(|(channel, _)| !is_gated(channel.topic()))
            .chain(
                self.out_of_scope
                    .iter()
                    .filter(|_| !mutated(Mutant::OutOfScopeNotMoved)),
            )
            .collect();
        for (channel, position) in outside {
            self.assign_to_shard(channel, position);
        }
    }

    /// Stores a frontier entry in the shard (commit metadata) of an owned partition, unless another member's commit
    /// already covers the entry. An existing entry stays in its shard; a new entry goes into the smallest shard.
    fn assign_to_shard(&mut self, channel: Channel, position: Position) {
        if self.has_overflowed
            || self.in_foreign_shards.covers(channel, position)
            || mutated(Mutant::LearnedNotWritten)
        {
            return;
        }
        let slots = self.slots.iter().enumerate();
        let slots = slots.filter_map(|(index, owned)| Some((index, owned.as_ref()?)));
        let current = self.shard_of_channel.get(&channel).map(|slot| slot.index());
        let smallest = || slots.min_by_key(|(_, owned)| owned.shard.learned.len());
        let Some(index) = current.or_else(|| smallest().map(|(index, _)| index)) else {
            return;
        };
        if let Some(owned) = &mut self.slots[index] {
            let slot = PartitionSlot(index as u32);
            if self.shard_of_channel.insert(channel, slot).is_none() {
                self.grown.insert(slot);
            }
            if owned.shard.learned.merge(channel, position) {
                owned.version += 1;
                self.has_changes = true;
            }
        }
    }

    /// Returns true if the frontier entries to commit have changed for any partition since the last call.
    pub(super) fn take_has_changes(&mut self) -> bool {
        std::mem::take(&mut self.has_changes)
    }

    pub(super) fn next_grown(&mut self) -> Option<PartitionSlot> {
        self.grown.pop_first()
    }

    /// Encodes the partition's part of the frontier, as the rider for its next commit.
    pub(super) fn shard(&mut self, slot: PartitionSlot, is_lossy: bool) -> Option<Vec<u8>> {
        let owned = self.owned_mut(slot)?;
        owned.in_flight_version = Some(owned.version);
        owned.shard.is_lossy = is_lossy;
        Some(if mutated(Mutant::OwnHighestLeftOut) {
            let shard = owned.shard.clone();
            let highest_complete = None;
            Shard {
                highest_complete,
                ..shard
            }
            .encode()
        } else {
            owned.shard.encode()
        })
    }

    /// Returns the encoded size in bytes of the partition's part of the frontier.
    pub(super) fn shard_bytes(&self, slot: PartitionSlot) -> Option<usize> {
        let owned = self.slots.get(slot.index())?.as_ref()?;
        Some(owned.shard.encoded_len())
    }

    /// Returns the owned partition whose rider is largest, and that rider's size in bytes.
    pub(super) fn largest_shard(&self) -> Option<(Channel, usize)> {
        let owned = self.slots.iter().flatten();
        owned
            .map(|owned| (owned.channel, owned.shard.encoded_len()))
            .max_by_key(|(_, bytes)| *bytes)
    }

    /// Records that everything below `base` is complete. Returns true if the base changed.
    pub(super) fn set_base(&mut self, slot: PartitionSlot, base: Offset) -> bool {
        let owned = self.owned_mut(slot);
        owned.is_some_and(|owned| std::mem::replace(&mut owned.base, base) != base)
    }

    /// Returns true if the partition's part of the frontier has changes that are not committed yet.
    pub(super) fn is_dirty(&self, slot: PartitionSlot) -> bool {
        let owned = self.slots.get(slot.index()).and_then(Option::as_ref);
        owned.is_some_and(|owned| owned.stored_version != Some(owned.version))
    }

    /// Handles the response to the commit that carried the partition's part of the frontier.
    pub(super) fn on_commit_response(&mut self, slot: PartitionSlot, is_stored: bool) {
        if let Some(owned) = self.owned_mut(slot)
            && let (Some(version), true) = (owned.in_flight_version.take(), is_stored)
        {
            owned.stored_version = Some(version);
            if version == owned.version {
                owned.acked_entries = owned.shard.learned.clone();
            }
        }
    }

    /// Marks every owned partition as dirty, so that its part of the frontier is committed again.
    pub(super) fn mark_all_dirty(&mut self) {
        for owned in self.slots.iter_mut().flatten() {
            owned.version += 1;
        }
        self.has_changes = true;
    }

    pub(super) fn channel(&self, slot: PartitionSlot) -> Option<Channel> {
        let owned = self.slots.get(slot.index())?.as_ref()?;
        Some(owned.channel)
    }

    pub(super) fn owned(&self) -> impl Iterator<Item = Channel> + '_ {
        self.slots.iter().flatten().map(|owned| owned.channel)
    }

    fn owned_mut(&mut self, slot: PartitionSlot) -> Option<&mut OwnedPartition> {
        self.slots.get_mut(slot.index())?.as_mut()
    }
}

fn raise_position(position: &mut Option<Position>, offset: Offset) {
    *position = (*position).max(Position::new(offset.get()));
}
