//! Records that crash the member, and the invariants of the failure ledger. They see only stored ledgers and calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_core::{CrashEvent, PartitionSlot, Task, TaskRef, Timestamp};
use keyway_offsets::Offset;
use keyway_rider::ledger::{CrashMarks, Ledger};
use keyway_rider::{Rider, Sections};

use super::Event;
use super::log::Record;
use super::scenario::Kind;
use super::world::World;
use crate::driver::{Check, ensure};

/// The max number of crashes that one poison record may cause.
const MAX_CRASHES: usize = 6;

/// The number of crashes during its lone calls that a record must have to be blamed.
const CRASHES_OF_CULPRIT: usize = 3;

/// After this long without a crash, a process may forget the earlier ones.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// A second record is blamed only after a success, so good records keep arriving at this interval.
const APPEND_INTERVAL: Duration = Duration::from_secs(5);

/// What the crashes of a run have shown.
#[derive(Default)]
pub(super) struct Crashes {
    /// The ids of the records that crash the member.
    pub(super) poison: BTreeSet<u64>,
    /// The number of crashes that they have caused.
    count: usize,
    /// The id of the record that has caused the latest crash, and when, until the next process has found something out.
    unexplained: Option<(u64, Timestamp)>,
    /// For each record's id, the number of crashes while a stored ledger had it as running alone.
    alone: BTreeMap<u64, usize>,
    /// The id of the record that the stored ledger has as running alone.
    pub(super) marked: BTreeMap<PartitionSlot, u64>,
    /// The records whose lone call was reported, and that were not chosen for another since.
    returned: BTreeSet<(PartitionSlot, Offset)>,
    /// For each record's id, the number of its attempts that the current assignment has restored.
    restored_attempts: BTreeMap<u64, u32>,
}

/// Returns the rider that stores a ledger.
pub(super) fn rider_of(ledger: Option<&Ledger>) -> Rider {
    ledger.map_or(Rider::None, |ledger| {
        let mut sections = Sections::default();
        sections.ledger = Some(ledger.encode(usize::MAX));
        Rider::Present(sections.encode())
    })
}

impl World {
    fn stored_ledger(&self, slot: PartitionSlot) -> Option<&Ledger> {
        self.partitions[slot.index()]
            .stored
            .as_ref()?
            .ledger
            .as_ref()
    }

    fn stored_marks(&self, slot: PartitionSlot) -> Option<&CrashMarks> {
        self.stored_ledger(slot).map(|ledger| &ledger.marks)
    }

    fn id_at(&self, slot: PartitionSlot, offset: i64) -> Option<u64> {
        let found = self.partitions[slot.index()].log.from(offset).first();
        found
            .filter(|record| record.offset == offset)
            .map(|record| record.id)
    }

    /// Checks a record that is dispatched against the stored ledgers.
    pub(super) fn check_marks(&mut self, at: &TaskRef, record: &Record) -> Check {
        if !self.scenario.remembers_failures {
            return Ok(());
        }
        let used = self
            .crashes
            .restored_attempts
            .remove(&record.id)
            .unwrap_or(0);
        self.coverage
            .hit_many(Event::AttemptsRestored, used.min(1).into());
        ensure(at.attempt > used, "attempts", || {
            format!("{record:?} starts attempt {} after {used}", at.attempt)
        })?;
        let marks = self.stored_marks(at.slot);
        let is_open = marks.is_some_and(|marks| marks.process == Some(self.member.process));
        ensure(is_open, "ledger", || {
            format!("{record:?} starts under {marks:?}")
        })?;
        let is_alone = marks.is_some_and(|its| its.is_alone && its.running.contains(&at.offset));
        // Time passes at random in the first phase, so the wait for other calls may be over.
        let in_flight = self.member.core.load().1;
        ensure(
            !is_alone || in_flight == 1 || self.has_faults,
            "alone",
            || format!("{record:?} starts among {in_flight} records"),
        )
    }

    /// Notes a record whose call has returned. An expired lease may cancel its result.
    pub(super) fn note_return(&mut self, at: &TaskRef) {
        if self.scenario.lease.is_none() {
            self.crashes.returned.insert((at.slot, at.offset));
        }
    }

    /// Checks that a planned ledger is open, unless the partition's own final commit was requested.
    fn check_open(&self, slot: PartitionSlot, ledger: Option<&Ledger>) -> Check {
        let must_be_open =
            self.scenario.remembers_failures && !self.member.assignments[slot.index()].is_closing;
        let is_open = ledger.is_some_and(|its| its.marks.process == Some(self.member.process));
        ensure(is_open || !must_be_open, "ledger", || {
            format!("{slot:?} plans {ledger:?} before its final commit")
        })
    }

    /// Checks that a planned ledger still counts a crash whose cause is uncommitted.
    fn check_remembered(&self, slot: PartitionSlot, ledger: Option<&Ledger>) -> Check {
        let is_ahead = self.crashes.unexplained.is_some_and(|(id, at)| {
            let mut uncommitted = self.partitions[slot.index()].uncommitted();
            self.now.since(at) < RECOVERY_TIME && uncommitted.any(|record| record.id == id)
        });
        let is_forgotten = ledger.is_some_and(|its| its.marks.crashes == 0);
        ensure(!(is_ahead && is_forgotten), "ledger", || {
            format!("{ledger:?} forgets a crash whose cause is still ahead")
        })
    }

    /// Checks that a planned ledger does not have a record as running alone after its call.
    pub(super) fn check_planned(&self, slot: PartitionSlot, ledger: Option<&Ledger>) -> Check {
        self.check_open(slot, ledger)?;
        self.check_remembered(slot, ledger)?;
        let marks = ledger
            .map(|ledger| &ledger.marks)
            .filter(|marks| marks.is_alone);
        let lone = marks.and_then(|marks| marks.running.first());
        let has_returned =
            lone.is_some_and(|offset| self.crashes.returned.contains(&(slot, *offset)));
        ensure(!has_returned, "alone", || {
            format!("{marks:?} is planned after the call")
        })
    }

