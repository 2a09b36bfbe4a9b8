//! librdkafka's mock broker: a Kafka broker inside the process, for tests.
//!
//! It has groups with offsets and metadata, accepts and delivers records, fails requests on demand, and can be stopped and
//! started. It has no topic ids, no limits for metadata, and few of the checks of real brokers.

use std::ops::ControlFlow;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use crate::admin::{Group, OpenTransactions};
use crate::api::errors::group::GroupError;
use crate::api::record::Record;
use crate::kafka::{MockCluster, NativeFailure as Failure};

/// Request timeout for the in-process broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The error of a call to the mock broker.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("mock broker: {0}")]
pub struct MockError(String);

impl From<Failure> for MockError {
    fn from(failure: Failure) -> Self {
        Self(failure.text)
    }
}

impl From<rdkafka::error::KafkaError> for MockError {
    fn from(error: rdkafka::error::KafkaError) -> Self {
        Self(error.to_string())
    }
}

/// A kind of request that the mock broker can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MockRequest {
    /// A Produce request.
    Produce,
    /// A Fetch request.
    Fetch,
    /// A ListOffsets request, for a log's start or end offset.
    ListOffsets,
    /// A Metadata request, for the cluster's topics and brokers.
    Metadata,
    /// Committing offsets.
    OffsetCommit,
    /// Reading committed offsets.
    OffsetFetch,
    /// A FindCoordinator request.
    FindCoordinator,
    /// Joining a group.
    JoinGroup,
    /// A member's heartbeat.
    Heartbeat,
    /// Leaving a group.
    LeaveGroup,
    /// An InitProducerId request of an idempotent producer.
    InitProducerId,
    /// Adding partitions to a transaction before writing to them.
    AddPartitionsToTxn,
    /// Adding a group to a transaction.
    AddOffsetsToTxn,
    /// Committing or aborting a transaction.
    EndTxn,
    /// Committing offsets in a transaction. The mock broker responds, but stores nothing.
    TxnOffsetCommit,
}

impl MockRequest {
    fn api_key(self) -> i16 {
        match self {
            Self::Produce => 0,
            Self::Fetch => 1,
            Self::ListOffsets => 2,
            Self::Metadata => 3,
            Self::OffsetCommit => 8,
            Self::OffsetFetch => 9,
            Self::FindCoordinator => 10,
            Self::JoinGroup => 11,
            Self::Heartbeat => 12,
            Self::LeaveGroup => 13,
            Self::InitProducerId => 22,
            Self::AddPartitionsToTxn => 24,
            Self::AddOffsetsToTxn => 25,
            Self::EndTxn => 26,
            Self::TxnOffsetCommit => 28,
        }
    }
}

/// The error to inject into a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MockFault {
    /// No error: lets one request through before the next fault.
    None,
    /// Closes the connection instead of responding.
    Disconnect,
    /// COORDINATOR_LOAD_IN_PROGRESS.
    CoordinatorLoading,
    /// COORDINATOR_NOT_AVAILABLE.
    CoordinatorNotAvailable,
    /// NOT_COORDINATOR.
    NotCoordinator,
    /// ILLEGAL_GENERATION.
    IllegalGeneration,
    /// UNKNOWN_MEMBER_ID.
    UnknownMember,
    /// REBALANCE_IN_PROGRESS.
    RebalanceInProgress,
    /// OFFSET_METADATA_TOO_LARGE.
    MetadataTooLarge,
    /// MSG_SIZE_TOO_LARGE.
    MessageTooLarge,
    /// GROUP_AUTHORIZATION_FAILED.
    GroupDenied,
    /// TOPIC_AUTHORIZATION_FAILED.
    TopicDenied,
    /// CLUSTER_AUTHORIZATION_FAILED.
    ClusterDenied,
    /// FENCED_INSTANCE_ID.
    FencedInstance,
    /// FENCED_MEMBER_EPOCH.
    FencedMember,
    /// INCONSISTENT_GROUP_PROTOCOL.
    InconsistentProtocol,
    /// INVALID_SESSION_TIMEOUT.
    InvalidSession,
    /// STALE_MEMBER_EPOCH.
    StaleMember,
    /// OFFSET_OUT_OF_RANGE.
    OffsetOutOfRange,
    /// UNKNOWN_TOPIC_OR_PART.
    UnknownTopic,
    /// INVALID_PRODUCER_EPOCH: another producer has the transactional id, or its transaction took too long.
    FencedProducer,
    /// CONCURRENT_TRANSACTIONS.
    ConcurrentTransactions,
    /// INVALID_TXN_STATE.
    InvalidTransactionState,
    /// TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
    TransactionalIdDenied,
    /// UNKNOWN_SERVER_ERROR.
    Unknown,
}

