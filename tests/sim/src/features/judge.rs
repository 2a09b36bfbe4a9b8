//! The invariants. They know records by identity, and see only what handlers run and what commits say.

use std::collections::{BTreeMap, BTreeSet};

use keyway_offsets::Progress;
use keyway_rider::ledger::Ledger;

use super::log::{Log, Record};
use crate::driver::{Check, ensure};

type Ids = BTreeSet<u64>;

/// A decoded commit.
#[derive(Clone, Debug)]
pub(super) struct Commit {
    pub(super) progress: Progress,
    pub(super) leader_epoch: Option<i32>,
    pub(super) ledger: Option<Ledger>,
}

impl Commit {
    /// Returns the records that the commit completes for a reader, who first clips it at a truncation.
    pub(super) fn completed(&self, log: &Log) -> Ids {
        let end = log.epoch_end(self.leader_epoch);
        let is_complete = |record: &&Record| {
            let (progress, key) = (&self.progress, record.ordering_key());
            let deferring = progress.deferring_record(record.at(), key, |_| record.tenant());
            record.offset < end && progress.map().is_complete(record.at()) && deferring.is_none()
        };
        log.records
            .iter()
            .filter(is_complete)
            .map(|record| record.id)
            .collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastRun {
    Succeeded,
    /// It has succeeded, and an older record of its key has started since.
    Outdated,
    /// It has started again, or was given up.
    Void,
}

#[derive(Debug, Default)]
pub(super) struct Judge {
    /// The records whose work is done for good: finished by any member, or committed in a transaction.
    done: Ids,
    /// The records that this assignment's restored commit completes.
    restored: Ids,
    /// The records that let the next one of their key run, under this assignment.
    handled: Ids,
    /// Without transactions, the records whose completion this assignment knows.
    reported: Ids,
    running: Vec<Record>,
    /// For each record whose last run has written outputs, their place among all such writes.
    writes: BTreeMap<u64, usize>,
    write_count: usize,
    /// Under this assignment, the records whose last run has returned outputs that are not written.
    unwritten: BTreeMap<u64, Record>,
    /// The records that have succeeded under this assignment, and the last run of each.
    successes: BTreeMap<u64, LastRun>,
}

impl Judge {
    pub(super) fn begin_assignment(&mut self, commit: Option<&Commit>, log: &Log) {
        self.restored = commit.map_or(Ids::new(), |commit| commit.completed(log));
        self.handled.clear();
        self.reported.clear();
        self.successes.clear();
        self.unwritten.clear();
    }

    /// Forgets the running records.
    pub(super) fn crashed(&mut self) {
        self.running.clear();
    }

    pub(super) fn is_done(&self, record: &Record) -> bool {
        self.done.contains(&record.id)
    }

    fn is_behind(record: &Record, log: &Log, is_over: impl Fn(&u64) -> bool) -> Option<i64> {
        let mut earlier = log
            .records
            .iter()
            .take_while(|other| other.offset < record.offset);
        let unfinished = earlier
            .find(|other| other.key.is_some() && other.key == record.key && !is_over(&other.id));
        let is_in_log = log
            .from(record.offset)
            .first()
            .is_some_and(|found| found.id == record.id);
        unfinished.filter(|_| is_in_log).map(|other| other.offset)
    }

    /// Checks a record that starts, behind the records `ahead` in the same call.
    pub(super) fn start(
        &mut self,
        (record, ahead): (&Record, &[u64]),
        log: &Log,
        is_ordered: bool,
        may_rerun: bool,
    ) -> Check {
        let is_again =
            self.restored.contains(&record.id) || (self.handled.contains(&record.id) && !may_rerun);
        ensure(!is_again, "replay", || format!("{record:?} runs again"))?;
        if is_ordered && record.key.is_some() {
            for later in log
                .from(record.offset + 1)
                .iter()
                .filter(|its| its.key == record.key)
            {
                if let Some(run @ LastRun::Succeeded) = self.successes.get_mut(&later.id) {
                    *run = LastRun::Outdated;
                }
            }
            let other = self
                .running
                .iter()
                .find(|other| other.key == record.key && !ahead.contains(&other.id));
            ensure(other.is_none(), "overlap", || {
                format!("{record:?} starts while {other:?} runs")
            })?;
            let earlier = Self::is_behind(record, log, |id| {
                self.restored.contains(id) || self.handled.contains(id) || ahead.contains(id)
            });
            ensure(earlier.is_none(), "order", || {
                format!("{record:?} starts before offset {earlier:?}")
            })?;
        }
        self.forget_write(record);
        self.running.push(*record);
        Ok(())
    }

    pub(super) fn end(&mut self, record: &Record) {
        if let Some(at) = self
            .running
            .iter()
            .position(|running| running.id == record.id)
        {
            self.running.swap_remove(at);
        }
    }

    /// Records that the next record of the key may run. `is_done` is false if a transaction has yet to commit this one.
    pub(super) fn handle(&mut self, record: &Record, is_current: bool, is_done: bool) {
        self.handled.extend(is_current.then_some(record.id));
        self.done.extend(is_done.then_some(record.id));
    }

    pub(super) fn succeed(&mut self, record: &Record) {
        self.successes.insert(record.id, LastRun::Succeeded);
    }

    /// Checks that each key ends on its newest record: no older one has run after a committed success, or can still do so.
    pub(super) fn check_newest_last(&self, commit: &Commit, log: &Log) -> Check {
        let completed = commit.completed(log);
        let mut incomplete_keys = BTreeSet::new();
        for record in log.records.iter().filter(|record| record.key.is_some()) {
            if !completed.contains(&record.id) {
                incomplete_keys.insert(record.key);
                continue;
            }
            let is_last = match self.successes.get(&record.id) {
                Some(LastRun::Succeeded) => !incomplete_keys.contains(&record.key),
                Some(LastRun::Outdated) => false,
                Some(LastRun::Void) | None => true,
            };
            ensure(is_last, "newest last", || {
                format!("{record:?} is committed, and an older record runs after it")
            })?;
        }
        Ok(())
    }

    pub(super) fn expect_write(&mut self, record: &Record) {
        self.unwritten.insert(record.id, *record);
    }

    /// Checks that no output passes an earlier one of its key in its partition.
    pub(super) fn check_write(&self, record: &Record) -> Check {
        let passed = self.unwritten.values().find(|other| {
            other.offset < record.offset
                && record.key.is_some()
                && (other.key, other.output_partition()) == (record.key, record.output_partition())
        });
        ensure(passed.is_none(), "output order", || {
            format!("the output of {record:?} passes that of {passed:?}")
        })
    }

    pub(super) fn write(&mut self, record: &Record, is_current: bool) {
        self.handle(record, is_current, true);
        self.unwritten.remove(&record.id);
        self.write_count += 1;
        self.writes.insert(record.id, self.write_count);
    }

    /// Returns true if the record's last run, under this assignment, has written outputs.
    pub(super) fn has_written(&self, record: &Record) -> bool {
        self.handled.contains(&record.id) && self.writes.contains_key(&record.id)
    }

    /// Returns true if the record has succeeded before, under this assignment.
    pub(super) fn is_rerun(&self, record: &Record) -> bool {
        self.successes.contains_key(&record.id)
    }

    /// Records that a record's earlier outputs no longer count, since it runs again or is given up.
    pub(super) fn forget_write(&mut self, record: &Record) {
        self.writes.remove(&record.id);
        self.unwritten.remove(&record.id);
        self.successes
            .entry(record.id)
            .and_modify(|run| *run = LastRun::Void);
    }

    /// Checks that the committed outputs of each key were last written in order, in each output partition. With `is_prefix`,
    /// the commit must also complete a prefix of each key.
    pub(super) fn check_written_in_order(
        &self,
        commit: &Commit,
        log: &Log,
        is_prefix: bool,
    ) -> Check {
        let completed = commit.completed(log);
        // For each key: its first incomplete offset, and its latest write so far to each partition.
        let mut keys = BTreeMap::<u8, (Option<i64>, [usize; 2])>::new();
        for (key, record) in log
            .records
            .iter()
            .filter_map(|record| Some((record.key?, record)))
        {
            let (incomplete, latest) = keys.entry(key).or_default();
            if !completed.contains(&record.id) {
                incomplete.get_or_insert(record.offset);
            } else if !self.restored.contains(&record.id) {
                ensure(incomplete.is_none() || !is_prefix, "order", || {
                    format!("{record:?} is committed before offset {incomplete:?}")
                })?;
                let latest = &mut latest[usize::from(record.output_partition())];
                let write = self.writes.get(&record.id).copied().unwrap_or(*latest);
                ensure(write >= *latest, "last output", || {
                    format!("an older output of its key follows that of {record:?}")
                })?;
                *latest = write;
            }
        }
        Ok(())
    }

    pub(super) fn report(&mut self, id: u64) {
        self.reported.insert(id);
    }

    /// Checks that a record leaves its pipeline once, and only after its outputs are written.
    pub(super) fn complete(&mut self, record: &Record) -> Check {
        let is_due = self.reported.insert(record.id) && !self.unwritten.contains_key(&record.id);
        ensure(is_due, "done", || {
            format!("{record:?} is done twice, or early")
        })
    }

    /// Checks a commit without a transaction when it is planned.
    pub(super) fn check_plan(&self, commit: &Commit, log: &Log) -> Check {
        let completed = commit.completed(log);
        let mut known = log.records.iter().filter(|record| {
            self.restored.contains(&record.id) || self.reported.contains(&record.id)
        });
        let forgotten = known.find(|record| !completed.contains(&record.id));
        ensure(forgotten.is_none(), "replay", || {
            format!("{commit:?} forgets {forgotten:?}")
        })?;
        self.check_no_loss(commit, log)
    }

    fn check_no_loss(&self, commit: &Commit, log: &Log) -> Check {
        let completed = commit.completed(log);
        let lost = completed.difference(&self.done).next();
        let lost = log.records.iter().find(|record| Some(&record.id) == lost);
        ensure(lost.is_none(), "loss", || {
            format!("{commit:?} loses {lost:?}")
        })
    }

    /// Applies a transaction that completes the records `carried`, of which `ordered_outputs` write something in key order.
    pub(super) fn commit_transaction(
        &mut self,
        commit: &Commit,
        log: &Log,
        carried: &[u64],
        ordered_outputs: &[Record],
    ) -> Check {
        for id in carried {
            ensure(self.done.insert(*id), "exactly once", || {
                format!("record {id} is committed twice")
            })?;
        }
        for record in ordered_outputs {
            let earlier = Self::is_behind(record, log, |id| self.done.contains(id));
            ensure(earlier.is_none(), "order", || {
                format!("{record:?} is written before offset {earlier:?}")
            })?;
        }
        let completed = commit.completed(log);
        let forgotten = log
            .records
            .iter()
            .find(|record| self.is_done(record) && !completed.contains(&record.id));
        ensure(forgotten.is_none(), "exactly once", || {
            format!("{commit:?} forgets {forgotten:?}")
        })?;
        self.check_no_loss(commit, log)
    }
}
