//! A restore job, until all its partitions are resolved.

use std::time::{Duration, Instant};

use keyway_core::PartitionSlot;

use super::BACKOFF;
use crate::api::errors::stop::StopReason;
use crate::cluster::jobs::restore::{Assigned, ResolvedStart};
use crate::kafka::{ClientError, TopicPartition};

/// How long partitions with a resolved start offset wait for the other partitions of their restore job.
const MAX_BATCH_WAIT: Duration = Duration::from_secs(5);

/// A partition with its start position, or the reason to stop the engine.
pub(super) type Resolved = (
    PartitionSlot,
    TopicPartition,
    Result<ResolvedStart, StopReason>,
);

pub(super) struct PendingJob {
    pub(super) job: Assigned,
    pub(super) started_at: Instant,
    pub(super) next_attempt_at: Instant,
    pub(super) backoff: Duration,
    pub(super) unresolved: Vec<(PartitionSlot, TopicPartition)>,
    /// How many unresolved partitions belong to topics that currently do not exist.
    pub(super) missing_topic_partitions: usize,
    pub(super) resolved: Vec<Resolved>,
    /// Why some partitions were not resolved in the latest attempt, until that is reported to the member.
    pub(super) failure: Option<ClientError>,
    /// True once a second broker has been asked for the leaders, because a log ended below its commit.
    pub(super) is_cross_checked: bool,
}

impl PendingJob {
    pub(super) fn new(mut job: Assigned) -> Self {
        let now = Instant::now();
        let unresolved = std::mem::take(&mut job.partitions);
        Self {
            job,
            started_at: now,
            next_attempt_at: now,
            backoff: BACKOFF.0,
            unresolved,
            missing_topic_partitions: 0,
            resolved: Vec::new(),
            failure: None,
            is_cross_checked: false,
        }
    }

    /// Takes the results once all partitions are resolved. Does not wait for partitions that take too long or whose
    /// topic is missing.
    pub(super) fn take_resolved(&mut self) -> Vec<Resolved> {
        if self.unresolved.len() == self.missing_topic_partitions
            || self.started_at.elapsed() >= MAX_BATCH_WAIT
        {
            std::mem::take(&mut self.resolved)
        } else {
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Arc;

    use super::*;

    /// Regression test: partitions of missing topics must not make the others wait for `MAX_BATCH_WAIT`.
    #[test]
    fn missing_topic_does_not_delay_others() {
        let name = |partition| TopicPartition::new("t", partition);
        let slots = (0..3_u32).map(|slot| (PartitionSlot(slot), name(slot as i32)));
        let mut job = PendingJob::new(Assigned {
            id: 1,
            partitions: slots.collect(),
            truncations: HashMap::new(),
            cancelled: Arc::default(),
        });
        let (slot, name) = job.unresolved.remove(0);
        let found = Err(StopReason::Abandoned);
        job.resolved.push((slot, name, found));
        job.missing_topic_partitions = 1;
        assert!(
            job.take_resolved().is_empty(),
            "another partition may still be resolved"
        );
        job.missing_topic_partitions = 2;
        assert_eq!(job.take_resolved().len(), 1);
    }
}
