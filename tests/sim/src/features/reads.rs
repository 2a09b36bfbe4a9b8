//! The two consumers: the group's, and the one that catches up.

use keyway_core::{Ordering, PartitionSlot};

use super::Event;
use super::scenario::Kind;
use super::world::World;
use crate::driver::Check;
use crate::steps::fetch::offset_of;

impl World {
    /// Returns true if the log has lost records that the group consumer or the restored commit has covered.
    pub(super) fn is_truncated(&self, slot: PartitionSlot) -> bool {
        let assignment = &self.member.assignments[slot.index()];
        self.partitions[slot.index()]
            .log
            .epoch_end(assignment.leader_epoch)
            < assignment.position.max(assignment.restored_end)
    }

    pub(super) fn fetch(&mut self, slot: PartitionSlot) -> Check {
        let (log, position) = (
            &self.partitions[slot.index()].log,
            self.member.assignment(slot).position,
        );
        if self.is_truncated(slot) || position < log.start {
            return self.restart(slot);
        }
        let member = &mut self.member;
        let selector = self.scenario.selector();
        member
            .core
            .log_end_fetched(slot, offset_of(log.end), self.now);
        let fetched = log.from(position);
        let fetched = &fetched[..fetched.len().min(self.rng.between(1, 8))];
        let arrivals = fetched.iter().map(|record| {
            record.arrival(match record.hash(&selector) {
                Some(hash) if member.kind != Kind::Unordered => member.names.hashed(slot, hash),
                _ => member
                    .names
                    .lane(Ordering::Unordered, slot, record.at(), None),
            })
        });
        let mut arrivals: Vec<_> = arrivals.collect();
        let ids = fetched.iter().map(|record| (record.offset, record.id));
        member.assignment(slot).fetched.extend(ids);
        member
            .core
            .records(slot, member.epoch(slot), &mut arrivals, self.now);
        if let Some(last) = fetched[..fetched.len() - arrivals.len()].last() {
            let assignment = member.assignment(slot);
            assignment.position = last.offset + 1;
            assignment.leader_epoch = assignment.leader_epoch.max(Some(last.leader_epoch));
        }
        if self.scenario.remembers_failures && member.assignment(slot).position == log.end {
            let (epoch, end) = (member.epoch(slot), offset_of(log.end));
            member.core.position_reached(slot, epoch, end, self.now);
        }
        if self.rng.chance(100) {
            self.report_log_start(slot);
        }
        Ok(())
    }

    fn report_log_start(&mut self, slot: PartitionSlot) {
        let deleted = self
            .member
            .core
            .log_start_reached(slot, offset_of(self.partitions[slot.index()].log.start));
        self.coverage
            .hit_many(Event::Deleted, u64::from(deleted.is_some()));
    }

    pub(super) fn request_read(&mut self) {
        if self.member.read.is_none() {
            let read = self.member.core.next_catch_up(self.now);
            self.member.read = read.map(|read| (self.member.epoch(read.slot()), read));
        }
    }

    /// Offers up to `count` records of the log as it is now to the catch-up read. Returns false if it can't go on.
    pub(super) fn offer_records(&mut self, count: usize) -> bool {
        let Some((epoch, read)) = &mut self.member.read else {
            return false;
        };
        let log = &self.partitions[read.slot().index()].log;
        if read.position().get() < log.start {
            return false;
        }
        for record in log.from(read.position().get()).iter().take(count) {
            let assignment = &mut self.member.assignments[read.slot().index()];
            if assignment.epoch == epoch.0 {
                assignment.fetched.entry(record.offset).or_insert(record.id);
            }
            if !read.offer(
                record.at(),
                Some(record.leader_epoch),
                record.hash(read.selector()),
                |lane| record.arrival(lane),
            ) {
                break;
            }
        }
        read.wants_more() && read.position().get() < log.end
    }

    /// Continues the catch-up read, or delivers it.
    pub(super) fn read(&mut self) {
        let count = self.rng.pick(&[1, 4, 30]);
        let may_go_on = (self.has_faults && self.rng.chance(300)) || self.offer_records(count);
        if may_go_on && self.rng.chance(500) {
            return;
        }
        let Some((epoch, read)) = self.member.read.take() else {
            return;
        };
        self.trace(|_| format!("       {read:?}"));
        let slot = read.slot();
        self.coverage.hit(if epoch == self.member.epoch(slot) {
            Event::Read
        } else {
            Event::ReadLate
        });
        let is_deleted = read.position().get() < self.partitions[slot.index()].log.start;
        self.member.core.catch_up_finished(read, self.now);
        if is_deleted {
            self.report_log_start(slot);
        }
    }
}
