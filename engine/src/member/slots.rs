//! Maps partition slots, the indices by which the core identifies partitions, to topic partitions and routes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use keyway_causal::{Channel, TopicId};
use keyway_core::{Epoch, MAX_SLOTS, PartitionSlot, RouteId, StopCause};

use super::gate::EngineCore;
use crate::api::dead_letters::DeadLetters;
use crate::api::errors::stop::StopReason;
use crate::api::subscription::{ByTopic, Subscription};
use crate::config::resolved::Settings;
use crate::kafka::{NativeRecord, PartitionToken, TopicPartition};

/// A partition with its slot in the core.
pub(crate) type SlottedPartition = (PartitionSlot, TopicPartition);

#[derive(Debug)]
struct SlotEntry {
    partition: TopicPartition,
    route: RouteId,
    /// The epoch of the current assignment; `None` while the partition is unassigned or being restored.
    epoch: Option<Epoch>,
    /// The offset from which the current assignment has read.
    start: i64,
}

/// The partition in each of the core's slots. An unassigned partition keeps its slot until the next assignment.
pub(crate) struct Slots {
    entries: Vec<SlotEntry>,
    by_partition: HashMap<TopicPartition, PartitionSlot>,
    /// Caches the slot of each partition token. A token may be reused for another partition once its messages are
    /// dropped, so this cache is cleared at each rebalance.
    by_token: HashMap<PartitionToken, PartitionSlot>,
    /// The dead-letter topic of each route that has one.
    dead_letters: Vec<Option<DeadLetters>>,
    subscription: Arc<Subscription>,
    by_topic: ByTopic<RouteId>,
    default_route: Option<RouteId>,
}

impl Slots {
    pub(crate) fn new(settings: &Settings) -> Self {
        let routes = settings.routes.iter();
        Self {
            entries: Vec::new(),
            by_partition: HashMap::new(),
            by_token: HashMap::new(),
            dead_letters: routes.map(|route| route.dead_letters.clone()).collect(),
            subscription: Arc::clone(&settings.subscription),
            by_topic: settings.by_topic(|route| RouteId(route as u16)),
            default_route: settings.default_route.map(|route| RouteId(route as u16)),
        }
    }

    /// Returns newly assigned partitions with their slots, after freeing the slots that are no longer needed.
    ///
    /// A partition without a route gets no slot, so its records can reach no handler.
    pub(crate) fn allocate(
        &mut self,
        core: &mut EngineCore,
        partitions: &[TopicPartition],
        restoring: &[TopicPartition],
    ) -> Result<Vec<SlottedPartition>, StopReason> {
        // A partition that returns to its slot keeps its attempt counts. An empty assignment may come in between.
        if !partitions.is_empty() {
            self.free_unassigned(core, &[partitions, restoring].concat());
        }
        let mut slotted = Vec::with_capacity(partitions.len());
        for partition in partitions {
            if let Some(route) = self.route_of(&partition.topic) {
                let slot = self.get_or_allocate(core, partition, route)?;
                slotted.push((slot, partition.clone()));
            }
        }
        Ok(slotted)
    }

    /// Returns the slot of an assigned partition, and allocates one if necessary.
    fn get_or_allocate(
        &mut self,
        core: &mut EngineCore,
        partition: &TopicPartition,
        route: RouteId,
    ) -> Result<PartitionSlot, StopReason> {
        if let Some(slot) = self.by_partition.get(partition) {
            return Ok(*slot);
        }
        let slot = core
            .add_partition(route)
            .ok_or(StopReason::TooManyPartitions { limit: MAX_SLOTS })?;
        let entry = SlotEntry {
            partition: partition.clone(),
            route,
            epoch: None,
            start: 0,
        };
        match self.entries.get_mut(slot.index()) {
            Some(freed) => *freed = entry,
            None => self.entries.push(entry),
        }
        self.by_partition.insert(partition.clone(), slot);
        Ok(slot)
    }

    /// Frees the slots of unassigned partitions, except those with work in flight and those in `kept`. So the
    /// member never runs out of slots while topics come and go.
    fn free_unassigned(&mut self, core: &mut EngineCore, kept: &[TopicPartition]) {
        let kept: HashSet<_> = kept.iter().collect();
        let has_left = |(partition, slot): &(&TopicPartition, &PartitionSlot)| {
            self.epoch(**slot).is_none() && !kept.contains(partition)
        };
        let slots = self.by_partition.iter().filter(has_left);
        let left: Vec<_> = slots.map(|(_, slot)| *slot).collect();
        for slot in core.free_slots(&left) {
            self.by_partition
                .remove(&self.entries[slot.index()].partition);
        }
        self.by_token.clear();
    }

    pub(crate) fn partition(&self, slot: PartitionSlot) -> &TopicPartition {
        &self.entries[slot.index()].partition
    }

    /// Returns the route of a topic's records; `None` outside the subscription, even with a default route.
    pub(crate) fn route_of(&self, topic: &str) -> Option<RouteId> {
        let route = self.by_topic.get(topic).or(self.default_route);
        route.filter(|_| self.subscription.reads(topic))
    }

    pub(crate) fn route(&self, slot: PartitionSlot) -> RouteId {
        self.entries[slot.index()].route
    }

    /// Returns the topic that a route is dedicated to; `None` for the default route.
    pub(crate) fn topic_of_route(&self, route: RouteId) -> Option<&str> {
        self.by_topic.topic_of(&route)
    }

    pub(crate) fn find(&self, partition: &TopicPartition) -> Option<PartitionSlot> {
        self.by_partition.get(partition).copied()
    }

