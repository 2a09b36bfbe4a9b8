//! Cluster queries, which need no ACLs for the group.

use std::ops::Range;
use std::time::Duration;

use super::request::CLUSTER;
use super::{
    Commit, Group, GroupError, GroupState, LogEnd, MAX_PARTITIONS_PER_REQUEST, PerPartition,
};
use crate::kafka::{AdminClient, ClientError, TopicPartition};

impl Group {
    /// Connects with a second client and returns whether the brokers fence transactions by group generation; `None` if
    /// they don't list `TxnOffsetCommit`.
    #[cfg(any(test, feature = "serde"))]
    pub(crate) fn supports_fencing(&self) -> Result<Option<bool>, GroupError> {
        let admin = self.admin.tracking_api_versions();
        let probe = Self {
            admin: admin.map_err(GroupError::Client)?.into(),
            tokens: self.tokens.clone(),
            ..*self
        };
        probe.all_partitions()?;
        // Describing the group connects to its coordinator. Without ACLs for the group, only the bootstrap broker's API
        // versions are known.
        let _ = probe.state();
        Ok(probe.admin.supports_fencing())
    }

    /// Returns the partitions of all topics visible to this client, sorted.
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias = "list_topics")]
    pub fn all_partitions(&self) -> Result<Vec<TopicPartition>, GroupError> {
        self.query(CLUSTER, "the cluster's topics", AdminClient::partitions)
    }

    /// Returns each partition's log end offset (high watermark).
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias = "end_offsets")]
    pub fn log_ends(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition<LogEnd>, GroupError> {
        let end = |(offset, leader_epoch)| LogEnd {
            offset,
            leader_epoch,
        };
        self.query_logs(
            partitions,
            "the log end offsets",
            AdminClient::log_ends,
            end,
        )
    }

    /// Returns each partition's range from log start offset to log end offset, including records of open transactions.
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias("fetch_watermarks", "beginning_offsets"))]
    pub fn log_ranges(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition<Range<i64>>, GroupError> {
        let about = "the log start and end offsets";
        self.query_logs(partitions, about, AdminClient::log_ranges, |log| {
            log.start..log.end
        })
    }

    /// Returns each partition's first offset whose timestamp is at or after `millis`, in milliseconds since the Unix
    /// epoch. `None` means that all records are older.
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias = "offsets_for_times")]
    pub fn offsets_at(
        &self,
        partitions: &[TopicPartition],
        millis: i64,
    ) -> Result<PerPartition<Option<i64>>, GroupError> {
        self.query_logs(
            partitions,
            "the offsets for that timestamp",
            move |admin, chunk, remaining| admin.group().offsets_for_time(chunk, millis, remaining),
            |offset| offset,
        )
    }

    /// Queries log offsets in chunks of partitions, and converts each result.
    fn query_logs<A: Send + 'static, T>(
        &self,
        partitions: &[TopicPartition],
        about: &'static str,
        request: impl Fn(
            &AdminClient,
            &[TopicPartition],
            Duration,
        ) -> Result<PerPartition<A>, ClientError>
        + Copy
        + Send
        + 'static,
        convert: impl Fn(A) -> T,
    ) -> Result<PerPartition<T>, GroupError> {
        let mut all = Vec::with_capacity(partitions.len());
        for chunk in partitions.chunks(MAX_PARTITIONS_PER_REQUEST) {
            let chunk = chunk.to_vec();
            let results = self.query(CLUSTER, about, move |admin, remaining| {
                request(admin, &chunk, remaining)
            })?;
            all.extend(
                results
                    .into_iter()
                    .map(|(partition, response)| (partition, response.map(&convert))),
            );
        }
        Ok(all)
    }
}

/// Returns the names of all consumer groups visible to this client, sorted.
///
/// # Errors
/// When any broker does not respond.
pub fn all_groups(cluster: &Group) -> Result<Vec<String>, GroupError> {
    let mut names = cluster.query(CLUSTER, "the cluster's groups", AdminClient::group_names)?;
    names.sort_unstable();
    // A group may be listed by two brokers while its coordinator moves.
    names.dedup();
    Ok(names)
}

/// Like [`Group::log_ranges`], which waits for a partition without a leader and then fails for all. Here that one fails alone.
///
/// # Errors
/// When the request times out.
pub fn available_log_ranges(
    cluster: &Group,
    partitions: &[TopicPartition],
) -> Result<PerPartition<Range<i64>>, GroupError> {
    let about = "the log start and end offsets";
    cluster.query_logs(
        partitions,
        about,
        AdminClient::available_log_ranges,
        |log| log.start..log.end,
    )
}

/// Returns the state of any group, and its commits without those of open transactions. Unlike [`Group::state`] and
/// [`Group::commits`], this needs no client for each group.
///
/// # Errors
/// When the request times out, or the client is not authorized to describe that group.
pub fn describe_group(
    cluster: &Group,
    name: &str,
) -> Result<(GroupState, PerPartition<Option<Commit>>), GroupError> {
    let name = name.to_owned();
    let request = move |admin: &AdminClient, remaining| admin.other_group(&name, remaining);
    let (described, commits) = cluster.query(CLUSTER, "the group's state and commits", request)?;
    let commits = commits
        .into_iter()
        .map(|(partition, commit)| (partition, commit.map(Commit::of)));
    Ok((GroupState::of(&described), commits.collect()))
}
