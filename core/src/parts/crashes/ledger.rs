//! One partition's crash marks, and whether the broker has them. They are written ahead: a record starts only once the
//! stored [ledger](keyway_rider::ledger) allows for it.

use std::collections::{BTreeMap, BTreeSet};

use keyway_offsets::Offset;
use keyway_rider::ledger::{CrashMarks, Suspect};

use crate::base::{CommitAnswer, LaneId, Mutant, mutated};

/// The number of crashes in a row after which records start in waves. A single one is common, and costs nothing.
const CRASHES_OF_LOOP: u32 = 2;

/// The number of crashes during a record's lone calls after which it is blamed. Unrelated kills that come seconds apart hit
/// two lone calls of one record too often.
pub(crate) const CRASHES_OF_CULPRIT: u8 = 3;

/// The number of crashes that it takes to blame a record: those before the waves, one in a wave, and those alone.
pub(crate) const CRASHES_OF_SEARCH: u32 = CRASHES_OF_LOOP + 1 + CRASHES_OF_CULPRIT as u32;

/// The max number of records in a wave.
const MAX_WAVE: usize = 128;

/// The max number of quarantined records. At three bytes each, they fit into the rider that is guaranteed by default. A crash makes each
/// running record one, so they count too.
const MAX_SUSPECTS: usize = 224;

/// Which records of a partition may start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Admits {
    #[default]
    All,
    AllButQuarantined,
    /// Those that the stored marks have as running.
    Wave,
    None,
}

/// A record that is marked as running.
#[derive(Clone, Copy, Debug)]
struct Running {
    /// Its lane; `None` for a lone call.
    lane: Option<LaneId>,
    /// True once the broker has the mark.
    is_stored: bool,
}

/// The ledger of one assignment. Without `remember_failures` it stays empty.
#[derive(Debug, Default)]
pub(crate) struct PartitionLedger {
    pub(crate) marks: CrashMarks,
    pub(crate) admits: Admits,
    /// True until the broker knows the partition's owner.
    pub(crate) is_opening: bool,
    /// The keys are `marks.running`.
    running: BTreeMap<Offset, Running>,
    /// True if the stored marks may have running records.
    may_have_running: bool,
    /// The log end offset after the takeover. The earlier owners can have crashed only on records below it.
    pub(crate) takeover_end: Option<Offset>,
    /// A counter of the changes that need a commit.
    version: u64,
    /// The version of the last change that some record waits for.
    awaited_version: u64,
    /// The version of the last change that the waves of all partitions wait for.
    barrier_version: u64,
    stored_version: u64,
    /// The version of the ledger in the plan in flight, and its running records.
    planned: Option<(u64, BTreeSet<Offset>)>,
}

impl PartitionLedger {
    /// Takes over from the owner that has stored `marks`. Returns true if that one has crashed.
    pub(crate) fn open(&mut self, mut marks: CrashMarks, process: u32) -> bool {
        let has_crashed = marks
            .process
            .replace(process)
            .is_some_and(|other| other != process);
        let (running, was_alone) = (std::mem::take(&mut marks.running), marks.is_alone);
        marks.is_alone = false;
        if has_crashed {
            marks.crashes = marks.crashes.saturating_add(1);
        }
        let is_quarantined = has_crashed && !mutated(Mutant::WaveNotQuarantined);
        // Until a call has succeeded, a crash may have nothing to do with its record.
        let max_crashes = if marks.awaits_success {
            1
        } else {
            CRASHES_OF_CULPRIT
        };
        if is_quarantined {
            for offset in running {
                if was_alone || marks.suspects.len() < MAX_SUSPECTS {
                    let record = marks.suspects.entry(offset).or_default();
                    if was_alone && record.crashes < max_crashes {
                        record.crashes += 1;
                    }
                }
            }
        }
        (self.marks, self.takeover_end) = (marks, None);
        self.running.clear();
        self.is_opening = !mutated(Mutant::OpenMarkNotAwaited);
        self.record_awaited_change();
        has_crashed
    }

    /// Marks the end of the assignment as no crash.
    pub(crate) fn close(&mut self) {
        if self.marks.process.take().is_some() {
            self.clear_running();
            self.record_change();
        }
    }

    /// Returns true if the marks let the record start.
    #[inline]
    pub(crate) fn admits(&self, offset: Offset) -> bool {
        match self.admits {
            Admits::All => true,
            Admits::AllButQuarantined => !self.marks.suspects.contains_key(&offset),
            Admits::Wave => self
                .running
                .get(&offset)
                .is_some_and(|running| running.is_stored || mutated(Mutant::WaveNotAwaited)),
            Admits::None => false,
        }
    }

    /// Returns the quarantined records that are not blamed.
    pub(crate) fn open_quarantined(&self) -> impl Iterator<Item = (Offset, Suspect)> {
        let quarantined = self.marks.suspects.iter();
        quarantined.filter_map(|(offset, record)| (!record.is_blamed).then_some((*offset, *record)))
    }

    pub(crate) fn is_in_crash_loop(&self) -> bool {
        self.marks.crashes >= CRASHES_OF_LOOP || self.open_quarantined().next().is_some()
    }

    /// Returns true if the record is marked as running.
    pub(crate) fn lists(&self, offset: Offset) -> bool {
        self.running.contains_key(&offset)
    }

