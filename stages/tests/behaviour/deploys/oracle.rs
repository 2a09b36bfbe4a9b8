//! Checks the promises from calls, committed offsets, stamps, errors and the status. It decodes no shard or descriptor.

use std::collections::{BTreeMap, BTreeSet};

use keyway::Ordering;
use keyway::causality::Channel;
use keyway::offsets::Offset;

use super::program::{Bug, Program, number_in};
use super::world::{ANSWERS, Commits, Incident, Life, Partition, QUESTIONS, RecordId, Records};

pub(super) type Violation = String;

macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+));
        }
    };
}
pub(super) use ensure;

#[derive(Default)]
pub(super) struct Oracle {
    /// What each partition's rider must be; `None` if a member without riders has moved the offset.
    riders: BTreeMap<Partition, Option<i64>>,
    /// For each key of the fold, how many of its records came before the fold began.
    uncounted: BTreeMap<(Partition, &'static str), i64>,
    /// The changelog of the fold that ran last.
    fold: Option<&'static str>,
    /// True if offsets or changelogs have changed, or records were processed, since that fold ran.
    is_fold_disturbed: bool,
    /// The causes outside the group that every stamp must name.
    frontier: BTreeSet<Channel>,
    is_frontier_at_risk: bool,
    /// By partition number, the last question whose answer a causal member has committed.
    answered: BTreeMap<i32, i64>,
}

fn is_complete(commits: &Commits, records: &Records, (partition, offset): RecordId) -> bool {
    let key = records[&partition][offset as usize].key.as_bytes();
    commits
        .get(&partition)
        .is_some_and(|it| it.is_complete(Offset::new(offset).unwrap(), Some(key)))
}

/// One member's life, with what the checks derive from it.
struct Facts<'a> {
    program: &'a Program,
    life: &'a Life,
    records: &'a Records,
    /// The records that this member has both run and committed.
    committed: BTreeSet<RecordId>,
}

impl Facts<'_> {
    fn was_complete(&self, record: RecordId) -> bool {
        is_complete(&self.life.before, self.records, record)
    }

    /// Returns the last question of this partition number whose answer was complete at the start.
    fn last_answered(&self, number: i32) -> Option<i64> {
        let answers = (0..).zip(&self.records[&(ANSWERS, number)]);
        let complete =
            answers.filter(|(offset, _)| self.was_complete(((ANSWERS, number), *offset)));
        complete.filter_map(|(_, sent)| sent.question).max()
    }

    /// Returns the last question of this partition number that a join may take for answered.
    fn joins_behind(&self, number: i32) -> Option<i64> {
        let questions = self.life.before.get(&(QUESTIONS, number));
        let highest = questions.map(|it| it.map().highest_complete());
        // A partial scan that finds no answer assumes those that the group may have received since the questions left.
        let answers = self.records[&(ANSWERS, number)].iter();
        let received = answers.filter_map(|sent| sent.question).max();
        let is_assumed = self.program.shape.has_long_logs && received > highest;
        self.last_answered(number)
            .or(received.filter(|_| is_assumed))
    }

    /// Returns true if the record is done, or the user's settings skip it.
    fn need_not_run(&self, record @ (partition, offset): RecordId) -> bool {
        self.was_complete(record)
            || (self.program.starts_at_latest && !self.life.before.contains_key(&partition))
            || (self.program.skips_joined
                && partition.0 == QUESTIONS
                && Some(offset) <= self.joins_behind(partition.1))
    }
}

impl Oracle {
    pub(super) fn on_incident(&mut self, incident: Incident) {
        match incident {
            Incident::RecreateChangelogs => self.is_fold_disturbed = true,
            Incident::RecreateTopic(topic) => {
                self.riders.retain(|partition, _| partition.0 != topic);
                self.answered.retain(|_, _| topic != QUESTIONS);
                self.is_frontier_at_risk = true;
            }
            // The command says that it removes riders and shards.
            Incident::ResetToEarliest | Incident::ResetToLatest => {
                self.riders.clear();
                self.answered.clear();
                (self.is_fold_disturbed, self.is_frontier_at_risk) = (true, true);
            }
            // A known limit: only a changelog tells such a group from a new one.
            Incident::ExpireOffsets => {
                *self = Self {
                    uncounted: std::mem::take(&mut self.uncounted),
                    fold: self.fold,
                    is_fold_disturbed: true,
                    ..Self::default()
                };
            }
        }
    }

