//! The membership lease: a member starts records only while it has recent proof that it is still in its group.
//!
//! ```text
//!                    no proof for the lease's length
//!          valid ---------------------------------------> expired: nothing starts, in-flight attempts
//!            ^                                               |      are cancelled and use no attempt
//!            '------------------- proof --------------------'
//! ```
//!
//! Workers compare the deadline in [`Leases`](crate::Leases) with their own clock, so expiry needs no help from the
//! member's thread. Expiry is sticky: the first thread to detect it sets a flag, and only the core clears the flag,
//! after closing every lane with records in flight. So a renewal can't let a record overtake an earlier record that a
//! worker declined to start.

use std::collections::BTreeSet;
use std::time::Duration;

use super::lanes::LaneTable;
use crate::base::{LaneIndex, Mutant, Timestamp, WorkerReport, mutated};
use crate::resilience::discount_cancelled;

/// The core's side of the membership lease.
#[derive(Debug, Default)]
pub(crate) struct MembershipLease {
    /// The lease duration; `None` if the member needs no lease.
    length: Option<Duration>,
    until: Timestamp,
    expired_at: Option<Timestamp>,
    /// True if the lease was renewed, and stays expired until the next tick.
    is_resume_due: bool,
    /// Lanes whose attempts were in flight at an expiry, and so were cancelled.
    interrupted: BTreeSet<LaneIndex>,
}

impl MembershipLease {
    /// Returns when a valid lease expires, or a renewed one resumes.
    pub(crate) fn deadline(&self) -> Timestamp {
        match (self.length, self.expired_at) {
            (Some(_), None) => self.until,
            _ if self.is_resume_due => Timestamp::ZERO,
            _ => Timestamp::NEVER,
        }
    }

    /// Records that a lane has nothing in flight any more. Its next attempts count as usual.
    #[inline]
    pub(crate) fn record_lane_returned(&mut self, lane: LaneIndex) {
        if !self.interrupted.is_empty() {
            self.interrupted.remove(&lane);
        }
    }

    /// Returns the time at which half of the lease has elapsed. Routine commits renew the lease earlier; after this
    /// time a keep-alive commit is needed.
    pub(crate) fn renewal_due_at(&self) -> Timestamp {
        self.length
            .map_or(Timestamp::NEVER, |length| self.until.before(length / 2))
    }

    pub(crate) fn require(&mut self, length: Duration) {
        self.length = Some(length);
    }

    /// Extends the lease after a proof of membership. Returns the new deadline, or `None` if it does not move.
    pub(crate) fn extend(&mut self, sent_at: Timestamp, now: Timestamp) -> Option<Timestamp> {
        let length = self.length?;
        let until = if mutated(Mutant::LeaseFromResponse) {
            now.after(length)
        } else {
            sent_at.after(length)
        };
        if until <= self.until.max(now) {
            return None;
        }
        self.until = until;
        Some(until)
    }

    pub(crate) fn expired_at(&self) -> Option<Timestamp> {
        self.expired_at
    }

    pub(crate) fn postpone_resume(&mut self) {
        self.is_resume_due = true;
    }

    pub(crate) fn is_resume_due(&self) -> bool {
        self.is_resume_due
    }

    /// Ends the expiry, and returns the new deadline; `None` if that has passed too.
    pub(crate) fn resume(&mut self, now: Timestamp) -> Option<Timestamp> {
        self.is_resume_due = false;
        (now < self.until).then(|| {
            self.expired_at = None;
            self.until
        })
    }

    /// Marks the lease as expired, and closes every lane that has records in flight.
    pub(crate) fn expire<P>(&mut self, lanes: &mut LaneTable<P>, now: Timestamp) {
        self.expired_at = Some(now);

        let in_flight = lanes.with_records().filter(|(_, lane)| lane.in_flight > 0);
        let in_flight: Vec<_> = in_flight.map(|(index, _)| index).collect();
        for index in in_flight {
            // As after a failure, the lane is closed until all its records have returned, and is then reopened.
            if !mutated(Mutant::ExpiryLeavesLanesOpen) {
                lanes.get_mut(index).close();
            }
            self.interrupted.insert(index);
        }
    }

    /// Hides the failures of attempts that an expiry has cancelled. Every worker report passes through this first.
    pub(crate) fn discount_cancelled<P>(
        &self,
        report: &mut WorkerReport<P>,
        lanes: &mut LaneTable<P>,
    ) {
        if self.interrupted.is_empty() {
            return;
        }
        discount_cancelled(report, |at| {
            let is_cancelled = self.interrupted.contains(&at.lane);
            if is_cancelled {
                lanes.get_mut(at.lane).mark_failed(at.offset);
            }
            is_cancelled
        });
    }
}
