//! What the received stamps show about their senders: which write none, and whose causes flow back to their topic.

use std::collections::{BTreeMap, BTreeSet};

use super::CausalGate;
use crate::{CausesView, TopicId};

#[derive(Debug, Default)]
pub(super) struct StampsSeen {
    has_seen_stamp: bool,
    /// The number of records without a stamp, by topic.
    unstamped: BTreeMap<TopicId, u64>,
    /// The topics that are named by the stamp of their own latest record that had to wait for a prefix.
    in_cycle: BTreeSet<TopicId>,
}

impl StampsSeen {
    pub(super) fn record_stamped(&mut self) {
        self.has_seen_stamp = true;
    }

    pub(super) fn record_unstamped(&mut self, topic: TopicId) {
        *self.unstamped.entry(topic).or_default() += 1;
    }

    pub(super) fn record_prefix_wait(&mut self, topic: TopicId, stamp: &CausesView<'_>) {
        if stamp.topics().any(|named| named.topic() == topic) {
            self.in_cycle.insert(topic);
        } else {
            self.in_cycle.remove(&topic);
        }
    }
}

impl CausalGate {
    /// Returns the topics that have had records without a stamp, each with their number.
    pub fn unstamped(&self) -> impl Iterator<Item = (&str, u64)> {
        let counts = self.stamps_seen.unstamped.iter();
        counts.filter_map(|(topic, count)| Some((self.topic_name(*topic)?, *count)))
    }

    /// Returns true if records of several topics have arrived, and none had a stamp. Nothing orders them then.
    pub fn lacks_stamps(&self) -> bool {
        !self.stamps_seen.has_seen_stamp && self.stamps_seen.unstamped.len() > 1
    }

    /// Returns true if the waiting records are part of an endless chain.
    ///
    /// A stamp includes its causes' causes. So if causes flow back to a topic, its records name that topic. Since they name it
    /// up to an offset, each request then waits for earlier ones. Causes that flow one way make chains of a few links only.
    pub fn has_endless_chain(&self) -> bool {
        !self.stamps_seen.in_cycle.is_empty() && self.has_prefix_wait(None)
    }
}
