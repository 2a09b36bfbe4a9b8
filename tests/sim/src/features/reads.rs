//! The two consumers: the group's, and the one that catches up.

use keyway_core::Ordering;

use super::Event;
use super::scenario::Kind;
use super::world::{SLOT, World};
use crate::driver::Check;
use crate::steps::fetch::offset_of;

impl World {
    /// Returns true if the log has lost records that the group consumer or the restored commit has covered.
    pub(super) fn is_truncated(&self) -> bool {
        let assignment = &self.member.assignment;
        self.log.epoch_end(assignment.leader_epoch)
            < assignment.position.max(assignment.restored_end)
    }

    pub(super) fn fetch(&mut self) -> Check {
        if self.is_truncated() || self.member.assignment.position < self.log.start {
            return self.restart();
        }
        let member = &mut self.member;
        let ordering = if member.kind == Kind::Unordered {
            Ordering::Unordered
        } else {
            Ordering::Key
        };
        let fetched = self.log.from(member.assignment.position);
        let fetched = &fetched[..fetched.len().min(self.rng.between(1, 8))];
        let arrivals = fetched.iter().map(|record| {
            record.arrival(
                member
                    .names
                    .lane(ordering, SLOT, record.at(), record.ordering_key()),
            )
        });
        let mut arrivals: Vec<_> = arrivals.collect();
        member
            .core
            .records(SLOT, member.epoch(), &mut arrivals, self.now);
        if let Some(last) = fetched[..fetched.len() - arrivals.len()].last() {
            member.assignment.position = last.offset + 1;
            member.assignment.leader_epoch =
                member.assignment.leader_epoch.max(Some(last.leader_epoch));
        }
        if self.rng.chance(100) {
            self.report_log_start();
        }
        Ok(())
    }

    fn report_log_start(&mut self) {
        let deleted = self
            .member
            .core
            .key_isolation()
            .log_start_reached(SLOT, offset_of(self.log.start));
        self.coverage
            .hit_many(Event::Deleted, u64::from(deleted.is_some()));
    }

    pub(super) fn request_read(&mut self) {
        if self.member.read.is_none() {
            let read = self.member.core.key_isolation().next_read(self.now);
            self.member.read = read.map(|read| (read, self.member.epoch()));
        }
    }

    /// Offers up to `count` records of the log as it is now to the catch-up read. Returns false if it can't go on.
    pub(super) fn offer_records(&mut self, count: usize) -> bool {
        let Some((read, _)) = self
            .member
            .read
            .as_mut()
            .filter(|(read, _)| read.position().get() >= self.log.start)
        else {
            return false;
        };
        for record in self.log.from(read.position().get()).iter().take(count) {
            if !read.offer(
                record.at(),
                Some(record.leader_epoch),
                record.hash(),
                |lane| record.arrival(lane),
            ) {
                break;
            }
        }
        read.wants_more() && read.position().get() < self.log.end
    }

    /// Continues the catch-up read, or delivers it.
    pub(super) fn read(&mut self) {
        let count = self.rng.pick(&[1, 4, 30]);
        let may_go_on = (self.has_faults && self.rng.chance(300)) || self.offer_records(count);
        if may_go_on && self.rng.chance(500) {
            return;
        }
        let Some((read, epoch)) = self.member.read.take() else {
            return;
        };
        self.trace(|_| format!("       {read:?}"));
        self.coverage.hit(if epoch == self.member.epoch() {
            Event::Read
        } else {
            Event::ReadLate
        });
        let is_deleted = read.position().get() < self.log.start;
        self.member
            .core
            .key_isolation()
            .read_finished(read, self.now);
        if is_deleted {
            self.report_log_start();
        }
    }
}
