//! The cluster that an example runs against: an in-process mock broker, or the one given on the command line.

use std::error::Error;
use std::fmt;
use std::ops::ControlFlow;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway::causality::TopicId;
use keyway::group::{Group, OpenTransactions};
use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway::rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use keyway::rdkafka::client::DefaultClientContext;
use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::rider::read;
use keyway::testing::MockBroker;
use keyway::{ClientConfig, Record, Rider};

/// The shortest session timeout that real brokers accept by default.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// The session timeout for demos on the mock broker, which accepts any value. Tests use the longer one, since a busy
/// machine may miss heartbeats for this long.
const MOCK_SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that a group needs after the session timeout to notice a dead member and reassign its partitions.
const REBALANCE_TIME: Duration = Duration::from_secs(4);

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between the timestamps of consecutive records.
pub const TIMESTAMP_STEP: Duration = Duration::from_millis(10);

/// The timestamp of the first record: the beginning of 2026.
const FIRST_TIMESTAMP: i64 = 1_767_225_600_000;

/// A cluster, with a topic and a group used only by this run.
pub struct Cluster {
    bootstrap: String,
    name: String,
    partitions: i32,
    session_timeout: Duration,
    /// Additional topics of this run.
    extra_topics: Vec<String>,
    /// The in-process mock broker, which stops when this is dropped.
    mock: Option<MockBroker>,
}

