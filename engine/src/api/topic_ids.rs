//! The topic id of each assignment, for [`Record::topic_id`](crate::Record::topic_id).
//!
//! A record carries only its assignment's epoch, and may outlive the assignment. Epochs increase across all partitions,
//! so it is enough to store the epochs at which a topic's id changed: usually one for each topic.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use foldhash::HashMap;
use keyway_causal::TopicId;
use keyway_core::Epoch;

/// A topic's ids, by the first epoch that had each.
type Changes = BTreeMap<Epoch, Option<TopicId>>;

#[derive(Debug, Default)]
pub(crate) struct TopicIdHistory(RwLock<HashMap<Arc<str>, Changes>>);

impl TopicIdHistory {
    /// Records the id of the newest assignment. Call it before that assignment's first record is dispatched, and again
    /// if the id becomes known later.
    pub(crate) fn insert(&self, topic: &Arc<str>, epoch: Epoch, id: Option<TopicId>) {
        if self.get(topic, epoch) != id {
            let mut topics = self.0.write().unwrap_or_else(PoisonError::into_inner);
            topics
                .entry(Arc::clone(topic))
                .or_default()
                .insert(epoch, id);
        }
    }

    pub(crate) fn get(&self, topic: &str, epoch: Epoch) -> Option<TopicId> {
        let topics = self.0.read().unwrap_or_else(PoisonError::into_inner);
        *topics.get(topic)?.range(..=epoch).next_back()?.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_assignments_keep_their_ids() {
        let (history, topic) = (TopicIdHistory::default(), Arc::from("t"));
        let ids = [0, 7, 7, 0, 7, 8, 8].map(|byte| TopicId::new([byte; 16]));
        for (epoch, id) in (1..).zip(ids) {
            history.insert(&topic, Epoch(epoch), id);
        }
        for (epoch, id) in (1..).zip(ids) {
            assert_eq!(history.get("t", Epoch(epoch)), id);
            assert_eq!(history.get("other", Epoch(epoch)), None);
        }
        assert_eq!(history.0.read().expect("not poisoned")["t"].len(), 4);
    }
}
