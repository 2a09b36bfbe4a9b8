//! Broker queries: committed offsets, log ranges and topic metadata.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::GroupClient;
use crate::kafka::errors::{ClientError, DeniedWhat};
use crate::kafka::native::{
    CROSS_CHECK_INTERVAL, Element, Failure, NativeTopic, OffsetSpec, PartitionList,
};
use crate::kafka::{Rights, TopicId, TopicIdentity, TopicPartition};

/// The offset that a group has committed for a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Committed {
    /// `None` if the group has no committed offset for the partition.
    pub(crate) offset: Option<i64>,
    /// The leader epoch committed with the offset.
    pub(crate) leader_epoch: Option<i32>,
    /// The offset metadata: arbitrary bytes, since any program may have written it.
    pub(crate) metadata: Vec<u8>,
}

impl Committed {
    pub(in crate::kafka) fn of(element: &Element<'_>) -> Self {
        Self {
            offset: (element.offset >= 0).then_some(element.offset),
            leader_epoch: element.leader_epoch,
            metadata: element.metadata.to_vec(),
        }
    }
}

/// A partition's log start offset (inclusive) and log end offset (exclusive).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogRange {
    pub(crate) start: i64,
    /// One past the last offset, records of open transactions included.
    pub(crate) end: i64,
}

/// The result of a query for each partition.
pub(crate) type PerPartition<T> = Vec<(TopicPartition, Result<T, ClientError>)>;

/// The error code for a partition that the broker's response omits.
pub(super) const OMITTED_PARTITION_CODE: i32 = -1;

/// librdkafka's error code `_TIMED_OUT`.
const TIMED_OUT: i32 = -185;

impl GroupClient {
    /// Fetches the group's committed offsets with require-stable: one partition's open transaction delays the whole
    /// request. (librdkafka sets that flag when `isolation.level` is `read_committed`, the only level that `config.rs`
    /// accepts.)
    ///
    /// # Errors
    /// For the whole request if it times out; otherwise per partition.
    pub(crate) fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<Committed>, ClientError> {
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        let mut list = list_of(partitions)?;
        client
            .committed(&mut list, timeout)
            .map_err(ClientError::of)?;
        let results = list
            .iter()
            .map(|element| fetched_from(&element, || Committed::of(&element)))
            .collect();
        Ok(in_request_order(partitions, results))
    }