    /// The operator has accepted wrong totals.
    pub(super) fn forget_totals(&mut self) {
        self.uncounted.clear();
    }

    pub(super) fn check(
        &mut self,
        program: &Program,
        life: &Life,
        records: &Records,
    ) -> Result<(), Violation> {
        let called = life.journal.calls.iter().map(|(record, _)| *record);
        let committed = called
            .filter(|record| is_complete(&life.after, records, *record))
            .collect();
        let facts = Facts {
            program,
            life,
            records,
            committed,
        };
        self.check_stop(&facts)?;
        check_delivery(&facts)?;
        self.check_causes(&facts)?;
        self.check_riders(&facts)?;
        self.check_totals(&facts)
    }

    /// A member may stop only for something that has happened.
    fn check_stop(&self, facts: &Facts<'_>) -> Result<(), Violation> {
        let Facts { program, life, .. } = facts;
        let Some(error) = &life.error else {
            return Ok(());
        };
        let is_behind_its_answer = |number: i32| {
            let committed = life
                .before
                .get(&(QUESTIONS, number))
                .map_or(0, |it| it.committed().get());
            facts.joins_behind(number) >= Some(committed)
        };
        let reasons = [
            ("rider state", program.bug != Bug::None),
            (
                "`accept_lost_frontier`",
                self.is_frontier_at_risk && !program.accepts_lost_frontier,
            ),
            (
                "`skip_joined`",
                !program.skips_joined && facts.records.keys().any(|it| is_behind_its_answer(it.1)),
            ),
            (
                "deferred keys",
                program.scope.is_some() || program.ordering == Ordering::Partition,
            ),
            (
                "changelog",
                self.fold.is_some() && (self.is_fold_disturbed || program.fold != self.fold),
            ),
        ];
        ensure!(
            reasons
                .iter()
                .any(|(words, holds)| *holds && error.contains(words)),
            "false stop: {error}"
        );
        Ok(())
    }

    fn check_causes(&mut self, facts: &Facts<'_>) -> Result<(), Violation> {
        let Facts {
            program,
            life,
            records,
            ..
        } = facts;
        if program.scope.is_none() {
            self.is_frontier_at_risk |= life.before != life.after;
            self.answered.retain(|_, _| life.before == life.after);
            return Ok(());
        }
        if program.accepts_lost_frontier {
            self.frontier.clear();
            // The accepted loss includes how far the group has come in topics that it does not consume.
            self.answered
                .retain(|_, _| program.topics.contains(&QUESTIONS));
        }
        if let Some(stamp) = &life.stamp {
            let omitted = self
                .frontier
                .iter()
                .find(|cause| stamp.get(**cause).is_none());
            ensure!(omitted.is_none(), "frontier: a stamp omits {omitted:?}");
        }
        for &(record @ ((topic, number), offset), _) in &life.journal.calls {
            ensure!(
                topic != QUESTIONS || Some(&offset) > self.answered.get(&number),
                "causal order: {record:?} ran after its effect"
            );
        }
        for (partition, offset) in &facts.committed {
            let sent = &records[partition][*offset as usize];
            self.frontier.extend(sent.upstream);
            if let Some(question) = sent.question {
                let last = self.answered.entry(partition.1).or_default();
                *last = question.max(*last);
            }
        }
        Ok(())
    }