    /// Returns the records of the wave, with their lanes.
    pub(crate) fn listed(&self) -> impl Iterator<Item = (Offset, LaneId)> {
        self.running
            .iter()
            .filter_map(|(offset, running)| Some((*offset, running.lane?)))
    }

    /// Returns true if the record is neither in the wave nor quarantined.
    pub(crate) fn may_list(&self, offset: Offset) -> bool {
        !self.lists(offset) && !self.marks.suspects.contains_key(&offset)
    }

    /// Returns the max number of records in the wave.
    pub(crate) fn places(&self) -> usize {
        MAX_SUSPECTS
            .saturating_sub(self.marks.suspects.len())
            .clamp(1, MAX_WAVE)
    }

    /// Returns true if a crash in a wave could add no quarantined record.
    pub(crate) fn is_full(&self) -> bool {
        self.marks.suspects.len() >= MAX_SUSPECTS
    }

    pub(crate) fn free_places(&self) -> usize {
        self.places().saturating_sub(self.listed().count())
    }

    /// Adds a record to the wave, which ends a lone call. Returns false if the wave is full.
    pub(crate) fn list(&mut self, offset: Offset, lane: LaneId) -> bool {
        if self.marks.is_alone {
            self.clear_running();
        }
        if self.running.len() >= self.places() {
            return false;
        }
        self.mark_running(offset, Some(lane));
        self.record_change();
        self.awaited_version = self.version;
        true
    }

    /// Takes a record out of the wave. That needs no commit: a crash only quarantines one record too many.
    pub(crate) fn unlist(&mut self, offset: Offset) {
        self.running.remove(&offset);
        self.marks.running.remove(&offset);
    }

    /// Marks a quarantined record as the only running record.
    pub(crate) fn list_alone(&mut self, offset: Offset) {
        self.clear_running();
        self.mark_running(offset, None);
        self.marks.is_alone = true;
        self.record_awaited_change();
    }

    fn mark_running(&mut self, offset: Offset, lane: Option<LaneId>) {
        self.running.insert(
            offset,
            Running {
                lane,
                is_stored: false,
            },
        );
        self.marks.running.insert(offset);
        self.may_have_running = true;
    }

    /// Marks no record as running.
    pub(crate) fn clear_running(&mut self) {
        if std::mem::take(&mut self.may_have_running) {
            self.running.clear();
            self.marks.running.clear();
            self.marks.is_alone = false;
            self.record_awaited_change();
        }
    }

    /// Records that a record's call has returned. Returns true if it ran alone, which clears it.
    pub(crate) fn record_return(&mut self, offset: Offset) -> bool {
        if !self.lists(offset) || !self.marks.is_alone {
            self.unlist(offset);
            return false;
        }
        if !mutated(Mutant::LoneMarkStays) {
            self.clear_running();
        }
        self.marks.suspects.remove(&offset);
        true
    }

    /// Forgets a record that is complete.
    pub(crate) fn forget(&mut self, offset: Offset) {
        self.record_return(offset);
        if self.marks.suspects.remove(&offset).is_some() {
            self.record_awaited_change();
        }
    }

    /// Forgets the crashes, and the quarantined records that are not blamed.
    pub(crate) fn reset(&mut self) {
        if self.marks.crashes > 0 || self.is_in_crash_loop() {
            self.marks.crashes = 0;
            self.marks.suspects.retain(|_, record| record.is_blamed);
            self.record_awaited_change();
        }
    }

    /// Gives a blamed record one more lone call. Returns false if it is not blamed.
    pub(crate) fn pardon(&mut self, offset: Offset) -> bool {
        let record = self.marks.suspects.get_mut(&offset);
        let Some(record) = record.filter(|record| record.is_blamed) else {
            return false;
        };
        (record.crashes, record.is_blamed) = (CRASHES_OF_CULPRIT - 1, false);
        self.record_change();
        true
    }

    /// Records a change that the next commit must store.
    pub(crate) fn record_change(&mut self) {
        self.version += 1;
    }

    /// Records a change that must be stored before any wave continues, and before the waves end.
    pub(crate) fn record_awaited_change(&mut self) {
        self.record_change();
        (self.awaited_version, self.barrier_version) = (self.version, self.version);
    }

    pub(crate) fn owes_commit(&self) -> bool {
        self.stored_version < self.version
    }

    /// Returns true while records wait for a commit of the marks.
    pub(crate) fn is_awaited(&self) -> bool {
        self.stored_version < self.awaited_version
    }

    /// Returns true while the stored marks may put a crash down to the wrong owner or record.
    pub(crate) fn is_barrier(&self) -> bool {
        self.stored_version < self.barrier_version
    }

    pub(crate) fn begin_plan(&mut self, running: BTreeSet<Offset>) {
        self.planned = Some((self.version, running));
    }

    /// Applies the response to the plan in flight. `is_final` is false if an older commit may still overwrite it.
    ///
    /// While commits are denied, records run without the ledger.
    pub(crate) fn apply_response(&mut self, response: CommitAnswer, is_final: bool) {
        let is_stored = matches!(response, CommitAnswer::Stored | CommitAnswer::Unchanged);
        let is_settled = (is_stored && is_final) || response == CommitAnswer::Denied;
        let planned = self.planned.take();
        if is_settled && let Some((version, stored)) = planned {
            for (offset, running) in &mut self.running {
                running.is_stored |= stored.contains(offset);
            }
            (self.stored_version, self.is_opening) = (version, false);
        }
    }
}