    /// Returns each partition's log start and end offsets.
    ///
    /// # Errors
    /// For the whole request if it times out; otherwise per partition.
    pub(crate) fn log_range(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<LogRange>, ClientError> {
        let extents = self.log_extent(partitions, timeout)?;
        let ranges = extents
            .into_iter()
            .map(|(tp, extent)| (tp, extent.map(|(range, _)| range)));
        Ok(ranges.collect())
    }

    /// Returns each partition's log start and end offsets, and its latest leader epoch if the broker reports one.
    ///
    /// # Errors
    /// As [`GroupClient::log_range`].
    pub(crate) fn log_extent(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<PerPartition<(LogRange, Option<i32>)>, ClientError> {
        let deadline = Instant::now() + timeout;
        let starts = self.log_positions(partitions, OffsetSpec::Earliest, timeout)?;
        // An unreachable leader has used up the timeout, and must not cost the other partitions their results.
        let remaining = deadline.saturating_duration_since(Instant::now());
        let reachable = starts.iter().filter(|(_, start)| start.is_ok());
        let reachable = Vec::from_iter(reachable.map(|(tp, _)| tp.clone()));
        let ends =
            self.log_positions(&reachable, OffsetSpec::Latest, remaining.max(timeout / 4))?;
        let mut ends = ends.into_iter().map(|(_, end)| end);
        let mut extents = Vec::with_capacity(partitions.len());
        for (tp, start) in starts {
            let extent = start.and_then(|(start, _)| {
                let (end, leader_epoch) = ends.next().ok_or_else(ClientError::timed_out)??;
                Ok((LogRange { start, end }, leader_epoch))
            });
            extents.push((tp, extent));
        }
        Ok(extents)
    }

    /// Returns each partition's first offset whose timestamp (milliseconds since the Unix epoch) is at or after
    /// `timestamp`; `None` if there is no such record.
    ///
    /// # Errors
    /// As [`GroupClient::log_range`].
    pub(crate) fn offsets_for_time(
        &self,
        partitions: &[TopicPartition],
        timestamp: i64,
        timeout: Duration,
    ) -> Result<PerPartition<Option<i64>>, ClientError> {
        let time = OffsetSpec::Time(timestamp.max(0));
        let positions = self.log_positions(partitions, time, timeout)?;
        let offset = |(offset, _)| (offset >= 0).then_some(offset);
        Ok(positions
            .into_iter()
            .map(|(tp, position)| (tp, position.map(offset)))
            .collect())
    }

    /// Returns one offset of each partition's log, with its leader epoch.
    pub(crate) fn log_positions(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
        timeout: Duration,
    ) -> Result<PerPartition<(i64, Option<i32>)>, ClientError> {
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        let mut list = PartitionList::with_capacity(partitions.len());
        for tp in partitions {
            list.push(&tp.topic, tp.partition, spec.as_offset(), None, &[])
                .map_err(ClientError::of)?;
        }
        let results = client
            .log_offsets(list, spec, timeout, |element| {
                let (key, position) =
                    fetched_from(&element, || (element.offset, element.leader_epoch));
                // A partition without a response can look successful: no error, and a negative offset. For a lookup by
                // timestamp, -1 is a valid result: every record is older.
                let is_none = matches!(spec, OffsetSpec::Time(_)) && element.offset == -1;
                let position = position.and_then(|(offset, epoch)| {
                    if offset >= 0 || is_none {
                        Ok((offset, epoch))
                    } else {
                        Err(Failure::of_code(TIMED_OUT))
                    }
                });
                (key, position)
            })
            .map_err(ClientError::of)?;
        Ok(in_request_order(partitions, results))
    }

    /// Returns the names of all topics visible to this client, from any broker.
    ///
    /// Don't call it on a client that has subscribed: librdkafka may rejoin the group on the response, even during a revoke.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn topics(&self, timeout: Duration) -> Result<Vec<String>, ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        let topics = client.topics(timeout).map_err(ClientError::of)?;
        Ok(topics.into_iter().map(|(topic, _)| topic).collect())
    }

    /// Returns all partitions of all topics, sorted. Like [`GroupClient::topics`], it is not for a client that has
    /// subscribed.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn partitions(&self, timeout: Duration) -> Result<Vec<TopicPartition>, ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        let topics = client.topics(timeout).map_err(ClientError::of)?;
        let of_topic = |(topic, partitions): (String, Vec<i32>)| {
            let topic: Arc<str> = topic.into();
            partitions
                .into_iter()
                .map(move |partition| TopicPartition::new(Arc::clone(&topic), partition))
        };
        let mut all: Vec<_> = topics.into_iter().flat_map(of_topic).collect();
        all.sort_unstable();
        Ok(all)
    }

