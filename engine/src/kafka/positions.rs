//! The position of each assigned partition: the offset of the record to deliver next.
//!
//! librdkafka tracks positions too, but its own lags while a batch is being consumed (2.16.0). A pause at that moment makes
//! it redeliver the batch's records, which are dropped here ([`Positions::admit`]).
//!
//! Two things need a seek:
//!
//! - **Rewound records** ([`Positions::rewind`]), since librdkafka has already delivered them. Until the seek
//!   completes, the partition's records and EOF events are ignored, since delivering them would skip the rewound
//!   records.
//! - **A start with an [`EpochBound`]**, once. librdkafka (2.16.0) checks with the leader for log truncation after a
//!   seek, but not after an assignment.
//!
//! Records come in runs of one partition. So the cost is one comparison for each record and one look-up for each run.

use std::collections::HashMap;

use super::TopicPartition;
use super::native::NativeRecord;
use super::record::PartitionToken;
use super::source::{EpochBound, Start};

#[derive(Debug, Default)]
pub(super) struct Positions {
    partitions: HashMap<TopicPartition, usize>,
    /// Indexes into `slots` by partition token, from a partition's first record until it is unassigned.
    tokens: HashMap<PartitionToken, usize>,
    slots: Vec<PartitionPosition>,
    free: Vec<usize>,
    /// False only if no partition needs a seek or has a truncated log.
    has_ignored: bool,
    last: Option<(PartitionToken, usize)>,
}

#[derive(Debug)]
struct PartitionPosition {
    tp: TopicPartition,
    /// The next offset to deliver. All below it were delivered, or don't exist.
    next: i64,
    /// True if EOF was reported at `next`, and neither a record nor a pause has followed. During a pause the log may
    /// grow unseen, and librdkafka reports EOF again after the resume.
    at_eof: bool,
    /// True if librdkafka has to seek to `next`. The partition's records and EOF events are ignored until then.
    needs_seek: bool,
    /// True until the partition delivers a record or EOF. Until then each seek carries the leader epoch, so that
    /// librdkafka checks for truncation.
    needs_validation: bool,
    /// True if librdkafka may not have started fetching the partition yet. It rejects seeks until then, and also after
    /// it has stopped a partition.
    starting: bool,
    /// The leader epoch bound for records that are still to come.
    epoch_bound: Option<EpochBound>,
    /// True if the log was truncated. Everything is ignored until the partition starts again.
    is_truncated: bool,
    /// The log start and end offsets that librdkafka had cached when the partition started, until it delivers a record
    /// or EOF. They may be those of a former topic.
    stale_log_range: Option<(i64, i64)>,
}

impl Positions {
    /// Sets the positions of partitions that start or were moved.
    pub(super) fn set(&mut self, starts: &[Start]) {
        for Start {
            tp,
            offset,
            epoch_bound,
        } in starts
        {
            // A start at offset 0 has no earlier records to check for truncation.
            let needs_validation = epoch_bound.is_some() && *offset > 0;
            self.has_ignored |= needs_validation;
            let slot = PartitionPosition {
                tp: tp.clone(),
                next: *offset,
                at_eof: false,
                needs_seek: needs_validation,
                needs_validation,
                starting: true,
                epoch_bound: *epoch_bound,
                is_truncated: false,
                stale_log_range: None,
            };
            match self.partitions.get(tp) {
                Some(&index) => self.slots[index] = slot,
                None => {
                    let index = self.free.pop().unwrap_or(self.slots.len());
                    if index == self.slots.len() {
                        self.slots.push(slot);
                    } else {
                        self.slots[index] = slot;
                    }
                    self.partitions.insert(tp.clone(), index);
                }
            }
        }
    }

    pub(super) fn set_stale_log_range(&mut self, tp: &TopicPartition, range: Option<(i64, i64)>) {
        if let Some(&index) = self.partitions.get(tp) {
            self.slots[index].stale_log_range = range;
        }
    }

