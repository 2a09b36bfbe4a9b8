//! The store that a scenario's stream and its batch handler write to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway::{BatchOutcome, FailureAction, Outcome, Record};

use super::scenario::{Input, Scenario};

#[derive(Debug, Default)]
pub(super) struct Store {
    pub(super) now: Duration,
    pub(super) flushes: u32,
    /// Those in which a row or more had to run again, or was given up.
    pub(super) failed_flushes: u32,
    pub(super) last_flush_at: Duration,
    pending_failures: Vec<(Duration, Outcome)>,
    rejected_rows: BTreeMap<u32, Outcome>,
    written: BTreeSet<u32>,
    /// The number of the record that was written last, by key.
    latest: BTreeMap<u32, u32>,
}

pub(super) fn number_in(bytes: Option<&[u8]>) -> u32 {
    u32::from_be_bytes(bytes.expect("a number").try_into().expect("four bytes"))
}

fn is_final(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Failed(failure) => matches!(
            failure.action(),
            FailureAction::GiveUp | FailureAction::DeadLetter
        ),
        outcome => *outcome == Outcome::Skip,
    }
}

impl Store {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            pending_failures: scenario.failed_flushes.clone(),
            rejected_rows: scenario.rejected_rows.iter().cloned().collect(),
            ..Self::default()
        }
    }

    pub(super) fn flush<'r>(&mut self, rows: impl Iterator<Item = &'r Record>) -> BatchOutcome {
        self.flushes += 1;
        self.last_flush_at = self.now;
        if let Some(due) = self
            .pending_failures
            .iter()
            .position(|(at, _)| *at <= self.now)
        {
            self.failed_flushes += 1;
            return BatchOutcome::All(self.pending_failures.remove(due).1);
        }
        let outcomes = Vec::from_iter(rows.map(|row| self.write(row)));
        let is_failure = |outcome| !matches!(outcome, &Outcome::Done | &Outcome::Skip);
        self.failed_flushes += u32::from(outcomes.iter().any(is_failure));
        BatchOutcome::Each(outcomes)
    }

    fn write(&mut self, row: &Record) -> Outcome {
        let number = number_in(row.value());
        if let Some(outcome) = self.rejected_rows.remove(&number) {
            if is_final(&outcome) {
                self.rejected_rows.insert(number, outcome.clone());
            }
            return outcome;
        }
        self.written.insert(number);
        self.latest.insert(number_in(row.key()), number);
        Outcome::Done
    }

    /// Returns true if each healthy record was written, and each key has ended on its newest.
    pub(super) fn is_complete(&self, inputs: &[Input]) -> bool {
        let healthy = (0..)
            .zip(inputs)
            .filter(|(number, _)| !self.rejected_rows.get(number).is_some_and(is_final));
        let newest =
            BTreeMap::from_iter(healthy.clone().map(|(number, input)| (input.key, number)));
        healthy
            .map(|(number, _)| number)
            .eq(self.written.iter().copied())
            && newest == self.latest
    }
}