    /// Checks that a revoke which has ended in order leaves no crash to count.
    pub(super) fn check_closed(&self, slot: PartitionSlot) -> Check {
        let marks = self.stored_marks(slot);
        let is_open = marks.is_some_and(|marks| marks.process == Some(self.member.process));
        ensure(
            !is_open || !self.member.core.is_clean(slot),
            "ledger",
            || format!("a revoke leaves {marks:?}"),
        )
    }

    /// Notes the attempts that an assignment restores, for the records that were in the log when they were stored.
    pub(super) fn restore_attempts(&mut self, slot: PartitionSlot) {
        let partition = &self.partitions[slot.index()];
        for record in &partition.log.records {
            self.crashes.restored_attempts.remove(&record.id);
        }
        let is_unchanged = partition
            .stored
            .as_ref()
            .is_some_and(|commit| commit.leader_epoch == Some(partition.log.leader_epoch()));
        let stored = self.stored_ledger(slot).filter(|_| is_unchanged);
        let attempts = stored.iter().flat_map(|ledger| &ledger.attempts);
        let attempts =
            attempts.filter_map(|used| Some((self.id_at(slot, used.offset.get())?, used.count)));
        let attempts: Vec<_> = attempts.collect();
        self.crashes.restored_attempts.extend(attempts);
    }

    /// Notes which record a ledger that has just been stored has as running alone.
    pub(super) fn note_stored_marks(&mut self, slot: PartitionSlot) {
        let marks = self.stored_marks(slot).filter(|marks| marks.is_alone);
        let offset = marks.and_then(|marks| marks.running.first().copied());
        let id = offset.and_then(|offset| {
            self.member.assignments[slot.index()]
                .fetched
                .get(&offset.get())
        });
        match id {
            Some(id) => self.crashes.marked.insert(slot, *id),
            None => self.crashes.marked.remove(&slot),
        };
    }

    /// Counts a crash against the records that are marked as running alone.
    pub(super) fn count_crash(&mut self) {
        for id in std::mem::take(&mut self.crashes.marked).into_values() {
            *self.crashes.alone.entry(id).or_default() += 1;
        }
    }

    /// Checks that only records with enough crashes of their own are blamed.
    pub(super) fn check_crash_event(&mut self, event: CrashEvent) -> Check {
        if let CrashEvent::Alone(..) | CrashEvent::Blamed(..) | CrashEvent::NoCulprit = event {
            self.crashes.unexplained = None;
        }
        if let CrashEvent::Alone(slot, offset, _) = event {
            self.crashes.returned.remove(&(slot, offset));
        }
        let CrashEvent::Blamed(slot, offset) = event else {
            self.coverage.hit_many(
                Event::RanAlone,
                matches!(event, CrashEvent::Alone(..)).into(),
            );
            return Ok(());
        };
        self.coverage.hit(Event::Blamed);
        let id = self
            .member
            .assignment(slot)
            .fetched
            .get(&offset.get())
            .copied();
        let crashes = id.and_then(|id| self.crashes.alone.get(&id)).copied();
        ensure(crashes >= Some(CRASHES_OF_CULPRIT), "blame", || {
            format!("{offset:?} of {slot:?} is blamed after {crashes:?} crashes alone")
        })
    }

    /// Crashes the member if one of these records is poison. Returns true if it did.
    pub(super) fn crash_if_poison(&mut self, tasks: &[Task<Record>]) -> bool {
        let mut records = tasks.iter().map(|task| &task.payload);
        let poison = records.find(|record| self.crashes.poison.contains(&record.id));
        if let Some(record) = poison {
            self.crashes.count += 1;
            // A call may outlive its revoke's final commit, and then leaves no trace. `check_open` allows no other closed ledger.
            let marks = self.stored_marks(record.slot);
            if marks.is_some_and(|marks| marks.process.is_some()) {
                self.crashes.unexplained = Some((record.id, self.now));
            }
            self.crash(Kind::Defers);
        }
        poison.is_some()
    }

    /// Appends records of which some crash the member, and checks that only those are given up, and soon enough.
    pub(super) fn run_with_poison(&mut self) -> Check {
        let slots: Vec<_> = self.scenario.slots().collect();
        for _ in 0..self.rng.between(1, 2) {
            for _ in 0..self.rng.below(40) {
                let slot = self.rng.pick(&slots);
                self.append(slot, None);
            }
            let slot = self.rng.pick(&slots);
            self.append(slot, None);
            self.crashes.poison.insert(self.last_id);
        }
        self.crashes.count = 0;
        let max = MAX_CRASHES * self.crashes.poison.len();
        let mut appended_at = self.now;
        for step in 0..200_000 {
            if step % 16 == 0 && self.is_poison_done() {
                break;
            }
            if self.now.since(appended_at) > APPEND_INTERVAL || self.is_idle_for(APPEND_INTERVAL) {
                appended_at = self.now;
                let slot = self.rng.pick(&slots);
                self.append(slot, None);
            }
            self.step()?;
            let count = self.crashes.count;
            ensure(count <= max, "crashes", || {
                format!("{count} crashes, of at most {max}")
            })?;
        }
        ensure(self.is_poison_done(), "liveness", || {
            format!("a poison record is left: {:?}", self.member.core.status())
        })
    }

    fn is_poison_done(&self) -> bool {
        let mut unfinished = self.partitions.iter().flat_map(|its| its.uncommitted());
        unfinished.all(|record| !self.crashes.poison.contains(&record.id))
    }
}
