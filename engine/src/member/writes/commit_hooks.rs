//! The application's hooks around a commit: `commit_outputs` before it, and the observer's `stored` after it.
//!
//! An output of the `commit_outputs` hook is appended to its record's outputs, so it gets a causal header and is
//! written or rejected like any other. It is removed again when the transaction finishes, because a retry may cover
//! different records.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use keyway_core::{
    Carried, CommitAnswer, CommitFinished, CommitPlan, PartitionPlan, PartitionSlot, Staged,
};
use keyway_offsets::HoleMap;

use crate::api::errors::stop::StopReason;
use crate::api::hooks::{CommitOutputsFn, Completeness, Completing, Stored};
use crate::api::output::{Output, PackedOutputs, STAGED_RECORD_BYTES};
use crate::api::record::Message;
use crate::base::panics::{PANICKED, caught};
use crate::kafka::OutputEnds;
use crate::member::context::Context;

/// The `commit_outputs` hook, and the hooks' state for the commit in flight.
pub(super) struct CommitHooks {
    commit_outputs: Option<Arc<CommitOutputsFn>>,
    /// What the commit in flight completes in each partition. Kept only if there is an observer.
    hole_maps: BTreeMap<PartitionSlot, Completeness>,
    /// For each record that the hook added outputs to: the index of its partition in the commit, its index, and its own outputs.
    added_outputs: Vec<(usize, usize, PackedOutputs)>,
}

impl CommitHooks {
    pub(super) fn new(commit_outputs: Option<Arc<CommitOutputsFn>>) -> Self {
        Self {
            commit_outputs,
            hole_maps: BTreeMap::new(),
            added_outputs: Vec::new(),
        }
    }

    /// Adds the hook's outputs, if there is a hook. Returns false if an assignment in the transaction has ended.
    pub(super) fn add_outputs(
        &mut self,
        cx: &Context,
        plan: &CommitPlan,
        staged: &[Vec<Staged<Message>>],
    ) -> Result<bool, StopReason> {
        let Some(hook) = &self.commit_outputs else {
            return Ok(true);
        };
        let has_ended = |part: &PartitionPlan| cx.slots.epoch(part.slot) != Some(part.epoch);
        if plan.partitions.iter().any(has_ended) {
            return Ok(false);
        }
        let parts = plan.partitions.iter().zip(staged);
        let results = parts.map(|(part, staged)| call_hook(cx, &**hook, part, staged));
        let by_partition: Vec<_> = results.collect::<Result<_, _>>()?;
        for (part, outputs) in by_partition.into_iter().enumerate() {
            let mut by_record = BTreeMap::<_, Vec<_>>::new();
            for (record, output) in outputs {
                by_record.entry(record).or_default().push(output);
            }
            for (record, added) in by_record {
                if let Carried::Outputs(message) = &staged[part][record].carried {
                    message.change_outputs(|outputs| {
                        let own = std::mem::replace(outputs, outputs.followed_by(&added));
                        self.added_outputs.push((part, record, own));
                    });
                }
            }
        }
        Ok(true)
    }

    /// Removes the hook's outputs from the records of a finished transaction.
    pub(super) fn remove_outputs(
        &mut self,
        finished: &CommitFinished,
        staged: &mut [Vec<Staged<Message>>],
    ) {
        for (part, record, own) in self.added_outputs.drain(..) {
            if let Carried::Outputs(message) = &staged[part][record].carried {
                message.change_outputs(|outputs| *outputs = own);
            }
        }
        // A record that joined the transaction without outputs must not be counted as sent.
        for Staged { carried, bytes, .. } in stored_records(finished, staged) {
            if *bytes == STAGED_RECORD_BYTES {
                *carried = Carried::Nothing;
            }
        }
    }

    /// Keeps the hole maps of a commit that is about to be sent, for [`CommitHooks::notify_stored`].
    pub(super) fn keep_maps(&mut self, cx: &Context, plan: &CommitPlan) {
        if cx.observer().is_some() {
            let parts = plan.partitions.iter();
            self.hole_maps = parts
                .map(|part| (part.slot, planned_records(part)))
                .collect();
        }
    }

    /// Notifies the observer of the partitions that a commit has stored, if they are still assigned.
    pub(super) fn notify_stored(
        &mut self,
        cx: &Context,
        finished: &CommitFinished,
        ends: &OutputEnds,
    ) {
        for part in &finished.partitions {
            let is_stored = part.answer == CommitAnswer::Stored
                && cx.slots.epoch(part.slot) == Some(part.epoch);
            let Some(planned) = self.hole_maps.remove(&part.slot).filter(|_| is_stored) else {
                continue;
            };
            let records = &if part.stripped {
                Completeness(HoleMap::caught_up(planned.0.committed()).into())
            } else {
                planned
            };
            let partition = cx.slots.partition(part.slot);
            cx.notify(|observer| {
                observer.stored(&Stored {
                    partition,
                    records,
                    ends,
                });
            });
        }
    }
}

fn planned_records(part: &PartitionPlan) -> Completeness {
    Completeness(part.progress.clone())
}

/// Calls the hook for one partition. Returns its outputs, each with the index of its record.
fn call_hook(
    cx: &Context,
    hook: &CommitOutputsFn,
    part: &PartitionPlan,
    staged: &[Staged<Message>],
) -> Result<Vec<(usize, Output)>, StopReason> {
    let partition = cx.slots.partition(part.slot);
    let records = planned_records(part);
    let completing = Completing::new(partition, &records, staged);
    if completing.done().next().is_none() {
        return Ok(Vec::new());
    }
    let stop = |reason| StopReason::CommitOutputs {
        partition: partition.clone(),
        reason,
    };
    caught(|| hook(&completing))
        .map_err(|panic| stop(format!("{PANICKED}{panic}")))?
        .map_err(|reason| stop(reason.into()))?;
    let added_outputs = completing.into_added();
    let output_topics = cx.shared.output_topics();
    let mut outputs = added_outputs
        .iter()
        .map(|(_, output)| slice::from_ref(output));
    match outputs.find_map(|output| output_topics.detect_loop(&partition.topic, output)) {
        Some(reason) => Err(stop(reason)),
        None => Ok(added_outputs),
    }
}

/// Returns the staged records of the partitions that a transaction has stored. `staged` has one list per partition.
pub(super) fn stored_records<L: IntoIterator>(
    finished: &CommitFinished,
    staged: impl IntoIterator<Item = L>,
) -> impl Iterator<Item = L::Item> {
    let parts = finished.partitions.iter().zip(staged);
    let stored = parts.filter(|(part, _)| part.answer == CommitAnswer::Stored);
    stored.flat_map(|(_, records)| records)
}
