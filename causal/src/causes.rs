//! A set of causes, which works like a vector clock.
//!
//! An entry stands for every record of a topic partition (*channel*) at or below an offset (*position*). So one entry
//! per partition is enough, and merging keeps the higher offset. Both sides of a merge are sorted in header order, so
//! merging takes a single pass.

use std::ops::Range;

use crate::channel::{Channel, Position};
use crate::error::CausesError;
use crate::topic::TopicId;
use crate::varint;
use crate::view::{CausesView, POSITION_BYTES, TOPIC_BYTES, VERSION};

/// A partition number and the highest offset in that partition that is a cause.
type Entry = (u32, Position);

/// A set of causes: a vector clock, with at most one offset per topic partition. The set has no size limit: compare
/// [`encoded_len`](Self::encoded_len) with your maximum header size before you send it.
#[doc(alias("vector clock", "dependencies"))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Causes {
    /// The entries per topic, sorted by topic id.
    groups: Vec<TopicEntries>,
}

/// The entries of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TopicEntries {
    topic: TopicId,
    /// The topic's entries, sorted by partition. Never empty.
    entries: Vec<Entry>,
}

impl Causes {
    /// Returns a set without causes.
    pub const fn new() -> Self {
        Self { groups: Vec::new() }
    }

    /// Decodes the causes in a header value.
    ///
    /// # Errors
    /// If the value is not exactly what [`encode`](Self::encode) writes. Allocation is bounded by the length of the input.
    pub fn decode(value: &[u8]) -> Result<Self, CausesError> {
        CausesView::parse(value).map(Self::from)
    }

    /// Returns the header's value. Equal sets have equal values.
    pub fn encode(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(self.encoded_len());
        value.push(VERSION);
        varint::write(self.groups.len() as u64, &mut value);
        for TopicEntries { topic, entries } in &self.groups {
            value.extend_from_slice(&topic.bytes());
            varint::write(entries.len() as u64, &mut value);
            for &(partition, position) in entries {
                varint::write(partition.into(), &mut value);
                value.extend_from_slice(&position.get().to_be_bytes());
            }
        }
        value
    }

    /// Returns the length of the header's value in bytes.
    pub fn encoded_len(&self) -> usize {
        let groups = self.groups.iter().map(|TopicEntries { entries, .. }| {
            let partitions: usize = entries
                .iter()
                .map(|&(partition, _)| varint::len(partition.into()))
                .sum();
            TOPIC_BYTES
                + varint::len(entries.len() as u64)
                + partitions
                + entries.len() * POSITION_BYTES
        });
        size_of_val(&VERSION) + varint::len(self.groups.len() as u64) + groups.sum::<usize>()
    }

    /// Returns the offset stored for the partition `channel`, if there is one.
    pub fn get(&self, channel: Channel) -> Option<Position> {
        let entries = self.entries(channel.topic());
        let at = search_partition(entries, channel.partition()).ok()?;
        Some(entries[at].1)
    }

    /// Returns true if the offset stored for the partition `channel` is at or above `position`, and so includes that
    /// record.
    pub fn covers(&self, channel: Channel, position: Position) -> bool {
        self.get(channel).is_some_and(|own| own >= position)
    }

    /// Adds an entry for the partition, or raises its offset; never lowers an offset. Returns true if the set changed.
    pub fn merge(&mut self, channel: Channel, position: Position) -> bool {
        let entry = (channel.partition(), position);
        let at = match self.find_topic(channel.topic()) {
            Ok(at) => at,
            Err(at) => {
                let group = TopicEntries {
                    topic: channel.topic(),
                    entries: vec![entry],
                };
                self.groups.insert(at, group);
                return true;
            }
        };
        let entries = &mut self.groups[at].entries;
        match search_partition(entries, channel.partition()) {
            Ok(at) => raise_position(&mut entries[at].1, position),
            Err(at) => {
                entries.insert(at, entry);
                true
            }
        }
    }

    /// Merges each entry of `other`. Returns true if something changed.
    pub fn merge_all(&mut self, other: &Self) -> bool {
        let mut has_changed = false;
        for (topic, entries) in other.topics() {
            has_changed |= self.merge_topic(topic, entries.iter().copied(), |_, _| {});
        }
        has_changed
    }

    /// Merges a non-empty list of one topic's entries, sorted by partition. Calls `raised` for each entry that is new
    /// or raised. Returns true if something changed.
    pub(crate) fn merge_topic(
        &mut self,
        topic: TopicId,
        entries: impl Iterator<Item = Entry>,
        mut raised: impl FnMut(u32, Position),
    ) -> bool {
        match self.find_topic(topic) {
            Ok(at) => merge_entries(&mut self.groups[at].entries, entries, raised),
            Err(at) => {
                let entries: Vec<_> = entries
                    .inspect(|(partition, position)| raised(*partition, *position))
                    .collect();
                self.groups.insert(at, TopicEntries { topic, entries });
                true
            }
        }
    }

    /// Removes the entries for all partitions of `topic`.
    pub(crate) fn remove_topic(&mut self, topic: TopicId) {
        if let Ok(at) = self.find_topic(topic) {
            self.groups.remove(at);
        }
    }

