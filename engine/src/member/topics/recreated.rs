//! Detects a consumer that can't follow a recreated topic.
//!
//! librdkafka (2.16.0) keeps a partition's leader epoch across a recreation. If the new topic's is lower, it ignores the
//! new metadata, and retries its fetches for ever without an error. Offset queries still work, since they use another
//! cache. So a leader that responds to probes and serves no fetch shows the case, and only a new client ends it.

use std::collections::HashMap;

use super::Topics;
use crate::cluster::Cluster;
use crate::kafka::{ClientError, DeniedWhat, TopicId, TopicPartition};
use crate::status::health::NotReady;
use crate::status::snapshot::Status;

/// The member stops once a leader has responded to this many probes, 5 to 10 s apart, without serving a fetch.
const MAX_PROBES_WITHOUT_FETCH: u32 = 4;

#[derive(Clone, Copy, Debug)]
enum FirstFetch {
    Awaited { probes: u32 },
    Served,
}

/// The first fetch of each partition of a recreated topic, with the topic's latest id.
#[derive(Debug, Default)]
pub(super) struct FirstFetches(HashMap<TopicPartition, (TopicId, FirstFetch)>);

impl FirstFetches {
    /// Records a leader's response to a probe. Returns true if the partition's first fetch is overdue.
    fn on_probe(&mut self, partition: &TopicPartition, id: TopicId, is_fetched: bool) -> bool {
        let known = self.0.get(partition).filter(|(known, _)| *known == id);
        let state = match known.map_or(FirstFetch::Awaited { probes: 0 }, |(_, state)| *state) {
            FirstFetch::Awaited { probes } if !is_fetched => {
                FirstFetch::Awaited { probes: probes + 1 }
            }
            _ => FirstFetch::Served,
        };
        self.0.insert(partition.clone(), (id, state));
        matches!(state, FirstFetch::Awaited { probes } if probes >= MAX_PROBES_WITHOUT_FETCH)
    }
}

impl Topics {
    /// Checks a partition whose leader has responded to a probe.
    ///
    /// # Errors
    /// If its topic was recreated, and the consumer can't fetch the new one.
    pub(crate) fn check_first_fetch(
        &mut self,
        cluster: &impl Cluster,
        status: &Status,
        partition: &TopicPartition,
        is_rebalancing: bool,
    ) -> Result<(), ClientError> {
        let Some(id) = self.ids.id_if_recreated(partition) else {
            return Ok(());
        };
        let is_fetched = cluster.log_end(partition).is_some();
        if !is_fetched && (is_rebalancing || !expects_fetch(status, partition)) {
            return Ok(());
        }
        if self.first_fetches.on_probe(partition, id, is_fetched) {
            return Err(ClientError::stale_leader_epoch(&partition.topic));
        }
        Ok(())
    }
}

/// Returns false if a pause or a missing ACL explains why a partition is not fetched.
fn expects_fetch(status: &Status, partition: &TopicPartition) -> bool {
    let topic = DeniedWhat::Topic(partition.topic.to_string());
    let is_denied = |reason: &NotReady| matches!(reason, NotReady::Denied { error, .. } if error.denied_what() == Some(&topic));
    let part = status
        .partitions
        .iter()
        .find(|it| it.partition == *partition);
    part.is_some_and(|part| !part.paused && !part.paused_by_user)
        && !status.preparing.iter().any(|it| it.partition == *partition)
        && !status.health.not_ready.iter().any(is_denied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fetch_of_each_new_topic_is_enough() {
        let (mut fetches, partition) = (FirstFetches::default(), TopicPartition::new("t", 0));
        let mut probe = |id, is_fetched| {
            let id = TopicId::new([id; 16]).expect("not zero");
            fetches.on_probe(&partition, id, is_fetched)
        };
        for is_fetched in [false, false, false, true, false, false, false, false] {
            assert!(!probe(1, is_fetched));
        }
        assert_eq!(
            [2; 4].map(|id| probe(id, false)),
            [false, false, false, true]
        );
    }
}
