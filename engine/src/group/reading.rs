//! Reading a topic's records from outside: without joining the group, and without a commit.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use super::asking::CLUSTER;
use super::{Group, GroupError, OpenTransactions};
use crate::causality::TopicId;
use crate::kafka::{ClientError, LogRange, TopicPartition};
use crate::record::Record;

const ABOUT: &str = "the topic's records";

impl Group {
    /// Returns the partitions of a topic, in order; none if the topic does not exist or may not be seen.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn partitions_of(&self, topic: &str) -> Result<Vec<TopicPartition>, GroupError> {
        let all = self.all_partitions()?;
        let is_its = |partition: &TopicPartition| &*partition.topic == topic;
        Ok(all.into_iter().filter(is_its).collect())
    }

    /// Returns the id of a topic, as causes have it ([`CausalClock`](crate::causality::CausalClock)). `None` if the topic does
    /// not exist or may not be seen: a broker does not tell which.
    ///
    /// # Errors
    /// When there is no answer. Brokers before 2.8 have no topic ids and never answer.
    pub fn topic_id(&self, topic: &str) -> Result<Option<TopicId>, GroupError> {
        let named = [Arc::from(topic)];
        self.ask(CLUSTER, "the topic's id", move |outsider, left| {
            let ids = outsider.group().topic_ids(&named, left)?;
            match ids.into_iter().next() {
                Some((_, Ok(id))) => Ok(TopicId::new(id.bytes())),
                Some((_, Err(error))) if !error.is_of_the_message() => Err(error),
                Some((_, Err(_))) | None => Ok(None),
            }
        })
    }

    /// Returns the first offset of one log, and one past its last. A partition that does not exist is a refusal.
    pub(crate) fn log_range(&self, partition: &TopicPartition) -> Result<Range<i64>, GroupError> {
        let error = match self
            .log_ranges(std::slice::from_ref(partition))
            .map(|mut logs| logs.pop())
        {
            Ok(Some((_, Ok(log)))) => return Ok(log),
            Ok(Some((_, Err(error)))) => self.failed(ABOUT, error),
            Ok(None) => self.failed(ABOUT, ClientError::no_answer()),
            Err(error) => error,
        };
        let may_pass = matches!(error, GroupError::NoAnswer { .. });
        match may_pass && !self.partitions_of(&partition.topic)?.contains(partition) {
            true => Err(self.failed(ABOUT, ClientError::missing_topic(&partition.topic))),
            false => Err(error),
        }
    }

    /// Visits the records that these partitions have at the time of the call, each partition in order and from its given offset
    /// on. It ends when all were visited or the visitor breaks.
    ///
    /// Records of aborted transactions are left out. Open transactions are waited for, as long as
    /// [`Group::wait_for_transactions`] says.
    ///
    /// # Errors
    /// When nothing came within the timeout of one request, or a partition can't be read. With [`GroupError::Hidden`] when a
    /// transaction stayed open; all other records were visited then.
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
            let log = log.map_err(|error| self.failed(ABOUT, error))?;
            let (start, end) = (log.start.max(range.start), log.end.min(range.end));
            wanted.push((partition, LogRange { start, end }));
        }
        let failed = |error| self.failed(ABOUT, error);
        let other;
        let reader = match self.transactions {
            OpenTransactions::WaitFor => &*self.outsider,
            OpenTransactions::LookPast => {
                other = self.outsider.reader().map_err(GroupError::Client)?;
                &other
            }
        };
        let within = self.transactions_within;
        let mut reading = reader.read(&wanted, within).map_err(failed)?;
        loop {
            let records = reading.next(self.timeout).map_err(failed)?;
            if records.is_empty() {
                return match reading.hidden() {
                    hidden if hidden.is_empty() => Ok(()),
                    from => Err(GroupError::Hidden { from, within }),
                };
            }
            for native in records {
                if visit(&Record::alone(native.into())).is_break() {
                    return Ok(());
                }
            }
        }
    }
}
