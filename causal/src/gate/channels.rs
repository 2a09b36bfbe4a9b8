//! Tracks, for each partition that the group consumes (a *gated channel*), the offset below which all records are known
//! to be complete (*settled*), and which records wait for that offset to advance.
//!
//! ```text
//!   settled below 5:  [0 1 2 3 4] 5 6 7 8          a channel
//!                                       |
//!                       waits until settled below 9: a record with a cause at 8
//! ```
//!
//! A record waits on one partition at a time: the partition that is furthest behind. Once that partition has caught up,
//! the record's other causes are usually complete too; if not, the record is queued on the next such partition. So each
//! step is one O(log n) heap operation, however many records are waiting.
//!
//! In the co-partitioned scope, a cause in a partition of another number is *out of scope*: it is stored in a shard, and
//! not waited for. A shard that names a partition without a commit means that the partition is newly subscribed. So in a
//! new group, such a cause and its record wait for that partition's first commit. The same holds for the causes that a
//! record's lineage leaves out.

mod ancestors;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use keyway_core::{IsComplete, Mutant, PartitionSlot, mutated};
use keyway_offsets::Offset;

use self::ancestors::{Completions, Descendants};
use super::dependency::{Dependency, Needs};
use super::waiting::{Record, Waiting};
use crate::{CausesError, CausesView, Channel, Position, TopicCauses, TopicId};

/// A part of a causes header that may advance the member's vector clock (the frontier).
pub(super) enum HeaderUpdate<'a> {
    /// A partition that the group consumes, with a higher offset than in any earlier header.
    Gated(Channel, Position),
    /// An incomplete cause that the record does not wait for, so that a shard has to store it.
    OutOfScope(Channel, Position),
    /// A topic that the group does not consume, so no record waits for it.
    Ungated(TopicCauses<'a>),
}

/// All partitions that the group consumes, with the records that wait for causes in them.
#[derive(Debug, Default)]
pub(super) struct Channels {
    /// The consumed topics, sorted by id like the topics in a causes header.
    topics: Vec<GatedTopic>,
    /// True if a record waits only for causes in partitions with its own number.
    is_copartitioned: bool,
    /// The unmet dependencies of each waiting record. A record is queued on only one of its dependencies at a time, the first.
    waiting: Waiting,
    /// Records that wait for ancestors, are queued on no partition, and must be checked against the hole maps.
    due: Vec<Record>,
    /// False until a record has followed its lineage, so that other groups skip the search for ancestors.
    has_narrowed: bool,
    /// Released records that the core has not fetched yet.
    freed: VecDeque<Record>,
    held_total: u64,
    freed_total: u64,
}

#[derive(Debug)]
struct GatedTopic {
    id: TopicId,
    /// True if the topic was deleted, so none of its records will ever arrive.
    is_deleted: bool,
    /// The topic's known partitions, indexed by number.
    partitions: Vec<ChannelState>,
    /// For each known partition, the offset below which a cause was seen before and is known to be complete. Most
    /// headers have only such causes, so these offsets are kept in a separate vector for cache locality.
    fast_path_below: Vec<Offset>,
    /// Partitions that appear only in headers, not in the topic's metadata.
    unknown_partitions: BTreeMap<u32, ChannelState>,
}

#[derive(Debug)]
struct ChannelState {
    settled_below: Offset,
    /// One past the highest offset seen in any header.
    seen_below: Offset,
    waiting: BinaryHeap<Reverse<(Offset, Record)>>,
    /// The highest incomplete cause that was out of a record's scope.
    out_of_scope: Option<Position>,
    /// True once the group is known to have a commit of this partition.
    has_commit: bool,
    awaiting_first_commit: Vec<Record>,
    completions: Completions,
    descendants: Descendants,
}

impl Default for ChannelState {
    fn default() -> Self {
        Self {
            settled_below: Offset::ZERO,
            seen_below: Offset::ZERO,
            waiting: BinaryHeap::new(),
            out_of_scope: None,
            has_commit: false,
            awaiting_first_commit: Vec::new(),
            completions: Completions::Unknown,
            descendants: Descendants::new(),
        }
    }
}

/// An upper bound on the partition count of any real topic. A higher partition number can only come from a header, not
/// from a cluster.
const MAX_PARTITIONS: u32 = 1 << 20;

