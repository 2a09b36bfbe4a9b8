//! Assigns each record to its lane, by the route's ordering or the user's lane function.

use std::sync::Arc;

use keyway_core::{Arrival, Epoch, LaneId, LaneIndex, LaneNames, Ordering, PartitionSlot, TaskRef};
use keyway_offsets::Offset;

use super::order_conflicts::OrderConflicts;
use crate::api::errors::stop::StopReason;
use crate::api::record::{Message, Record};
use crate::base::panics::caught;
use crate::config::budget::buffered_bytes;
use crate::config::resolved::Settings;
use crate::config::route::{LaneRule, RoutePlan};
use crate::kafka::NativeRecord;
use crate::member::context::Context;

/// Computes the lane ids of records.
pub(super) struct LaneAssigner {
    /// The rule of each route.
    rules: Vec<LaneRule>,
    hasher: LaneNames,
    pub(super) conflicts: OrderConflicts,
}

impl LaneAssigner {
    pub(super) fn new(settings: &Settings, seed: u64) -> Self {
        let routes = settings.routes.iter();
        Self {
            rules: routes.map(RoutePlan::lane_rule).collect(),
            hasher: LaneNames::new(seed),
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
                Ok((lane, Message::from(record)))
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
                Ok((lane, Message::from(record)))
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
                Ok((self.hasher.keyed(slot, &value.to_le_bytes()), message))
            }
        }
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