    /// Removes all entries for which `keep` returns false.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(Channel, Position) -> bool) {
        self.groups.retain_mut(|TopicEntries { topic, entries }| {
            entries
                .retain(|&(partition, position)| keep(Channel::valid(*topic, partition), position));
            !entries.is_empty()
        });
    }

    /// Returns all entries, sorted by topic id and partition.
    pub fn iter(&self) -> impl Iterator<Item = (Channel, Position)> {
        self.topics().flat_map(|(topic, entries)| {
            entries
                .iter()
                .map(move |&(partition, position)| (Channel::valid(topic, partition), position))
        })
    }

    /// Returns the topics, sorted by id, each with its sorted (partition, offset) pairs.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = (TopicId, &[(u32, Position)])> {
        let groups = self.groups.iter();
        groups.map(|TopicEntries { topic, entries }| (*topic, entries.as_slice()))
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.groups.iter().map(|group| group.entries.len()).sum()
    }

    /// Returns true if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Appends a topic whose id is higher than all others. `entries` must be non-empty and sorted by partition.
    pub(crate) fn push_topic(&mut self, topic: TopicId, entries: Vec<(u32, Position)>) {
        debug_assert!(!entries.is_empty() && entries.is_sorted_by(|one, next| one.0 < next.0));
        debug_assert!(self.groups.last().is_none_or(|last| last.topic < topic));
        self.groups.push(TopicEntries { topic, entries });
    }

    fn entries(&self, topic: TopicId) -> &[Entry] {
        self.find_topic(topic)
            .map_or(&[], |at| &self.groups[at].entries)
    }

    /// Returns the index of `topic`, or the index at which to insert it.
    fn find_topic(&self, topic: TopicId) -> Result<usize, usize> {
        self.groups
            .binary_search_by_key(&topic, |group| group.topic)
    }
}

impl From<CausesView<'_>> for Causes {
    fn from(view: CausesView<'_>) -> Self {
        let groups = view.topics().map(|group| {
            // The header was validated, so its pair count is safe to use as a capacity.
            let mut entries = Vec::with_capacity(group.len());
            entries.extend(group.entries());
            TopicEntries {
                topic: group.topic(),
                entries,
            }
        });
        Self {
            groups: groups.collect(),
        }
    }
}

/// Accepts entries in any order. If a partition occurs twice, the higher offset wins.
impl FromIterator<(Channel, Position)> for Causes {
    fn from_iter<I: IntoIterator<Item = (Channel, Position)>>(entries: I) -> Self {
        let mut all: Vec<_> = entries.into_iter().collect();
        all.sort_unstable();
        let mut causes = Self::new();
        for (channel, position) in all {
            let entry = (channel.partition(), position);
            match causes.groups.last_mut() {
                Some(group) if group.topic == channel.topic() => match group.entries.last_mut() {
                    Some(last) if last.0 == entry.0 => *last = entry,
                    _ => group.entries.push(entry),
                },
                _ => causes.groups.push(TopicEntries {
                    topic: channel.topic(),
                    entries: vec![entry],
                }),
            }
        }
        causes
    }
}

/// Merges sorted entries into `own`. Returns true if something changed.
fn merge_entries(
    own: &mut Vec<Entry>,
    other: impl Iterator<Item = Entry>,
    mut raised: impl FnMut(u32, Position),
) -> bool {
    let mut has_changed = false;
    let mut new = Vec::new();
    let mut at = 0;
    for entry in other {
        let (partition, position) = entry;
        at = first_index_not_before(own, at..own.len(), |own| own.0 < partition);
        match own.get_mut(at) {
            Some(own) if own.0 == partition => {
                if raise_position(&mut own.1, position) {
                    raised(partition, position);
                    has_changed = true;
                }
                at += 1;
            }
            _ => new.push(entry),
        }
    }
    if let Some(first) = new.first().copied() {
        for (partition, position) in &new {
            raised(*partition, *position);
        }
        let sorts_last = own.last().is_none_or(|last| last.0 < first.0);
        own.append(&mut new);
        if !sorts_last {
            // A stable sort merges two sorted runs in one pass.
            own.sort_by_key(|entry| entry.0);
        }
        has_changed = true;
    }
    has_changed
}

fn raise_position(own: &mut Position, position: Position) -> bool {
    let is_higher = position > *own;
    if is_higher {
        *own = position;
    }
    is_higher
}

/// Returns the first index in `range` for which `before` is false. Usually that is the start of the range.
fn first_index_not_before<T>(all: &[T], range: Range<usize>, before: impl Fn(&T) -> bool) -> usize {
    let start = range.start;
    match all.get(start) {
        Some(first) if before(first) => start + all[range].partition_point(before),
        _ => start,
    }
}

/// Returns the index of `partition`, or the index at which to insert it.
fn search_partition(entries: &[Entry], partition: u32) -> Result<usize, usize> {
    // Partitions are sorted and distinct, so an entry's index is never above its partition number. If no partition is
    // missing, the index equals the partition number.
    let max_index = usize::try_from(partition).unwrap_or(usize::MAX);
    match entries.get(max_index) {
        Some(entry) if entry.0 == partition => Ok(max_index),
        _ => {
            let below = &entries[..max_index.min(entries.len())];
            below.binary_search_by_key(&partition, |entry| entry.0)
        }
    }
}