impl MockFault {
    fn code(self) -> Rd {
        match self {
            Self::None => Rd::RD_KAFKA_RESP_ERR_NO_ERROR,
            Self::Disconnect => Rd::RD_KAFKA_RESP_ERR__TRANSPORT,
            Self::CoordinatorLoading => Rd::RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            Self::CoordinatorNotAvailable => Rd::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE,
            Self::NotCoordinator => Rd::RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
            Self::IllegalGeneration => Rd::RD_KAFKA_RESP_ERR_ILLEGAL_GENERATION,
            Self::UnknownMember => Rd::RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID,
            Self::RebalanceInProgress => Rd::RD_KAFKA_RESP_ERR_REBALANCE_IN_PROGRESS,
            Self::MetadataTooLarge => Rd::RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE,
            Self::MessageTooLarge => Rd::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
            Self::GroupDenied => Rd::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
            Self::ClusterDenied => Rd::RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED,
            Self::TopicDenied => Rd::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
            Self::FencedInstance => Rd::RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID,
            Self::FencedMember => Rd::RD_KAFKA_RESP_ERR_FENCED_MEMBER_EPOCH,
            Self::InconsistentProtocol => Rd::RD_KAFKA_RESP_ERR_INCONSISTENT_GROUP_PROTOCOL,
            Self::InvalidSession => Rd::RD_KAFKA_RESP_ERR_INVALID_SESSION_TIMEOUT,
            Self::StaleMember => Rd::RD_KAFKA_RESP_ERR_STALE_MEMBER_EPOCH,
            Self::OffsetOutOfRange => Rd::RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE,
            Self::UnknownTopic => Rd::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
            Self::FencedProducer => Rd::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH,
            Self::ConcurrentTransactions => Rd::RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS,
            Self::InvalidTransactionState => Rd::RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
            Self::TransactionalIdDenied => {
                Rd::RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            }
            Self::Unknown => Rd::RD_KAFKA_RESP_ERR_UNKNOWN,
        }
    }
}

/// Mock brokers inside the process. They stop when this is dropped.
///
/// Their transaction markers have no checksum, so `check.crcs` defaults to `false` for Keyway's clients in this process.
///
/// ```
/// use keyway::testing::MockBroker;
/// use keyway::{Keyway, Output, Record};
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let broker = MockBroker::start(1)?;
///     broker.create_topic("orders", 1)?;
///     broker.create_topic("invoices", 1)?;
///     broker.produce("orders", 0, b"ann", b"book")?;
///
///     let engine = Keyway::connect(broker.bootstrap())
///         .group("billing")
///         .topics(["orders"])
///         .handler(|record: &Record| Output::to("invoices").key_of(record).value("due"))
///         .record_limit(1) // ends the engine after one record
///         .build()?
///         .start()?;
///     engine.wait()?;
///     assert_eq!(broker.records("invoices")?.len(), 1);
///     Ok(())
/// }
/// ```
pub struct MockBroker {
    producer: BaseProducer,
    cluster: MockCluster,
}

impl std::fmt::Debug for MockBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MockBroker")
            .field("bootstrap", &self.bootstrap())
            .finish_non_exhaustive()
    }
}

impl MockBroker {
    /// Starts this number of brokers, with ids from 1. A new group gets its first assignment after 50 ms.
    ///
    /// # Errors
    /// When no port can be opened.
    pub fn start(brokers: i32) -> Result<Self, MockError> {
        let cluster = MockCluster::start(brokers)?;
        cluster.first_rebalance_delay(Duration::from_millis(50));
        let producer = ClientConfig::new()
            .set("bootstrap.servers", cluster.bootstrap())
            .set("linger.ms", "0")
            .create()?;
        Ok(Self { producer, cluster })
    }

