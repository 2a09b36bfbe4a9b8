//! Assigns each record to its lane, by the route's ordering or the user's lane function.

use std::sync::Arc;

use keyway_core::{Arrival, Epoch, LaneId, LaneIndex, LaneNames, Ordering, PartitionSlot, TaskRef};
use keyway_offsets::{KeySelector, Offset};

use super::order_conflicts::OrderConflicts;
use crate::api::errors::stop::StopReason;
use crate::api::record::{Message, Record};
use crate::base::panics::caught;
use crate::config::budget::buffered_bytes;
use crate::config::causal::OutputCauses;
use crate::config::resolved::Settings;
use crate::config::route::{LaneRule, RoutePlan};
use crate::kafka::NativeRecord;
use crate::member::context::Context;

/// Computes the lane ids of records.
pub(super) struct LaneAssigner {
    /// The rule of each route.
    rules: Vec<LaneRule>,
    hasher: LaneNames,
    /// True if each record needs the key of its history, for `per_key`.
    keeps_histories: bool,
    pub(super) conflicts: OrderConflicts,
}

impl LaneAssigner {
    pub(super) fn new(settings: &Settings, seed: u64) -> Self {
        let routes = settings.routes.iter();
        Self {
            rules: routes.map(RoutePlan::lane_rule).collect(),
            hasher: LaneNames::new(seed),
            keeps_histories: (settings.causal.as_ref())
                .is_some_and(|it| it.causal.output_causes == OutputCauses::Key),
            conflicts: OrderConflicts::default(),
        }
    }

    /// Wraps a record for the core, with its lane and its size.
    pub(super) fn arrival(
        &mut self,
        cx: &Context,
        slot: PartitionSlot,
        offset: Offset,
        record: NativeRecord,
    ) -> Result<Arrival<Message>, StopReason> {
        let bytes = buffered_bytes(&record);
        let leader_epoch = record.leader_epoch();
        let (lane, payload) = self.lane(cx, slot, offset, record)?;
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
        &mut self,
        cx: &Context,
        slot: PartitionSlot,
        offset: Offset,
        record: NativeRecord,
    ) -> Result<(LaneId, Message), StopReason> {
        match &self.rules[cx.slots.route(slot).index()] {
            LaneRule::Ordering(ordering) => {
                let lane = self.hasher.lane(*ordering, slot, offset, record.key());
                let key = |message: &Message| match ordering {
                    Ordering::Partition => Some(message.native().partition().unsigned_abs().into()),
                    _ => message.key().map(KeySelector::hash),
                };
                Ok(self.with_history(lane, Message::from(record), key))
            }
            LaneRule::Selector(selector) => {
                let mut has_header_rule = false;
                let hash = selector.hash_of_record(offset, record.key(), |name| {
                    has_header_rule = true;
                    let header = record.last_header(name);
                    if header.is_none() {
                        self.conflicts.count_without_header();
                    }
                    header
                });
                let lane = hash.map_or_else(
                    || self.hasher.lane(Ordering::Unordered, slot, offset, None),
                    |hash| self.hasher.hashed(slot, hash),
                );
                if let Some(key) = record.key().filter(|_| has_header_rule) {
                    self.conflicts
                        .observe(slot, offset, self.hasher.keyed(slot, key), lane);
                }
                Ok(self.with_history(lane, Message::from(record), |_| hash))
            }
            LaneRule::Custom(lane_fn) => {
                let record = user_record(record, slot, offset, cx);
                // The function only reads the record, so a panic can't leave the engine in an inconsistent state.
                let result = caught(|| lane_fn(&record));
                let (message, _) = record.into_parts();
                let value = result.map_err(|panic| StopReason::LaneFunction {
                    partition: cx.slots.partition(slot).clone(),
                    offset: offset.get(),
                    panic,
                })?;
                let hash = KeySelector::hash(&value.to_le_bytes());
                Ok(self.with_history(self.hasher.hashed(slot, hash), message, |_| Some(hash)))
            }
        }
    }

    /// Adds the key of the record's history, if that is needed. Unlike a lane, it is the same in all topics. A record without
    /// a `key` has a lane and a history of its own.
    #[inline]
    fn with_history(
        &self,
        lane: LaneId,
        message: Message,
        key: impl FnOnce(&Message) -> Option<u64>,
    ) -> (LaneId, Message) {
        if !self.keeps_histories {
            return (lane, message);
        }
        let key = key(&message).unwrap_or(lane.0);
        (lane, message.with_history_key(key))
    }
}

/// Wraps a record for the user's lane function.
fn user_record(record: NativeRecord, slot: PartitionSlot, offset: Offset, cx: &Context) -> Record {
    let at = TaskRef {
        offset,
        epoch: cx.slots.epoch(slot).unwrap_or(Epoch::NONE),
        slot,
        lane: LaneIndex(0),
        bytes: 0,
        attempt: 1,
    };
    Record::new(Message::from(record), &at, 0, Arc::clone(&cx.shared))
}