    pub(super) fn stale_log_range(&self, tp: &TopicPartition) -> Option<(i64, i64)> {
        self.slots[*self.partitions.get(tp)?].stale_log_range
    }

    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) {
        for tp in partitions {
            if let Some(index) = self.partitions.remove(tp) {
                self.free.push(index);
                self.tokens.retain(|_, slot| *slot != index);
            }
        }
        self.last = None;
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Drops duplicates among the records from index `from` on, and advances the positions.
    ///
    /// Returns the offsets at which logs were truncated: the records there have a newer leader epoch than their
    /// partition's bound allows.
    pub(super) fn admit(
        &mut self,
        records: &mut Vec<NativeRecord>,
        from: usize,
    ) -> Vec<(TopicPartition, i64)> {
        let mut dropped = 0;
        let mut truncations = Vec::new();
        for index in from..records.len() {
            let record = &records[index];
            let token = record.partition_token();
            let slot = match self.last {
                Some((last, slot)) if last == token => Some(slot),
                _ => self.find(token, record),
            };
            // A record of an unassigned partition passes through; the member drops it later.
            if let Some(slot) = slot.map(|slot| &mut self.slots[slot]) {
                if slot.needs_seek || slot.is_truncated || record.offset() < slot.next {
                    dropped += 1;
                    continue;
                }
                if let Some(epoch_bound) = slot.epoch_bound {
                    if record.offset() >= epoch_bound.end {
                        slot.epoch_bound = None;
                    } else if record.leader_epoch() > Some(epoch_bound.leader_epoch) {
                        truncations.push((slot.tp.clone(), record.offset()));
                        slot.is_truncated = true;
                        self.has_ignored = true;
                        dropped += 1;
                        continue;
                    }
                }
                slot.next = record.offset() + 1;
                (slot.at_eof, slot.needs_validation) = (false, false);
                slot.stale_log_range = None;
            }
            if dropped > 0 {
                records.swap(index - dropped, index);
            }
        }
        if dropped > 0 {
            tracing::debug!(
                repeated = dropped,
                "dropped records that librdkafka delivered again or too early"
            );
            records.truncate(records.len() - dropped);
        }
        truncations
    }

    fn find(&mut self, token: PartitionToken, record: &NativeRecord) -> Option<usize> {
        let slot = match self.tokens.get(&token) {
            Some(&slot) => slot,
            None => {
                let tp = TopicPartition::new(record.topic_name(), record.partition());
                let slot = *self.partitions.get(&tp)?;
                self.tokens.insert(token, slot);
                slot
            }
        };
        self.last = Some((token, slot));
        Some(slot)
    }

    /// Records that librdkafka reported EOF at `offset`.
    pub(super) fn end(&mut self, tp: &TopicPartition, offset: i64) {
        let Some(&index) = self.partitions.get(tp) else {
            return;
        };
        let slot = &mut self.slots[index];
        // An EOF below the position comes from a fetch before a seek.
        if offset >= slot.next && !slot.needs_seek {
            slot.next = offset;
            (slot.at_eof, slot.needs_validation) = (true, false);
            slot.stale_log_range = None;
        }
    }

    /// Records that these partitions are no longer fetched.
    pub(super) fn paused(&mut self, partitions: &[TopicPartition]) {
        for &index in partitions.iter().filter_map(|tp| self.partitions.get(tp)) {
            self.slots[index].at_eof = false;
        }
    }

    /// Returns true if the partition is being fetched, and the last thing that it delivered is EOF.
    pub(super) fn is_caught_up(&self, tp: &TopicPartition) -> bool {
        let slot = self.partitions.get(tp).map(|&index| &self.slots[index]);
        slot.is_some_and(|slot| slot.at_eof) && !self.is_ignored(tp)
    }

    /// Rewinds the partition, so that everything from `offset` on is redelivered.
    pub(super) fn rewind(&mut self, tp: &TopicPartition, offset: i64) {
        if let Some(&index) = self.partitions.get(tp) {
            let slot = &mut self.slots[index];
            if offset < slot.next {
                slot.next = offset;
                slot.at_eof = false;
            }
            slot.needs_seek = true;
            self.has_ignored = true;
        }
    }

    /// Returns true while the partition's records and events are ignored: until a seek completes, or until it restarts.
    pub(super) fn is_ignored(&self, tp: &TopicPartition) -> bool {
        let is_ignored =
            |&index: &usize| self.slots[index].needs_seek || self.slots[index].is_truncated;
        self.has_ignored && self.partitions.get(tp).is_some_and(is_ignored)
    }

    /// Records that librdkafka has stopped the partition. It must be restarted before a seek.
    pub(super) fn stopped(&mut self, tp: &TopicPartition) {
        if let Some(&index) = self.partitions.get(tp) {
            self.slots[index].starting = false;
        }
    }

    /// Returns true if librdkafka may still have to start the partition.
    pub(super) fn is_starting(&self, tp: &TopicPartition) -> bool {
        let slot = self.partitions.get(tp);
        slot.is_some_and(|&index| self.slots[index].starting)
    }

    /// Returns the partitions that need a seek.
    pub(super) fn pending_seeks(&self) -> Vec<Start> {
        if !self.has_ignored {
            return Vec::new();
        }
        self.partitions
            .values()
            .map(|&index| &self.slots[index])
            .filter(|slot| slot.needs_seek)
            .map(PartitionPosition::start)
            .collect()
    }

    /// Records that librdkafka has completed these seeks.
    pub(super) fn seek_done(&mut self, starts: &[Start]) {
        for start in starts {
            if let Some(&index) = self.partitions.get(&start.tp) {
                let slot = &mut self.slots[index];
                (slot.needs_seek, slot.starting) = (false, false);
            }
        }
        self.update_ignored();
    }

    /// Records that these partitions were restarted at their positions, and under an eager protocol all others too.
    /// librdkafka does not check for truncation then, so partitions with an unvalidated epoch bound still need a seek.
    pub(super) fn restarted(&mut self, starts: &[Start]) {
        for start in starts {
            if let Some(&index) = self.partitions.get(&start.tp) {
                self.slots[index].needs_seek = false;
            }
        }
        for slot in &mut self.slots {
            slot.starting = true;
            slot.needs_seek |= slot.needs_validation;
            self.has_ignored |= slot.needs_validation;
        }
        self.update_ignored();
    }

    fn update_ignored(&mut self) {
        let is_ignored =
            |&index: &usize| self.slots[index].needs_seek || self.slots[index].is_truncated;
        self.has_ignored = self.has_ignored && self.partitions.values().any(is_ignored);
    }

    /// Returns the positions of those of these partitions that are assigned.
    pub(super) fn of(&self, partitions: &[TopicPartition]) -> Vec<Start> {
        let indices = partitions.iter().filter_map(|tp| self.partitions.get(tp));
        indices.map(|&index| self.slots[index].start()).collect()
    }

    /// Returns the positions of all assigned partitions.
    pub(super) fn all(&self) -> Vec<Start> {
        self.partitions
            .values()
            .map(|&index| self.slots[index].start())
            .collect()
    }
}

