//! Reads a group's commits, and commits as a client other than Keyway would.

use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::{Cluster, WAIT_TIMEOUT, foreign_commit};
use crate::wait;

/// A group's committed offset and metadata in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The partition.
    pub partition: i32,
    /// The committed offset, which is that of the first incomplete record.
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
        let commits = self.committed_in(group, &[topic], self.partitions(topic));
        commits.into_iter().map(|(_, commit)| commit).collect()
    }

    /// Like [`committed`](Self::committed), for topics that each have this many partitions.
    pub fn committed_in(
        &self,
        group: &str,
        topics: &[impl AsRef<str>],
        partitions: i32,
    ) -> Vec<(String, Committed)> {
        let consumer = self.non_member_consumer(group);
        let mut list = TopicPartitionList::new();
        for topic in topics {
            list.add_partition_range(topic.as_ref(), 0, partitions - 1);
        }
        let found = wait::until("the group's committed offsets", WAIT_TIMEOUT, || {
            consumer.committed_offsets(list.clone(), WAIT_TIMEOUT).ok()
        });
        let elements = found.elements();
        let committed = elements
            .iter()
            .filter(|it| matches!(it.offset(), Offset::Offset(_)));
        committed
            .map(|it| it.topic().to_owned())
            .zip(foreign_commit::entries(&found))
            .collect()
    }

    /// Commits as another program might, with any bytes as metadata, of any length.
    ///
    /// The group must have no members. Otherwise the coordinator rejects the commit.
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
        let consumer = self.non_member_consumer(group);
        let mut list = TopicPartitionList::new();
        for &(partition, offset, _) in commits {
            list.add_partition_offset(topic, partition, Offset::Offset(offset))
                .expect("an offset from a test is valid");
        }
        let texts: Vec<&[u8]> = commits.iter().map(|&(_, _, metadata)| metadata).collect();
        foreign_commit::attach(&mut list, &texts);
        wait::until("a coordinator that is ready", WAIT_TIMEOUT, || {
            match consumer.commit(&list, CommitMode::Sync) {
                Ok(()) => Some(Ok(())),
                // A new cluster loads its coordinator on the first request, and librdkafka retries a commit only twice.
                Err(KafkaError::ConsumerCommit(
                    RDKafkaErrorCode::CoordinatorLoadInProgress
                    | RDKafkaErrorCode::CoordinatorNotAvailable
                    | RDKafkaErrorCode::NotCoordinator,
                )) => None,
                Err(KafkaError::ConsumerCommit(code)) => Some(Err(code)),
                Err(error) => panic!("commit for group {group} on topic {topic} failed: {error}"),
            }
        })
    }

    /// Creates a consumer that names the group but never joins it.
    fn non_member_consumer(&self, group: &str) -> BaseConsumer {
        self.plain_client()
            .set("group.id", group)
            .set("enable.auto.commit", "false")
            .set("isolation.level", "read_committed")
            .create()
            .expect("a consumer needs no network to be created")
    }
}

/// The default of the broker's `group.consumer.max.session.timeout.ms`.
const MAX_SESSION_TIMEOUT: Duration = Duration::from_secs(60);

/// Sets a group's session timeout under the consumer protocol, capped at the broker's maximum of one minute.
///
/// The heartbeat interval becomes a third of it, from 1 s to Kafka's default of 5 s. It is also librdkafka's timeout for a
/// heartbeat, and an assignment in a late response is lost: see `docs/brokers.md`.
pub fn set_session_timeout(client: &ClientConfig, group: &str, timeout: Duration) {
    let heartbeat_millis = (timeout.as_millis() / 3).clamp(1_000, 5_000).to_string();
    set_group_timeouts(client, group, timeout, Some(&heartbeat_millis));
}

/// Gives a group Kafka's default timeouts under the consumer protocol, in place of the short ones of the tests' brokers.
pub fn use_default_group_timeouts(client: &ClientConfig, group: &str) {
    set_session_timeout(client, group, Duration::from_secs(45));
}

/// Sets a group's session timeout like [`set_session_timeout`], and its heartbeat interval in milliseconds.
pub(crate) fn set_group_timeouts(
    client: &ClientConfig,
    group: &str,
    timeout: Duration,
    heartbeat_millis: Option<&str>,
) {
    let admin: AdminClient<DefaultClientContext> = client
        .clone()
        .remove("group.protocol")
        // KRaft names a random broker as the controller, even one that has just been killed. The request waits for that
        // broker until a refresh names another.
        .set("topic.metadata.refresh.interval.ms", "1000")
        .create()
        .expect("an admin client needs no network to be created");
    let millis = timeout.min(MAX_SESSION_TIMEOUT).as_millis().to_string();
    let mut config = AlterConfig::new(ResourceSpecifier::Group(group))
        .set("consumer.session.timeout.ms", &millis);
    if let Some(millis) = heartbeat_millis {
        config = config.set("consumer.heartbeat.interval.ms", millis);
    }
    let options = AdminOptions::new().request_timeout(Some(WAIT_TIMEOUT));
    let results = crate::blocking::wait_for(admin.alter_configs([&config], &options));
    for result in results.expect("a response") {
        result.expect("the broker accepts the session timeout");
    }
}
