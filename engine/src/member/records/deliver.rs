//! Delivers polled records to the core, which accepts as many of each partition as it has capacity for.
//!
//! At the first record that does not fit, the partition is rewound, and the rest is fetched again later. If the core got a
//! later record first, it would mistake the missing offset for a gap in the log.
//!
//! Records are read in place in their fetched batch, and the buffers count only a record's own bytes. That is accurate while
//! a batch's records complete at about the same time. If some wait behind a failing key, or only the first few fit, they would
//! keep the whole batch in memory. Such records are copied out (detached). Records that keep flowing are never copied.

use keyway_core::{Arrival, Epoch, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use super::Records;
use super::timestamps::RecordTimestamps;
use crate::api::errors::stop::StopReason;
use crate::api::record::Message;
use crate::api::wake::wake_time;
use crate::cluster::Cluster;
use crate::config::resolved::Settings;
use crate::kafka::{NativeRecord, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::slots::Slots;

/// Hands records to the core, and rewinds partitions whose records don't fit.
pub(super) struct Delivery {
    /// Consecutive records of one partition on their way to the core. The buffer is reused.
    arrivals: Vec<Arrival<Message>>,
    /// Partitions that were rewound during this poll. Their remaining records are dropped.
    rewound: Vec<PartitionSlot>,
    /// Each time this many bytes have arrived, long-buffered records are copied out of their fetched batches.
    detach_interval_bytes: usize,
    bytes_since_detach: usize,
    /// `None` without a rider supplier.
    pub(super) timestamps: Option<RecordTimestamps>,
}

/// A record for which the user's lane function panicked.
pub(crate) struct UndeliveredRecord {
    assignment: (PartitionSlot, Epoch),
    offset: Offset,
}

impl Delivery {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            arrivals: Vec::new(),
            rewound: Vec::new(),
            // Two thirds is slightly more than the fill level at which fetching pauses (three fifths), so records that
            // complete in order are never copied.
            detach_interval_bytes: settings.buffers.total_bytes / 3 * 2,
            bytes_since_detach: 0,
            timestamps: RecordTimestamps::new(settings),
        }
    }

    /// Moves `arrivals` into the core. Returns false if some did not fit, so that the partition was rewound.
    pub(super) fn push_to_core(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        slots: &Slots,
        (slot, epoch): (PartitionSlot, Epoch),
        arrivals: &mut Vec<Arrival<Message>>,
        now: Timestamp,
    ) -> bool {
        self.detach(core, slot, arrivals);
        if let Some(timestamps) = &mut self.timestamps {
            timestamps.add(core, (slot, epoch), arrivals);
        }
        core.records(slot, epoch, arrivals, now);
        let Some(first) = arrivals.first() else {
            return true;
        };
        self.rewind(cluster, slots, slot, first.offset);
        arrivals.clear();
        false
    }

    /// Copies records out of their fetched batches, so that the batches can be freed. `arrivals` are copied if only
    /// some of them fit, and all long-buffered records are copied periodically.
    fn detach(
        &mut self,
        core: &mut EngineCore,
        slot: PartitionSlot,
        arrivals: &mut [Arrival<Message>],
    ) {
        let admitted = core.admitted(slot, arrivals);
        if admitted < arrivals.len() {
            for arrival in &mut arrivals[..admitted] {
                arrival.payload.detach();
            }
        }
        self.bytes_since_detach += total_bytes(arrivals.iter());
        if self.bytes_since_detach >= self.detach_interval_bytes {
            self.bytes_since_detach = 0;
            core.for_each_long_lived(Message::detach);
        }
    }

    /// Rewinds a partition to `offset`. After several rewinds, the lowest offset applies.
    fn rewind(
        &mut self,
        cluster: &mut impl Cluster,
        slots: &Slots,
        slot: PartitionSlot,
        offset: Offset,
    ) {
        self.rewound.push(slot);
        cluster.rewind(slots.partition(slot), offset.get());
    }
}

impl Records {
    /// Call once per poll, before [`Records::deliver`].
    pub(crate) fn begin_delivery(&mut self) {
        self.delivery.rewound.clear();
    }

