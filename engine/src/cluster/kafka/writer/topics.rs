//! The output topics with their queues, and the choice of a message's queue.

use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use slab::Slab;

use super::layouts::{Layout, Placement};
use super::queue::{Entry, Queue};
use crate::kafka::{Batching, Outgoing};

/// How long a topic without messages keeps its queues.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Topic {
    pub(super) name: Arc<str>,
    /// `None` until a broker has described the topic.
    layout: Option<Layout>,
    /// The keys of its queues, by partition.
    partitions: Vec<usize>,
    /// The key of the queue for messages whose partition is not known.
    pub(super) unplaced: usize,
    /// The partition that has last got a message for which any will do.
    sticky: usize,
    pub(super) state: TopicState,
    /// When a delay was last reported.
    pub(super) reported_at: Option<Instant>,
    used_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopicState {
    /// It has acknowledged nothing yet, or nothing since a failure.
    Unproven,
    Accepting,
    /// The delay of this queue was reported. What the topic's other partitions acknowledge does not end that.
    Delayed(usize),
    /// It or its ACL was missing. librdkafka remembers that, so each batch waits for new metadata.
    Rejecting,
}

impl Topic {
    pub(super) fn partitions(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = usize> {
        self.partitions.iter().copied().chain([self.unplaced])
    }
}

#[derive(Default)]
pub(super) struct Topics {
    pub(super) topics: Slab<Topic>,
    pub(super) queues: Slab<Queue>,
    by_name: HashMap<Arc<str>, usize>,
    /// The latest message's topic.
    last: usize,
    /// Each queue that has messages, and those that were emptied since the last [`Topics::prune`].
    pub(super) active: Vec<usize>,
    /// Indexed by queue.
    is_active: Vec<bool>,
    /// The cost of all messages, as of the last [`Topics::prune`] and with those added since.
    cost: usize,
}

impl Topics {
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    #[inline]
    fn find_or_add(&mut self, name: &str, now: Instant) -> usize {
        if self
            .topics
            .get(self.last)
            .is_none_or(|last| *last.name != *name)
        {
            self.last = self.find(name).unwrap_or_else(|| self.add(name, now));
        }
        self.last
    }

    fn add(&mut self, name: &str, now: Instant) -> usize {
        let (name, key) = (Arc::from(name), self.topics.vacant_key());
        let unplaced = self.add_queue(key, None, now);
        self.by_name.insert(Arc::clone(&name), key);
        self.topics.insert(Topic {
            name,
            layout: None,
            partitions: Vec::new(),
            unplaced,
            sticky: 0,
            state: TopicState::Unproven,
            reported_at: None,
            used_at: now,
        })
    }

    fn add_queue(&mut self, topic: usize, partition: Option<i32>, now: Instant) -> usize {
        let key = self.queues.insert(Queue::new(topic, partition, now));
        self.is_active
            .resize(self.is_active.len().max(key + 1), false);
        key
    }

    /// Returns the key of a message's queue.
    #[inline]
    pub(super) fn queue_of(
        &mut self,
        message: &Outgoing<'_>,
        batching: &Batching,
        now: Instant,
    ) -> usize {
        let key = self.find_or_add(message.topic, now);
        let topic = &mut self.topics[key];
        let Some(layout) = &topic.layout else {
            return topic.unplaced;
        };
        match layout.place(message) {
            Placement::Partition(partition) => topic.partitions[partition],
            Placement::Unknown => topic.unplaced,
            Placement::Any => {
                // As with Kafka's sticky partitioner, they fill one batch at a time. The next is that with the least to do.
                let (count, queue) = (topic.partitions.len(), |at| {
                    &self.queues[topic.partitions[at]]
                });
                let is_offline = |at| layout.leader(at).is_none() || queue(at).is_stalled(now);
                if !queue(topic.sticky).is_filling(batching) || is_offline(topic.sticky) {
                    let in_turn = (1..=count).map(|step| (topic.sticky + step) % count);
                    let next = in_turn.min_by_key(|&at| (is_offline(at), queue(at).cost()));
                    topic.sticky = next.unwrap_or_default();
                }
                topic.partitions[topic.sticky]
            }
        }
    }

    /// Returns the broker that gets a queue's batches, as of the last metadata.
    pub(super) fn leader_of(&self, queue: &Queue) -> Option<i32> {
        let layout = self.topics[queue.topic].layout.as_ref()?;
        layout.leader(queue.partition? as usize)
    }

    /// Adds a message to a queue. Returns the topic's name if the queue has to wait for its metadata from now on.
    #[inline]
    pub(super) fn push(
        &mut self,
        key: usize,
        entry: Entry,
        is_retry: bool,
        now: Instant,
    ) -> Option<&str> {
        if !std::mem::replace(&mut self.is_active[key], true) {
            self.active.push(key);
        }
        self.cost += entry.cost as usize;
        let queue = &mut self.queues[key];
        let (topic, was_empty) = (&self.topics[queue.topic], queue.is_empty());
        queue.push(entry, is_retry, now);
        let is_doubtful = queue.partition.is_none() || topic.state == TopicState::Rejecting;
        queue.awaits_metadata |= was_empty && is_doubtful;
        (was_empty && is_doubtful).then_some(&topic.name)
    }

    /// Returns true if a queue has more than its share of this budget, which is as much as is still free. So any number of
    /// stuck queues leave a part of it to the others, and one busy queue can use half.
    #[inline]
    pub(super) fn exceeds_share(&self, key: usize, budget: usize) -> bool {
        self.queues[key].cost() + self.cost > budget
    }

    /// Adopts a layout with at least as many partitions.
    pub(super) fn set_layout(&mut self, key: usize, layout: Layout, now: Instant) {
        for partition in self.topics[key].partitions()..layout.partitions() {
            let queue = self.add_queue(key, Some(partition as i32), now);
            self.topics[key].partitions.push(queue);
        }
        self.topics[key].layout = Some(layout);
    }

    /// Forgets all layouts, and takes all messages. No batch may be in flight.
    pub(super) fn forget_layouts(&mut self) -> Vec<(Entry, bool)> {
        let queues = self.queues.iter_mut();
        let entries = Vec::from_iter(queues.flat_map(|(_, queue)| queue.take_if(|_| true)));
        self.prune();
        self.queues.retain(|_, queue| queue.partition.is_none());
        for (_, topic) in &mut self.topics {
            (topic.layout, topic.partitions, topic.sticky) = (None, Vec::new(), 0);
        }
        entries
    }

    /// Removes the empty queues from [`Topics::active`].
    pub(super) fn prune(&mut self) {
        self.cost = 0;
        self.active.retain(|&key| {
            let queue = &self.queues[key];
            self.cost += queue.cost();
            self.is_active[key] = !queue.is_empty();
            !queue.is_empty()
        });
    }

    pub(super) fn record_use(&mut self, key: usize, now: Instant) {
        self.topics[key].used_at = now;
    }

    /// Forgets the topics that are no longer used, and frees what bursts have allocated.
    pub(super) fn shrink(&mut self, now: Instant) {
        self.prune();
        self.topics.retain(|_, topic| {
            let is_kept =
                now - topic.used_at < IDLE_TIMEOUT || topic.queues().any(|key| self.is_active[key]);
            if !is_kept {
                topic.queues().for_each(|key| drop(self.queues.remove(key)));
                self.by_name.remove(&topic.name);
            }
            is_kept
        });
        self.queues.iter_mut().for_each(|(_, queue)| queue.shrink());
    }
}
