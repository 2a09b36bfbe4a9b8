//! Helpers for commits and transactions, and for the broker's responses to them.

use std::time::Duration;

use keyway_core::{
    CommitAnswer, CommitFinished, CommitPlan, Gate, PartitionAnswer, Speed, TransactionEnd, Verdict,
};
use keyway_offsets::HoleMap;
use keyway_rider::{CommitMap, Offer};

use super::Fixture;

impl<G: Gate<u64>> Fixture<G> {
    pub(crate) fn last_plan(&self) -> &CommitPlan {
        self.plans.last().expect("a plan")
    }

    /// Returns the hole map of partition slot 0 in the latest commit plan.
    pub(crate) fn planned_map(&self) -> &HoleMap {
        self.last_plan()
            .partitions
            .iter()
            .find(|partition| partition.slot.0 == 0)
            .expect("slot 0")
            .progress
            .map()
    }

    /// Responds to the latest commit plan, with the same result for each partition.
    pub(crate) fn respond(&mut self, answer: CommitAnswer) {
        self.respond_each(|_| answer);
    }

    pub(crate) fn store_commit_if_in_flight(&mut self) {
        if self.core.commit_in_flight().is_some() {
            self.respond(CommitAnswer::Stored);
        }
    }

    pub(crate) fn respond_each(&mut self, answer: impl Fn(u32) -> CommitAnswer) {
        self.respond_at(Speed::Usual, answer);
    }

    fn respond_at(&mut self, speed: Speed, answer: impl Fn(u32) -> CommitAnswer) {
        let plan = self.last_plan().clone();
        let partitions = plan
            .partitions
            .iter()
            .map(|partition| {
                let map =
                    CommitMap::in_format(plan.format, &partition.progress.clipped(), &plan.limits);
                let text = map.with(&Offer::Nothing);
                PartitionAnswer::new(partition, &text, answer(partition.slot.0))
            })
            .collect();
        let finished = CommitFinished {
            plan: plan.id,
            partitions,
            took: Duration::ZERO,
        };
        match self.open_transaction.take() {
            Some(staged) => {
                let mut end = TransactionEnd {
                    finished,
                    staged,
                    speed,
                };
                self.with(|core, now| core.transaction_ended(&mut end, now));
            }
            None => self.with(|core, now| core.commit_finished(&finished, now)),
        }
    }

    /// Finishes records of slot 0, each with `bytes` of outputs for a transaction.
    pub(crate) fn stage(&mut self, offsets: &[i64], bytes: u32) {
        self.report(0, offsets, false, |payload| Verdict::Staged {
            payload,
            update: None,
            bytes,
        });
    }

    /// Returns the offsets of slot 0 in the transaction in flight.
    pub(crate) fn offsets_in_transaction(&self) -> Vec<i64> {
        let staged = self.open_transaction.iter().flatten().flatten();
        let in_slot = staged.filter(|staged| staged.at.slot.0 == 0);
        in_slot.map(|staged| staged.at.offset.get()).collect()
    }

    /// Aborts the transaction in flight as too slow.
    pub(crate) fn abort_as_slow(&mut self) {
        self.respond_at(Speed::TooSlow, |_| CommitAnswer::Repeat);
    }

    /// Commits the transaction in flight, well within its timeout.
    pub(crate) fn commit_quickly(&mut self) {
        self.respond_at(Speed::Quick, |_| CommitAnswer::Stored);
    }

    /// Rejects the writes of this record of slot 0, which aborts the transaction.
    pub(crate) fn reject(&mut self, offset: i64) {
        let staged = self.open_transaction.iter_mut().flatten().flatten();
        for staged in staged.filter(|staged| staged.at.offset.get() == offset) {
            staged.refused = true;
        }
        self.respond(CommitAnswer::Repeat);
    }

    /// Completes and commits record 0 of slot 0, so that the next commit is an interval away.
    pub(crate) fn commit_first_record(&mut self) {
        self.arrive(&[(0, "first")]);
        self.done(&[0]);
        assert_eq!(
            self.plans.len(),
            1,
            "the first completion is committed at once"
        );
        self.respond(CommitAnswer::Stored);
        self.plans.clear();
    }
}
