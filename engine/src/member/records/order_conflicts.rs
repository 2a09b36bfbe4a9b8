//! Finds keys whose records are in different lanes, on routes that order by a header, or take their tenants from one.
//!
//! It samples keys in a table of fixed size. Each bucket has its latest key, which finds conflicts between close records,
//! and its key with the lowest hash, which finds them at any distance.

use std::collections::HashMap;
use std::time::Duration;

use keyway_core::{LaneId, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use crate::base::setting_names::Advice;
use crate::base::{metrics, runbook};
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

/// With these, the table takes 128 KiB.
const BUCKETS: usize = 4_096;

/// A partition is logged again only after this time without a conflict.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(3_600);

/// The lane that a key would have by itself, and the lane of its last record.
type Sample = (LaneId, LaneId);

#[derive(Default)]
pub(super) struct OrderConflicts {
    /// The latest and the lowest sample of each bucket. Empty until the first record.
    buckets: Vec<Option<[Sample; 2]>>,
    /// The records without the header since the last report.
    without_header: u64,
    /// The latest conflict of each partition since the last report.
    found: HashMap<PartitionSlot, Offset>,
    last_found_at: HashMap<TopicPartition, Timestamp>,
}

impl OrderConflicts {
    pub(super) fn count_without_header(&mut self) {
        self.without_header += 1;
    }

    /// Samples a record whose key names the lane `key`, and which is in `lane`.
    pub(super) fn observe(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        key: LaneId,
        lane: LaneId,
    ) {
        self.buckets.resize(BUCKETS, None);
        let sample = (key, lane);
        let [latest, lowest] = self.buckets[key.0 as usize % BUCKETS].get_or_insert([sample; 2]);
        if [*latest, *lowest]
            .iter()
            .any(|seen| seen.0 == key && seen.1 != lane)
        {
            self.found.insert(slot, offset);
        }
        *latest = sample;
        if key <= lowest.0 {
            *lowest = sample;
        }
    }

    /// Publishes what was found since the last call.
    pub(super) fn report(&mut self, cx: &mut Context, now: Timestamp) {
        if self.without_header > 0 {
            let records = std::mem::take(&mut self.without_header);
            metrics::series(metrics::RECORDS_WITHOUT_ORDER_HEADER, &[]).add(records as f64);
        }
        for (slot, offset) in self.found.drain() {
            let (partition, offset) = (cx.slots.partition(slot), offset.get());
            let before = self.last_found_at.insert(partition.clone(), now);
            if before.is_none_or(|at| now.since(at) >= LOG_AGAIN_AFTER) {
                tracing::warn!(
                    topic = &*partition.topic,
                    %partition,
                    offset,
                    runbook = runbook::ORDER_CONFLICT,
                    "{}", Advice("records of one key differ in the header of `order_by` or `tenants`, or some lack it: they may overtake each other")
                );
            }
            let trouble =
                Trouble::new(TroubleKind::OrderConflict, Duration::ZERO).at(partition, offset);
            cx.record_incident(trouble);
        }
    }
}
