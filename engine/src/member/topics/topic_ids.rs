//! Detects topics that were deleted and recreated under the same name, by their topic ids.
//!
//! A recreated topic keeps its consumers, and librdkafka continues to fetch from its old offset in the new log. If the
//! new log is shorter, the fetch fails with an offset out of range. If it is longer, there is no error: its first
//! records would never be read, and commits from the old topic would mark them as complete.
//!
//! To detect this, the topic ids are requested periodically. If a partition's topic id has changed since it was
//! assigned, the partition restarts from the beginning of the log, regardless of the committed offset. The same applies
//! to a partition that started without a commit, if this member has seen its topic with another id. The response also
//! reveals missing topics, which librdkafka does not report under the consumer protocol, and has the partition counts.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Timestamp;
use keyway_offsets::Offset;

use crate::cluster::jobs::topics::TopicIdsFetched;
use crate::kafka::{TopicId, TopicPartition};

/// The interval between requests. Detecting a recreated topic, and reading its first records, may be delayed by this
/// much.
pub(super) const REQUEST_INTERVAL: Duration = Duration::from_secs(10);

/// The initial and the max backoff after a failed request. At startup there may be no connection yet, and older brokers
/// never respond to this request.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));

/// The restore state and the topic id of an assigned partition.
#[derive(Debug)]
struct AssignedPartition {
    restored_at: Timestamp,
    /// The topic id that the restore read.
    restored_id: Option<TopicId>,
    committed: Option<Offset>,
    /// True if the partition had no commit and did not start at the beginning of its log.
    skips_backlog: bool,
    /// The topic id; `None` until the response to a request that was sent after the restore.
    id: Option<TopicId>,
}

/// The topic id and the lowest incomplete offset of a partition when it was unassigned.
#[derive(Debug)]
struct UnassignedPartition {
    id: TopicId,
    base: Offset,
}

/// Tracks the topic id of each partition.
#[derive(Debug)]
pub(crate) struct TopicIds {
    /// The first id that this member saw for each topic.
    first_ids: HashMap<Arc<str>, TopicId>,
    assigned_partitions: HashMap<TopicPartition, AssignedPartition>,
    unassigned: HashMap<TopicPartition, UnassignedPartition>,
    next_request_at: Timestamp,
    is_in_flight: bool,
    /// The number of consecutive failed requests.
    consecutive_failures: u32,
}

impl Default for TopicIds {
    fn default() -> Self {
        Self {
            first_ids: HashMap::new(),
            assigned_partitions: HashMap::new(),
            unassigned: HashMap::new(),
            // The first request follows the first restore, when there is a connection. Without a restore, as for a
            // missing topic, it is sent after one interval.
            next_request_at: Timestamp::ZERO.after(REQUEST_INTERVAL),
            is_in_flight: false,
            consecutive_failures: 0,
        }
    }
}

impl TopicIds {
    /// Returns true if the id of the partition's topic is known.
    pub(crate) fn has_topic_id(&self, partition: &TopicPartition) -> bool {
        self.id_of(partition).is_some()
    }

    /// Returns the id of the partition's topic, once a request after the restore has confirmed it.
    pub(crate) fn id_of(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.assigned_partitions.get(partition)?.id
    }

    /// Like [`Self::id_of`], if this member has seen the topic with another id.
    pub(super) fn id_if_recreated(&self, partition: &TopicPartition) -> Option<TopicId> {
        let first_id = self.first_ids.get(&partition.topic)?;
        self.id_of(partition).filter(|id| id != first_id)
    }