impl Channels {
    pub(super) fn new(is_copartitioned: bool) -> Self {
        Self {
            is_copartitioned,
            ..Self::default()
        }
    }

    /// Adds a consumed topic with at least `partitions` partitions. From now on, records wait for their causes in this
    /// topic.
    pub(super) fn add_topic(&mut self, id: TopicId, partitions: u32) {
        let index = match self.find(id) {
            Ok(index) => index,
            Err(index) => {
                let topic = GatedTopic {
                    id,
                    is_deleted: false,
                    partitions: Vec::new(),
                    fast_path_below: Vec::new(),
                    unknown_partitions: BTreeMap::new(),
                };
                self.topics.insert(index, topic);
                index
            }
        };
        let topic = &mut self.topics[index];
        for partition in topic.partitions.len() as u32..partitions.min(MAX_PARTITIONS) {
            let state = topic
                .unknown_partitions
                .remove(&partition)
                .unwrap_or_default();
            topic.fast_path_below.push(state.fast_path_below());
            topic.partitions.push(state);
        }
    }

    /// Returns the number of partitions of each consumed topic.
    pub(super) fn partition_counts(&self) -> impl Iterator<Item = (TopicId, u32)> + '_ {
        let topics = self.topics.iter();
        topics.map(|topic| (topic.id, topic.partitions.len() as u32))
    }

    pub(super) fn is_gated(&self, topic: TopicId) -> bool {
        self.find(topic).is_ok()
    }

    fn find(&self, id: TopicId) -> Result<usize, usize> {
        self.topics.binary_search_by_key(&id, |topic| topic.id)
    }

    /// Returns the offset below which all the partition's records are known to be complete (*settled*): zero if nothing
    /// is known about the partition, `None` if the group does not consume it.
    pub(super) fn settled_below(&self, channel: Channel) -> Option<Offset> {
        let topic = &self.topics[self.find(channel.topic()).ok()?];
        Some(topic.settled_below(channel.partition()))
    }

    pub(super) fn has_narrowed(&self) -> bool {
        self.has_narrowed
    }

    /// Returns the waiting records.
    pub(super) fn waiting(&self) -> &Waiting {
        &self.waiting
    }

    /// Returns the total number of records that had to wait for their causes.
    pub(super) fn held_total(&self) -> u64 {
        self.held_total
    }

    /// Returns the total number of records released after waiting.
    pub(super) fn freed_total(&self) -> u64 {
        self.freed_total
    }

    /// Returns the next waiting record whose causes are all complete.
    pub(super) fn next_freed(&mut self) -> Option<Record> {
        self.freed.pop_front()
    }

    /// Parses a causes header. Returns `None` in the common case that all its causes were seen before and are known to
    /// be complete.
    ///
    /// # Errors
    /// If the header is invalid.
    pub(super) fn read<'a>(&self, value: &'a [u8]) -> Result<Option<CausesView<'a>>, CausesError> {
        let mut topics = &self.topics[..];
        let fast_path_below = |id: TopicId| {
            // The header's topics and `self.topics` are both sorted by id, so the search only moves forward.
            topics = &topics[topics.partition_point(|topic| topic.id < id)..];
            match topics {
                [topic, ..] if topic.id == id => &topic.fast_path_below[..],
                _ => &[],
            }
        };
        let (causes, is_fast_path) = CausesView::parse_and_compare(value, fast_path_below)?;
        Ok((!is_fast_path).then_some(causes))
    }

    /// Returns the unmet dependencies of the record at `own` and `offset`, sorted by partition. Calls `on_update` for the
    /// parts of the header that may be new.
    pub(super) fn dependencies(
        &mut self,
        (own, offset): (Channel, Offset),
        causes: &CausesView<'_>,
        mut on_update: impl FnMut(HeaderUpdate<'_>),
    ) -> Vec<Dependency> {
        let mut dependencies = Vec::new();
        let mut from = 0;
        for group in causes.topics() {
            let id = group.topic();
            // The header's topics and `self.topics` are both sorted by id, so the search only moves forward.
            let topic = match self.topics[from..].binary_search_by_key(&id, |topic| topic.id) {
                Ok(index) => {
                    from += index;
                    &mut self.topics[from]
                }
                Err(_) => {
                    on_update(HeaderUpdate::Ungated(group));
                    continue;
                }
            };
            for (partition, position) in group.entries() {
                let fast_path_below = topic.fast_path_below.get(partition as usize);
                if fast_path_below.is_some_and(|end| position.next() <= *end) {
                    continue;
                }
                let channel = Channel::valid(id, partition);
                if topic.is_new(partition, position) || mutated(Mutant::MergeTakesLatest) {
                    on_update(HeaderUpdate::Gated(channel, position));
                }
                let end = match channel == own {
                    true if mutated(Mutant::OwnChannelIgnored) => Offset::ZERO,
                    // A later record of the same partition can't be a cause.
                    true => position.next().min(offset),
                    false => position.next(),
                };
                if topic.settled_below(partition) >= end || topic.is_deleted {
                    continue;
                }
                let is_out_of_scope = self.is_copartitioned
                    && (partition != own.partition()
                        || mutated(Mutant::ScopeIsOwnPartition) && channel != own)
                    && !mutated(Mutant::ScopeIgnored);
                if is_out_of_scope {
                    let state = topic.state(partition);
                    if state.record_out_of_scope(position) {
                        on_update(HeaderUpdate::OutOfScope(channel, position));
                    }
                    if state.may_be_in_shard() {
                        continue;
                    }
                }
                let needs = if is_out_of_scope {
                    Needs::FirstCommit
                } else {
                    Needs::Prefix
                };
                dependencies.push(Dependency {
                    channel,
                    end,
                    needs,
                });
            }
        }
        dependencies
    }

    /// Holds the record until its dependencies are met. Returns false if it has none.
    pub(super) fn hold(&mut self, record: Record, mut dependencies: Vec<Dependency>) -> bool {
        if !self.queue_on_dependency(record, &mut dependencies) {
            return false;
        }
        self.waiting.insert(record, dependencies);
        self.held_total += 1;
        true
    }

    /// Like [`Self::hold`], for a record that may be waiting or released. These dependencies replace those that it has.
    pub(super) fn hold_again(&mut self, record: Record, mut dependencies: Vec<Dependency>) -> bool {
        if dependencies.is_empty() {
            return false;
        }
        let Some(queued_on) = self.waiting.dependencies(record).first() else {
            self.freed.retain(|freed| *freed != record);
            return self.hold(record, dependencies);
        };
        // A second queue entry would be harmless, but each rollback would add one.
        if let Some(index) = dependencies.iter().position(|it| it == queued_on) {
            dependencies[..=index].rotate_right(1);
        } else {
            self.queue_on_dependency(record, &mut dependencies);
        }
        self.waiting.insert(record, dependencies);
        true
    }

    /// Holds a record indefinitely, because its header can't be decoded.
    pub(super) fn wait_forever(&mut self, record: Record) {
        self.waiting.insert(record, Vec::new());
    }

    /// Queues the record on the dependency that is furthest behind, which becomes the first. Returns false if there are no
    /// dependencies.
    fn queue_on_dependency(&mut self, record: Record, dependencies: &mut [Dependency]) -> bool {
        let lag = |index: &usize| {
            let dependency = dependencies[*index];
            let settled = self.settled_below(dependency.channel);
            dependency.end.get() - settled.map_or(0, Offset::get)
        };
        let Some(furthest) = (0..dependencies.len()).max_by_key(lag) else {
            return false;
        };
        dependencies[..=furthest].rotate_right(1);
        let dependency = dependencies[0];
        if let Ok(index) = self.find(dependency.channel.topic()) {
            let state = self.topics[index].state(dependency.channel.partition());
            match (dependency.ancestor(), dependency.needs) {
                (Some(at), _) => state
                    .descendants
                    .entry(at.offset())
                    .or_default()
                    .push(record),
                (None, Needs::FirstCommit) => state.awaiting_first_commit.push(record),
                (None, _) => state.waiting.push(Reverse((dependency.end, record))),
            }
        }
        true
    }

    /// Marks the partition's records below `end` as complete, and releases the records that waited for them. `end` may
    /// decrease: completed but uncommitted records run again when their partition is reassigned, as do records whose
    /// staged outputs were rejected.
    pub(super) fn settle_below(&mut self, channel: Channel, end: Offset) {
        let Ok(index) = self.find(channel.topic()) else {
            return;
        };
        self.topics[index].settle_below(channel.partition(), end);
        self.release_waiters(index, channel.partition());
    }

    /// Records a cause that no record of this member waits for. Returns true if a shard has to store it now.
    pub(super) fn record_out_of_scope(&mut self, channel: Channel, position: Position) -> bool {
        let Ok(index) = self.find(channel.topic()) else {
            return false;
        };
        let state = self.topics[index].state(channel.partition());
        state.settled_below < position.next() && state.record_out_of_scope(position)
    }

    /// Records that the group has a commit of the partition. Returns the cause that a shard has to store from now on.
    pub(super) fn record_commit(&mut self, channel: Channel) -> Option<Position> {
        let index = self.find(channel.topic()).ok()?;
        let state = self.topics[index].state(channel.partition());
        if std::mem::replace(&mut state.has_commit, true) {
            return None;
        }
        let cause = state.out_of_scope;
        self.release_waiters(index, channel.partition());
        cause
    }

    /// Marks the topic as deleted, so that no record waits for it any more.
    pub(super) fn mark_topic_deleted(&mut self, topic: TopicId) {
        let Ok(index) = self.find(topic) else {
            return;
        };
        self.topics[index].is_deleted = true;
        let known = 0..self.topics[index].partitions.len() as u32;
        let unknown_partitions: Vec<u32> = self.topics[index]
            .unknown_partitions
            .keys()
            .copied()
            .collect();
        for partition in known.chain(unknown_partitions) {
            self.release_waiters(index, partition);
        }
    }

    /// Requeues or releases the records whose dependency on this partition is now met.
    fn release_waiters(&mut self, index: usize, partition: u32) {
        let is_deleted = self.topics[index].is_deleted;
        let state = self.topics[index].state(partition);
        let complete_below = if is_deleted {
            Offset::MAX
        } else {
            state.settled_below
        };
        if self.has_narrowed {
            state.wake_descendants(..complete_below, &mut self.due);
        }
        if state.has_commit || is_deleted {
            for record in std::mem::take(&mut state.awaiting_first_commit) {
                self.on_dependency_met(record);
            }
        }
        loop {
            let state = self.topics[index].state(partition);
            let first = state.waiting.peek();
            let Some(Reverse((_, record))) =
                first.filter(|Reverse((end, _))| is_deleted || *end <= state.settled_below)
            else {
                return;
            };
            let record = *record;
            state.waiting.pop();
            self.on_dependency_met(record);
        }
    }

    /// Moves a record on to its other dependencies. Those on ancestors are checked later, against the core's trackers.
    fn on_dependency_met(&mut self, record: Record) {
        let needs_trackers = |dependency: &Dependency| dependency.ancestor().is_some();
        if self.has_narrowed && self.waiting.dependencies(record).iter().any(needs_trackers) {
            self.due.push(record);
        } else {
            self.requeue_or_release(record, &|_, _| false);
        }
    }

    fn is_met(&self, dependency: &Dependency, is_complete: IsComplete<'_>) -> bool {
        let is_met = |state: &ChannelState| match dependency.needs {
            Needs::FirstCommit => state.has_commit,
            _ if state.settled_below >= dependency.end => true,
            _ => dependency
                .ancestor()
                .is_some_and(|at| state.has_completed(at.offset(), is_complete)),
        };
        topic_of(&self.topics, dependency.channel).is_none_or(|topic| {
            topic.is_deleted
                || topic
                    .get(dependency.channel.partition())
                    .is_some_and(is_met)
        })
    }

    /// Queues a record on its next unmet dependency, or releases it if none is left.
    fn requeue_or_release(&mut self, record: Record, is_complete: IsComplete<'_>) {
        // The record may have been removed since, leaving a stale heap entry.
        let Some(mut dependencies) = self.waiting.remove(record) else {
            return;
        };
        dependencies.retain(|dependency| !self.is_met(dependency, is_complete));
        if self.queue_on_dependency(record, &mut dependencies) {
            self.waiting.insert(record, dependencies);
            return;
        }
        self.freed.push_back(record);
        self.freed_total += 1;
    }

    /// Removes a partition's records, both waiting and released.
    pub(super) fn remove_partition(&mut self, slot: PartitionSlot) {
        self.waiting.remove_partition(slot);
        self.freed.retain(|(freed, _)| *freed != slot);
        self.due.retain(|(due, _)| *due != slot);
        for topic in &mut self.topics {
            let states = topic
                .partitions
                .iter_mut()
                .chain(topic.unknown_partitions.values_mut());
            for state in states.filter(|state| state.is_awaited()) {
                state.descendants.retain(|_, records| {
                    records.retain(|(waiting, _)| *waiting != slot);
                    !records.is_empty()
                });
                state
                    .awaiting_first_commit
                    .retain(|(waiting, _)| *waiting != slot);
                state
                    .waiting
                    .retain(|Reverse((_, (waiting, _)))| *waiting != slot);
            }
        }
    }

    /// Returns the partitions in which some waiting record has an incomplete cause.
    pub(super) fn awaited_partitions(&self) -> impl Iterator<Item = Channel> + '_ {
        self.channels_where(ChannelState::is_awaited)
    }

    fn channels_where(
        &self,
        is_included: fn(&ChannelState) -> bool,
    ) -> impl Iterator<Item = Channel> + '_ {
        self.topics.iter().flat_map(move |topic| {
            let known = topic.partitions.iter().enumerate();
            let known = known.map(|(partition, state)| (partition as u32, state));
            let unknown_partitions = topic
                .unknown_partitions
                .iter()
                .map(|(number, state)| (*number, state));
            known
                .chain(unknown_partitions)
                .filter(move |(_, state)| is_included(state))
                .filter_map(|(partition, _)| Channel::new(topic.id, partition))
        })
    }
}

