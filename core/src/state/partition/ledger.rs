//! What a partition's assignment takes over from earlier ones, and leaves for later ones: crash marks and attempts.

use keyway_offsets::{HoleMap, Offset};
use keyway_rider::ledger::Ledger;

use super::{Partition, Phase};
use crate::base::{Arrival, Mutant, mutated};

impl<P> Partition<P> {
    /// Returns true if a record's completion must be passed to [`Partition::forget_failures`].
    #[inline]
    pub(crate) fn has_failures(&self) -> bool {
        let marks = &self.ledger.marks;
        !self.attempts.is_empty() || !marks.suspects.is_empty() || !marks.running.is_empty()
    }

    pub(crate) fn forget_failures(&mut self, offset: Offset) {
        self.attempts.forget(offset);
        self.ledger.forget(offset);
    }

    /// Forgets the restored failures of the records that `map` has as complete.
    pub(crate) fn forget_complete_failures(&mut self, map: &HoleMap) {
        self.retain_failures(|offset| !map.is_complete(offset));
    }

    /// Forgets the restored failures from the first record that is newer than every record that the previous owner had read.
    /// The log may have been truncated there, so that other records have the offsets.
    #[inline]
    pub(crate) fn check_failures_against(&mut self, arrivals: &[Arrival<P>]) {
        let Some(known) = self.epoch_of_failures else {
            return;
        };
        if let Some(newer) = arrivals
            .iter()
            .find(|arrival| arrival.leader_epoch > Some(known))
        {
            self.epoch_of_failures = None;
            let is_ignored = mutated(Mutant::LedgerSurvivesTruncation);
            self.retain_failures(|offset| offset < newer.offset || is_ignored);
        }
    }

    fn retain_failures(&mut self, is_kept: impl Fn(Offset) -> bool) {
        self.attempts.retain(&is_kept);
        let quarantined = &mut self.ledger.marks.suspects;
        quarantined.retain(|offset, _| is_kept(*offset));
    }

    /// Records that attempts have changed, if they are stored.
    pub(crate) fn record_attempts_changed(&mut self) {
        if self.ledger.marks.process.is_some() {
            self.ledger.record_change();
        }
    }

    /// Takes the ledger's snapshot for a commit of this offset. Returns it unless it is empty.
    pub(crate) fn plan_ledger(&mut self, committed: Offset) -> Option<Ledger> {
        let ledger = Ledger {
            committed,
            marks: self.ledger.marks.clone(),
            attempts: self.attempts.to_store(),
        };
        self.ledger.begin_plan(ledger.marks.running.clone());
        (!ledger.is_empty()).then_some(ledger)
    }

    /// Returns true if the partition is being revoked, and its next owner would take that for a crash.
    pub(crate) fn must_close_ledger(&self) -> bool {
        self.phase == Phase::Revoking
            && self.ledger.marks.process.is_some()
            && !mutated(Mutant::RevokeLeavesOpen)
    }

    /// Returns true if records wait for a commit of the ledger, or for their wave.
    pub(crate) fn awaits_ledger(&self) -> bool {
        !self.queue.awaiting_wave.is_empty()
            || (self.ledger.is_opening && self.buffered.records() > 0)
    }
}