    /// Returns the partitions of those of these topics that exist and are authorized, sorted.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn partitions_of(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        Ok(self.partitions_and_leaders(topics, timeout)?.0)
    }

    /// Returns the partitions of those of these topics that exist.
    ///
    /// # Errors
    /// When no broker responds in time, or a topic can't be described, as without its ACL.
    pub(crate) fn existing_partitions_of(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let mut all = Vec::new();
        for (name, count) in self.describe_topics(topics, timeout, |topic| topic.partitions)? {
            let count = match count {
                Err(error) if matches!(error.denied_what(), Some(DeniedWhat::MissingTopic(_))) => 0,
                count => count?,
            };
            let name = Arc::<str>::from(name);
            all.extend(
                (0..)
                    .take(count)
                    .map(|number| TopicPartition::new(Arc::clone(&name), number)),
            );
        }
        Ok(all)
    }

    /// Returns the partitions of those of these topics that exist and are authorized, and the number of their leaders.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn partitions_and_leaders(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> Result<(Vec<TopicPartition>, usize), ClientError> {
        let (mut all, mut leaders) = (Vec::new(), BTreeSet::new());
        for (name, topic) in self.describe_topics(topics, timeout, |topic| topic)? {
            let Ok(topic) = topic else { continue };
            let name = Arc::<str>::from(name);
            let numbers = (0..).take(topic.partitions);
            all.extend(numbers.map(|number| TopicPartition::new(Arc::clone(&name), number)));
            leaders.extend(topic.leaders.into_values());
        }
        all.sort_unstable();
        Ok((all, leaders.len()))
    }

    /// Returns those of these partitions that exist and have a leader.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn with_leaders(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let topics = Vec::from_iter(partitions.iter().map(|tp| Arc::clone(&tp.topic)));
        let described =
            HashMap::<_, _>::from_iter(
                self.describe_topics(&topics, timeout, |topic| topic.leaders)?,
            );
        let has_leader = |tp: &&TopicPartition| matches!(described.get(&*tp.topic), Some(Ok(leaders)) if leaders.contains_key(&tp.partition));
        Ok(partitions.iter().filter(has_leader).cloned().collect())
    }

    /// Returns the partition counts of those of these topics that exist and are authorized. The response also refreshes
    /// librdkafka's metadata cache, and never starts a rebalance.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn partition_counts(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> Result<BTreeMap<String, usize>, ClientError> {
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        Ok(self.topic_ids_and_counts(topics, timeout)?.1)
    }

    /// Returns this client's authorized operations on each of these distinct topics; `None` for one that the broker can't
    /// describe.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn rights_of_topics(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Vec<(String, Option<Rights>)>, ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        let described = client.rights_of_topics(topics, timeout);
        let described = described.map_err(ClientError::of)?.into_iter();
        Ok(described
            .map(|(name, rights)| (name, rights.ok()))
            .collect())
    }

    /// Lets the broker create a missing topic, if this client has `allow.auto.create.topics`.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn auto_create(&self, topic: &str, timeout: Duration) -> Result<(), ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        client
            .partition_count(topic, timeout)
            .map(drop)
            .map_err(ClientError::of)
    }

    /// Directs requests that any broker can serve to a connected one, instead of the controller. Does nothing once it has
    /// succeeded. `topic` is one that this client reads.
    pub(crate) fn prefer_connected_broker(&self, topic: &str) {
        let shared = self.shared();
        if let Ok((client, _call)) = shared.enter() {
            client.prefer_connected_broker(topic);
        }
    }

    /// Makes this client drop a broker that the others have fenced, and that may have served it old data. Does nothing if that was
    /// checked within the last seconds. `topic` is one that this client reads.
    pub(crate) fn cross_check_metadata(&self, topic: &str) {
        self.cross_check(topic, true);
    }

    /// Like [`GroupClient::cross_check_metadata`], once the commits that this client polls have stood still for long enough. Does
    /// not wait for the other broker.
    pub(crate) fn cross_check_if_stalled(&self, topic: &str, stalled_for: Duration) {
        if stalled_for >= CROSS_CHECK_INTERVAL {
            self.cross_check(topic, false);
        }
    }

    fn cross_check(&self, topic: &str, waits: bool) {
        let shared = self.shared();
        let Ok((client, _call)) = shared.enter() else {
            return;
        };
        if let Err(failure) = client.cross_check_metadata(topic, waits) {
            let error = ClientError::of(failure);
            tracing::debug!(%error, "could not request metadata from a second broker");
        }
    }

    /// Returns the id of each of these topics.
    ///
    /// # Errors
    /// For the whole request if it times out; per topic if that is missing or not authorized.
    pub(crate) fn topic_ids(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> Result<Vec<TopicIdentity>, ClientError> {
        Ok(self.topic_ids_and_counts(topics, timeout)?.0)
    }

    /// Returns the results of [`topic_ids`](Self::topic_ids) and [`partition_counts`](Self::partition_counts) from one
    /// request. Brokers without topic ids still report the counts.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn topic_ids_and_counts(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> Result<(Vec<TopicIdentity>, BTreeMap<String, usize>), ClientError> {
        let (mut ids, mut counts) = (Vec::new(), BTreeMap::new());
        for (name, topic) in self.describe_topics(topics, timeout, |topic| topic)? {
            if let Ok(topic) = &topic {
                counts.insert(name.clone(), topic.partitions);
            }
            ids.push((name, topic.map(|topic| topic_id_of(topic.id))));
        }
        Ok((ids, counts))
    }

    fn describe_topics<T>(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
        read: fn(NativeTopic) -> T,
    ) -> Result<PerTopic<T>, ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        // librdkafka rejects a request that names a topic twice.
        let names = BTreeSet::from_iter(topics.iter().map(|topic| &**topic));
        let described = client.describe_topics(&Vec::from_iter(names), timeout);
        let typed = |(name, topic): (String, Result<NativeTopic, Failure>)| {
            let topic = topic.map_err(|failure| ClientError::about(failure, Some(&name)));
            (name, topic.map(read))
        };
        Ok(described
            .map_err(ClientError::of)?
            .into_iter()
            .map(typed)
            .collect())
    }

    /// Returns a topic's configs by name; none if this client is not authorized to describe them.
    ///
    /// # Errors
    /// When no broker responds in time.
    pub(crate) fn topic_settings(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<HashMap<String, String>, ClientError> {
        let shared = self.shared();
        let (client, _call) = shared.enter()?;
        client
            .topic_settings(topic, timeout)
            .map_err(ClientError::of)
    }
}

