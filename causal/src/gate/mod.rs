//! Causal delivery for one member. A record starts once all causes in its header are known to be complete (*settled*).
//! Every outgoing record gets a causes header (*stamp*) with the offsets that the member and its group have seen.
//!
//! ```text
//!             header                       base of owned partitions,
//!               |                          commits of the others
//!               v                                 v
//!   record -> admit --(all settled)--> Ready   channels --> next_freed
//!               |  \--(something is not)-> Held --^
//!               v
//!            frontier --> stamp (each send), shard (each commit)
//! ```
//!
//! [`CausalGate`] is the gate of a [`Core`](keyway_core::Core). In addition to the core's events, it needs
//! - the topics that the group consumes: [`CausalGate::add_topic`];
//! - the topic partition behind each [`PartitionSlot`]: [`CausalGate::bind`];
//! - at each assignment, the commits of all the group's partitions: [`CausalGate::read_commits`];
//! - periodically, the committed offsets of other members' partitions for which records wait:
//!   [`CausalGate::foreign_waited_for`] lists the partitions, and [`CausalGate::foreign_committed`] takes the
//!   responses.
//!
//! Whether a record may start depends only on its headers, the partitions that the group consumes, and how far those are
//! complete. There is no timeout: a record never stops waiting because time has passed.

mod arrival;
mod channels;
mod commits;
mod config;
mod dependency;
mod events;
mod frontier;
mod group;
mod lineages;
mod losses;
mod stamps_seen;
mod status;
mod stop;
mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;

use keyway_core::{Mutant, PartitionSlot, mutated};

pub use self::arrival::CarriesCauses;
use self::channels::Channels;
use self::commits::Commits;
pub use self::commits::Reading;
pub use self::config::{CausalConfig, Scope};
use self::frontier::Frontier;
pub use self::group::GroupPartition;
pub use self::lineages::LineageFallbacks;
use self::losses::Losses;
use self::stamps_seen::StampsSeen;
pub use self::status::{Blocker, CausalStatus, Counters, HeldRecord, Whose};
pub use self::stop::{CausalStop, StampError};
use self::waiting::Record;
use crate::{Causes, Channel, KeyHistories, TopicId};

/// Enforces causal order for one member: it holds each record until its causes are complete.
#[doc(alias = "causal ordering")]
#[derive(Debug, Default)]
pub struct CausalGate {
    config: CausalConfig,
    channels: Channels,
    frontier: Frontier,
    /// The topic partition behind each `PartitionSlot`, whether this member owns it or not.
    slots: Vec<Option<Channel>>,
    /// Names of the topics that the group consumes.
    names: BTreeMap<String, TopicId>,
    /// Names of the other topics in which the group has commits, for errors.
    former_names: BTreeMap<TopicId, String>,
    commits: Commits,
    losses: Losses,
    stop: Option<CausalStop>,
    /// The number of causes headers built for outgoing records.
    stamps: u64,
    stamps_seen: StampsSeen,
    lineage_fallbacks: LineageFallbacks,
    /// The bytes of a commit's metadata that the application's rider and the failure ledger need.
    reserved_bytes: usize,
    key_histories: Option<Arc<KeyHistories>>,
    /// Mutation testing only: the headers that `Mutant::NoMergeOnReceipt` merges late, when their records start.
    unmerged_headers: BTreeMap<Record, Causes>,
}

impl CausalGate {
    /// Creates a gate with no topics.
    pub fn new(config: CausalConfig) -> Self {
        Self {
            channels: Channels::new(config.scope.is_copartitioned),
            config,
            ..Self::default()
        }
    }

    /// Makes the gate add what earlier owners of its partitions have processed to these histories.
    #[must_use]
    pub fn with_key_histories(mut self, histories: Option<Arc<KeyHistories>>) -> Self {
        self.key_histories = histories;
        self
    }

    /// Adds a topic that the group consumes. Call this again when the topic has more partitions.
    pub fn add_topic(&mut self, name: &str, id: TopicId, partitions: u32) {
        let before = *self.names.entry(name.to_owned()).or_insert(id);
        if before != id {
            self.request_stop(CausalStop::TopicReplaced {
                name: name.to_owned(),
                before,
                now: id,
            });
            return;
        }
        self.channels.add_topic(id, partitions);
    }

    /// Returns the id of a topic that the group consumes.
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.names.get(name).copied()
    }

    /// Returns the name of a topic that the group consumes.
    pub fn topic_name(&self, id: TopicId) -> Option<&str> {
        let mut names = self.names.iter();
        names.find_map(|(name, topic_id)| (*topic_id == id).then_some(name.as_str()))
    }

    /// Returns a topic's name for an error, or else its id.
    pub fn shown_topic(&self, id: TopicId) -> String {
        let former = || self.former_names.get(&id).map(String::as_str);
        let name = self.topic_name(id).or_else(former);
        name.map_or_else(|| id.to_string(), str::to_owned)
    }

    /// Returns the configuration.
    pub fn config(&self) -> &CausalConfig {
        &self.config
    }

    /// Returns the counters since the member started.
    pub fn counters(&self) -> Counters {
        Counters {
            held: self.channels.held_total(),
            freed: self.channels.freed_total(),
            stamps: self.stamps,
        }
    }

    /// Sets the topic partition that a [`PartitionSlot`] refers to. Call this after the slot is allocated and before
    /// its first assignment.
    pub fn bind(&mut self, slot: PartitionSlot, channel: Channel) {
        if self.slots.len() <= slot.index() {
            self.slots.resize(slot.index() + 1, None);
        }
        self.slots[slot.index()] = Some(channel);
    }

    /// Returns the header for a record that is sent now.
    ///
    /// # Errors
    /// If the header would omit causes.
    #[doc(alias = "causes header")]
    pub fn stamp(&mut self) -> Result<Arc<[u8]>, StampError> {
        self.may_stamp()?;
        self.stamps += 1;
        Ok(self.frontier.stamp())
    }

    /// Checks that a causes header built now would include all causes.
    ///
    /// # Errors
    /// If the header would omit causes.
    pub fn may_stamp(&self) -> Result<(), StampError> {
        let topic_of = |channel: Channel| self.shown_topic(channel.topic());
        self.losses
            .check(self.config.accept_lost_frontier, topic_of)
    }

    /// Takes the error that must stop the member, if there is one. Call this after each event.
    pub fn take_stop(&mut self) -> Option<CausalStop> {
        self.stop.take()
    }

    /// Records why the member must stop. The first reason wins.
    fn request_stop(&mut self, stop: CausalStop) {
        self.stop.get_or_insert(stop);
    }

    /// Adds the whole frontier to every key's history.
    fn raise_floor(&mut self) {
        if let Some(histories) = &self.key_histories
            && !mutated(Mutant::FloorNotInherited)
        {
            histories.raise_floor(self.frontier.everything_seen());
        }
    }

    /// Returns true if this member owns the partition.
    fn owns(&self, channel: Channel) -> bool {
        self.frontier.owned().any(|owned| owned == channel)
    }

    /// Returns the topic partition behind a `PartitionSlot`, whether this member owns it or not.
    fn channel(&self, slot: PartitionSlot) -> Option<Channel> {
        self.slots.get(slot.index()).copied().flatten()
    }

    /// Stops the member if the causes header of outgoing records would exceed the size limit.
    fn check_header_size(&mut self) {
        let (channels, bytes) = self.frontier.size();
        let budget = self.config.causes_budget;
        if bytes > budget {
            self.request_stop(CausalStop::FrontierTooLarge {
                channels,
                bytes,
                budget,
            });
        }
    }
}
