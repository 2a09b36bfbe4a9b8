//! The partition of each slot of the core, and the lanes of its records.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{Channel, TopicId};
use keyway_core::{
    Arrival, CircuitState, Core, Epoch, LaneId, LaneNames, MAX_SLOTS, PartitionSlot, RouteId,
    StopCause, TaskRef, Timestamp,
};
use keyway_offsets::Offset;
use keyway_rider::StateFault;

use crate::budget::RECORD_OVERHEAD;
use crate::causal::EngineGate;
use crate::circuit::CircuitStatus;
use crate::context::Shared;
use crate::dead_letters::DeadLetters;
use crate::floods::{Line, log};
use crate::kafka::{NativeRecord, PartitionToken, TopicPartition};
use crate::observer::Observer;
use crate::panics::{caught, guarded};
use crate::record::{Message, Record};
use crate::riders;
use crate::route::LaneRule;
use crate::runbook;
use crate::settings::Settings;
use crate::stop::StopReason;
use crate::subscription::ByTopic;

#[derive(Debug)]
struct Entry {
    partition: TopicPartition,
    route: RouteId,
    /// The assignment under which its records count; `None` while it is not assigned or is being restored.
    epoch: Option<Epoch>,
}

/// The partitions of the core's slots: those that are assigned, and those that have left since others were last assigned.
pub(crate) struct Slots {
    entries: Vec<Entry>,
    by_partition: HashMap<TopicPartition, PartitionSlot>,
    /// The slots by token. A token may be used again for another partition once its messages are gone, so this table is
    /// emptied at each rebalance.
    by_token: HashMap<PartitionToken, PartitionSlot>,
    lane_rules: Vec<LaneRule>,
    /// The dead-letter topic of each route that has one.
    letters: Vec<Option<DeadLetters>>,
    /// The error of the latest dead letter of each route that has a bound of them.
    last_deaths: HashMap<RouteId, Arc<str>>,
    names: LaneNames,
    by_topic: ByTopic<RouteId>,
    default_route: Option<RouteId>,
}

impl Slots {
    /// Returns an empty table. `seed` is that of the lanes' hashes.
    pub(crate) fn new(settings: &Settings, seed: u64) -> Self {
        let routes = settings.routes.iter();
        Self {
            entries: Vec::new(),
            by_partition: HashMap::new(),
            by_token: HashMap::new(),
            lane_rules: routes.clone().map(|route| route.lanes.clone()).collect(),
            letters: routes.map(|route| route.dead_letters.clone()).collect(),
            last_deaths: HashMap::new(),
            names: LaneNames::new(seed),
            by_topic: settings.by_topic(|route| RouteId(route as u16)),
            default_route: settings.default_route.map(|route| RouteId(route as u16)),
        }
    }

    /// Returns the slot of an assigned partition. If it has none, it gets one.
    pub(crate) fn slot_of(
        &mut self,
        core: &mut Core<Message, EngineGate>,
        partition: &TopicPartition,
    ) -> Result<PartitionSlot, StopReason> {
        if let Some(slot) = self.by_partition.get(partition) {
            return Ok(*slot);
        }
        let route = self.route_of(&partition.topic);
        let slot = core
            .add_partition(route)
            .ok_or(StopReason::TooManyPartitions { limit: MAX_SLOTS })?;
        let entry = Entry {
            partition: partition.clone(),
            route,
            epoch: None,
        };
        match self.entries.get_mut(slot.index()) {
            Some(freed) => *freed = entry,
            None => self.entries.push(entry),
        }
        self.by_partition.insert(partition.clone(), slot);
        Ok(slot)
    }