    /// Returns the value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.cluster.bootstrap()
    }

    /// Creates a topic.
    ///
    /// # Errors
    /// When the topic exists.
    pub fn create_topic(&self, topic: &str, partitions: i32) -> Result<(), MockError> {
        Ok(self.cluster.create_topic(topic, partitions, 1)?)
    }

    /// Appends a record, and waits until it is written.
    ///
    /// # Errors
    /// When the broker does not accept it within 10 s.
    pub fn produce(
        &self,
        topic: &str,
        partition: i32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), MockError> {
        self.append(topic, partition, key, value)?;
        self.flush()
    }

    /// Appends `count` records, numbered from `first` in their keys and values, and waits until all are written.
    ///
    /// # Errors
    /// Fails in the same cases as [`MockBroker::produce`].
    pub fn produce_numbered(
        &self,
        topic: &str,
        partition: i32,
        first: u64,
        count: u64,
    ) -> Result<(), MockError> {
        for number in first..first + count {
            let text = number.to_string();
            self.append(topic, partition, text.as_bytes(), text.as_bytes())?;
        }
        self.flush()
    }

    /// Appends a record with headers and without a key, and waits until it is written.
    ///
    /// # Errors
    /// Fails in the same cases as [`MockBroker::produce`].
    pub fn produce_with_headers(
        &self,
        topic: &str,
        partition: i32,
        value: &[u8],
        headers: &[(&str, Option<&[u8]>)],
    ) -> Result<(), MockError> {
        let headers = headers
            .iter()
            .fold(OwnedHeaders::new(), |all, &(key, value)| {
                all.insert(Header { key, value })
            });
        let record = BaseRecord::<(), [u8]>::to(topic)
            .partition(partition)
            .payload(value)
            .headers(headers);
        self.producer
            .send(record)
            .map_err(|(error, _)| MockError::from(error))?;
        self.flush()
    }

    fn append(
        &self,
        topic: &str,
        partition: i32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), MockError> {
        let record = BaseRecord::to(topic)
            .partition(partition)
            .key(key)
            .payload(value);
        self.producer
            .send(record)
            .map_err(|(error, _)| MockError::from(error))
    }

    fn flush(&self) -> Result<(), MockError> {
        Ok(self.producer.flush(REQUEST_TIMEOUT)?)
    }

    /// Returns the records that a topic has now, by partition and then by offset. The mock broker keeps only the last 5 MiB of a
    /// partition, and does not hide the records of aborted transactions.
    ///
    /// # Errors
    /// When there is no such topic, or no response within 10 s.
    pub fn records(&self, topic: &str) -> Result<Vec<Record>, MockError> {
        let failed = |error: GroupError| MockError(error.to_string());
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", self.bootstrap());
        // A group id is required, but this reader never joins the group.
        client.set("group.id", "keyway-mock-reader");
        let group =
            Group::open(&client, REQUEST_TIMEOUT, OpenTransactions::WaitFor).map_err(failed)?;
        let partitions = group.partitions_of(topic).map_err(failed)?;
        if partitions.is_empty() {
            return Err(MockError(format!(
                "there is no topic `{topic}`: create it with `create_topic`"
            )));
        }
        let from: Vec<_> = partitions.into_iter().map(|part| (part, 0)).collect();
        let mut records = Vec::new();
        let keep = |record: &Record| {
            records.push(record.clone());
            ControlFlow::Continue(())
        };
        group.read(&from, keep).map_err(failed)?;
        records.sort_by_key(Record::partition);
        Ok(records)
    }

    /// Makes the next requests of this kind fail, one with each fault, in order.
    pub fn fail_requests(&self, request: MockRequest, faults: &[MockFault]) {
        let codes: Vec<Rd> = faults.iter().map(|fault| fault.code()).collect();
        self.cluster.fail_requests(request.api_key(), &codes);
    }

    /// Cancels the remaining faults for this kind of request.
    pub fn clear_faults(&self, request: MockRequest) {
        self.cluster.clear_failures(request.api_key());
    }

    /// Lowers the max version of a request that the brokers advertise to new connections.
    #[cfg(test)]
    pub(crate) fn set_max_version(&self, request: MockRequest, version: i16) {
        self.cluster.set_max_version(request.api_key(), version);
    }

    /// Stops a broker.
    ///
    /// Don't spawn a child process from another thread during this call. The child would briefly inherit the broker's
    /// socket, and librdkafka aborts if it can't bind the port again.
    ///
    /// # Errors
    /// When there is no such broker.
    pub fn broker_down(&self, broker: i32) -> Result<(), MockError> {
        Ok(self.cluster.set_reachable(broker, false)?)
    }

    /// Starts a stopped broker again.
    ///
    /// # Errors
    /// When there is no such broker.
    pub fn broker_up(&self, broker: i32) -> Result<(), MockError> {
        Ok(self.cluster.set_reachable(broker, true)?)
    }

    /// Delays all responses of a broker by this time.
    ///
    /// # Errors
    /// When there is no such broker.
    pub fn set_round_trip(&self, broker: i32, time: Duration) -> Result<(), MockError> {
        Ok(self.cluster.set_round_trip(broker, time)?)
    }

    /// Sets how long a new group waits for more members.
    pub fn set_first_rebalance_delay(&self, delay: Duration) {
        self.cluster.first_rebalance_delay(delay);
    }

    /// Makes a broker the coordinator of a group.
    ///
    /// # Errors
    /// When there is no such broker.
    pub fn set_coordinator(&self, group: &str, broker: i32) -> Result<(), MockError> {
        Ok(self.cluster.set_coordinator(group, broker)?)
    }
}