impl PartitionPosition {
    fn start(&self) -> Start {
        Start {
            tp: self.tp.clone(),
            offset: self.next,
            epoch_bound: self.epoch_bound.filter(|_| self.needs_validation),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::RecordParts;

    fn tp(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    fn start(partition: i32, offset: i64) -> Start {
        Start {
            tp: tp(partition),
            offset,
            epoch_bound: None,
        }
    }

    /// Creates records of one topic. They share its name, so that their tokens behave like those of received records.
    fn records(topic: &std::sync::Arc<str>, offsets: &[(i32, i64)]) -> Vec<NativeRecord> {
        let new_record = |&(partition, offset)| {
            NativeRecord::synthetic(RecordParts::new(topic.clone(), partition, offset))
        };
        offsets.iter().map(new_record).collect()
    }

    fn offsets(records: &[NativeRecord]) -> Vec<(i32, i64)> {
        records
            .iter()
            .map(|record| (record.partition(), record.offset()))
            .collect()
    }

    #[test]
    fn duplicates_are_dropped() {
        let topic = "t".into();
        let mut positions = Positions::default();
        positions.set(&[start(0, 5), start(1, 0)]);
        let mut delivered = records(&topic, &[(0, 5), (0, 6), (1, 0), (0, 9)]);
        positions.admit(&mut delivered, 0);
        assert_eq!(delivered.len(), 4);

        let mut again = records(
            &topic,
            &[(0, 1), (0, 6), (0, 10), (1, 0), (1, 1), (0, 9), (0, 11)],
        );
        positions.admit(&mut again, 1);
        // The record before `from` is not checked.
        assert_eq!(offsets(&again), [(0, 1), (0, 10), (1, 1), (0, 11)]);
    }

    #[test]
    fn set_redelivers_and_remove_forgets() {
        let topic = "t".into();
        let mut positions = Positions::default();
        positions.set(&[start(0, 0), start(1, 0)]);
        positions.admit(&mut records(&topic, &[(0, 7), (1, 7)]), 0);
        positions.set(&[start(0, 3)]);
        positions.remove(&[tp(1)]);
        positions.set(&[start(2, 0)]);
        let mut after = records(&topic, &[(0, 2), (0, 3), (1, 1), (2, 0)]);
        positions.admit(&mut after, 0);
        assert_eq!(offsets(&after), [(0, 3), (1, 1), (2, 0)]);
    }

    #[test]
    fn rewind_ignores_partition_until_seek() {
        let topic = "t".into();
        let mut positions = Positions::default();
        positions.set(&[start(0, 0), start(1, 0)]);
        positions.admit(&mut records(&topic, &[(0, 0), (0, 1), (0, 2), (1, 0)]), 0);
        positions.rewind(&tp(0), 1);
        // Prefetched records, and the EOF after them, would skip the rewound ones.
        let mut stale = records(&topic, &[(0, 3), (1, 1)]);
        positions.admit(&mut stale, 0);
        assert_eq!(offsets(&stale), [(1, 1)]);
        positions.end(&tp(0), 4);
        assert!(positions.is_ignored(&tp(0)) && !positions.is_ignored(&tp(1)));
        assert_eq!(positions.pending_seeks(), [start(0, 1)]);

        positions.seek_done(&[start(0, 1)]);
        assert_eq!(positions.pending_seeks(), []);
        let mut again = records(&topic, &[(0, 1), (0, 2), (0, 3)]);
        positions.admit(&mut again, 0);
        assert_eq!(again.len(), 3);
    }

    #[test]
    fn caught_up_lasts_until_a_record_or_pause() {
        let mut positions = Positions::default();
        positions.set(&[start(0, 0)]);
        assert!(!positions.is_caught_up(&tp(0)));
        positions.end(&tp(0), 0);
        assert!(positions.is_caught_up(&tp(0)));
        positions.admit(&mut records(&"t".into(), &[(0, 0)]), 0);
        assert!(!positions.is_caught_up(&tp(0)));
        positions.end(&tp(0), 1);
        positions.paused(&[tp(0)]);
        assert!(!positions.is_caught_up(&tp(0)));
        positions.end(&tp(0), 1);
        assert!(positions.is_caught_up(&tp(0)));
    }

    #[test]
    fn removed_partition_needs_no_seek() {
        let mut positions = Positions::default();
        positions.set(&[start(0, 5)]);
        positions.rewind(&tp(0), 3);
        positions.remove(&[tp(0)]);
        assert_eq!(positions.pending_seeks(), []);
        positions.set(&[start(0, 3)]);
        assert!(!positions.is_ignored(&tp(0)));
    }

    fn start_with_epoch_bound(partition: i32, offset: i64, end: i64) -> Start {
        start(partition, offset).with_epoch_bound(3, end)
    }

    /// Without the seek the log would go unchecked: librdkafka does not check after an assignment.
    #[test]
    fn epoch_bound_forces_one_seek() {
        let topic = "t".into();
        let mut positions = Positions::default();
        positions.set(&[
            start_with_epoch_bound(0, 5, 9),
            start(1, 5),
            start_with_epoch_bound(2, 0, 0),
        ]);
        assert_eq!(positions.pending_seeks(), [start_with_epoch_bound(0, 5, 9)]);
        assert!(positions.is_starting(&tp(0)));
        // Records fetched before the truncation check are ignored.
        let mut early = records(&topic, &[(0, 5), (1, 5), (2, 0)]);
        assert!(positions.admit(&mut early, 0).is_empty());
        assert_eq!(offsets(&early), [(1, 5), (2, 0)]);

        // After a restart the log is still unchecked.
        positions.stopped(&tp(0));
        positions.restarted(&[start_with_epoch_bound(0, 5, 9)]);
        assert_eq!(positions.pending_seeks(), [start_with_epoch_bound(0, 5, 9)]);
        positions.seek_done(&[start_with_epoch_bound(0, 5, 9)]);
        assert_eq!(positions.pending_seeks(), []);
        // The seek is also needed again if restarting another partition restarted all partitions before anything was
        // delivered.
        positions.restarted(&[start(1, 5)]);
        assert_eq!(positions.pending_seeks(), [start_with_epoch_bound(0, 5, 9)]);
        positions.seek_done(&[start_with_epoch_bound(0, 5, 9)]);
        let mut first = records(&topic, &[(0, 5)]);
        assert!(positions.admit(&mut first, 0).is_empty());
        positions.rewind(&tp(0), 5);
        assert_eq!(
            positions.pending_seeks(),
            [start(0, 5)],
            "already validated"
        );
    }

    fn record_with_epoch(topic: &std::sync::Arc<str>, offset: i64, epoch: i32) -> NativeRecord {
        NativeRecord::synthetic(RecordParts {
            leader_epoch: Some(epoch),
            ..RecordParts::new(topic.clone(), 0, offset)
        })
    }

    /// Without comparing leader epochs, the record at 6 would count as complete.
    #[test]
    fn newer_epoch_reveals_truncation() {
        let topic = "t".into();
        let mut positions = Positions::default();
        positions.set(&[start_with_epoch_bound(0, 5, 9)]);
        positions.seek_done(&[start_with_epoch_bound(0, 5, 9)]);
        let of = |epochs: [(i64, i32); 2]| {
            epochs.map(|(at, epoch)| record_with_epoch(&topic, at, epoch))
        };
        let mut fetched = Vec::from(of([(5, 3), (6, 4)]));
        assert_eq!(positions.admit(&mut fetched, 0), [(tp(0), 6)]);
        assert_eq!(offsets(&fetched), [(0, 5)]);
        assert!(
            positions.is_ignored(&tp(0)),
            "a truncated partition is ignored"
        );
        assert_eq!(
            positions.pending_seeks(),
            [],
            "a truncated partition needs no seek"
        );
        let mut later = Vec::from(of([(7, 4), (8, 4)]));
        assert!(positions.admit(&mut later, 0).is_empty() && later.is_empty());

        positions.set(&[start_with_epoch_bound(0, 5, 6)]);
        positions.seek_done(&[start_with_epoch_bound(0, 5, 6)]);
        let mut whole = Vec::from(of([(5, 3), (6, 4)]));
        assert!(positions.admit(&mut whole, 0).is_empty());
        assert_eq!(whole.len(), 2, "the epoch bound ends at 6");
    }
}
