//! The application's part in a commit: outputs that it adds before, and the news of what is stored afterwards.
//!
//! An added output travels as one more output of its record, so it is stamped, written and refused like any other. The answer to
//! the transaction takes it off again, since the next try may cover other records.

use std::collections::BTreeMap;
use std::slice;

use keyway_core::{
    Carried, CommitAnswer, CommitFinished, CommitPlan, PartitionPlan, PartitionSlot, Staged,
    Timestamp, Transaction,
};
use keyway_offsets::HoleMap;

use super::Member;
use crate::cluster::Cluster;
use crate::hooks::{Completing, Make, Stored};
use crate::kafka::OutputEnds;
use crate::output::Output;
use crate::panics::{PANICKED, caught, guarded};
use crate::record::Message;
use crate::stop::StopReason;

/// The things to remember of the commit under way.
#[derive(Default)]
pub(super) struct UnderWay {
    /// The map of each partition, if there is an observer.
    maps: BTreeMap<PartitionSlot, HoleMap>,
    /// For each added output, the place of its partition in the plan and that of its record.
    added: Vec<(usize, usize)>,
}

impl<C: Cluster> Member<C> {
    /// Adds the outputs of `commit_outputs`, if that is set. Returns false if the transaction must not be made.
    pub(super) fn add_outputs(
        &mut self,
        transaction: &Transaction<Message>,
        now: Timestamp,
    ) -> bool {
        let Some(make) = self.hooks.commit_outputs.clone() else {
            return true;
        };
        let Transaction { plan, staged } = transaction;
        let has_left = |part: &PartitionPlan| self.slots.epoch(part.slot) != Some(part.epoch);
        if plan.partitions.iter().any(has_left) {
            return false;
        }
        let parts = plan.partitions.iter().zip(staged);
        let made = parts.map(|(part, staged)| self.make_outputs(&*make, part, staged));
        let made: Vec<_> = match made.collect() {
            Ok(made) => made,
            Err(reason) => {
                self.core.nothing_may_be_written();
                self.stop_because(reason, now);
                return false;
            }
        };
        for (part, outputs) in made.into_iter().enumerate() {
            for (place, output) in outputs {
                if let Carried::Outputs(message) = &staged[part][place].carried {
                    message.change_outputs(|outputs| outputs.push(output));
                    self.state.under_way.added.push((part, place));
                }
            }
        }
        true
    }

    fn make_outputs(
        &self,
        make: &Make,
        part: &PartitionPlan,
        staged: &[Staged<Message>],
    ) -> Result<Vec<(usize, Output)>, StopReason> {
        let partition = self.slots.partition(part.slot);
        let completing = Completing::new(partition, &part.map, staged);
        if completing.done().next().is_none() {
            return Ok(Vec::new());
        }
        let stop = |reason| StopReason::CommitOutputs {
            partition: partition.clone(),
            reason,
        };
        caught(|| make(&completing))
            .map_err(|panic| stop(format!("{PANICKED}{panic}")))?
            .map_err(|reason| stop(reason.into()))?;
        let added = completing.into_added();
        let outlets = self.shared.outlets();
        let mut outputs = added.iter().map(|(_, output)| slice::from_ref(output));
        match outputs.find_map(|output| outlets.loop_of(&partition.topic, output)) {
            Some(reason) => Err(stop(reason)),
            None => Ok(added),
        }
    }

    /// Leaves the records of an answered transaction as their handlers left them.
    pub(super) fn remove_added(
        &mut self,
        finished: &CommitFinished,
        staged: &mut [Vec<Staged<Message>>],
    ) {
        if !self.shared.keeps_done() {
            return;
        }
        for (part, place) in self.state.under_way.added.drain(..) {
            if let Carried::Outputs(message) = &staged[part][place].carried {
                message.change_outputs(|outputs| drop(outputs.pop()));
            }
        }
        // A complete record that was kept without outputs does not count as sent.
        let parts = finished.partitions.iter().zip(staged);
        let stored = parts.filter(|(part, _)| part.answer == CommitAnswer::Stored);
        for Staged { carried, .. } in stored.flat_map(|(_, staged)| staged) {
            if matches!(carried, Carried::Outputs(kept) if kept.read_outputs(<[_]>::is_empty)) {
                *carried = Carried::Nothing;
            }
        }
    }

    /// Keeps the maps of a plan for [`Member::tell_stored`].
    pub(super) fn keep_maps(&mut self, plan: &CommitPlan) {
        if self.observer.is_some() {
            let parts = plan.partitions.iter();
            self.state.under_way.maps = parts.map(|part| (part.slot, part.map.clone())).collect();
        }
    }

    /// Tells the observer of the stored parts of a commit whose assignments still run.
    pub(super) fn tell_stored(&mut self, finished: &CommitFinished, ends: &OutputEnds) {
        let Some(observer) = &self.observer else {
            return;
        };
        for part in &finished.partitions {
            let counts = part.answer == CommitAnswer::Stored
                && self.slots.epoch(part.slot) == Some(part.epoch);
            let planned = self.state.under_way.maps.remove(&part.slot);
            let Some(planned) = planned.filter(|_| counts) else {
                continue;
            };
            let map = &match part.stripped {
                true => HoleMap::caught_up(planned.base()),
                false => planned,
            };
            let partition = self.slots.partition(part.slot);
            guarded(|| {
                observer.stored(&Stored {
                    partition,
                    map,
                    ends,
                });
            });
        }
    }
}