/// Returns the state of a partition's topic, if the group consumes that topic.
fn topic_of(topics: &[GatedTopic], channel: Channel) -> Option<&GatedTopic> {
    let index = topics.binary_search_by_key(&channel.topic(), |topic| topic.id);
    Some(&topics[index.ok()?])
}

impl ChannelState {
    fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
            || !self.awaiting_first_commit.is_empty()
            || !self.descendants.is_empty()
    }

    /// Returns true if a shard may name this partition without making it look newly subscribed.
    fn may_be_in_shard(&self) -> bool {
        self.has_commit || mutated(Mutant::FirstCommitNotAwaited)
    }

    /// Returns true if a shard has to store the cause now.
    fn record_out_of_scope(&mut self, position: Position) -> bool {
        let is_new = self.out_of_scope < Some(position);
        self.out_of_scope = self.out_of_scope.max(Some(position));
        is_new && self.may_be_in_shard()
    }

    /// See [`GatedTopic::fast_path_below`].
    fn fast_path_below(&self) -> Offset {
        if mutated(Mutant::MergeTakesLatest) {
            return Offset::ZERO;
        }
        self.settled_below.min(self.seen_below)
    }
}

impl GatedTopic {
    /// Records the offset `position`, and returns true if it is higher than in any earlier header. Nothing is recorded
    /// for unknown partitions.
    fn is_new(&mut self, partition: u32, position: Position) -> bool {
        let Some(state) = self.partitions.get_mut(partition as usize) else {
            return true;
        };
        let is_new = state.seen_below < position.next();
        if is_new {
            state.seen_below = position.next();
            self.fast_path_below[partition as usize] = state.fast_path_below();
        }
        is_new
    }

    fn settle_below(&mut self, partition: u32, end: Offset) {
        let state = self.state(partition);
        state.settled_below = end;
        let fast_path_below = state.fast_path_below();
        if let Some(known) = self.fast_path_below.get_mut(partition as usize) {
            *known = fast_path_below;
        }
    }

    fn settled_below(&self, partition: u32) -> Offset {
        let state = self.get(partition);
        state.map_or(Offset::ZERO, |state| state.settled_below)
    }

    fn get(&self, partition: u32) -> Option<&ChannelState> {
        let known = self.partitions.get(partition as usize);
        known.or_else(|| self.unknown_partitions.get(&partition))
    }

    fn state(&mut self, partition: u32) -> &mut ChannelState {
        if (partition as usize) < self.partitions.len() {
            &mut self.partitions[partition as usize]
        } else {
            self.unknown_partitions.entry(partition).or_default()
        }
    }
}
