//! This member's share of the group: its partitions, out of all that the group subscribes to. The status shows it, and
//! the group's rate limit is divided by it.

use std::time::Duration;

use keyway_core::Timestamp;

use crate::cluster::Cluster;
use crate::cluster::jobs::topics::TopicQuery;

/// The time between two counts of the partitions while the assignment stays the same. New partitions may all go to other
/// members.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(60);

/// The delay before a failed count is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The time between two counts, failed or not, if only the status needs them. With a pattern, each lists all topics of the cluster.
const STATUS_RECOUNT_INTERVAL: Duration = Duration::from_secs(300);

/// Tracks the two numbers.
#[derive(Debug, Default)]
pub(super) struct GroupShare {
    /// True if the group has a rate limit.
    limits_rate: bool,
    assigned: usize,
    total: Option<usize>,
    /// True if there was a rebalance since the last count was requested.
    is_stale: bool,
    /// When to count next; `None` while a count is in flight.
    count_at: Option<Timestamp>,
}

impl GroupShare {
    pub(super) fn new(limits_rate: bool) -> Self {
        Self {
            limits_rate,
            count_at: Some(Timestamp::ZERO),
            ..Self::default()
        }
    }

    /// Makes a count due, since a rebalance may be caused by new partitions.
    pub(super) fn on_rebalance(&mut self) {
        self.is_stale = true;
    }

    /// Sets the number of assigned partitions, and requests a count if one is due.
    pub(super) fn update(&mut self, assigned: usize, cluster: &mut impl Cluster, now: Timestamp) {
        self.assigned = assigned;
        if assigned == 0 && !self.limits_rate {
            return;
        }
        if self
            .count_at
            .take_if(|at| self.is_stale || *at <= now)
            .is_some()
        {
            self.is_stale = false;
            cluster.topic_query(TopicQuery::PartitionCount {
                is_awaited: self.limits_rate,
            });
        }
    }

    /// Records the result of a count, which is `None` if it failed.
    pub(super) fn on_counted(&mut self, total: Option<usize>, now: Timestamp) {
        // A broker that has just started may not list all topics.
        let total = total.filter(|total| *total >= self.assigned.max(1));
        self.total = total.or(self.total);
        self.count_at = Some(now.after(match (self.limits_rate, total) {
            (false, _) => STATUS_RECOUNT_INTERVAL,
            (true, Some(_)) => RECOUNT_INTERVAL,
            (true, None) => RETRY_DELAY,
        }));
    }

    pub(super) fn total(&self) -> Option<usize> {
        self.total
    }

    /// Returns the share of the group's rate limit from 0 to 1, if there is one. It is 0 until the partitions have been
    /// counted.
    pub(super) fn fraction(&self) -> Option<f64> {
        let of = |total| (self.assigned as f64 / total as f64).min(1.0);
        self.limits_rate.then(|| self.total.map_or(0.0, of))
    }
}
