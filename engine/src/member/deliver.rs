//! From a poll's records to the core, which takes as many of each partition as find room.
//!
//! The first record without room goes back to the source, with all records of its partition behind it. They are fetched
//! again later. If the core got a later record first, it would take the missing offset for a gap in the log.

use keyway_core::{Arrival, Epoch, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use super::Member;
use crate::cluster::Cluster;
use crate::kafka::NativeRecord;
use crate::record::Message;

impl<C: Cluster> Member<C> {
    /// Gives records to the core, those of one partition together.
    pub(super) fn deliver(&mut self, records: &mut Vec<NativeRecord>, now: Timestamp) {
        self.state.progress.received(now);
        self.state.given_back.clear();
        let mut arrivals = std::mem::take(&mut self.state.arrivals);
        let mut current = None;
        let mut token = None;
        for record in records.drain(..) {
            let its_token = record.partition_token();
            if token != Some(its_token) {
                self.pass_on(current, &mut arrivals, now);
                token = Some(its_token);
                let given_back = &self.state.given_back;
                current = self
                    .slots
                    .of_record(&record)
                    .filter(|(slot, _)| !given_back.contains(slot));
            }
            let Some((slot, _)) = current else { continue };
            let Some(offset) = Offset::new(record.offset()) else {
                continue;
            };
            match self.slots.arrival(slot, offset, record, &self.shared) {
                Ok(arrival) => arrivals.push(arrival),
                Err(reason) => {
                    self.stop_because(reason, now);
                    self.pass_on(current.take(), &mut arrivals, now);
                    // It and the rest of the partition are not received, hence read again at the next start.
                    self.give_back(slot, offset);
                }
            }
        }
        self.pass_on(current, &mut arrivals, now);
        self.state.arrivals = arrivals;
        self.deliver_early(now);
    }

    /// Passes records of one assignment on: to the core, or to those that have come before their causes.
    fn pass_on(
        &mut self,
        current: Option<(PartitionSlot, Epoch)>,
        arrivals: &mut Vec<Arrival<Message>>,
        now: Timestamp,
    ) {
        let Some(assignment @ (slot, _)) = current.filter(|_| !arrivals.is_empty()) else {
            return;
        };
        if !self.state.denials.is_empty() {
            self.state.denials.read(self.slots.partition(slot));
        }
        self.keep_if_early(assignment, arrivals, now);
        if !arrivals.is_empty() {
            self.give_to_core(assignment, arrivals, now);
        }
    }

    /// Empties `arrivals` into the core. Returns false if some found no room and went back to the source.
    pub(super) fn give_to_core(
        &mut self,
        (slot, epoch): (PartitionSlot, Epoch),
        arrivals: &mut Vec<Arrival<Message>>,
        now: Timestamp,
    ) -> bool {
        self.detach_before(slot, arrivals);
        self.core.records(slot, epoch, arrivals, now);
        let Some(first) = arrivals.first() else {
            return true;
        };
        self.give_back(slot, first.offset);
        arrivals.clear();
        false
    }

    /// Gives a partition's records back to the source from `offset` on. Of several such offsets the source keeps the lowest.
    fn give_back(&mut self, slot: PartitionSlot, offset: Offset) {
        self.state.given_back.push(slot);
        self.cluster
            .give_back(self.slots.partition(slot), offset.get());
    }
}

/// Returns the bytes of these records, as the buffers count them.
pub(super) fn bytes<'a>(arrivals: impl Iterator<Item = &'a Arrival<Message>>) -> usize {
    arrivals.map(|arrival| arrival.bytes as usize).sum()
}