impl Cluster {
    /// Returns the cluster given by `--brokers`, or else an in-process one, with a new topic for the example `name`.
    ///
    /// # Errors
    /// If the command line contains anything else, or the topic can't be created.
    pub async fn from_arguments(name: &str, partitions: i32) -> Result<Self, Box<dyn Error>> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        match arguments.as_slice() {
            [] => Ok(Self {
                session_timeout: MOCK_SESSION_TIMEOUT,
                ..Self::in_process(name, partitions)?
            }),
            [option, brokers] if option == "--brokers" => {
                Self::real(brokers, name, partitions).await
            }
            _ => Err("usage: [--brokers HOST:PORT]".into()),
        }
    }

    /// Returns an in-process cluster with the topic `name`.
    ///
    /// # Errors
    /// If no port can be opened.
    pub fn in_process(name: &str, partitions: i32) -> Result<Self, Box<dyn Error>> {
        let mock = MockBroker::start(1)?;
        let name = name.to_owned();
        mock.create_topic(&name, partitions)?;
        Ok(Self {
            bootstrap: mock.bootstrap(),
            name,
            partitions,
            session_timeout: SESSION_TIMEOUT,
            extra_topics: Vec::new(),
            mock: Some(mock),
        })
    }

    async fn real(brokers: &str, name: &str, partitions: i32) -> Result<Self, Box<dyn Error>> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
        let cluster = Self {
            bootstrap: brokers.to_owned(),
            name: format!("keyway-{name}-{}", now.as_millis()),
            partitions,
            session_timeout: SESSION_TIMEOUT,
            extra_topics: Vec::new(),
            mock: None,
        };
        cluster.create_topic(&cluster.name, "delete").await?;
        Ok(cluster)
    }

    async fn create_topic(&self, name: &str, cleanup: &str) -> Result<(), Box<dyn Error>> {
        if let Some(mock) = &self.mock {
            return Ok(mock.create_topic(name, self.partitions)?);
        }
        // A replication factor of -1 selects the broker's default.
        let topic = NewTopic::new(name, self.partitions, TopicReplication::Fixed(-1));
        // The records' timestamps are older than most brokers' retention.
        let topic = topic
            .set("cleanup.policy", cleanup)
            .set("retention.ms", "-1");
        let results = self
            .admin()?
            .create_topics([&topic], &AdminOptions::new())
            .await?;
        for result in results {
            result.map_err(|(topic, error)| format!("topic {topic}: {error}"))?;
        }
        Ok(())
    }

    /// Creates another topic for this run, named after the first: `orders.enriched` for `orders`.
    ///
    /// # Errors
    /// If it can't be created.
    pub async fn extra_topic(&mut self, suffix: &str) -> Result<String, Box<dyn Error>> {
        self.create_extra(suffix, "delete").await
    }

    /// Creates a compacted topic, named as by [`Cluster::extra_topic`].
    ///
    /// # Errors
    /// If it can't be created.
    pub async fn extra_compacted_topic(&mut self, suffix: &str) -> Result<String, Box<dyn Error>> {
        self.create_extra(suffix, "compact").await
    }

    async fn create_extra(
        &mut self,
        suffix: &str,
        cleanup: &str,
    ) -> Result<String, Box<dyn Error>> {
        let name = format!("{}.{suffix}", self.name);
        self.create_topic(&name, cleanup).await?;
        self.extra_topics.push(name.clone());
        Ok(name)
    }

    fn admin(&self) -> Result<AdminClient<DefaultClientContext>, Box<dyn Error>> {
        Ok(self.bare_client().create()?)
    }

    fn bare_client(&self) -> ClientConfig {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", &self.bootstrap);
        client
    }

    /// Returns a producer that keeps the order of its records. A new topic's leader may reject the first batch and accept
    /// the second, even from an idempotent producer. So only one request is in flight.
    fn producer(&self) -> Result<BaseProducer, Box<dyn Error>> {
        Ok(self
            .bare_client()
            .set("max.in.flight", "1")
            .set("enable.idempotence", "true")
            .create()?)
    }

    /// Returns the client properties of a member of the group.
    pub fn client(&self) -> ClientConfig {
        let mut client = self.bare_client();
        client.set(
            "session.timeout.ms",
            self.session_timeout.as_millis().to_string(),
        );
        client.set("heartbeat.interval.ms", "500");
        client
    }

    /// Returns how long it takes another member to take over a dead one's partitions.
    pub fn takeover_time(&self) -> Duration {
        self.session_timeout + REBALANCE_TIME
    }

    /// Returns true if the broker is inside this process.
    pub fn is_in_process(&self) -> bool {
        self.mock.is_some()
    }

    /// Returns the bootstrap brokers.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Returns the name of the topic.
    pub fn topic(&self) -> &str {
        &self.name
    }

    /// Returns the name of the group.
    pub fn group(&self) -> &str {
        &self.name
    }

    /// Produces `records` records, cycling through `keys` keys, with timestamps [`TIMESTAMP_STEP`] apart. A value is the
    /// record's sequence number within its key.
    ///
    /// # Errors
    /// If the brokers reject them.
    pub fn produce(&self, records: u64, keys: u64) -> Result<(), Box<dyn Error>> {
        let producer = self.producer()?;
        for number in 0..records {
            let (key, value) = (
                format!("key-{}", number % keys),
                (number / keys).to_string(),
            );
            // Every partition gets equally many keys, and a key stays in its partition.
            let partition = (number % keys) as i32 % self.partitions;
            let record = BaseRecord::to(&self.name)
                .partition(partition)
                .key(&key)
                .payload(&value)
                .timestamp(FIRST_TIMESTAMP + number as i64 * TIMESTAMP_STEP.as_millis() as i64);
            producer.send(record).map_err(|(error, _)| error)?;
        }
        Ok(producer.flush(DELIVERY_TIMEOUT)?)
    }

    /// Produces records in this order, each given as key and value.
    ///
    /// # Errors
    /// If the brokers reject them.
    pub fn produce_all<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), Box<dyn Error>> {
        let producer = self.producer()?;
        for (key, value) in records {
            let record = BaseRecord::to(&self.name)
                .key(key.as_ref())
                .payload(value.as_ref());
            producer.send(record).map_err(|(error, _)| error)?;
        }
        Ok(producer.flush(DELIVERY_TIMEOUT)?)
    }

    /// Produces a record with these headers for each key.
    ///
    /// # Errors
    /// If the brokers reject them.
    pub fn send(
        &self,
        topic: &str,
        keys: impl IntoIterator<Item = impl AsRef<str>>,
        headers: &[(&str, &[u8])],
    ) -> Result<(), Box<dyn Error>> {
        let producer = self.producer()?;
        let headers = headers
            .iter()
            .fold(OwnedHeaders::new(), |all, &(key, value)| {
                all.insert(Header {
                    key,
                    value: Some(value),
                })
            });
        for key in keys {
            let record = BaseRecord::to(topic).key(key.as_ref()).payload("");
            producer
                .send(record.headers(headers.clone()))
                .map_err(|(error, _)| error)?;
        }
        Ok(producer.flush(DELIVERY_TIMEOUT)?)
    }

    fn open_group(&self) -> Result<Group, Box<dyn Error>> {
        let mut client = self.bare_client();
        client.set("group.id", self.group());
        Ok(Group::open(
            &client,
            DELIVERY_TIMEOUT,
            OpenTransactions::WaitFor,
        )?)
    }

    /// Returns the id of the topic.
    ///
    /// # Errors
    /// If the brokers report none.
    pub fn topic_id(&self) -> Result<TopicId, Box<dyn Error>> {
        let id = self.open_group()?.topic_id(self.topic())?;
        Ok(id.ok_or("the brokers report no topic ids: use Kafka 2.8 or later")?)
    }

    /// Returns the rider of each partition of the topic that the group has committed.
    ///
    /// # Errors
    /// If the commits can't be read.
    pub fn committed_riders(&self) -> Result<Vec<(i32, Rider)>, Box<dyn Error>> {
        let group = self.open_group()?;
        let commits = group.commits_of(&group.partitions_of(self.topic())?)?;
        let mut riders = Vec::new();
        for (at, commit) in commits {
            let Some(commit) = commit? else { continue };
            let offset = Offset::new(commit.offset).ok_or("a negative offset")?;
            riders.push((
                at.partition,
                read(offset, &commit.metadata, DEFAULT_MAX_WINDOW).rider,
            ));
        }
        Ok(riders)
    }

    /// Visits the records of a topic as a `read_committed` consumer sees them, in order within each partition.
    ///
    /// # Errors
    /// If the topic can't be read.
    pub fn read(&self, topic: &str, mut visit: impl FnMut(&Record)) -> Result<(), Box<dyn Error>> {
        let group = self.open_group()?;
        let from: Vec<_> = group
            .partitions_of(topic)?
            .into_iter()
            .map(|partition| (partition, 0))
            .collect();
        group.read(&from, |record| {
            visit(record);
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    /// Deletes the topics.
    ///
    /// # Errors
    /// If the brokers reject the request.
    pub async fn clean_up(&self) -> Result<(), Box<dyn Error>> {
        if self.mock.is_none() {
            let mut topics = vec![self.name.as_str()];
            topics.extend(self.extra_topics.iter().map(String::as_str));
            self.admin()?
                .delete_topics(&topics, &AdminOptions::new())
                .await?;
        }
        Ok(())
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location = if self.mock.is_some() {
            "a broker inside this process"
        } else {
            &self.bootstrap
        };
        write!(f, "{location}, topic {}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use keyway::testing::{MockFault, MockRequest};

    use super::*;

    #[test]
    fn retried_batch_keeps_its_place() {
        let cluster = Cluster::in_process("orders", 1).expect("a mock cluster");
        let broker = cluster.mock.as_ref().expect("the mock");
        broker
            .set_round_trip(1, Duration::from_millis(100))
            .expect("a known broker");
        broker.fail_requests(MockRequest::Produce, &[MockFault::UnknownTopic]);
        // More than one batch.
        let values = || (0..20_000_u32).map(u32::to_be_bytes);
        cluster
            .produce_all(values().map(|value| ("key", value)))
            .expect("written records");
        let records = broker.records("orders").expect("read records");
        assert!(
            records
                .iter()
                .map(|record| record.value().expect("a value"))
                .eq(values())
        );
    }
}
