//! Reads a group's commits, and commits like a program that knows nothing of Keyway.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use super::{Cluster, PATIENCE, foreign_commit};
use crate::wait;

/// A group's committed position in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The partition.
    pub partition: i32,
    /// The committed offset: the first one that is not complete.
    pub offset: i64,
    /// The commit's metadata, unchanged; empty if there is none.
    pub metadata: Vec<u8>,
    /// The leader epoch of the commit, if it has one.
    pub leader_epoch: Option<i32>,
}

impl Cluster {
    /// Returns the group's commits in a topic, without the partitions that have none. Waits for open transactions, as a
    /// restore does.
    pub fn committed(&self, group: &str, topic: &str) -> Vec<Committed> {
        let consumer = self.outsider(group);
        let mut list = TopicPartitionList::new();
        list.add_partition_range(topic, 0, self.partitions(topic) - 1);
        let found = wait::until("the group's committed offsets", PATIENCE, || {
            consumer.committed_offsets(list.clone(), PATIENCE).ok()
        });
        foreign_commit::entries(&found)
    }

    /// Commits as another program might, with any bytes as metadata, of any length.
    ///
    /// The group must have no members. Otherwise the coordinator refuses the commit.
    pub fn commit_as_other_program(
        &self,
        group: &str,
        topic: &str,
        partition: i32,
        offset: i64,
        metadata: &[u8],
    ) -> Result<(), RDKafkaErrorCode> {
        self.commit_all_as_other_program(group, topic, &[(partition, offset, metadata)])
    }

    /// Commits many partitions in one request, like [`commit_as_other_program`](Self::commit_as_other_program). Each
    /// has a partition, an offset and metadata.
    pub fn commit_all_as_other_program(
        &self,
        group: &str,
        topic: &str,
        commits: &[(i32, i64, &[u8])],
    ) -> Result<(), RDKafkaErrorCode> {
        let consumer = self.outsider(group);
        let mut list = TopicPartitionList::new();
        for &(partition, offset, _) in commits {
            list.add_partition_offset(topic, partition, Offset::Offset(offset))
                .expect("an offset from a test is valid");
        }
        let texts: Vec<&[u8]> = commits.iter().map(|&(_, _, metadata)| metadata).collect();
        foreign_commit::attach(&mut list, &texts);
        wait::until("a coordinator that is ready", PATIENCE, || {
            match consumer.commit(&list, CommitMode::Sync) {
                Ok(()) => Some(Ok(())),
                // A new cluster loads its coordinator at the first request, and librdkafka repeats a commit only twice.
                Err(KafkaError::ConsumerCommit(
                    RDKafkaErrorCode::CoordinatorLoadInProgress
                    | RDKafkaErrorCode::CoordinatorNotAvailable
                    | RDKafkaErrorCode::NotCoordinator,
                )) => None,
                Err(KafkaError::ConsumerCommit(code)) => Some(Err(code)),
                Err(error) => panic!("no commit for {group} on {topic}: {error}"),
            }
        })
    }

    /// Creates a consumer that names the group but never joins it.
    fn outsider(&self, group: &str) -> BaseConsumer {
        self.client()
            .set("group.id", group)
            .set("enable.auto.commit", "false")
            .set("isolation.level", "read_committed")
            .create()
            .expect("a consumer needs no network to be created")
    }
}