    /// Returns the id that the partition's records have: that of the restore, or else the first one since.
    pub(crate) fn restored_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        let entry = self.assigned_partitions.get(partition)?;
        entry.restored_id.or(entry.id)
    }

    /// Records that a partition has started from the offset `committed`. Without a `restored_id`, it is assumed to belong
    /// to the topic that exists now, whatever that topic's id is.
    pub(super) fn on_restored(
        &mut self,
        partition: &TopicPartition,
        restored_id: Option<TopicId>,
        committed: Option<Offset>,
        skips_backlog: bool,
        now: Timestamp,
    ) {
        let entry = AssignedPartition {
            restored_at: now,
            restored_id,
            committed,
            skips_backlog,
            id: None,
        };
        self.assigned_partitions.insert(partition.clone(), entry);
        if let Some(id) = restored_id {
            self.first_ids
                .entry(Arc::clone(&partition.topic))
                .or_insert(id);
        }
        // Request immediately, so that a recreation can't go unnoticed for long.
        self.expedite(now);
    }

    /// Makes the next request due now, unless it backs off after a failure.
    pub(super) fn expedite(&mut self, now: Timestamp) {
        if self.consecutive_failures == 0 {
            self.next_request_at = self.next_request_at.min(now);
        }
    }

    /// Records that a partition was unassigned. `base` is its lowest incomplete offset.
    pub(super) fn on_unassigned(&mut self, partition: &TopicPartition, base: Offset) {
        let Some(entry) = self.assigned_partitions.remove(partition) else {
            return;
        };
        // An assignment that ends before its id is confirmed passes on the id of the commit that it has continued.
        let previous = self.unassigned.get(partition);
        let continued = previous.filter(|its| entry.committed == Some(its.base));
        if let Some(id) = entry.id.or(continued.map(|its| its.id)) {
            self.unassigned
                .insert(partition.clone(), UnassignedPartition { id, base });
        }
    }

    /// Returns the topics whose ids to request, if a request is due.
    pub(super) fn due_request(
        &mut self,
        subscribed: &[Arc<str>],
        now: Timestamp,
    ) -> Option<Vec<Arc<str>>> {
        if self.is_in_flight || now < self.next_request_at {
            return None;
        }
        let assigned = self.assigned_partitions.keys().map(|tp| &tp.topic);
        let topics: HashSet<_> = subscribed.iter().chain(assigned).cloned().collect();
        self.next_request_at = now.after(REQUEST_INTERVAL);
        self.is_in_flight = !topics.is_empty();
        self.is_in_flight.then(|| topics.into_iter().collect())
    }

    /// Returns the partitions to restart because their topic was recreated: either after they started, or earlier if
    /// they started from a commit of the old topic.
    pub(super) fn on_response(
        &mut self,
        response: &TopicIdsFetched,
        now: Timestamp,
    ) -> Vec<TopicPartition> {
        self.is_in_flight = false;
        let Some(ids) = &response.ids else {
            let backoff = RETRY_BACKOFF.0 * 2_u32.saturating_pow(self.consecutive_failures.min(16));
            self.consecutive_failures += 1;
            self.next_request_at = now.after(backoff.min(RETRY_BACKOFF.1));
            return Vec::new();
        };
        self.consecutive_failures = 0;
        let known = ids
            .iter()
            .filter_map(|(topic, id)| Some((&**topic, (*id.as_ref().ok()?)?)));
        let ids: HashMap<&str, TopicId> = known.collect();
        let mut recreated = Vec::new();
        for (partition, entry) in &mut self.assigned_partitions {
            let Some(&id) = ids.get(&*partition.topic) else {
                continue;
            };
            let is_recreated = match entry.id {
                Some(known) => known != id,
                None if entry.restored_at > response.requested_at => continue,
                None => {
                    entry.id = Some(id);
                    let is_old_commit = |unassigned: &UnassignedPartition| {
                        unassigned.id != id && entry.committed == Some(unassigned.base)
                    };
                    let first_id = self.first_ids.get(&partition.topic);
                    let skipped_new_log =
                        entry.skips_backlog && first_id.is_some_and(|first_id| *first_id != id);
                    self.unassigned
                        .remove(partition)
                        .as_ref()
                        .is_some_and(is_old_commit)
                        || skipped_new_log
                        || entry.restored_id.is_some_and(|restored| restored != id)
                }
            };
            if is_recreated {
                recreated.push(partition.clone());
            }
        }
        for (topic, id) in ids {
            if !self.first_ids.contains_key(topic) {
                self.first_ids.insert(topic.into(), id);
            }
        }
        recreated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    fn tp(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).expect("not negative")
    }

    /// Simulates a response with this topic id to a request sent at `requested_at`. Returns the partitions whose topic was
    /// recreated.
    fn response(topic_ids: &mut TopicIds, requested_at: u64, id: u8) -> Vec<TopicPartition> {
        let response = TopicIdsFetched {
            requested_at: at(requested_at),
            partition_counts: Default::default(),
            ids: Some(vec![("t".to_owned(), Ok(TopicId::new([id; 16])))]),
        };
        topic_ids.on_response(&response, at(requested_at))
    }

    #[test]
    fn changed_id_restarts_only_older_partitions() {
        let mut topic_ids = TopicIds::default();
        topic_ids.on_restored(&tp(0), None, None, false, at(1));
        topic_ids.on_restored(&tp(1), None, None, false, at(1));
        assert_eq!(
            topic_ids
                .due_request(&[], at(2))
                .expect("the request is due immediately")
                .len(),
            1
        );
        assert_eq!(
            topic_ids.due_request(&[], at(30)),
            None,
            "only one request is in flight"
        );
        assert!(response(&mut topic_ids, 2, 7).is_empty());
        assert_eq!(topic_ids.due_request(&[], at(11)), None);
        topic_ids.on_restored(&tp(1), None, None, false, at(12));
        assert!(topic_ids.due_request(&[], at(12)).is_some());
        assert_eq!(response(&mut topic_ids, 11, 8), [tp(0)]);
        topic_ids.on_restored(&tp(0), None, None, false, at(13));
        assert!(response(&mut topic_ids, 14, 8).is_empty());
        assert!(response(&mut topic_ids, 24, 8).is_empty());
        topic_ids.on_unassigned(&tp(1), offset(3));
        assert_eq!(response(&mut topic_ids, 34, 9), [tp(0)]);
    }

    #[test]
    fn old_topic_commit_is_detected_on_reassignment() {
        let mut topic_ids = TopicIds::default();
        for partition in [0, 1, 2] {
            topic_ids.on_restored(&tp(partition), None, None, false, at(1));
        }
        assert!(response(&mut topic_ids, 2, 7).is_empty());
        for partition in [0, 1, 2] {
            topic_ids.on_unassigned(&tp(partition), offset(20));
        }
        topic_ids.on_restored(&tp(0), None, Some(offset(20)), false, at(3));
        topic_ids.on_restored(&tp(1), None, Some(offset(4)), false, at(3));
        topic_ids.on_restored(&tp(2), None, None, false, at(3));
        assert_eq!(
            response(&mut topic_ids, 4, 8),
            [tp(0)],
            "the other partitions have no commit of the old topic"
        );
        topic_ids.on_unassigned(&tp(1), offset(5));
        topic_ids.on_restored(&tp(1), None, Some(offset(5)), false, at(6));
        assert!(
            !response(&mut topic_ids, 7, 8).contains(&tp(1)),
            "the topic id is unchanged"
        );
    }

    #[test]
    fn old_topic_commit_is_detected_after_short_assignments() {
        for (id, restarts) in [(7, 0), (8, 1)] {
            let mut topic_ids = TopicIds::default();
            topic_ids.on_restored(&tp(0), None, None, false, at(1));
            assert!(response(&mut topic_ids, 2, 7).is_empty());
            for base in [28, 33, 40].map(offset) {
                topic_ids.on_unassigned(&tp(0), base);
                topic_ids.on_restored(&tp(0), TopicId::new([id; 16]), Some(base), false, at(3));
            }
            assert_eq!(response(&mut topic_ids, 4, id).len(), restarts);
        }
    }

    /// Regression test: the first id of a topic must be remembered. Otherwise records written before the member noticed
    /// the recreation would be skipped.
    #[test]
    fn recreated_topic_is_not_mistaken_for_new() {
        let mut topic_ids = TopicIds::default();
        assert!(
            response(&mut topic_ids, 1, 7).is_empty(),
            "no partition is assigned"
        );
        assert!(response(&mut topic_ids, 11, 8).is_empty());
        for (partition, skips_backlog) in [(0, true), (1, false)] {
            topic_ids.on_restored(&tp(partition), None, None, skips_backlog, at(12));
        }
        assert_eq!(response(&mut topic_ids, 13, 8), [tp(0)]);
        topic_ids.on_restored(&tp(0), None, None, false, at(14));
        assert!(response(&mut topic_ids, 15, 8).is_empty());
    }

    #[test]
    fn first_topic_id_is_not_a_recreation() {
        let mut topic_ids = TopicIds::default();
        topic_ids.on_restored(&tp(0), None, Some(offset(20)), false, at(1));
        topic_ids.on_restored(&tp(1), None, None, true, at(1));
        assert!(response(&mut topic_ids, 2, 0).is_empty());
        assert!(!topic_ids.has_topic_id(&tp(0)));
        assert!(response(&mut topic_ids, 12, 7).is_empty());
        assert!(topic_ids.has_topic_id(&tp(0)));
        // During a rolling upgrade, another broker may still send an all-zero id.
        assert!(response(&mut topic_ids, 22, 0).is_empty());
        assert!(response(&mut topic_ids, 32, 7).is_empty());
        assert_eq!(response(&mut topic_ids, 42, 8).len(), 2);
    }

    #[test]
    fn recreation_during_the_restore_restarts() {
        let mut topic_ids = TopicIds::default();
        for (partition, id) in [(0, 7), (1, 8), (2, 0)] {
            topic_ids.on_restored(&tp(partition), TopicId::new([id; 16]), None, false, at(2));
        }
        assert!(
            response(&mut topic_ids, 1, 7).is_empty(),
            "an older request"
        );
        assert_eq!(response(&mut topic_ids, 3, 8), [tp(0)]);
        assert_eq!(topic_ids.restored_id(&tp(2)), TopicId::new([8; 16]));
    }

    #[test]
    fn failed_requests_back_off() {
        let mut topic_ids = TopicIds::default();
        topic_ids.on_restored(&tp(0), None, None, false, at(0));
        let mut request_times = Vec::new();
        for second in 0..2_000 {
            if topic_ids.due_request(&[], at(second)).is_some() {
                request_times.push(second);
                let failed = TopicIdsFetched {
                    requested_at: at(second),
                    partition_counts: Default::default(),
                    ids: None,
                };
                assert!(topic_ids.on_response(&failed, at(second)).is_empty());
            }
        }
        assert_eq!(request_times[..4], [0, 1, 3, 7]);
        assert!(request_times.len() < 17, "{request_times:?}");
    }
}
