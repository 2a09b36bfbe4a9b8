//! Loads the whole group's commits at each assignment. The commits show how far each partition is complete, which
//! offsets in other topics the group has seen, and where that causal state was lost.

use keyway_core::{Mutant, mutated};
use keyway_offsets::Offset;
use keyway_rider::Rider;
use keyway_rider::descriptor::StateDescriptor;

use super::{CausalGate, CausalStop, Reading};
use crate::{Causes, Channel, Shard, TopicId};

/// The commit of one partition of the group.
#[derive(Clone, Debug)]
pub struct GroupPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// The committed offset.
    pub committed: Offset,
    /// The rider in the offset metadata.
    pub rider: Rider,
}

impl GroupPartition {
    /// Decodes the part of the causal frontier that is stored in this commit, if there is one.
    pub fn shard(&self) -> Option<Shard> {
        Shard::of(&self.rider)
    }

    /// Returns true if the commit stores its part of the causal frontier, and that part is not flagged as incomplete.
    #[doc(alias = "is_lossless")]
    pub fn is_whole(&self) -> bool {
        self.shard().is_some_and(|shard| !shard.is_lossy)
    }

    /// Returns the epoch of the group's topics in which the commit was written.
    pub fn epoch(&self) -> Option<u32> {
        Some(StateDescriptor::of(&self.rider).gated?.epoch)
    }

    /// Returns true if the commit is older than this epoch. Whoever began that one has read the commit, and has either
    /// flagged its own shards as incomplete too, or accepted the loss. Nobody rewrites the shard of a removed topic.
    pub fn is_before(&self, epoch: Option<u32>) -> bool {
        self.epoch().is_some_and(|own| Some(own) < epoch)
    }
}

impl CausalGate {
    /// Loads the group's commits for all partitions of all its topics. Call this at each assignment, before
    /// [`Core::assigned`](keyway_core::Core::assigned).
    pub fn read_commits(&mut self, partitions: &[GroupPartition]) {
        if !self.losses.is_read() {
            self.check_copartitioned();
        }
        self.losses.reset_for_reload();
        if mutated(Mutant::OtherShardsIgnored) {
            return;
        }
        let latest_epoch = partitions.iter().filter_map(GroupPartition::epoch).max();
        for read in partitions {
            self.read_partition(read, latest_epoch);
        }
        for shard in partitions.iter().filter_map(GroupPartition::shard) {
            self.store_out_of_scope(shard.learned.iter());
        }
        self.check_header_size();
    }

    /// Stops a co-partitioned member whose topics differ in their partition counts. A running member is not checked
    /// again, since partitions are added to one topic after the other.
    fn check_copartitioned(&mut self) {
        let counts = || self.channels.partition_counts();
        let fewest = counts().min_by_key(|(_, count)| *count);
        let most = counts().max_by_key(|(_, count)| *count);
        let named = |(id, count)| (self.topic_name(id).unwrap_or_default().to_owned(), count);
        let extremes = fewest.zip(most).filter(|(fewest, most)| fewest.1 != most.1);
        if let (true, Some((fewest, most))) = (self.config.scope.is_copartitioned, extremes) {
            let topics = [named(fewest), named(most)];
            self.request_stop(CausalStop::NotCopartitioned { topics });
        }
    }

    /// Loads one partition's commit: first the causal state in its rider, then the committed offset.
    fn read_partition(&mut self, read: &GroupPartition, latest_epoch: Option<u32>) {
        let id = self.names.get(&read.topic).copied();
        let channel = id.and_then(|id| Channel::new(id, read.partition));
        match read.shard() {
            Some(mut shard) => {
                if let Some(now) = id.filter(|id| *id != shard.topic) {
                    self.request_stop(CausalStop::TopicReplaced {
                        name: read.topic.clone(),
                        before: shard.topic,
                        now,
                    });
                    return;
                }
                if id.is_none() {
                    self.former_names.insert(shard.topic, read.topic.clone());
                }
                shard.is_lossy &= !read.is_before(latest_epoch);
                self.read_shard(&shard, read.partition);
            }
            // If `channel` is `None`, the commit is from another program, for a topic that the group does not consume.
            None => {
                if let Some(channel) = channel {
                    self.losses.record_missing_shard(channel);
                }
            }
        }
        let Some(channel) = channel else {
            return;
        };
        if self.owns(channel) && self.commits.get(channel).is_none() {
            // The first commit was stored, though not acknowledged. Other members' shards may name the partition already.
            self.record_commit(channel, read.committed);
        }
        self.foreign_committed(channel, Some(read.committed), Reading::First);
    }

    fn read_shard(&mut self, shard: &Shard, partition: u32) {
        if let Some(channel) = Channel::new(shard.topic, partition).filter(|_| shard.is_lossy) {
            self.losses.record_incomplete_shard(channel);
        }
        let channels = &self.channels;
        self.frontier
            .read(shard, partition, |topic| channels.is_gated(topic));
    }

    /// Records that the shards of a deleted topic are gone. `witness` is a partition whose commit shows that there were some.
    pub fn shards_deleted(&mut self, witness: Channel) {
        self.losses.record_missing_shard(witness);
    }

    /// Stops the member for a newly subscribed partition whose records would run after their effects. `delivered` has, for
    /// each, the highest offset whose effects the group has processed.
    pub fn join(&mut self, delivered: &Causes) {
        for (channel, position) in delivered.iter() {
            let has_joined =
                self.owns(channel) || self.commits.get(channel) >= Some(position.next());
            if !has_joined && self.channels.is_gated(channel.topic()) {
                self.request_stop(CausalStop::ChannelJoined {
                    topic: self.shown_topic(channel.topic()),
                    channel,
                    position,
                });
            }
        }
    }

    /// Merges a frontier that was rebuilt from all records that the group has consumed. Afterwards, commits without
    /// causal state no longer block sending.
    pub fn rebuilt(&mut self, causes: &Causes) {
        for (channel, position) in causes.iter() {
            let is_gated = self.channels.is_gated(channel.topic());
            self.frontier.merge_offset(channel, position, is_gated);
        }
        if self.config.scope.is_copartitioned || self.may_follow_lineages() {
            self.store_out_of_scope(causes.iter());
        }
        self.raise_floor();
        self.losses.rebuilt();
        self.frontier.mark_all_dirty();
        self.check_header_size();
    }

    /// Leaves a topic that the group does not consume out of the frontier, the commits and outgoing headers. Call this
    /// before the first assignment.
    pub fn forget_topic(&mut self, topic: TopicId) {
        self.frontier.ignore_topic(topic);
    }

    /// Removes a topic whose deletion is confirmed: no record waits for the topic any more, and outgoing causes headers
    /// omit it.
    pub fn topic_deleted(&mut self, topic: TopicId) {
        self.channels.mark_topic_deleted(topic);
        self.frontier.forget_topic(topic);
        let channels = &self.channels;
        self.frontier
            .assign_all_to_shards(|topic| channels.is_gated(topic));
    }
}
