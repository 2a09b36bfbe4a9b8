//! The log end offsets of partitions that are not being fetched.
//!
//! librdkafka learns a log's end only from fetch responses, so the lag of a paused or stalled partition would freeze.

use std::collections::HashMap;
use std::time::Duration;

use keyway_core::Timestamp;

use crate::cluster::Cluster;
use crate::cluster::kafka::topic_query::TopicQuery;
use crate::kafka::TopicPartition;

/// The interval between checks. A partition is queried if no fetch has changed its log end since the previous check.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct LogEnds {
    /// The partitions that were not caught up at the latest check.
    partitions: HashMap<TopicPartition, LogEnd>,
    checked_at: Timestamp,
    is_query_in_flight: bool,
}

struct LogEnd {
    fetched: Option<i64>,
    /// The broker's response. It is valid until a fetch reports another end.
    queried: Option<i64>,
}

impl LogEnds {
    /// Queries the stale log ends among these partitions, if a check is due.
    pub(super) fn refresh<'p>(
        &mut self,
        assigned: impl Iterator<Item = &'p TopicPartition>,
        cluster: &mut impl Cluster,
        now: Timestamp,
    ) {
        if self.is_query_in_flight || now.since(self.checked_at) < CHECK_INTERVAL {
            return;
        }
        self.checked_at = now;
        let (mut previous, mut stale) = (std::mem::take(&mut self.partitions), Vec::new());
        for partition in assigned.filter(|partition| !cluster.is_caught_up(partition)) {
            let fetched = cluster.log_end(partition);
            let unchanged = previous
                .remove(partition)
                .filter(|end| end.fetched == fetched);
            stale.extend(unchanged.is_some().then(|| partition.clone()));
            self.partitions.insert(
                partition.clone(),
                unchanged.unwrap_or(LogEnd {
                    fetched,
                    queried: None,
                }),
            );
        }
        if !stale.is_empty() {
            self.is_query_in_flight = true;
            cluster.topic_query(TopicQuery::LogEnds(stale));
        }
    }

    pub(super) fn on_response(&mut self, ends: Vec<(TopicPartition, i64)>) {
        self.is_query_in_flight = false;
        for (partition, offset) in ends {
            if let Some(end) = self.partitions.get_mut(&partition) {
                end.queried = Some(offset);
            }
        }
    }

    /// Returns the latest known log end offset of a partition.
    pub(super) fn get(&self, partition: &TopicPartition, cluster: &impl Cluster) -> Option<i64> {
        let fetched = cluster.log_end(partition);
        let end = self
            .partitions
            .get(partition)
            .filter(|end| end.fetched == fetched);
        fetched.max(end.and_then(|end| end.queried))
    }
}
