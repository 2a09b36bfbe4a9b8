//! The records of a log in memory, which several groups may share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyway_offsets::{HoleMap, Offset};

use super::log::LEADER_EPOCH;
use super::memory::topic_id;
use super::outputs::TestOutput;
use crate::api::errors::group::GroupError;
use crate::api::hooks::{
    LogReader, Preparation, Preparers, Visit, Visited, Work, fatal_read_error,
};
use crate::api::record::Record;
use crate::cluster::jobs::barrier::{UpstreamQueries, committed_map};
use crate::kafka::{
    ClientError, LogRange, NativeRecord, RecordParts, Timestamp, TopicId, TopicPartition,
    partition_of,
};

/// All partitions with their records. A clone shares them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topics(Arc<Mutex<PartitionLogs>>);

#[derive(Debug, Default)]
pub(super) struct PartitionLogs {
    pub(super) partitions: BTreeMap<TopicPartition, Vec<RecordParts>>,
    /// The partition and offset of each record, in the order of writing.
    pub(super) write_order: Vec<(TopicPartition, i64)>,
    /// The offset and the metadata that each group has committed.
    pub(super) commits: BTreeMap<(String, TopicPartition), (Offset, String)>,
    /// The seed of [`Topics::shuffle`], and how many numbers were drawn from it.
    pub(super) seed: Option<(u64, u64)>,
    /// True if topics are created with their partitions, as in a `TestCluster`. Otherwise a partition exists once it is used.
    pub(super) has_declared_partitions: bool,
    /// How often each topic has been deleted.
    deletions: BTreeMap<String, u32>,
}

impl Topics {
    pub(super) fn lock(&self) -> MutexGuard<'_, PartitionLogs> {
        // No code of the application runs under the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn create(&self, partition: TopicPartition) {
        self.lock().partitions.entry(partition).or_default();
    }

    /// Returns a topic's id, which changes when the topic is deleted.
    pub(crate) fn id(&self, topic: &str) -> TopicId {
        match self.lock().deletions.get(topic) {
            None => topic_id(topic),
            Some(deletions) => topic_id(&format!("{topic}#{deletions}")),
        }
    }

    pub(super) fn delete(&self, topic: &str) {
        let mut logs = self.lock();
        logs.partitions.retain(|name, _| &*name.topic != topic);
        logs.write_order.retain(|(name, _)| &*name.topic != topic);
        *logs.deletions.entry(topic.to_owned()).or_default() += 1;
    }

    /// Shuffles items that race with each other on a real cluster, if the test has set a seed.
    pub(crate) fn shuffle<T>(&self, items: &mut [T]) {
        let Some((seed, draws)) = &mut self.lock().seed else {
            return;
        };
        for last in (1..items.len()).rev() {
            *draws += 1;
            // Murmur2 gives a seed the same order with every compiler and on every platform.
            let bytes = [seed.to_be_bytes(), draws.to_be_bytes()];
            items.swap(
                last,
                partition_of(bytes.as_flattened(), last as u32 + 1) as usize,
            );
        }
    }

    /// Returns the number of partitions of a topic.
    pub(crate) fn partitions(&self, topic: &str) -> u32 {
        let written = self.lock();
        let matching = written
            .partitions
            .keys()
            .filter(|name| &*name.topic == topic);
        matching.count() as u32
    }

    /// Returns a topic's partition count for causal delivery. Topics that grow as a test feeds them count as co-partitioned.
    pub(crate) fn reported_partitions(&self, topic: &str) -> u32 {
        let logs = self.lock();
        let names = logs
            .partitions
            .keys()
            .filter(|name| !logs.has_declared_partitions || &*name.topic == topic);
        names
            .map(|name| name.partition.unsigned_abs() + 1)
            .max()
            .unwrap_or(0)
    }

    /// Appends a record after a gap of `parts.offset` offsets, and returns its partition with the new end.
    pub(super) fn append(&self, parts: RecordParts) -> (TopicPartition, i64) {
        let mut written = self.lock();
        let name = TopicPartition::new(Arc::clone(&parts.topic), parts.partition);
        let entry = written.partitions.entry(name);
        // All records of a partition share one `Arc` for the topic name, since the member compares names by address.
        let name = entry.key().clone();
        let log = entry.or_default();
        let offset = end_of(log) + parts.offset;
        log.push(RecordParts {
            topic: Arc::clone(&name.topic),
            offset,
            leader_epoch: Some(LEADER_EPOCH),
            ..parts
        });
        written.write_order.push((name.clone(), offset));
        (name, offset + 1)
    }

    /// Appends an output as a producer would. `millis` is the default timestamp. An output without a key or a partition
    /// goes to partition 0.
    pub(crate) fn produce(&self, output: TestOutput, millis: i64) -> (TopicPartition, i64) {
        let of_key = |key: &[u8]| partition_of(key, self.partitions(&output.topic));
        let partition = output
            .partition
            .or_else(|| output.key.as_deref().map(of_key));
        self.append(RecordParts {
            key: output.key,
            value: output.value,
            headers: output.headers,
            timestamp: Some(Timestamp::Created(output.timestamp.unwrap_or(millis))),
            ..RecordParts::new(output.topic, partition.unwrap_or(0), 0)
        })
    }

    /// Returns the first record from an offset on, as a fetch does.
    pub(crate) fn read(&self, partition: &TopicPartition, offset: i64) -> Option<NativeRecord> {
        let logs = self.lock();
        let log = logs.partitions.get(partition).filter(|_| offset >= 0)?;
        let parts = log.get(log.partition_point(|parts| parts.offset < offset))?;
        Some(NativeRecord::synthetic(parts.clone()))
    }
}