/// The result of a query for each topic.
type PerTopic<T> = Vec<(String, Result<T, ClientError>)>;

/// Joins the halves of librdkafka's UUID. Brokers without topic ids send zeros, which yield `None`.
fn topic_id_of((high, low): (i64, i64)) -> Option<TopicId> {
    let number = u128::from(high as u64) << u64::BITS | u128::from(low as u64);
    TopicId::new(number.to_be_bytes())
}

/// A topic and partition number, with its result.
type Fetched<T> = ((String, i32), Result<T, Failure>);

/// Reads a list element's value, or its error.
fn fetched_from<T>(element: &Element<'_>, read: impl FnOnce() -> T) -> Fetched<T> {
    let value = if element.code == 0 {
        Ok(read())
    } else {
        Err(Failure::of_code(element.code))
    };
    (
        (element.topic.clone().into_owned(), element.partition),
        value,
    )
}

/// Puts the results in request order. A partition missing from the response gets an error.
fn in_request_order<T>(partitions: &[TopicPartition], results: Vec<Fetched<T>>) -> PerPartition<T> {
    let mut results: HashMap<(String, i32), Result<T, Failure>> = results.into_iter().collect();
    partitions
        .iter()
        .map(|tp| {
            let result = results
                .remove(&(tp.topic.to_string(), tp.partition))
                .unwrap_or_else(|| Err(Failure::of_code(OMITTED_PARTITION_CODE)))
                .map_err(|failure| ClientError::about(failure, Some(&tp.topic)));
            (tp.clone(), result)
        })
        .collect()
}

/// Builds librdkafka's list of these partitions, without offsets.
pub(in crate::kafka) fn list_of(
    partitions: &[TopicPartition],
) -> Result<PartitionList, ClientError> {
    PartitionList::of(partitions.iter().map(|tp| (&*tp.topic, tp.partition)))
        .map_err(ClientError::of)
}
