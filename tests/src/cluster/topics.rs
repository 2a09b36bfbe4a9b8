//! Creates, changes and describes topics.

use std::time::Duration;

use keyway::causality::TopicId;
use keyway::group::{Group, OpenTransactions};
use rdkafka::admin::{
    AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::{Client, ClientContext};
use rdkafka::consumer::Consumer as _;
use rdkafka::metadata::MetadataPartition;
use rdkafka::producer::Producer as _;

use super::{Cluster, WAIT_TIMEOUT, node_queries};
use crate::{blocking, count, wait};

impl Cluster {
    /// Creates a topic with a replica on each node, and waits until every partition has a leader that serves it.
    pub fn create_topic(&self, name: &str, partitions: i32, config: &[(&str, &str)]) {
        let replicas = i32::try_from(self.size).expect("a test cluster has at most three nodes");
        self.create_topic_with_replicas(name, partitions, replicas, config);
    }

    /// Like [`create_topic`](Self::create_topic), with this replication factor.
    pub fn create_topic_with_replicas(
        &self,
        name: &str,
        partitions: i32,
        replicas: i32,
        config: &[(&str, &str)],
    ) {
        let mut topic = NewTopic::new(name, partitions, TopicReplication::Fixed(replicas));
        topic.config.extend(config);
        self.create(&topic);
    }

    /// Like [`create_topic`](Self::create_topic), with one partition whose only replica is on this node.
    pub fn create_topic_on(&self, name: &str, node: i32) {
        self.create_unreplicated_topic(name, &[node]);
    }

    /// Like [`create_topic_on`](Self::create_topic_on), with one partition for each of these nodes.
    pub fn create_unreplicated_topic(&self, name: &str, nodes: &[i32]) {
        let replicas = Vec::from_iter(nodes.chunks(1));
        self.create(&NewTopic::new(
            name,
            nodes.len() as i32,
            TopicReplication::Variable(&replicas),
        ));
    }

    /// Like [`create_topic`](Self::create_topic), with one partition for each of these leaders.
    pub fn create_topic_led_by(&self, name: &str, leaders: &[usize]) {
        let replicas = |&leader: &usize| {
            let nodes = [leader].into_iter().chain(self.other_nodes(leader));
            Vec::from_iter(nodes.map(|node| node as i32))
        };
        let replicas = Vec::from_iter(leaders.iter().map(replicas));
        let replicas = Vec::from_iter(replicas.iter().map(Vec::as_slice));
        let topic = NewTopic::new(
            name,
            leaders.len() as i32,
            TopicReplication::Variable(&replicas),
        );
        self.create(&topic);
    }

    fn create(&self, topic: &NewTopic<'_>) {
        let (name, partitions) = (topic.name, topic.num_partitions);
        let created = blocking::wait_for(self.admin.create_topics([topic], &admin_options()));
        let created =
            created.unwrap_or_else(|error| panic!("creating topic {name} failed: {error}"));
        for created in created {
            if let Err((_, why)) = created {
                panic!("creating topic {name} failed: {why}");
            }
        }
        wait::until(
            "a leader for every partition of a new topic",
            WAIT_TIMEOUT,
            || count::exactly(self.count_leaders(name), partitions).then_some(()),
        );
        self.await_logs(name, partitions);
    }

    /// Waits until each partition's leader serves it. A node reports itself as leader before it has created the log,
    /// and rejects records meanwhile, so that a later batch can overtake the first.
    fn await_logs(&self, topic: &str, partitions: i32) {
        for partition in 0..partitions {
            await_watermarks(self.admin.inner(), topic, partition);
        }
    }

    /// Returns the id that the broker gave the topic.
    pub fn topic_id(&self, topic: &str) -> TopicId {
        let mut client = self.plain_client();
        client.set("group.id", "asks-for-ids");
        let client = Group::open(&client, WAIT_TIMEOUT, OpenTransactions::LookPast);
        let client = client.expect("a client");
        // A node may not know a new topic yet.
        wait::until("a topic's id", WAIT_TIMEOUT, || {
            client.topic_id(topic).expect("a response")
        })
    }

    /// Deletes a topic, and waits until no node lists it.
    pub fn delete_topic(&self, name: &str) {
        let gone = blocking::wait_for(self.admin.delete_topics(&[name], &admin_options()));
        let gone = gone.unwrap_or_else(|error| panic!("topic {name} was not deleted: {error}"));
        for gone in gone {
            if let Err((_, why)) = gone {
                panic!("topic {name} was not deleted: {why}");
            }
        }
        // Lists all topics, since a request by name would auto-create it again.
        wait::until("a deleted topic to disappear", WAIT_TIMEOUT, || {
            let all = self
                .admin
                .inner()
                .fetch_metadata(None, Duration::from_secs(5));
            let is_there = all.ok()?.topics().iter().any(|topic| topic.name() == name);
            (!is_there).then_some(())
        });
    }

    /// Returns how many partitions of a topic have a leader, using one metadata request.
    fn count_leaders(&self, topic: &str) -> i32 {
        let timeout = Duration::from_secs(5);
        let Ok(metadata) = self.admin.inner().fetch_metadata(Some(topic), timeout) else {
            return 0;
        };
        let topics = metadata.topics().iter();
        let partitions = topics.flat_map(|topic| topic.partitions());
        let count_leaders =
            partitions.filter(|found| found.error().is_none() && found.leader() >= 0);
        i32::try_from(count_leaders.count()).expect("a count of partitions")
    }

    /// Adds partitions until the topic has this many, and waits until each has a leader that serves it.
    pub fn add_partitions(&self, name: &str, partitions: i32) {
        let wanted = usize::try_from(partitions).expect("a count of partitions");
        let more = NewPartitions::new(name, wanted);
        let created = blocking::wait_for(self.admin.create_partitions([&more], &admin_options()));
        let created =
            created.unwrap_or_else(|error| panic!("adding partitions to {name} failed: {error}"));
        for created in created {
            if let Err((_, why)) = created {
                panic!("adding partitions to {name} failed: {why}");
            }
        }
        // The shared producer rejects records for partitions that are not in its metadata.
        let producer = self.producer();
        wait::until("a leader for every new partition", WAIT_TIMEOUT, || {
            let metadata = producer
                .client()
                .fetch_metadata(Some(name), Duration::from_secs(5))
                .ok()?;
            let known = metadata.topics().first()?.partitions().len();
            (known == wanted
                && (0..partitions).all(|partition| self.leader(name, partition).is_some()))
            .then_some(())
        });
        self.await_logs(name, partitions);
    }

    /// Replaces all of a topic's configs, and waits until a broker reports them.
    pub fn replace_topic_config(&self, topic: &str, config: &[(&str, &str)]) {
        let mut altered = AlterConfig::new(ResourceSpecifier::Topic(topic));
        altered.entries.extend(config.iter().copied());
        let options = AdminOptions::new().request_timeout(Some(WAIT_TIMEOUT));
        let results = blocking::wait_for(self.admin.alter_configs([&altered], &options));
        for result in results.expect("a response") {
            result.expect("the broker accepts the configs");
        }
        wait::until("the new configs", WAIT_TIMEOUT, || {
            let described = self.admin.describe_configs([&altered.specifier], &options);
            let described = blocking::wait_for(described).ok()?.pop()?.ok()?;
            let has = |(name, value): &(&str, &str)| {
                described
                    .get(name)
                    .is_some_and(|entry| entry.value.as_deref() == Some(*value))
            };
            config.iter().all(has).then_some(())
        });
    }

    /// Deletes the records below `before`, which becomes the log start offset.
    pub fn delete_records(&self, topic: &str, partition: i32, before: i64) {
        let leader = wait::until("a leader", WAIT_TIMEOUT, || {
            self.leader_address(topic, partition)
        });
        let error = node_queries::delete_records(&leader, topic, partition, before);
        assert_eq!(
            error, 0,
            "the error code of DeleteRecords for {topic}[{partition}]"
        );
    }

    fn leader_address(&self, topic: &str, partition: i32) -> Option<String> {
        let leader = self.leader(topic, partition)? as i32;
        let metadata = self
            .admin
            .inner()
            .fetch_metadata(Some(topic), Duration::from_secs(5))
            .ok()?;
        let broker = metadata
            .brokers()
            .iter()
            .find(|broker| broker.id() == leader)?;
        Some(format!("{}:{}", broker.host(), broker.port()))
    }

    /// Returns the node that leads a partition. With `offsets.topic.num.partitions=1`, the leader of partition 0 of
    /// `__consumer_offsets` is the coordinator of every group.
    pub fn leader(&self, topic: &str, partition: i32) -> Option<usize> {
        self.with_partition_metadata(topic, partition, |found| {
            usize::try_from(found.leader()).ok()
        })?
    }

    /// Returns true if every replica of every topic is in sync, the broker's internal topics included.
    pub fn is_in_sync(&self) -> bool {
        let all = self
            .admin
            .inner()
            .fetch_metadata(None, Duration::from_secs(5));
        let Ok(all) = all else { return false };
        let partitions = all.topics().iter().flat_map(|topic| topic.partitions());
        let in_sync = |found: &MetadataPartition| found.isr().len() == found.replicas().len();
        partitions.into_iter().all(in_sync)
    }

    fn with_partition_metadata<T>(
        &self,
        topic: &str,
        partition: i32,
        read: impl Fn(&MetadataPartition) -> T,
    ) -> Option<T> {
        let metadata = self
            .admin
            .inner()
            .fetch_metadata(Some(topic), Duration::from_secs(5))
            .ok()?;
        let partitions = metadata.topics().first()?.partitions();
        partitions
            .iter()
            .find(|found| found.id() == partition && found.error().is_none())
            .map(read)
    }

    /// Returns each partition's log end offset, in partition order. Markers and aborted records count.
    pub fn end_offsets(&self, topic: &str) -> Vec<i64> {
        self.watermarks(topic)
            .into_iter()
            .map(|(_, end)| end)
            .collect()
    }

    /// Returns true if an open transaction has records in the topic, so that a `read_committed` consumer can't reach
    /// the log end offset.
    pub fn is_in_a_transaction(&self, topic: &str) -> bool {
        !self.is_stable_up_to(topic, &self.end_offsets(topic))
    }

    /// Returns true if each partition's last stable offset has reached its entry in `offsets`.
    pub(super) fn is_stable_up_to(&self, topic: &str, offsets: &[i64]) -> bool {
        // librdkafka's default isolation level is `read_committed`.
        let last_stable = |partition| await_watermarks(self.admin.inner(), topic, partition).1;
        (0..)
            .zip(offsets)
            .all(|(partition, &offset)| last_stable(partition) >= offset)
    }

    /// Returns each partition's log start offset.
    pub fn start_offsets(&self, topic: &str) -> Vec<i64> {
        self.watermarks(topic)
            .into_iter()
            .map(|(start, _)| start)
            .collect()
    }

    fn watermarks(&self, topic: &str) -> Vec<(i64, i64)> {
        // All calls share one consumer, since tests call this often. It uses `read_uncommitted` to see past open
        // transactions.
        let watermark_client = self.watermark_client.get_or_init(|| {
            let mut config = self.plain_client();
            config.set("isolation.level", "read_uncommitted");
            config
                .create()
                .expect("a consumer needs no network to be created")
        });
        let of = |partition| await_watermarks(watermark_client.client(), topic, partition);
        (0..self.partitions(topic)).map(of).collect()
    }

    /// Returns how many partitions a topic has.
    pub fn partitions(&self, topic: &str) -> i32 {
        wait::until("a topic's partitions", WAIT_TIMEOUT, || {
            let metadata = self
                .admin
                .inner()
                .fetch_metadata(Some(topic), Duration::from_secs(5))
                .ok()?;
            let count = metadata.topics().first()?.partitions().len();
            i32::try_from(count).ok().filter(|&count| count > 0)
        })
    }
}

fn admin_options() -> AdminOptions {
    AdminOptions::new()
        .request_timeout(Some(WAIT_TIMEOUT))
        .operation_timeout(Some(WAIT_TIMEOUT))
}

/// Waits until a partition's leader reports its watermarks.
///
/// librdkafka takes the leader from its cache, and does not refresh an entry that has an error or names an unknown
/// broker. A node that lags after a restart can leave such an entry, so each failure is followed by a refresh.
fn await_watermarks(
    client: &Client<impl ClientContext>,
    topic: &str,
    partition: i32,
) -> (i64, i64) {
    let timeout = Duration::from_secs(5);
    let mut last_error = None;
    let found = wait::try_until(WAIT_TIMEOUT, || {
        let found = client.fetch_watermarks(topic, partition, timeout);
        let refresh = |error| {
            last_error = Some((error, client.fetch_metadata(Some(topic), timeout).err()));
        };
        found.map_err(refresh).ok()
    });
    found.unwrap_or_else(|| panic!("no watermarks of {topic}[{partition}]: {last_error:?}"))
}
