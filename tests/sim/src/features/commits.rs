//! Commits and transactions: encoded, then stored, lost or rejected, and then answered.

use std::time::Duration;

use keyway_core::{Carried, CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer, Staged};
use keyway_rider::{CommitMap, CommitText, MapFormat, Offer, read_progress};

use super::Event;
use super::judge::Commit;
use super::log::Record;
use super::scenario::Kind;
use super::world::World;
use crate::driver::{Check, Violation, ensure};

/// The commit in flight.
pub(super) struct Request {
    plan: CommitPlan,
    text: CommitText,
    commit: Commit,
    staged: Vec<Staged<Record>>,
    /// The ids of the staged records.
    ids: Vec<u64>,
    /// The broker's result, once it has one.
    answer: Option<CommitAnswer>,
}

impl World {
    pub(super) fn plan(&mut self, plan: CommitPlan, staged: Vec<Staged<Record>>) -> Check {
        let part = &plan.partitions[0];
        let planned = self.member.core.planned_progress(part).cloned();
        let planned = planned.unwrap_or_else(|| part.map.clone().into());
        let text = CommitMap::of_progress(MapFormat::Compact, &planned, &plan.limits)
            .with(&Offer::Nothing);
        ensure(!text.stripped, "fits", || format!("{planned:?} is omitted"))?;
        let decoded = read_progress(
            None,
            part.map.base(),
            text.text.as_bytes(),
            plan.limits.max_window,
        );
        let progress = decoded.map_err(|error| Violation {
            invariant: "text",
            detail: format!("{planned:?} can't be decoded: {error}"),
        })?;
        if !progress.key_offsets().is_empty() {
            self.coverage.hit(Event::Deferred);
            let is_partial = self.member.core.status().staged > staged.len();
            self.coverage
                .hit_many(Event::CoveredInPart, u64::from(is_partial));
        }
        let commit = Commit {
            progress,
            leader_epoch: part.leader_epoch,
        };
        self.trace(|_| format!("       {commit:?}"));
        if !self.scenario.is_transactional() {
            self.judge.check_plan(&commit, &self.log)?;
        }
        let ids = staged
            .iter()
            .map(|staged| self.member.assignment.ids[&staged.at.offset.get()])
            .collect();
        self.member.request = Some(Request {
            plan,
            text,
            commit,
            staged,
            ids,
            answer: None,
        });
        Ok(())
    }

    /// Makes the broker reject the commit in flight, unless it has stored it already.
    pub(super) fn fence_commit(&mut self) {
        if let Some(request) = &mut self.member.request {
            request.answer.get_or_insert(CommitAnswer::Repeat);
        }
    }

    /// Lets the broker process the commit in flight, or delivers its response.
    pub(super) fn advance_commit(&mut self) -> Check {
        let Some(mut request) = self.member.request.take() else {
            return Ok(());
        };
        let Some(answer) = request.answer else {
            request.answer = Some(self.process(&mut request)?);
            self.member.request = Some(request);
            return Ok(());
        };
        self.trace(|_| format!("       {answer:?}"));
        let finished = CommitFinished {
            plan: request.plan.id,
            partitions: vec![PartitionAnswer::new(
                &request.plan.partitions[0],
                &request.text,
                answer,
            )],
            took: Duration::ZERO,
        };
        match self.scenario.is_transactional() {
            true => {
                self.member
                    .core
                    .transaction_finished(&finished, vec![request.staged], self.now);
            }
            false => self.member.core.commit_finished(&finished, self.now),
        }
        Ok(())
    }

    fn process(&mut self, request: &mut Request) -> Result<CommitAnswer, Violation> {
        let mut outputs = Vec::new();
        for staged in &mut request.staged {
            if let Carried::Outputs(record)
            | Carried::Letter {
                payload: record, ..
            } = &staged.carried
            {
                staged.refused = self.fails_write(record, 4);
            }
            if let (Carried::Outputs(record), true) =
                (&staged.carried, self.member.kind != Kind::Unordered)
            {
                outputs.push(*record);
            }
        }
        if request.staged.iter().any(|staged| staged.refused) {
            self.coverage.hit_many(
                Event::Rejected,
                request.commit.progress.key_offsets().len().min(1) as u64,
            );
            return Ok(CommitAnswer::Repeat);
        }
        if self.has_faults && self.rng.chance(100) {
            return Ok(CommitAnswer::Repeat);
        }
        self.stored = Some(request.commit.clone());
        if self.scenario.is_transactional() {
            self.judge
                .commit_transaction(&request.commit, &self.log, &request.ids, &outputs)?;
        } else if self.has_faults && self.rng.chance(100) {
            return Ok(CommitAnswer::Unknown);
        }
        Ok(CommitAnswer::Stored)
    }
}
