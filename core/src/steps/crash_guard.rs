//! The steps of the [crash guard](crate::parts::crashes::guard): takes over a ledger, chooses lone calls, and ends a crash loop.
//!
//! A lane whose first record is not in the wave waits in its partition's list. The [waves] are refilled from these lists.
//!
//! A crash takes all calls in flight with it, so a record is blamed only for crashes during which it ran alone. Waves
//! begin after the second crash, because one kill is routine and waves need frequent commits.

mod waves;

use std::cmp::Reverse;
use std::time::Duration;

use keyway_offsets::Offset;
use keyway_rider::ledger::CrashMarks;

use crate::base::{CrashEvent, LaneIndex, Mutant, PartitionSlot, TaskRef, Timestamp, mutated};
use crate::parts::crashes::guard::{CrashGuard, RECOVERY_TIME, Wave};
use crate::parts::crashes::ledger::{
    Admits, CRASHES_OF_CULPRIT, CRASHES_OF_SEARCH, PartitionLedger,
};
use crate::state::lanes::LaneTable;
use crate::state::partition::{Partition, Phase};
use crate::state::route::Route;

/// Handler that decides which records the partitions' ledgers admit.
pub(crate) struct CrashHandler<'a, P> {
    pub(crate) guard: &'a mut CrashGuard<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a [Route<P>],
    pub(crate) lanes: &'a LaneTable<P>,
}

