//! Questions about the cluster, which need no right to the group.

use std::ops::Range;
use std::time::Duration;

use super::asking::CLUSTER;
use super::{ASKED_AT_ONCE, Group, GroupError, LogEnd, PerPartition};
use crate::kafka::{ClientError, Outsider, TopicPartition};

impl Group {
    /// Returns the names of all consumer groups that this client may see, sorted.
    ///
    /// # Errors
    /// When one of the brokers does not answer.
    pub fn all_groups(&self) -> Result<Vec<String>, GroupError> {
        let mut names = self.ask(CLUSTER, "the cluster's groups", Outsider::group_names)?;
        names.sort_unstable();
        // Two brokers may name a group while its coordinator moves.
        names.dedup();
        Ok(names)
    }

    /// Returns the partitions of all topics that this client may see, sorted.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn all_partitions(&self) -> Result<Vec<TopicPartition>, GroupError> {
        self.ask(CLUSTER, "the cluster's topics", Outsider::partitions)
    }

    /// Returns the end of each partition's log.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn log_ends(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition<LogEnd>, GroupError> {
        let end = |(offset, leader_epoch)| LogEnd {
            offset,
            leader_epoch,
        };
        self.ask_logs(partitions, "the ends of the logs", Outsider::log_ends, end)
    }

    /// Returns the offsets that each partition's log has, records of open transactions included.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn log_ranges(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition<Range<i64>>, GroupError> {
        let about = "where the logs begin and end";
        self.ask_logs(partitions, about, Outsider::log_ranges, |log| {
            log.start..log.end
        })
    }

    /// Returns each partition's first offset whose record has this timestamp, in milliseconds since 1970, or a later one.
    /// `None` means that all records are older.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn offsets_at(
        &self,
        partitions: &[TopicPartition],
        millis: i64,
    ) -> Result<PerPartition<Option<i64>>, GroupError> {
        self.ask_logs(
            partitions,
            "the offsets of that time",
            move |outsider, some, left| outsider.group().offsets_for_time(some, millis, left),
            |offset| offset,
        )
    }

    /// Asks about logs in as many requests as their number needs, and converts each answer.
    fn ask_logs<A: Send + 'static, T>(
        &self,
        partitions: &[TopicPartition],
        about: &'static str,
        question: impl Fn(
            &Outsider,
            &[TopicPartition],
            Duration,
        ) -> Result<PerPartition<A>, ClientError>
        + Copy
        + Send
        + 'static,
        convert: impl Fn(A) -> T,
    ) -> Result<PerPartition<T>, GroupError> {
        let mut all = Vec::with_capacity(partitions.len());
        for some in partitions.chunks(ASKED_AT_ONCE) {
            let some = some.to_vec();
            let answers = self.ask(CLUSTER, about, move |outsider, left| {
                question(outsider, &some, left)
            })?;
            all.extend(
                answers
                    .into_iter()
                    .map(|(partition, answer)| (partition, answer.map(&convert))),
            );
        }
        Ok(all)
    }
}
