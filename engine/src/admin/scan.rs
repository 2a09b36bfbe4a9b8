//! Reads a topic's records without joining the group or committing.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;

use super::request::CLUSTER;
use super::{Group, GroupError, OpenTransactions};
use crate::api::hooks::Visited;
use crate::api::record::Record;
use crate::kafka::{ClientError, LogRange, Polled, Scan, TopicId, TopicPartition};

const RECORDS_SUBJECT: &str = "the topic's records";

/// Fetches a topic's id, for a producer that names its records as causes with a
/// [`CausalClock`](crate::causality::CausalClock). `client` needs no `group.id`. Returns `None` in the same cases as
/// [`Group::topic_id`], which suits brokers that need an OAuth token provider.
///
/// # Errors
/// When the properties are invalid, or the request times out.
pub fn fetch_topic_id(
    client: &ClientConfig,
    topic: &str,
    timeout: Duration,
) -> Result<Option<TopicId>, GroupError> {
    let mut client = client.clone();
    if client.get("group.id").is_none() {
        // The query runs on a consumer, which needs a group name. It never joins the group.
        client.set("group.id", "keyway-topic-id");
    }
    Group::open(&client, timeout, OpenTransactions::LookPast)?.topic_id(topic)
}

impl Group {
    /// Returns the partitions of a topic, in order; none if the topic does not exist or is not authorized.
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias = "partitions_for")]
    pub fn partitions_of(&self, topic: &str) -> Result<Vec<TopicPartition>, GroupError> {
        let topic: Arc<str> = topic.into();
        self.query(CLUSTER, "the cluster's topics", move |admin, remaining| {
            let numbers = 0..admin.partition_count(&topic, remaining)?;
            let partitions = numbers.map(|number| TopicPartition::new(Arc::clone(&topic), number));
            Ok(partitions.collect())
        })
    }

    /// Returns the topic id, as used in causes ([`CausalClock`](crate::causality::CausalClock)). `None` if the topic
    /// does not exist or is not authorized: brokers do not distinguish the two. Also `None` if the cluster has no topic
    /// ids, as before Kafka 2.8.
    ///
    /// # Errors
    /// When the request times out.
    pub fn topic_id(&self, topic: &str) -> Result<Option<TopicId>, GroupError> {
        let named = [Arc::from(topic)];
        self.query(CLUSTER, "the topic's id", move |admin, remaining| {
            let ids = admin.group().topic_ids(&named, remaining)?;
            match ids.into_iter().next() {
                Some((_, Ok(id))) => Ok(id),
                Some((_, Err(error))) if !error.is_message_error() => Err(error),
                Some((_, Err(_))) | None => Ok(None),
            }
        })
    }

    /// Returns a partition's log start and log end offsets. A missing partition is a permanent error.
    pub(crate) fn log_range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        let error = match self
            .log_ranges(std::slice::from_ref(partition))
            .map(|mut logs| logs.pop())
        {
            Ok(Some((_, Ok(log)))) => return Ok(log),
            Ok(Some((_, Err(error)))) => self.error_for(RECORDS_SUBJECT, error),
            Ok(None) => self.error_for(RECORDS_SUBJECT, ClientError::timed_out()),
            Err(error) => error,
        };
        let is_transient = matches!(error, GroupError::NoAnswer { .. });
        if is_transient && !self.partitions_of(&partition.topic)?.contains(partition) {
            Err(self.error_for(
                RECORDS_SUBJECT,
                ClientError::missing_topic(&partition.topic),
            ))
        } else {
            Err(error)
        }
    }

    /// See [`GroupClient::cross_check_metadata`](crate::kafka::GroupClient::cross_check_metadata).
    pub(crate) fn cross_check_metadata(&self, topic: &str) {
        // This delivers a new client's request for a token.
        self.admin.poll_events();
        self.admin.group().cross_check_metadata(topic);
    }

    /// Visits the records that these partitions hold at the time of the call, each partition in order from its given
    /// offset. Returns when all were visited or the visitor breaks.
    ///
    /// Records of aborted transactions are skipped. Waits for open transactions up to the limit set by
    /// [`Group::wait_for_transactions`].
    ///
    /// # Errors
    /// When no partition makes progress within one request timeout, or a partition can't be read.
    /// [`GroupError::Hidden`] when a transaction stayed open; all other records have been visited then.
    #[doc(alias = "consume")]
    pub fn read(
        &self,
        from: &[(TopicPartition, i64)],
        visit: impl FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), GroupError> {
        let ranges = from
            .iter()
            .map(|(partition, start)| (partition.clone(), *start..i64::MAX));
        self.read_ranges(&ranges.collect::<Vec<_>>(), visit)
    }

    /// Visits records like [`Group::read`], within one range of offsets for each partition.
    ///
    /// # Errors
    /// As [`Group::read`].
    pub fn read_ranges(
        &self,
        ranges: &[(TopicPartition, Range<i64>)],
        mut visit: impl FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), GroupError> {
        let partitions: Vec<_> = ranges.iter().map(|(at, _)| at.clone()).collect();
        let mut wanted = Vec::with_capacity(ranges.len());
        for ((partition, log), (_, range)) in self.log_ranges(&partitions)?.into_iter().zip(ranges)
        {
            let log = log.map_err(|error| self.error_for(RECORDS_SUBJECT, error))?;
            let (start, end) = (log.start.max(range.start), log.end.min(range.end));
            wanted.push((partition, LogRange { start, end }));
        }
        self.scan(&wanted, |visited| match visited {
            Visited::Record(record) => visit(record),
            Visited::Position(_) => ControlFlow::Continue(()),
        })
    }

    /// Begins a scan of ranges within their logs, which ends where open transactions hide all that is left. The client must
    /// wait for transactions, or it would read aborted records.
    pub(crate) fn begin_scan(
        &self,
        ranges: &[(TopicPartition, LogRange)],
    ) -> Result<Scan<'_>, ClientError> {
        debug_assert_eq!(self.transactions, OpenTransactions::WaitFor);
        self.admin.read(ranges, Duration::ZERO)
    }

    /// Visits the records in these ranges, which must lie within their logs, and each offset that the consumer advances to
    /// without a record, such as past transaction markers.
    pub(crate) fn scan(
        &self,
        ranges: &[(TopicPartition, LogRange)],
        mut visit: impl FnMut(Visited<'_>) -> ControlFlow<()>,
    ) -> Result<(), GroupError> {
        let failed = |error| self.error_for(RECORDS_SUBJECT, error);
        let other;
        let reader = match self.transactions {
            OpenTransactions::WaitFor => &*self.admin,
            OpenTransactions::LookPast => {
                other = self.admin.reader().map_err(GroupError::Client)?;
                &other
            }
        };
        let within = self.transaction_wait;
        let mut scan = reader.read(ranges, within).map_err(failed)?;
        loop {
            let flow = match scan.next(self.timeout).map_err(failed)? {
                Polled::Records(records) => records.into_iter().try_for_each(|native| {
                    visit(Visited::Record(&Record::standalone(native.into())))
                }),
                Polled::Advanced(positions) => positions
                    .into_iter()
                    .try_for_each(|position| visit(Visited::Position(position))),
                Polled::End => {
                    return match scan.hidden() {
                        hidden if hidden.is_empty() => Ok(()),
                        from => Err(GroupError::Hidden { from, within }),
                    };
                }
            };
            if flow.is_break() {
                return Ok(());
            }
        }
    }
}
