//! The entry points for records that crash a process, and the steps of the [crash guard](crate::parts::crashes::guard) in the
//! core's events.

use keyway_offsets::{HoleMap, Offset};
use keyway_rider::Sections;
use keyway_rider::ledger::Ledger;

use super::Core;
use crate::base::{
    Arrival, CrashEvent, CrashLoop, Gate, LaneIndex, PartitionSlot, Restored, ResultKind, Task,
    Timestamp,
};
use crate::parts::crashes::guard::Wave;
use crate::resilience::{Call, Charge};
use crate::state::lanes::LaneState;
use crate::state::partition::Phase;
use crate::steps::crash_guard::CrashHandler;

impl<P, G: Gate<P>> Core<P, G> {
    fn crash_handler(&mut self) -> Option<CrashHandler<'_, P>> {
        Some(CrashHandler {
            guard: self.crash_guard.as_mut()?,
            partitions: &mut self.partitions,
            routes: &self.routes,
            lanes: &self.lanes,
        })
    }

    /// Restores the crash marks and attempts of an assignment that begins with `map`.
    pub(super) fn restore_ledger(
        &mut self,
        slot: PartitionSlot,
        restored: &Restored,
        map: &HoleMap,
        now: Timestamp,
    ) {
        // Below the committed offset, the log was truncated.
        let committed = restored
            .committed
            .filter(|offset| *offset <= restored.start);
        let ledger = self.stored_ledger(slot, restored);
        let (marks, attempts) = committed
            .and(ledger)
            .map(|ledger| (ledger.marks, ledger.attempts))
            .unwrap_or_default();
        let (commit, wall) = (
            committed.map(|offset| (offset, restored.leader_epoch)),
            self.stats.wall(),
        );
        self.partitions[slot.index()]
            .attempts
            .restore(commit, &attempts, (wall, now));
        if let Some(mut handler) = self.crash_handler() {
            handler.open(slot, marks);
        }
        let partition = &mut self.partitions[slot.index()];
        partition.forget_complete_failures(map);
        partition.epoch_of_failures = if partition.has_failures() {
            restored.leader_epoch
        } else {
            None
        };
        self.apply_ledgers(now);
    }

    fn stored_ledger(&mut self, slot: PartitionSlot, restored: &Restored) -> Option<Ledger> {
        let guard = self.crash_guard.as_mut()?;
        let bytes = Sections::decode(restored.rider.bytes()?)?.ledger?;
        let ledger =
            Ledger::decode(&bytes).filter(|ledger| Some(ledger.committed) == restored.committed);
        guard
            .events
            .extend(ledger.is_none().then_some(CrashEvent::LedgerIgnored(slot)));
        ledger
    }

    /// Applies a change of the ledgers at once. Records that are queued at workers may have to wait for a wave.
    fn apply_ledgers(&mut self, now: Timestamp) {
        let Some(mut handler) = self.crash_handler() else {
            return;
        };
        let was_off = handler.guard.wave == Wave::Off;
        handler.update();
        handler.guard.needs_review = true;
        if was_off && handler.guard.wave != Wave::Off {
            self.recall_all();
        }
        self.schedule_ledger_commit(now);
    }

    fn schedule_ledger_commit(&mut self, now: Timestamp) {
        // A partition whose commit is in flight or backs off is committed again after that.
        for partition in &self.partitions {
            if partition.ledger.is_awaited() && partition.committed.not_before() <= now {
                self.commits.schedule_commit_at(now);
            } else if partition.ledger.owes_commit() {
                self.commits.mark_changed();
            }
        }
    }

    /// Forgets what is known about a partition's records, before its assignment ends.
    pub(super) fn forget_crashes(&mut self, slot: PartitionSlot) {
        let partition = &self.partitions[slot.index()];
        self.routes[partition.route.index()]
            .resilience
            .forget_partition(slot);
        if let Some(guard) = &mut self.crash_guard {
            guard.needs_review = true;
            if partition.ledger.open_quarantined().next().is_some() {
                guard.has_culprit = None;
            }
        }
    }

    /// Forgets the failures at offsets that a truncation of the log may have given to other records.
    #[inline]
    pub(super) fn forget_truncated_failures(
        &mut self,
        slot: PartitionSlot,
        arrivals: &[Arrival<P>],
    ) {
        self.partitions[slot.index()].check_failures_against(arrivals);
    }

    /// Records that a partition was read to the end of its log.
    pub(super) fn record_takeover_end(&mut self, slot: PartitionSlot, end: Offset) {
        if let Some(guard) = &mut self.crash_guard {
            self.partitions[slot.index()]
                .ledger
                .takeover_end
                .get_or_insert(end);
            guard.needs_review |= guard.is_active;
        }
    }

    /// Passes the calls that have returned to the guard.
    pub(super) fn report_to_crash_guard(&mut self, calls: &[Call], now: Timestamp) {
        let Some(mut handler) = self.crash_handler() else {
            return;
        };
        for call in calls {
            if call.kind != ResultKind::NotStarted && call.is_current {
                handler.record_return(&call.at, call.kind == ResultKind::Succeeded, now);
            }
        }
    }

    /// Gives up the blamed records, and ends or begins a wave.
    pub(super) fn review_crashes(&mut self, now: Timestamp) {
        let guard = self.crash_guard.as_ref();
        if guard.is_none_or(|guard| guard.deadline() > now) {
            return;
        }
        while !self.leases.is_halted() && self.advance_waves(now) {
            self.dispatch_all(now);
        }
        let is_halted = self.leases.is_halted();
        if let Some(guard) = &mut self.crash_guard {
            guard.needs_review = false;
            if let (Wave::Running { busy_until }, true) = (&mut guard.wave, is_halted) {
                (*busy_until, guard.probe_at) = (None, None);
                guard.slices.reset();
            }
        }
        self.schedule_ledger_commit(now);
    }

    /// Returns true if lanes were queued, or another step is due.
    fn advance_waves(&mut self, now: Timestamp) -> bool {
        let is_quiet = self.is_all_quiet();
        let Some(mut handler) = self.crash_handler() else {
            return false;
        };
        if let Some(index) = handler.take_culprit() {
            let mark_blamed = handler.guard.mark_blamed;
            self.give_up_blamed(index, mark_blamed, now);
            return true;
        }
        handler.advance(is_quiet, now);
        let admitted = handler.take_admitted();
        // The waves' slice may have ended while their commit was in flight.
        let is_due = handler.guard.wave != Wave::Storing
            && handler
                .guard
                .slices
                .waves_until()
                .is_some_and(|until| until <= now);
        for index in &admitted {
            self.queue_lane(*index, now);
        }
        is_due || !admitted.is_empty()
    }

    /// Treats a lane's first record as if its last attempt had failed.
    fn give_up_blamed(&mut self, index: LaneIndex, mark_blamed: fn(P, i64) -> P, now: Timestamp) {
        let lane = self.lanes.get_mut(index);
        lane.state = LaneState::Unqueued;
        let Some(Task { at, payload }) = lane.waiting.pop_front().map(|first| first.task) else {
            return;
        };
        let payload = mark_blamed(payload, self.stats.wall().millis(now));
        let partition = &mut self.partitions[at.slot.index()];
        let route = partition.route;
        partition.map.record_start(at.offset);
        self.start_limit.count(&at);
        self.gate.started(at.slot, at.offset);
        self.failure_handler()
            .count_failed(&at, &payload, Charge::Attempt, now);
        let exhausted = self.failure_handler().retry_policy(&at).exhausted;
        self.give_up(exhausted, at, payload, now);
        self.advance_lane(route, index, now);
        self.poll_gate(now);
    }

    /// Gives a lane's first record a lone call, if it is blamed.
    pub(super) fn pardon_blamed(&mut self, index: LaneIndex, now: Timestamp) {
        let lane = self.lanes.get(index);
        let ledger = &mut self.partitions[lane.slot.index()].ledger;
        if lane.front().is_some_and(|offset| ledger.pardon(offset)) {
            if let Some(mut handler) = self.crash_handler() {
                handler.set_awaits_success(false);
            }
            self.apply_ledgers(now);
        }
    }

    /// Closes the ledgers for a revoke's final commit of `slots`, or of all partitions. The others stay open, since a call
    /// that their revoke waits for may still crash.
    pub(super) fn close_revoked_ledgers(&mut self, slots: Option<&[PartitionSlot]>) {
        for (slot, partition) in (0..).map(PartitionSlot).zip(&mut self.partitions) {
            if partition.must_close_ledger() && slots.is_none_or(|slots| slots.contains(&slot)) {
                partition.ledger.close();
            }
        }
    }

    /// Closes the ledgers at a shutdown. A deploy may have fixed the crash, so each blamed record gets another lone call.
    pub(super) fn close_ledgers(&mut self) {
        let Some(mut handler) = self.crash_handler() else {
            return;
        };
        handler.set_awaits_success(false);
        for partition in &mut *handler.partitions {
            let ledger = &mut partition.ledger;
            for offset in Vec::from_iter(ledger.marks.suspects.keys().copied()) {
                ledger.pardon(offset);
            }
            ledger.close();
        }
    }

    /// Returns the partitions because of which records start in waves.
    pub fn crash_loops(&self) -> Vec<CrashLoop> {
        let partitions = PartitionSlot::range(self.partitions.len()).zip(&self.partitions);
        let affected = partitions.filter(|(_, partition)| {
            partition.phase == Phase::Assigned && partition.ledger.is_in_crash_loop()
        });
        let loops = affected.map(|(slot, partition)| {
            let quarantined = partition.ledger.open_quarantined();
            let worst = quarantined.max_by_key(|(_, record)| record.crashes);
            CrashLoop {
                slot,
                crashes: partition.ledger.marks.crashes,
                suspect: worst
                    .filter(|(_, record)| record.crashes > 0)
                    .map(|(offset, _)| offset),
            }
        });
        loops.collect()
    }

    /// Returns the records with which several outages of their route's dependency have begun.
    pub fn crash_suspects(&self) -> impl Iterator<Item = (PartitionSlot, Offset)> {
        self.routes
            .iter()
            .flat_map(|route| route.resilience.crash_suspects())
    }
}