    fn check_riders(&mut self, facts: &Facts<'_>) -> Result<(), Violation> {
        let Facts { program, life, .. } = facts;
        for assigned in &life.journal.assigned {
            let name = (&*assigned.partition.topic, assigned.partition.partition);
            let Some(&partition) = facts.records.keys().find(|it| **it == name) else {
                continue;
            };
            let restored = number_in(&assigned.rider);
            match self.riders.get(&partition) {
                None => {}
                Some(Some(expected)) => {
                    ensure!(
                        restored == Some(*expected),
                        "rider: {partition:?} has {:?}, not {expected}",
                        assigned.rider
                    );
                }
                Some(None) => {
                    ensure!(
                        assigned.rider == keyway::Rider::Dropped,
                        "rider: {partition:?} hides its loss"
                    );
                    let is_reported =
                        life.error.is_some() || life.troubles.iter().any(|it| it.contains("rider"));
                    ensure!(
                        is_reported || !(program.has_rider && program.is_rider_state),
                        "rider: no trouble for {partition:?}"
                    );
                }
            }
            let has_moved = life.before.get(&partition) != life.after.get(&partition);
            match (program.has_rider, has_moved) {
                (true, true) => {
                    let count = facts
                        .committed
                        .iter()
                        .filter(|it| it.0 == partition)
                        .count() as i64;
                    let offset = life.after[&partition].committed().get();
                    let expected = if program.is_rider_state {
                        restored.unwrap_or(0) + count
                    } else {
                        offset
                    };
                    self.riders.insert(partition, Some(expected));
                }
                // It may have replaced the marker, after it has reported the loss.
                (true, false) if restored.is_none() => _ = self.riders.remove(&partition),
                (false, true) => _ = self.riders.entry(partition).and_modify(|it| *it = None),
                (_, false) => {}
            }
        }
        Ok(())
    }

    fn check_totals(&mut self, facts: &Facts<'_>) -> Result<(), Violation> {
        let Facts {
            program,
            life,
            records,
            ..
        } = facts;
        if program.fold != self.fold {
            // A known limit: without offsets, nothing names the previous fold.
            self.uncounted
                .retain(|(partition, _), _| life.before.contains_key(partition));
        }
        for &(record @ (partition, offset), total) in &life.journal.calls {
            let Some(total) = total.filter(|_| facts.committed.contains(&record)) else {
                continue;
            };
            let (earlier, later) = records[&partition].split_at(offset as usize);
            let key = later[0].key;
            let uncounted = earlier.iter().filter(|sent| sent.key == key).count() as i64 - total;
            let expected = self
                .uncounted
                .insert((partition, key), uncounted)
                .unwrap_or(uncounted);
            // A rebuild from the start of the log counts every record.
            ensure!(
                uncounted == expected || uncounted == 0,
                "fold: the total at {record:?} is off by {}",
                expected - uncounted
            );
        }
        match (program.fold, &life.error) {
            (Some(_), None) => (self.fold, self.is_fold_disturbed) = (program.fold, false),
            (Some(_), Some(_)) => self.fold = self.fold.or(program.fold),
            (None, _) => self.is_fold_disturbed = true,
        }
        Ok(())
    }
}

/// No record is lost or repeated, and each runs after its key's earlier records and after its causes.
fn check_delivery(facts: &Facts<'_>) -> Result<(), Violation> {
    let Facts {
        program,
        life,
        records,
        ..
    } = facts;
    let mut pending = BTreeSet::new();
    for (partition, sent) in *records {
        let all = (0..sent.len() as i64).map(|offset| (*partition, offset));
        pending.extend(all.filter(|record| !facts.need_not_run(*record)));
    }
    let is_gated = program.scope.is_some() && program.topics.contains(&QUESTIONS);
    for &(record @ (partition, offset), _) in &life.journal.calls {
        ensure!(!facts.was_complete(record), "repeat: {record:?}");
        pending.remove(&record);
        let sent = |offset: i64| &records[&partition][offset as usize];
        let overtaken = pending
            .range((partition, 0)..record)
            .find(|it| sent(it.1).key == sent(offset).key);
        ensure!(
            overtaken.is_none() || program.ordering == Ordering::Unordered,
            "key order: {record:?} before {overtaken:?}"
        );
        let question = sent(offset)
            .question
            .map(|offset| ((QUESTIONS, partition.1), offset));
        ensure!(
            !(is_gated && question.is_some_and(|it| pending.contains(&it))),
            "causal order: {record:?} ran without its cause"
        );
    }
    let lost = pending
        .iter()
        .find(|record| is_complete(&life.after, records, **record));
    ensure!(lost.is_none(), "loss: {lost:?} is committed, and never ran");
    Ok(())
}
