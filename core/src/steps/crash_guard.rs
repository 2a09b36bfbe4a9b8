//! The steps of the [crash guard](crate::parts::crashes::guard): takes over a ledger, chooses waves, and ends a crash loop.
//!
//! A lane whose first record is not in the wave waits in its partition's list. The next wave is chosen from these lists.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use keyway_offsets::Offset;
use keyway_rider::ledger::CrashMarks;

use crate::base::{
    CrashEvent, LaneIndex, Mutant, PartitionSlot, RouteId, TaskRef, Timestamp, mutated,
};
use crate::parts::crashes::guard::{CrashGuard, MAX_WAVE_RECORDS, RECOVERY_TIME, Wave};
use crate::parts::crashes::ledger::{Admits, CRASHES_OF_CULPRIT, PartitionLedger};
use crate::state::partition::{Partition, Phase};
use crate::state::route::Route;

/// Handler that decides which records the partitions' ledgers admit.
pub(crate) struct CrashHandler<'a, P> {
    pub(crate) guard: &'a mut CrashGuard<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a [Route<P>],
}

impl<P> CrashHandler<'_, P> {
    fn ledgers(&mut self) -> impl Iterator<Item = &mut PartitionLedger> {
        let assigned = self.partitions.iter_mut();
        let assigned = assigned.filter(|partition| partition.phase != Phase::Vacant);
        assigned.map(|partition| &mut partition.ledger)
    }

    /// Takes over the marks that a partition's previous owner has stored.
    pub(crate) fn open(&mut self, slot: PartitionSlot, marks: CrashMarks) {
        let ledger = &mut self.partitions[slot.index()].ledger;
        if ledger.open(marks, self.guard.process) {
            let event = CrashEvent::Crashed(slot, ledger.marks.crashes);
            self.guard.events.push(event);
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
            let has_suspects = !ledger.marks.suspects.is_empty();
            is_active |= has_suspects || ledger.marks.crashes > 0;
            ledger.admits = match wave {
                Wave::Off if has_suspects => Admits::AllButSuspects,
                Wave::Off => Admits::All,
                Wave::Storing => Admits::None,
                Wave::Running { .. } => Admits::Wave,
            };
        }
        (self.guard.is_active, self.guard.needs_review) = (is_active, is_active);
    }

    /// Ends the waves once no stored ledger lists one. A crash would otherwise be put down to that wave.
    fn end_waves(&mut self) {
        for ledger in self.ledgers() {
            ledger.set_running(BTreeSet::new(), false);
        }
        self.guard.wave = Wave::Storing;
        if self.ledgers().all(|ledger| !ledger.is_awaited()) {
            self.guard.wave = Wave::Off;
            if self.ledgers().next().is_some() {
                self.guard.events.push(CrashEvent::Recovered);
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
            let mut suspects = partition.ledger.marks.suspects.iter();
            let (offset, _) = suspects.find(|(offset, suspect)| {
                (suspect.is_blamed || (may_blame && suspect.crashes >= CRASHES_OF_CULPRIT))
                    && partition.queue.awaiting_wave.contains_key(offset)
                    && partition.hole_map_allows(**offset)
                    && !partition.paused_by_user
            })?;
            Some((slot, *offset))
        })?;
        let ledger = &mut self.partitions[slot.index()].ledger;
        let suspect = ledger.marks.suspects.get_mut(&offset)?;
        if !std::mem::replace(&mut suspect.is_blamed, true) {
            ledger.record_awaited_change();
            self.guard.events.push(CrashEvent::Blamed(slot, offset));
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
        self.update();
        match self.guard.wave {
            Wave::Off | Wave::Storing => {}
            Wave::Running { busy_until } => {
                let limit = self.routes.iter().filter_map(|route| route.max_call_time);
                let busy_until =
                    busy_until.unwrap_or(now.after(limit.max().unwrap_or(Duration::ZERO)));
                let is_over = is_quiet || now >= busy_until;
                self.guard.wave = Wave::Running {
                    busy_until: (!is_over).then_some(busy_until),
                };
                if is_over || mutated(Mutant::SuspectNotAlone) {
                    self.begin_wave(now);
                }
            }
        }
        if self.guard.wave == Wave::Storing
            && (mutated(Mutant::WaveNotAwaited)
                || self.ledgers().all(|ledger| !ledger.is_awaited()))
        {
            self.guard.wave = Wave::Running { busy_until: None };
        }
        self.update();
    }

    /// Forgets the crashes once their suspects are settled, or calls have returned for long enough.
    fn reset_if_over(&mut self, is_quiet: bool) {
        let has_suspects = self
            .ledgers()
            .any(|its| its.open_suspects().next().is_some());
        // Another record may crash the process at once, which must not undo what was found.
        let is_stored = is_quiet && self.ledgers().all(|ledger| !ledger.is_awaited());
        let has_culprit = self
            .guard
            .has_culprit
            .take_if(|_| !has_suspects && is_stored);
        if has_culprit == Some(false) {
            self.guard.events.push(CrashEvent::NoCulprit);
        }
        if has_culprit.is_some() || self.guard.has_recovered() {
            self.ledgers().for_each(PartitionLedger::reset);
            (self.guard.calls, self.guard.has_culprit) = (None, None);
        }
    }

    /// Chooses the next wave, if records wait for one.
    fn begin_wave(&mut self, now: Timestamp) {
        let mut chosen = vec![BTreeSet::new(); self.partitions.len()];
        let is_probe_due = self.guard.probe_at.is_some_and(|at| now >= at);
        let suspect = self.next_suspect(is_probe_due);
        if let Some((slot, offset, crashes)) = suspect {
            chosen[slot.index()].insert(offset);
            self.guard
                .events
                .push(CrashEvent::Alone(slot, offset, crashes));
        } else {
            for route in (0..).map(RouteId).take(self.routes.len()) {
                for (slot, offset) in self.wave_of(route) {
                    chosen[slot.index()].insert(offset);
                    self.guard.events.push(CrashEvent::InWave(slot, offset));
                }
            }
        }
        let probe_at = self.guard.probe_at.take();
        if chosen.iter().all(BTreeSet::is_empty) {
            let has_probe = self.next_suspect(true).is_some();
            self.guard.probe_at = has_probe.then(|| probe_at.unwrap_or(now.after(RECOVERY_TIME)));
            return;
        }
        for (partition, running) in self.partitions.iter_mut().zip(chosen) {
            let is_alone = suspect.is_some() && !running.is_empty();
            partition.ledger.set_running(running, is_alone);
        }
        self.guard.wave = Wave::Storing;
        self.guard.waves += 1;
    }

    /// Returns the partitions whose records could start. A route that has ready lanes and no calls waits for a limit of its
    /// own, such as its circuit breaker.
    fn candidates(&self) -> impl Iterator<Item = (PartitionSlot, &Partition<P>)> {
        let partitions = PartitionSlot::range(self.partitions.len()).zip(&*self.partitions);
        partitions.filter(|(_, partition)| {
            !partition.queue.awaiting_wave.is_empty()
                && partition.may_start()
                && self.routes[partition.route.index()].queue.is_empty()
        })
    }

    /// Returns the waiting suspect with the most crashes, and their number. While a success is awaited, those that have
    /// crashed alone run only as a probe, and each process chooses another.
    fn next_suspect(&self, is_probe: bool) -> Option<(PartitionSlot, Offset, u8)> {
        let waiting = self.candidates().flat_map(|(slot, partition)| {
            let suspects = partition.ledger.open_suspects();
            suspects
                .filter(|(offset, _)| partition.queue.awaiting_wave.contains_key(offset))
                .map(move |(offset, suspect)| (slot, offset, suspect.crashes))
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

    /// Returns as many records as the route can run at once: the lowest offsets of its partitions, in turn.
    fn wave_of(&self, route: RouteId) -> Vec<(PartitionSlot, Offset)> {
        let state = &self.routes[route.index()];
        // A sequence's next record may be in the same lane.
        let per_partition = if state.is_sequential() {
            1
        } else {
            MAX_WAVE_RECORDS
        };
        let partitions = self.candidates().filter(|(_, its)| its.route == route);
        let mut partitions: Vec<_> = partitions.collect();
        let first = self.guard.waves % partitions.len().max(1);
        partitions.rotate_left(first);
        let mut records = Vec::new();
        for (slot, partition) in partitions {
            let waiting = partition.queue.awaiting_wave.keys();
            let waiting =
                waiting.filter(|offset| !partition.ledger.marks.suspects.contains_key(offset));
            records.extend(
                (0..per_partition)
                    .zip(waiting)
                    .map(|(rank, offset)| (rank, slot, *offset)),
            );
        }
        records.sort_by_key(|(rank, _, _)| *rank);
        let wave = records.into_iter().take(state.max_running_records());
        wave.map(|(_, slot, offset)| (slot, offset)).collect()
    }

    /// Removes and returns the waiting lanes that their ledger now admits.
    pub(crate) fn take_admitted(&mut self) -> Vec<LaneIndex> {
        let mut admitted = Vec::new();
        for Partition { ledger, queue, .. } in &mut *self.partitions {
            let waiting = &mut queue.awaiting_wave;
            match ledger.admits {
                Admits::None => {}
                Admits::Wave => {
                    let running = ledger.marks.running.iter();
                    admitted.extend(running.filter_map(|offset| waiting.remove(offset)));
                }
                Admits::All | Admits::AllButSuspects => waiting.retain(|offset, index| {
                    admitted.extend(ledger.admits(*offset).then_some(*index));
                    !ledger.admits(*offset)
                }),
            }
        }
        admitted
    }
}