    /// Frees the slots of partitions that have left, except those with something under way and those that are
    /// `restoring`. So the member can go on for ever while topics come and go.
    pub(crate) fn free_unassigned(
        &mut self,
        core: &mut Core<Message, EngineGate>,
        restoring: &[TopicPartition],
    ) {
        let has_left = |(partition, slot): &(&TopicPartition, &PartitionSlot)| {
            self.epoch(**slot).is_none() && !restoring.contains(partition)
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

    /// Returns the route of a topic's records.
    pub(crate) fn route_of(&self, topic: &str) -> RouteId {
        // Where there is no default every subscribed topic has a route of its own.
        let route = self.by_topic.get(topic).or(self.default_route);
        route.unwrap_or(RouteId(0))
    }

    pub(crate) fn route(&self, slot: PartitionSlot) -> RouteId {
        self.entries[slot.index()].route
    }

    /// Returns the topic that has this route for itself; `None` for the default route.
    pub(crate) fn topic_of_route(&self, route: RouteId) -> Option<&str> {
        self.by_topic.topic_of(&route)
    }

    pub(crate) fn find(&self, partition: &TopicPartition) -> Option<PartitionSlot> {
        self.by_partition.get(partition).copied()
    }

    /// Returns the channels of all slots whose topic has an id.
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

    /// Sets the assignment under which records of the partition count; with `None` they are dropped.
    pub(crate) fn set_epoch(&mut self, slot: PartitionSlot, epoch: Option<Epoch>) {
        self.entries[slot.index()].epoch = epoch;
        self.by_token.clear();
    }

    /// Returns true if the partition is assigned and restored.
    pub(crate) fn is_assigned(&self, partition: &TopicPartition) -> bool {
        self.find(partition)
            .is_some_and(|slot| self.epoch(slot).is_some())
    }

    /// Returns the slots whose partitions are assigned and restored.
    pub(crate) fn assigned(&self) -> impl Iterator<Item = (PartitionSlot, &TopicPartition)> {
        self.entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.epoch.is_some())
            .map(|(index, entry)| (PartitionSlot(index as u32), &entry.partition))
    }

    /// Returns the slot and the assignment of a record; `None` if its partition is not assigned to this member.
    pub(crate) fn of_record(&mut self, record: &NativeRecord) -> Option<(PartitionSlot, Epoch)> {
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
        let route = self.entries[slot.index()].route;
        self.letters[route.index()].clone()
    }

    /// Returns the reason for a stop, with the partition's name in place of its slot.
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
            StopCause::CutTorn { slot } => StopReason::CutTorn {
                partition: self.partition(slot).clone(),
            },
        }
    }

    /// Returns true if a log line about a record is written as it is; see [`Floods::is_news`](crate::floods::Floods::is_news).
    pub(crate) fn is_news(
        &self,
        line: Line,
        at: &TaskRef,
        shared: &Shared,
        now: Timestamp,
    ) -> bool {
        let partition = self.partition(at.slot);
        let latest = format!("{partition}, offset {}", at.offset);
        let floods = shared.floods();
        let place = Some((partition.partition, at.offset.get()));
        floods.is_news_of(line, &partition.topic, place, &latest, now)
    }

    /// Logs that a record is passed over after its last attempt, and tells the observer.
    pub(crate) fn passed_over(
        &self,
        at: &TaskRef,
        payload: Message,
        observer: Option<&dyn Observer>,
        shared: &Arc<Shared>,
    ) {
        let now = shared.clock().now();
        log!(
            self.is_news(Line::PassedOver, at, shared, now),
            warn,
            topic = &*self.partition(at.slot).topic,
            partition = %self.partition(at.slot),
            offset = at.offset.get(),
            key = payload.logged_key(shared),
            attempts = at.attempt,
            runbook = runbook::PASSED_OVER,
            "the record is passed over: its last attempt has failed"
        );
        if let Some(observer) = observer {
            let record = Record::new(payload, at, 0, Arc::clone(shared));
            guarded(|| observer.skipped(&record));
        }
    }

    /// Logs that a record is on hold after its last attempt.
    pub(crate) fn on_hold(
        &self,
        at: &TaskRef,
        key: Option<&str>,
        without_topic: bool,
        shared: &Shared,
    ) {
        let why = match without_topic {
            true => "it was to be a dead letter, and its route has no topic for them",
            false => "its last attempt has failed",
        };
        let now = shared.clock().now();
        log!(
            self.is_news(Line::OnHold, at, shared, now),
            error,
            topic = &*self.partition(at.slot).topic,
            partition = %self.partition(at.slot),
            offset = at.offset.get(),
            key,
            attempts = at.attempt,
            why,
            runbook = runbook::ON_HOLD,
            "the record is on hold: it stays incomplete, and its key waits, until the partition is assigned anew"
        );
    }

    /// Keeps the error of a dead letter for the log line about too many of them.
    pub(crate) fn note_death(&mut self, slot: PartitionSlot, record: &Message) {
        let route = self.entries[slot.index()].route;
        let letters = self.letters[route.index()].as_ref();
        if letters.is_some_and(|letters| letters.bound().is_some()) {
            let error = record.failures().map(|failures| failures.error);
            self.last_deaths.extend(error.map(|error| (route, error)));
        }
    }

    /// Logs that a route would write more dead letters than it may.
    fn too_many_letters(&self, route: RouteId, another: Duration) {
        let letters = self.letters[route.index()].as_ref();
        let bound = letters.and_then(DeadLetters::bound);
        tracing::error!(
            topic = self.topic_of_route(route),
            at_most = bound.map(|bound| bound.letters),
            per = bound.map(|bound| tracing::field::debug(bound.per)),
            open_for = ?another,
            latest = self.last_deaths.get(&route).map(|error| &**error),
            runbook = runbook::DEAD_LETTERS,
            "too many dead letters: no record starts but a probe now and then, until one gets through. See to what refuses \
             them, or allow more dead letters"
        );
    }

    /// Logs that a circuit has opened, closed or let a probe through.
    pub(crate) fn circuit_turned(&self, route: RouteId, state: CircuitState, now: Timestamp) {
        let topic = self.topic_of_route(route);
        match CircuitStatus::of(state, now) {
            CircuitStatus::Open { another } => tracing::warn!(
                topic,
                open_for = ?another,
                runbook = runbook::CIRCUIT_OPEN,
                "the circuit is open: attempts have failed, and none are made for a while"
            ),
            CircuitStatus::Closed => {
                tracing::info!(topic, "the circuit is closed: attempts succeed again");
            }
            CircuitStatus::HalfOpen => tracing::debug!(topic, "the circuit lets a probe through"),
            CircuitStatus::TooManyDeadLetters { another } => self.too_many_letters(route, another),
        }
    }

    /// Logs that commits of a partition carry no state from here on.
    pub(crate) fn state_lost(&self, slot: PartitionSlot, offset: Offset, fault: StateFault) {
        let partition = self.partition(slot);
        match fault {
            StateFault::Panicked => riders::failed("state_panicked"),
            StateFault::WrongType => riders::failed("wrong_update"),
            // There is no state, or its maker panicked, which was told.
            _ => {
                tracing::error!(
                    topic = &*partition.topic,
                    %partition,
                    offset = offset.get(),
                    runbook = runbook::RIDER_DROPPED,
                    "a handler returned an update, and the partition has no state: updates need \
                     `Builder::rider_state`, and a state that could be made"
                );
                return;
            }
        }
        tracing::error!(
            topic = &*partition.topic,
            %partition,
            offset = offset.get(),
            %fault,
            runbook = runbook::RIDER_DROPPED,
            "an update that a handler returned was not taken: until the partition is assigned anew its commits say \
             that the rider was dropped"
        );
    }

    /// Returns the record with its lane and its bytes, for the core.
    pub(crate) fn arrival(
        &self,
        slot: PartitionSlot,
        offset: Offset,
        record: NativeRecord,
        shared: &Arc<Shared>,
    ) -> Result<Arrival<Message>, StopReason> {
        let bytes = record.payload_bytes() + record.header_bytes() + RECORD_OVERHEAD;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let leader_epoch = record.leader_epoch();
        let (lane, payload) = self.lane(slot, offset, record, shared)?;
        Ok(Arrival {
            offset,
            lane,
            bytes,
            leader_epoch,
            payload,
        })
    }

    /// Returns the lane of a record, and the record.
    fn lane(
        &self,
        slot: PartitionSlot,
        offset: Offset,
        record: NativeRecord,
        shared: &Arc<Shared>,
    ) -> Result<(LaneId, Message), StopReason> {
        let route = self.entries[slot.index()].route;
        match &self.lane_rules[route.index()] {
            LaneRule::Ordering(ordering) => {
                let lane = self.names.lane(*ordering, slot, offset, record.key());
                Ok((lane, Message::from(record)))
            }
            LaneRule::Chosen(choose) => {
                let record = lend(record, slot, offset, shared);
                // The closure is only asked; nothing of the engine can be left half done by it.
                let chosen = caught(|| choose(&record));
                let (message, _) = record.into_parts();
                let value = chosen.map_err(|panic| StopReason::LaneFunction {
                    partition: self.partition(slot).clone(),
                    offset: offset.get(),
                    panic,
                })?;
                Ok((self.names.keyed(slot, &value.to_le_bytes()), message))
            }
        }
    }
}

/// Returns a record for the user's lane function.
fn lend(record: NativeRecord, slot: PartitionSlot, offset: Offset, shared: &Arc<Shared>) -> Record {
    let at = TaskRef {
        offset,
        epoch: Epoch::NONE,
        slot,
        lane: keyway_core::LaneIndex(0),
        bytes: 0,
        attempt: 1,
    };
    Record::new(Message::from(record), &at, 0, Arc::clone(shared))
}