    /// Returns each slot's channel (topic id and partition number, as causal delivery identifies a partition), if its
    /// topic id is known.
    pub(crate) fn channels(
        &self,
        id_of: impl Fn(&str) -> Option<TopicId>,
    ) -> Vec<(PartitionSlot, Channel)> {
        let channel = |(name, slot): (&TopicPartition, &PartitionSlot)| {
            let partition = u32::try_from(name.partition).ok()?;
            Some((*slot, Channel::new(id_of(&name.topic)?, partition)?))
        };
        self.by_partition.iter().filter_map(channel).collect()
    }

    pub(crate) fn epoch(&self, slot: PartitionSlot) -> Option<Epoch> {
        self.entries[slot.index()].epoch
    }

    /// Sets the epoch of a partition's assignment. With `None`, its records are dropped.
    pub(crate) fn set_epoch(&mut self, slot: PartitionSlot, epoch: Option<Epoch>) {
        self.entries[slot.index()].epoch = epoch;
        self.by_token.clear();
    }

    pub(crate) fn start(&self, slot: PartitionSlot) -> i64 {
        self.entries[slot.index()].start
    }

    pub(crate) fn set_start(&mut self, slot: PartitionSlot, offset: i64) {
        self.entries[slot.index()].start = offset;
    }

    /// Returns true if the partition is assigned and restored.
    pub(crate) fn is_assigned(&self, partition: &TopicPartition) -> bool {
        self.assignment(partition).is_some()
    }

    /// Returns the slot and the epoch of a partition that is assigned and restored.
    pub(crate) fn assignment(&self, partition: &TopicPartition) -> Option<(PartitionSlot, Epoch)> {
        let slot = self.find(partition)?;
        Some((slot, self.epoch(slot)?))
    }

    /// Pairs partitions with their slots, and omits those that have none.
    pub(crate) fn with_slots(&self, partitions: &[TopicPartition]) -> Vec<SlottedPartition> {
        let partitions = partitions.iter();
        partitions
            .filter_map(|partition| Some((self.find(partition)?, partition.clone())))
            .collect()
    }

    /// Returns an owned copy of [`Slots::assigned`].
    pub(crate) fn assigned_partitions(&self) -> Vec<SlottedPartition> {
        let assigned = self.assigned();
        assigned
            .map(|(slot, partition)| (slot, partition.clone()))
            .collect()
    }

    /// Returns the slots whose partitions are assigned and restored.
    pub(crate) fn assigned(&self) -> impl Iterator<Item = (PartitionSlot, &TopicPartition)> {
        self.entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.epoch.is_some())
            .map(|(index, entry)| (PartitionSlot(index as u32), &entry.partition))
    }

    /// Returns the slot and the epoch for a record; `None` if its partition is not assigned to this member.
    pub(crate) fn assignment_of_record(
        &mut self,
        record: &NativeRecord,
    ) -> Option<(PartitionSlot, Epoch)> {
        let token = record.partition_token();
        let slot = match self.by_token.get(&token) {
            Some(slot) => *slot,
            None => {
                let partition = TopicPartition::new(record.topic_name(), record.partition());
                let slot = self.find(&partition)?;
                self.by_token.insert(token, slot);
                slot
            }
        };
        Some((slot, self.entries[slot.index()].epoch?))
    }

    /// Returns the dead-letter topic for a partition's records.
    pub(crate) fn dead_letters(&self, slot: PartitionSlot) -> Option<DeadLetters> {
        self.route_dead_letters(self.route(slot)).cloned()
    }

    pub(crate) fn route_dead_letters(&self, route: RouteId) -> Option<&DeadLetters> {
        self.dead_letters[route.index()].as_ref()
    }

    /// Converts the core's stop cause to a stop reason, replacing the slot with its partition.
    pub(crate) fn stop_reason(&self, cause: StopCause) -> StopReason {
        match cause {
            StopCause::Handler {
                slot,
                offset,
                reason,
            } => StopReason::Handler {
                partition: self.partition(slot).clone(),
                offset: offset.get(),
                reason,
            },
            StopCause::Exhausted {
                slot,
                offset,
                attempts,
            } => StopReason::Exhausted {
                partition: self.partition(slot).clone(),
                offset: offset.get(),
                attempts,
            },
            StopCause::CommitTooLarge { slot, chars, limit } => StopReason::CommitTooLarge {
                partition: self.partition(slot).clone(),
                chars,
                limit,
            },
            StopCause::CutTorn { slot } => StopReason::CutTorn {
                partition: self.partition(slot).clone(),
            },
        }
    }
}

/// Returns the partitions without their slots.
pub(crate) fn without_slots(partitions: &[SlottedPartition]) -> Vec<TopicPartition> {
    partitions
        .iter()
        .map(|(_, partition)| partition.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Builder, Keyway, Record, Route};

    #[test]
    fn only_subscribed_topics_have_routes() {
        let route = || Route::handler(|_: &Record| ());
        let own = || {
            Keyway::connect("localhost")
                .group("g")
                .topic("^own-", route())
        };
        let routes = |builder: Builder| {
            let slots = Slots::new(&builder.build().expect("valid settings").settings);
            ["own-1", "plain", "dropped"].map(|topic| slots.route_of(topic).map(|route| route.0))
        };
        assert_eq!(routes(own()), [Some(0), None, None]);
        let with_default = own().topics(["plain"]).route(route());
        assert_eq!(routes(with_default), [Some(1), Some(0), None]);
    }
}
