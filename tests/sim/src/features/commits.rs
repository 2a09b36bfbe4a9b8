//! Commits and transactions: encoded, then stored, lost or rejected, and then answered.

use std::time::Duration;

use keyway_core::{
    Carried, CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer, PartitionPlan,
    PartitionSlot, Speed, Staged, TransactionEnd,
};
use keyway_rider::{CommitMap, CommitText, MapFormat, Offer, read};

use super::Event;
use super::judge::Commit;
use super::log::Record;
use super::scenario::Kind;
use super::world::{Partition, World};
use crate::driver::{Check, Violation, ensure};

/// The commit in flight.
pub(super) struct Request {
    plan: CommitPlan,
    parts: Vec<Part>,
    /// The records of a transaction, for each part.
    staged: Vec<Vec<Staged<Record>>>,
    /// The broker's result, once it has one.
    answer: Option<CommitAnswer>,
}

/// One partition of a commit.
struct Part {
    slot: PartitionSlot,
    text: CommitText,
    commit: Commit,
    /// The ids of the staged records.
    ids: Vec<u64>,
}

impl World {
    pub(super) fn plan(&mut self, plan: CommitPlan, staged: Vec<Vec<Staged<Record>>>) -> Check {
        let parts = plan.partitions.iter().enumerate();
        let parts = parts.map(|(index, part)| {
            self.encode(&plan, part, staged.get(index).map_or(&[], Vec::as_slice))
        });
        let parts: Vec<_> = parts.collect::<Result<_, _>>()?;
        if parts
            .iter()
            .any(|part| !part.commit.progress.key_offsets().is_empty())
        {
            self.coverage.hit(Event::Deferred);
            let is_partial = self.member.core.status().staged > staged.iter().flatten().count();
            self.coverage
                .hit_many(Event::CoveredInPart, u64::from(is_partial));
        }
        self.member.request = Some(Request {
            plan,
            parts,
            staged,
            answer: None,
        });
        Ok(())
    }

    fn encode(
        &mut self,
        plan: &CommitPlan,
        part: &PartitionPlan,
        staged: &[Staged<Record>],
    ) -> Result<Part, Violation> {
        let planned = &part.progress;
        let text =
            CommitMap::of_progress(MapFormat::Compact, planned, &plan.limits).with(&Offer::Nothing);
        ensure(!text.stripped, "fits", || format!("{planned:?} is omitted"))?;
        let decoded = read(
            part.progress.committed(),
            text.text.as_bytes(),
            plan.limits.max_window,
        )
        .into_progress();
        let progress = decoded.map_err(|error| Violation {
            invariant: "text",
            detail: format!("{planned:?} can't be decoded: {error}"),
        })?;
        let commit = Commit {
            progress,
            leader_epoch: part.leader_epoch,
            ledger: part.ledger.clone(),
        };
        self.trace(|_| format!("       {commit:?}"));
        self.check_planned(part.slot, commit.ledger.as_ref())?;
        if !self.scenario.is_transactional() {
            let partition = &self.partitions[part.slot.index()];
            partition.judge.check_plan(&commit, &partition.log)?;
            if self.member.kind != Kind::Unordered {
                // In a batch, a skip or a give-up may pass a failure of its lane.
                let is_prefix = !self.scenario.has_same_lane_batches();
                partition
                    .judge
                    .check_written_in_order(&commit, &partition.log, is_prefix)?;
            }
        }
        if self.member.kind != Kind::Unordered {
            let Partition { judge, log, .. } = &mut self.partitions[part.slot.index()];
            for staged in staged {
                if let Carried::Letter { payload, .. } = &staged.carried {
                    judge.forget_write(payload);
                }
            }
            judge.check_newest_last(&commit, log)?;
        }
        let ids = staged
            .iter()
            .map(|staged| self.member.assignments[part.slot.index()].ids[&staged.at.offset.get()])
            .collect();
        Ok(Part {
            slot: part.slot,
            text,
            commit,
            ids,
        })
    }

    /// Makes the broker reject the commit in flight that includes this partition, unless it has stored it already.
    pub(super) fn fence_commit(&mut self, slot: PartitionSlot) {
        let request = self.member.request.as_mut();
        if let Some(request) =
            request.filter(|request| request.parts.iter().any(|part| part.slot == slot))
        {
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
        let parts = request.plan.partitions.iter().zip(&request.parts);
        let finished = CommitFinished {
            plan: request.plan.id,
            partitions: parts
                .map(|(planned, part)| PartitionAnswer::new(planned, &part.text, answer))
                .collect(),
            took: Duration::ZERO,
        };
        if self.scenario.is_transactional() {
            let mut end = TransactionEnd {
                finished,
                staged: request.staged,
                speed: Speed::Usual,
            };
            self.member.core.transaction_ended(&mut end, self.now);
        } else {
            self.member.core.commit_finished(&finished, self.now);
        }
        Ok(())
    }

    fn process(&mut self, request: &mut Request) -> Result<CommitAnswer, Violation> {
        for staged in request.staged.iter_mut().flatten() {
            if let Carried::Outputs(record)
            | Carried::Letter {
                payload: record, ..
            } = &staged.carried
            {
                staged.refused = staged.has_writes() && self.fails_write(record, 4);
            }
        }
        if request.staged.iter().flatten().any(|staged| staged.refused) {
            let keys = request
                .parts
                .iter()
                .map(|part| part.commit.progress.key_offsets().len());
            self.coverage
                .hit_many(Event::Rejected, keys.sum::<usize>().min(1) as u64);
            return Ok(CommitAnswer::Repeat);
        }
        if self.has_faults && self.rng.chance(100) {
            return Ok(CommitAnswer::Repeat);
        }
        for part in &request.parts {
            self.partitions[part.slot.index()].stored = Some(part.commit.clone());
            self.note_stored_marks(part.slot);
        }
        for (part, staged) in request.parts.iter().zip(&request.staged) {
            let outputs = staged.iter().filter_map(|staged| match staged.carried {
                Carried::Outputs(record) if self.member.kind != Kind::Unordered => Some(record),
                _ => None,
            });
            let Partition { judge, log, .. } = &mut self.partitions[part.slot.index()];
            judge.commit_transaction(&part.commit, log, &part.ids, &Vec::from_iter(outputs))?;
        }
        if !self.scenario.is_transactional() && self.has_faults && self.rng.chance(100) {
            Ok(CommitAnswer::Unknown)
        } else {
            Ok(CommitAnswer::Stored)
        }
    }
}
