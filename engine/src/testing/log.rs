//! The in-memory log: the records of all partitions, and the group's commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyway_core::Restored;
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset, Progress};
use keyway_rider::{Rider, Sections};

use super::letters::TestLetter;
use super::outputs::TestOutput;
use super::topics::{Topics, end_of};
use crate::cluster::owned::StoredCommit;
use crate::kafka::{RecordParts, Timestamp, TopicPartition};

/// The leader epoch of all records: there is one leader, and it never fails.
pub(crate) const LEADER_EPOCH: i32 = 0;

/// A record for [`TestEngine::feed_record`](super::TestEngine::feed_record), with any parts that a record may have.
///
/// ```
/// use keyway::testing::TestRecord;
///
/// let tombstone = TestRecord::new("users", 3).key("ann");
/// let traced = TestRecord::new("users", 3).value("hello").header("trace", "7f").timestamp(1_700_000_000_000);
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct TestRecord {
    pub(super) parts: RecordParts,
}

impl TestRecord {
    /// Begins a record without key, value, headers or timestamp.
    pub fn new(topic: &str, partition: i32) -> Self {
        Self {
            parts: RecordParts::new(topic, partition, 0),
        }
    }

    /// Sets the key; without one it is null.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.parts.key = Some(key.as_ref().to_vec());
        self
    }

    /// Sets the value; without one it is null.
    pub fn value(mut self, value: impl AsRef<[u8]>) -> Self {
        self.parts.value = Some(value.as_ref().to_vec());
        self
    }

    /// Adds a header. The name may be bytes that are not UTF-8, since producers may send such names.
    pub fn header(mut self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let value = Some(value.as_ref().to_vec());
        self.parts.headers.push((name.as_ref().to_vec(), value));
        self
    }

    /// Adds a header whose value is null.
    pub fn null_header(mut self, name: impl AsRef<[u8]>) -> Self {
        self.parts.headers.push((name.as_ref().to_vec(), None));
        self
    }

    /// Sets the producer's timestamp, in milliseconds since 1970. By default the record has none.
    pub fn timestamp(mut self, millis: i64) -> Self {
        self.parts.timestamp = Some(Timestamp::Created(millis));
        self
    }

    pub(crate) fn partition(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.parts.topic), self.parts.partition)
    }
}

/// The last commit of a partition, read back from its text as the partition's next owner would do; from
/// [`TestEngine::committed`](super::TestEngine::committed).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// The committed offset: the next one to read.
    pub offset: i64,
    /// The hole map: the records above the offset that are complete. It ends at the lowest offset of a deferred key.
    pub map: HoleMap,
    /// The rider that was committed with the offset. Of a rider with sections, the application's. With causal delivery alone, the shard.
    pub rider: Rider,
    /// The offset metadata string as sent to the broker; empty if there is neither a hole map nor a rider.
    pub metadata: String,
}

#[derive(Debug)]
struct CommitEntry {
    offset: Offset,
    leader_epoch: Option<i32>,
    metadata: String,
}

type RejectFn = dyn Fn(&TestOutput) -> bool + Send + Sync;

/// The simulated broker's state, which survives member restarts.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) records: Topics,
    /// True in a [`TestCluster`](super::TestCluster), where outputs become records.
    pub(crate) is_shared: bool,
    /// The group's id in a [`TestCluster`](super::TestCluster), where other groups may read its commits.
    pub(super) group: Option<String>,
    /// Nothing is fetched before this time.
    pub(crate) fetches_from: keyway_core::Timestamp,
    /// No record of each of these topics is fetched before its time.
    pub(crate) delayed_topics: BTreeMap<String, keyway_core::Timestamp>,
    pub(crate) faults: super::faults::FetchFaults,
    /// The start offsets of partitions without a commit.
    pub(crate) initial_offsets: BTreeMap<TopicPartition, Offset>,
    /// The number of commits that were stored.
    pub(crate) commit_count: usize,
    /// The number of polls for other members' commits.
    pub(crate) poll_count: usize,
    /// True while commits are held in flight.
    pub(crate) holds_commits: bool,
    /// The number of transactions that are still to be aborted.
    pub(crate) pending_aborts: u32,
    commits: BTreeMap<TopicPartition, CommitEntry>,
    /// The group's generation, which grows with each assignment.
    pub(crate) generation: i32,
    /// The number in the id of the member that runs.
    pub(crate) member: u32,
    /// That of another member that the group lists.
    pub(crate) other_member: Option<u32>,
    /// How many members have joined beside another one.
    joined_members: u32,
    /// Replaces the number of offsets that a joining topic's scan reads around each commit.
    pub(crate) scan_window: Option<i64>,
    /// Outputs of all topics, in the order in which they were sent.
    pub(crate) outputs: Vec<TestOutput>,
    /// Selects the outputs to reject.
    pub(crate) rejects_outputs: Option<Box<RejectFn>>,
    /// Dead letters of all topics.
    pub(crate) dead_letters: Vec<TestLetter>,
    /// True while dead letters are rejected.
    pub(crate) rejects_dead_letters: bool,
}

impl Log {
    /// Returns the log of a new group that shares these records with others.
    pub(super) fn sharing(records: &Topics) -> Self {
        Self {
            records: records.clone(),
            is_shared: true,
            ..Self::default()
        }
    }