/// Returns the log end offset of a partition with these records.
pub(super) fn end_of(log: &[RecordParts]) -> i64 {
    log.last().map_or(0, |last| last.offset + 1)
}

impl Preparers for Topics {
    fn spawn(&self, preparation: Preparation, work: Work) {
        preparation.run(work);
    }

    fn open(&self) -> Result<Box<dyn LogReader>, GroupError> {
        Ok(Box::new(self.clone()))
    }
}

impl UpstreamQueries for Topics {
    fn partitions(
        &mut self,
        _: &str,
        topics: &[Arc<str>],
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let logs = self.lock();
        let partitions = logs
            .partitions
            .keys()
            .filter(|name| topics.contains(&name.topic));
        Ok(partitions.cloned().collect())
    }

    fn log_ranges(
        &mut self,
        _: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<LogRange>, ClientError> {
        let logs = self.lock();
        let end = |name| logs.partitions.get(name).map_or(0, |log| end_of(log));
        Ok(partitions
            .iter()
            .map(end)
            .map(|end| LogRange { start: 0, end })
            .collect())
    }

    fn committed(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<HoleMap>>, ClientError> {
        let logs = self.lock();
        let map = |name: &TopicPartition| {
            let (offset, metadata) = logs.commits.get(&(group.to_owned(), name.clone()))?;
            Some(committed_map(*offset, metadata.as_bytes()))
        };
        Ok(partitions.iter().map(map).collect())
    }
}

impl LogReader for Topics {
    fn range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        match self.lock().partitions.get(partition) {
            Some(log) => Ok(0..end_of(log)),
            None => Err(fatal_read_error(ClientError::missing_topic(
                &partition.topic,
            ))),
        }
    }

    fn visit(
        &self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        visit: Visit<'_>,
    ) -> Result<(), GroupError> {
        let next = |last: &NativeRecord| self.read(partition, last.offset() + 1);
        let mut records = std::iter::successors(self.read(partition, offsets.start), next)
            .take_while(|record| record.offset() < offsets.end);
        let _ = records
            .try_for_each(|native| visit(Visited::Record(&Record::standalone(native.into()))));
        Ok(())
    }
}