    /// Delivers polled records, in runs of one partition. `on_read` is called with the partition of each run.
    ///
    /// Returns early if a lane function panics. The caller then stops the member, calls [`Records::rewind_to_failed`], and
    /// calls this again for the remaining records.
    pub(crate) fn deliver(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        cx: &mut Context,
        polled: &mut impl Iterator<Item = NativeRecord>,
        mut on_read: impl FnMut(&TopicPartition),
        now: Timestamp,
    ) -> Option<(StopReason, UndeliveredRecord)> {
        let mut current = None;
        let mut current_token = None;
        for record in polled {
            let token = record.partition_token();
            if current_token != Some(token) {
                self.flush_run(core, cluster, &cx.slots, current, &mut on_read, now);
                current_token = Some(token);
                let rewound = &self.delivery.rewound;
                current = cx
                    .slots
                    .assignment_of_record(&record)
                    .filter(|(slot, _)| !rewound.contains(slot));
            }
            let Some(assignment @ (slot, _)) = current else {
                continue;
            };
            let Some(offset) = Offset::new(record.offset()) else {
                continue;
            };
            if self.skips_wakes && wake_time(&record).is_some() {
                // The core takes the offset for a gap in the log.
                continue;
            }
            match self.lanes.arrival(cx, slot, offset, record) {
                Ok(arrival) => self.delivery.arrivals.push(arrival),
                Err(reason) => return Some((reason, UndeliveredRecord { assignment, offset })),
            }
        }
        self.flush_run(core, cluster, &cx.slots, current, on_read, now);
        None
    }

    /// Delivers the records that preceded `failed`, and rewinds its partition. `failed` and the records after it are never
    /// received, so they are read again after a restart.
    pub(crate) fn rewind_to_failed(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        cx: &Context,
        failed: UndeliveredRecord,
        on_read: impl FnMut(&TopicPartition),
        now: Timestamp,
    ) {
        let assignment @ (slot, _) = failed.assignment;
        self.flush_run(core, cluster, &cx.slots, Some(assignment), on_read, now);
        self.delivery
            .rewind(cluster, &cx.slots, slot, failed.offset);
    }

    /// Passes the collected consecutive records of one partition to the core, or queues them if they may have arrived
    /// before their causes.
    fn flush_run(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        slots: &Slots,
        assignment: Option<(PartitionSlot, Epoch)>,
        on_read: impl FnOnce(&TopicPartition),
        now: Timestamp,
    ) {
        let Some(assignment @ (slot, _)) =
            assignment.filter(|_| !self.delivery.arrivals.is_empty())
        else {
            return;
        };
        on_read(slots.partition(slot));
        let mut arrivals = std::mem::take(&mut self.delivery.arrivals);
        if let Some(check) = &mut self.partitioners {
            check.observe(slots.partition(slot), &arrivals);
        }
        self.early
            .queue_if_early(core, assignment, &mut arrivals, now);
        if !arrivals.is_empty() {
            self.delivery
                .push_to_core(core, cluster, slots, assignment, &mut arrivals, now);
        }
        self.delivery.arrivals = arrivals;
    }

    /// Delivers the records that were queued for their causes and are no longer blocked, or have waited long enough.
    pub(crate) fn release_early(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        cx: &Context,
        is_stopping: bool,
        now: Timestamp,
    ) {
        if self.early.is_empty() {
            return;
        }
        // On a manual clock, no wait would ever time out.
        let release_all = is_stopping || cx.shared.clock().is_manual();
        let due_by = if release_all { Timestamp::NEVER } else { now };
        self.early
            .release(core, due_by, now, |core, assignment, arrivals| {
                self.delivery
                    .push_to_core(core, cluster, &cx.slots, assignment, arrivals, now)
            });
    }

    /// Reports the end of a partition's log to the core, after any early records of that partition.
    pub(crate) fn on_partition_eof(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        partition: &TopicPartition,
        offset: i64,
        now: Timestamp,
    ) {
        if let (Some((slot, epoch)), Some(offset)) =
            (cx.slots.assignment(partition), Offset::new(offset))
            && !self.early.defer_eof((slot, epoch), offset)
        {
            core.position_reached(slot, epoch, offset, now);
        }
    }
}

/// Returns the size of these records, as the buffers count it.
pub(super) fn total_bytes<'a>(arrivals: impl Iterator<Item = &'a Arrival<Message>>) -> usize {
    arrivals.map(|arrival| arrival.bytes as usize).sum()
}