    /// Returns the ids of the group's members, the engine's own first.
    pub(crate) fn member_ids(&self) -> impl Iterator<Item = String> {
        let numbers = [self.member].into_iter().chain(self.other_member);
        numbers.map(|number| match number {
            0 => "test".to_owned(),
            _ => format!("test-{number}"),
        })
    }

    /// Gives the member that runs next a new id, and keeps the current one listed.
    pub(crate) fn add_member(&mut self) {
        self.joined_members += 1;
        self.other_member = Some(std::mem::replace(&mut self.member, self.joined_members));
    }

    /// Returns true if the partition exists.
    pub(crate) fn has_partition(&self, partition: &TopicPartition) -> bool {
        self.records.lock().partitions.contains_key(partition)
    }

    pub(crate) fn append(&mut self, record: TestRecord) {
        self.records.append(record.parts);
    }

    pub(crate) fn end_offset(&self, partition: &TopicPartition) -> Offset {
        let end = self
            .records
            .lock()
            .partitions
            .get(partition)
            .map_or(0, |log| end_of(log));
        Offset::new(end).unwrap_or(Offset::ZERO)
    }

    /// Returns the offset of the first record with a timestamp of at least `millis`, or the log end offset if there is
    /// none.
    pub(crate) fn offset_at_time(&self, partition: &TopicPartition, millis: i64) -> Offset {
        let late = |parts: &&RecordParts| parts.timestamp.is_some_and(|at| at.millis() >= millis);
        let written = self.records.lock();
        let log = written.partitions.get(partition);
        let first = log.and_then(|log| log.iter().find(late));
        let end = log.map_or(0, |log| end_of(log));
        Offset::new(first.map_or(end, |parts| parts.offset)).unwrap_or(Offset::ZERO)
    }

    pub(crate) fn commit(
        &mut self,
        partition: &TopicPartition,
        offset: Offset,
        leader_epoch: Option<i32>,
        metadata: String,
    ) {
        if let Some(group) = &self.group {
            let commit = (offset, metadata.clone());
            self.records
                .lock()
                .commits
                .insert((group.clone(), partition.clone()), commit);
        }
        let stored = CommitEntry {
            offset,
            leader_epoch,
            metadata,
        };
        self.commit_count += 1;
        self.commits.insert(partition.clone(), stored);
    }

    /// Deletes the commits of these partitions, so that the reset policy chooses their start offsets again.
    pub(super) fn delete_commits(&mut self, is_deleted: impl Fn(&TopicPartition) -> bool) {
        self.commits.retain(|name, _| !is_deleted(name));
        self.initial_offsets.retain(|name, _| !is_deleted(name));
        let shared = &mut self.records.lock().commits;
        shared.retain(|(group, name), _| Some(group) != self.group.as_ref() || !is_deleted(name));
    }

    pub(crate) fn stored_commit(&self, partition: &TopicPartition) -> Option<StoredCommit> {
        self.commits.get(partition).map(|stored| StoredCommit {
            offset: stored.offset.get(),
            leader_epoch: stored.leader_epoch,
            metadata: stored.metadata.clone(),
        })
    }

    pub(crate) fn committed(&self, partition: &TopicPartition, max_window: u64) -> Option<Commit> {
        let stored = self.commits.get(partition)?;
        let metadata = keyway_rider::read(stored.offset, stored.metadata.as_bytes(), max_window);
        let map = metadata.map.expect("the engine's own metadata decodes").map;
        Some(Commit {
            offset: stored.offset.get(),
            map,
            rider: match metadata.rider.bytes().and_then(Sections::decode) {
                Some(Sections {
                    application: Rider::None,
                    shard: Some(shard),
                    ledger: None,
                    ..
                }) => Rider::Present(shard),
                Some(sections) => sections.application,
                None => metadata.rider,
            },
            metadata: stored.metadata.clone(),
        })
    }

    /// Returns the progress of a partition's commit, if it has holes or deferred keys.
    pub(crate) fn progress(&self, partition: &TopicPartition, max_window: u64) -> Option<Progress> {
        self.restored(partition, Offset::ZERO, max_window).progress
    }

    pub(crate) fn topics(&self) -> Vec<String> {
        let written = self.records.lock();
        let names: BTreeSet<_> = written.partitions.keys().map(|name| &*name.topic).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The committed offset and the rider of each partition.
    pub(crate) fn commits(&self) -> impl Iterator<Item = (&TopicPartition, Offset, Rider)> {
        self.commits.iter().map(|(partition, stored)| {
            let text = stored.metadata.as_bytes();
            let read = keyway_rider::read(stored.offset, text, DEFAULT_MAX_WINDOW);
            (partition, stored.offset, read.rider)
        })
    }

    /// The state from which a partition resumes when it is assigned.
    pub(crate) fn restored(
        &self,
        partition: &TopicPartition,
        first_start: Offset,
        max_window: u64,
    ) -> Restored {
        let Some(stored) = self.commits.get(partition) else {
            return Restored {
                committed: None,
                start: first_start,
                progress: None,
                leader_epoch: None,
                rider: Rider::None,
            };
        };
        let metadata = keyway_rider::read(stored.offset, stored.metadata.as_bytes(), max_window);
        let progress = metadata
            .map
            .expect("the engine's own metadata decodes")
            .into_progress();
        Restored {
            committed: Some(stored.offset),
            start: stored.offset,
            progress: Some(progress)
                .filter(|it| it.map().span() > 0 || !it.key_offsets().is_empty()),
            leader_epoch: stored.leader_epoch,
            rider: metadata.rider,
        }
    }
}