impl<P> CrashHandler<'_, P> {
    fn ledgers(&mut self) -> impl Iterator<Item = &mut PartitionLedger> {
        let assigned = self.partitions.iter_mut();
        let assigned = assigned.filter(|partition| partition.phase != Phase::Vacant);
        assigned.map(|partition| &mut partition.ledger)
    }

    fn has_barrier(&mut self) -> bool {
        self.ledgers().any(|ledger| ledger.is_barrier())
    }

    fn has_quarantined(&mut self) -> bool {
        self.ledgers()
            .any(|ledger| ledger.open_quarantined().next().is_some())
    }

    /// Returns true if a ledger has a record as running alone.
    fn has_lone_call(&mut self) -> bool {
        self.ledgers().any(|ledger| ledger.marks.is_alone)
    }

    /// Takes over the marks that a partition's previous owner has stored.
    pub(crate) fn open(&mut self, slot: PartitionSlot, marks: CrashMarks) {
        let ledger = &mut self.partitions[slot.index()].ledger;
        if ledger.open(marks, self.guard.process) {
            let event = CrashEvent::Crashed(slot, ledger.marks.crashes);
            self.guard.events.push_back(event);
        }
        if ledger.marks.crashes > 0 {
            self.guard.calls = None;
        }
        let awaits_success = self.guard.awaits_success || ledger.marks.awaits_success;
        self.set_awaits_success(awaits_success);
    }

    pub(crate) fn set_awaits_success(&mut self, awaits_success: bool) {
        self.guard.awaits_success = awaits_success;
        for ledger in self.ledgers() {
            if std::mem::replace(&mut ledger.marks.awaits_success, awaits_success) != awaits_success
            {
                ledger.record_change();
            }
        }
    }

    /// Begins or ends the waves, as the ledgers require, and updates what each admits.
    pub(crate) fn update(&mut self) {
        let is_in_loop = self.ledgers().any(|ledger| ledger.is_in_crash_loop());
        match (self.guard.wave, is_in_loop) {
            (Wave::Off, true) => self.guard.wave = Wave::Running { busy_until: None },
            (Wave::Off, false) | (_, true) => {}
            (_, false) => self.end_waves(),
        }
        let wave = self.guard.wave;
        let mut is_active = self.guard.awaits_success || wave != Wave::Off;
        for ledger in self.ledgers() {
            let has_quarantined = !ledger.marks.suspects.is_empty();
            is_active |= has_quarantined || ledger.marks.crashes > 0;
            ledger.admits = match wave {
                Wave::Off if has_quarantined => Admits::AllButQuarantined,
                Wave::Off => Admits::All,
                Wave::Storing => Admits::None,
                Wave::Running { .. } => Admits::Wave,
            };
        }
        (self.guard.is_active, self.guard.needs_review) = (is_active, is_active);
    }

    /// Ends the waves once no stored ledger lists one. A crash would otherwise be put down to that wave.
    fn end_waves(&mut self) {
        self.ledgers().for_each(PartitionLedger::clear_running);
        self.guard.slices.reset();
        self.guard.wave = Wave::Storing;
        if !self.has_barrier() {
            self.guard.wave = Wave::Off;
            if self.ledgers().next().is_some() {
                self.guard.events.push_back(CrashEvent::Recovered);
            }
        }
    }

    /// Records that a call has returned under the current assignment.
    pub(crate) fn record_return(&mut self, at: &TaskRef, has_succeeded: bool, now: Timestamp) {
        if self.partitions[at.slot.index()]
            .ledger
            .record_return(at.offset)
        {
            self.guard.has_culprit.get_or_insert(false);
            self.guard.calls = None;
            self.guard.slices.end_lone_call(now);
        } else if self.guard.slices.delays_quarantined() {
            // This is no sign of recovery, since the culprit may be waiting. Another listed record starts now, so the drain's
            // timeout restarts.
            if let Wave::Running { busy_until } = &mut self.guard.wave {
                *busy_until = None;
            }
        } else {
            self.guard.calls.get_or_insert((now, now)).1 = now;
        }
        if has_succeeded && self.guard.awaits_success {
            self.set_awaits_success(false);
        }
    }

    /// Blames a waiting record that has crashed the process often enough, and takes its lane from the wait list.
    pub(crate) fn take_culprit(&mut self) -> Option<LaneIndex> {
        let may_blame = !self.guard.awaits_success;
        let slots = PartitionSlot::range(self.partitions.len());
        let (slot, offset) = slots.zip(&*self.partitions).find_map(|(slot, partition)| {
            let mut quarantined = partition.ledger.marks.suspects.iter();
            let (offset, _) = quarantined.find(|(offset, record)| {
                (record.is_blamed || (may_blame && record.crashes >= CRASHES_OF_CULPRIT))
                    && partition.queue.awaiting_wave.contains_key(offset)
                    && partition.hole_map_allows(**offset)
                    && !partition.paused_by_user
            })?;
            Some((slot, *offset))
        })?;
        let ledger = &mut self.partitions[slot.index()].ledger;
        let record = ledger.marks.suspects.get_mut(&offset)?;
        if !std::mem::replace(&mut record.is_blamed, true) {
            ledger.record_awaited_change();
            self.guard
                .events
                .push_back(CrashEvent::Blamed(slot, offset));
            self.guard.has_culprit = Some(true);
            self.set_awaits_success(true);
        }
        self.partitions[slot.index()]
            .queue
            .awaiting_wave
            .remove(&offset)
    }

    /// Moves the guard on by one step. `is_quiet` is true if no call or write is in flight.
    pub(crate) fn advance(&mut self, is_quiet: bool, now: Timestamp) {
        self.reset_if_over(is_quiet);
        self.reset_where_finished();
        self.update();
        let is_in_slice = self.advance_slice(now);
        if let (Wave::Running { busy_until }, false) = (self.guard.wave, is_in_slice) {
            let busy_until = self
                .drain_until(busy_until, now)
                .filter(|until| !is_quiet && now < *until);
            self.guard.wave = Wave::Running { busy_until };
            if busy_until.is_none() || mutated(Mutant::QuarantinedNotAlone) {
                self.list_next(now);
            }
        }
        if self.guard.wave == Wave::Storing
            && (mutated(Mutant::WaveNotAwaited) || !self.has_barrier())
        {
            self.guard.wave = Wave::Running { busy_until: None };
        }
        self.update();
    }

    /// Rolls the wave between two lone calls. Returns false once its time is up, or if it has no records.
    fn advance_slice(&mut self, now: Timestamp) -> bool {
        if !self.guard.slices.delays_quarantined() || self.guard.wave == Wave::Storing {
            return false;
        }
        if self.next_quarantined(false, |_| true).is_none() || self.keeps_crashing() {
            self.guard.slices.reset();
            return false;
        }
        if self
            .guard
            .slices
            .waves_until()
            .is_some_and(|until| now < until)
        {
            self.refill_waves(|_| true);
            if self
                .ledgers()
                .any(|ledger| ledger.listed().next().is_some())
            {
                self.guard.probe_at = None;
                self.guard.wave = if self.has_barrier() {
                    Wave::Storing
                } else {
                    Wave::Running { busy_until: None }
                };
                return true;
            }
        }
        self.guard.slices.drain_waves(now);
        false
    }

    /// Returns true if there were enough crashes to blame a record, and none was. The waves themselves may be the cause, as
    /// through their memory. They get no more slices then, since each crash would add quarantined records and the search would never end.
    fn keeps_crashing(&mut self) -> bool {
        self.guard.has_culprit != Some(true)
            && self
                .ledgers()
                .any(|ledger| ledger.marks.crashes >= CRASHES_OF_SEARCH)
    }

    /// Returns until when the calls in flight are waited for; `None` if the wave rolls on. It stops around each lone call.
    fn drain_until(&mut self, so_far: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
        let has_quarantined = self.has_quarantined();
        let must_drain = self.has_lone_call()
            || (self.guard.has_culprit.is_some() && !has_quarantined)
            || self
                .next_quarantined(self.is_probe_due(now), |_| true)
                .is_some();
        let limit = self.routes.iter().map(|route| route.config.max_call_time);
        must_drain.then(|| so_far.unwrap_or(now.after(limit.max().unwrap_or(Duration::ZERO))))
    }

    fn is_probe_due(&self, now: Timestamp) -> bool {
        self.guard.probe_at.is_some_and(|at| now >= at)
    }

    /// Forgets a partition's crashes once every record that can have caused them is complete and committed.
    fn reset_where_finished(&mut self) {
        if self.guard.has_culprit.is_some() {
            return;
        }
        for partition in &mut *self.partitions {
            let Some(end) = partition.ledger.takeover_end else {
                continue;
            };
            let is_finished =
                partition.committed_offset >= Some(end) && partition.deferred.is_empty();
            if is_finished || mutated(Mutant::ForgetsWhenFetched) {
                partition.ledger.reset();
            }
        }
    }

    /// Forgets the crashes once their quarantined records are settled, or calls have returned for long enough.
    fn reset_if_over(&mut self, is_quiet: bool) {
        let has_quarantined = self.has_quarantined();
        // Another record may crash the process at once, which must not undo what was found.
        let is_stored = is_quiet && !self.has_barrier();
        let has_culprit = self
            .guard
            .has_culprit
            .take_if(|_| !has_quarantined && is_stored);
        if has_culprit == Some(false) {
            self.guard.events.push_back(CrashEvent::NoCulprit);
        }
        if has_culprit.is_some() || self.guard.has_recovered() {
            self.ledgers().for_each(PartitionLedger::reset);
            (self.guard.calls, self.guard.has_culprit) = (None, None);
        }
    }

    /// Lists the next quarantined record for its lone call, or else refills the wave.
    fn list_next(&mut self, now: Timestamp) {
        // A route that has ready lanes and no calls waits for a limit of its own, such as its circuit breaker.
        let can_start = |route: &Route<P>| route.queue.is_empty();
        let probe_at = self.guard.probe_at;
        // A lone record that waits for a rate limit must not lose its place.
        let has_lone = self.has_lone_call();
        if let Some((slot, offset, crashes)) =
            self.next_quarantined(self.is_probe_due(now), can_start)
        {
            self.ledgers().for_each(PartitionLedger::clear_running);
            self.partitions[slot.index()].ledger.list_alone(offset);
            self.guard.slices.begin_lone_call(now);
            self.guard
                .events
                .push_back(CrashEvent::Alone(slot, offset, crashes));
        } else if self.refill_waves(|route| !has_lone || can_start(route)) {
            let alone = self.ledgers().filter(|ledger| ledger.marks.is_alone);
            alone.for_each(PartitionLedger::clear_running);
        } else {
            let has_probe =
                self.guard.awaits_success && self.next_quarantined(true, can_start).is_some();
            self.guard.probe_at = has_probe.then(|| probe_at.unwrap_or(now.after(RECOVERY_TIME)));
            return;
        }
        self.guard.probe_at = None;
        if self.has_barrier() {
            self.guard.wave = Wave::Storing;
        }
    }

    /// Returns the waiting quarantined record with the most crashes, and their number. While a success is awaited, those that have
    /// crashed alone run only as a probe, and each process chooses another.
    fn next_quarantined(
        &self,
        is_probe: bool,
        can_start: impl Fn(&Route<P>) -> bool,
    ) -> Option<(PartitionSlot, Offset, u8)> {
        let partitions = PartitionSlot::range(self.partitions.len()).zip(&*self.partitions);
        let candidates = partitions.filter(|(_, partition)| {
            partition.may_start() && can_start(&self.routes[partition.route.index()])
        });
        let waiting = candidates.flat_map(|(slot, partition)| {
            let quarantined = partition.ledger.open_quarantined();
            quarantined
                .filter(|(offset, _)| partition.queue.awaiting_wave.contains_key(offset))
                .map(move |(offset, record)| (slot, offset, record.crashes))
        });
        if is_probe && self.guard.awaits_success {
            let waiting: Vec<_> = waiting.collect();
            return waiting
                .get(self.guard.process as usize % waiting.len().max(1))
                .copied();
        }
        let max_crashes = if self.guard.awaits_success {
            0
        } else {
            CRASHES_OF_CULPRIT - 1
        };
        waiting
            .filter(|(_, _, crashes)| *crashes <= max_crashes)
            .min_by_key(|(_, _, crashes)| Reverse(*crashes))
    }

    /// Removes and returns the waiting lanes that their ledger now admits.
    pub(crate) fn take_admitted(&mut self) -> Vec<LaneIndex> {
        let mut admitted = Vec::new();
        for Partition { ledger, queue, .. } in &mut *self.partitions {
            let waiting = &mut queue.awaiting_wave;
            match ledger.admits {
                Admits::None => {}
                Admits::Wave => {
                    let running = ledger
                        .marks
                        .running
                        .iter()
                        .filter(|offset| ledger.admits(**offset));
                    admitted.extend(running.filter_map(|offset| waiting.remove(offset)));
                }
                Admits::All | Admits::AllButQuarantined => waiting.retain(|offset, index| {
                    admitted.extend(ledger.admits(*offset).then_some(*index));
                    !ledger.admits(*offset)
                }),
            }
        }
        admitted
    }
}
