//! Topic ids, for verifying the checksum of compact hole maps.

use std::collections::HashMap;
use std::sync::Arc;

use keyway::TopicPartition;
use keyway::causality::TopicId;
use keyway::group::Group;
use keyway_offsets::{Bound, Partition};
use keyway_rider::bound_of;

/// The id of a topic, most significant byte first.
pub(crate) type Id = [u8; 16];

/// A cache of topic ids. An id is only fetched if a committed map is bound to it.
pub(crate) struct TopicIds<'a> {
    group: &'a Group,
    known: HashMap<Arc<str>, Option<Id>>,
}

impl<'a> TopicIds<'a> {
    pub(crate) fn new(group: &'a Group) -> Self {
        Self {
            group,
            known: HashMap::new(),
        }
    }

    /// Returns the topic's id if the map in `text` is bound to one. If the brokers don't respond, returns `None`, and
    /// the map is then rejected as the engine would reject it.
    pub(crate) fn for_map(&mut self, tp: &TopicPartition, text: &[u8]) -> Option<Id> {
        if !is_needed(text) {
            return None;
        }
        *self
            .known
            .entry(Arc::clone(&tp.topic))
            .or_insert_with(|| fetch(self.group, &tp.topic))
    }
}

/// Returns true if this offset metadata can be verified only with its topic's id.
pub(crate) fn is_needed(text: &[u8]) -> bool {
    bound_of(text) == Some(Bound::TopicId)
}

/// Returns a topic's id; `None` also after a failure, which is logged.
pub(crate) fn fetch(group: &Group, topic: &str) -> Option<Id> {
    let id = group
        .topic_id(topic)
        .inspect_err(|error| tracing::warn!("{error}"));
    id.ok()?.map(TopicId::bytes)
}

/// Returns the topic name, topic id and partition number that a compact hole map's checksum covers.
pub(crate) fn partition(tp: &TopicPartition, topic_id: Option<Id>) -> Partition<'_> {
    Partition {
        topic: &tp.topic,
        topic_id,
        number: tp.partition,
    }
}
