//! Chooses the partitions whose state descriptors list the group's topics.
//!
//! A list in each commit costs the product of topics and partitions, and causal delivery commits in one request. So large
//! groups keep it in two partitions, its *holders*. They belong to different topics: the list is what shows that a topic was
//! deleted, and a deleted topic takes its commits along.

use keyway_core::{CommitAnswer, CommitFinished, PartitionSlot};
use keyway_rider::descriptor::GatedTopics;

use super::Causal;
use crate::cluster::owned::OwnedPartitions;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::slots::Slots;

/// Up to this total, every partition has the list. It is a sixteenth of a default request.
const MAX_TOTAL_BYTES: usize = 64_000;

const HOLDERS: usize = 2;

#[derive(Default)]
pub(super) struct TopicLists {
    /// True if the lists would exceed [`MAX_TOTAL_BYTES`].
    is_large: bool,
    holders: Vec<PartitionSlot>,
    /// The holders at the time of the commit in flight.
    planned: Vec<PartitionSlot>,
    /// The shortest offset metadata, in characters, beside which the list had no space.
    crowded_chars: Option<usize>,
}

impl TopicLists {
    pub(super) fn has_list(&self, slot: PartitionSlot) -> bool {
        !self.is_large || self.holders.contains(&slot)
    }

    pub(super) fn remove_holder(&mut self, slot: PartitionSlot) {
        self.holders.retain(|holder| *holder != slot);
        self.planned.retain(|holder| *holder != slot);
    }

    /// Gives the list another chance in every partition, since the assignment or the topics may have changed.
    pub(super) fn on_group_read(&mut self) {
        self.crowded_chars = None;
    }

    /// Removes the holders whose commits were stored without the list. Returns true if holders are missing.
    pub(super) fn on_commit(&mut self, finished: &CommitFinished, owned: &OwnedPartitions) -> bool {
        for part in &finished.partitions {
            let is_stored = matches!(part.answer, CommitAnswer::Stored | CommitAnswer::Unchanged);
            if is_stored && self.planned.contains(&part.slot) && !owned.has_topic_list(part.slot) {
                self.remove_holder(part.slot);
                let chars = owned.metadata_chars(part.slot);
                self.crowded_chars = Some(self.crowded_chars.unwrap_or(chars).min(chars));
            }
        }
        self.is_large && self.holders.len() < HOLDERS
    }

    /// Replaces missing holders by the partitions with the most space. Call it before a commit is planned.
    pub(super) fn choose_holders(
        &mut self,
        core: &mut EngineCore,
        slots: &Slots,
        owned: &OwnedPartitions,
        gated: &GatedTopics,
    ) {
        let list_bytes = gated
            .topics
            .full()
            .map_or(0, |it| it.len() * size_of::<u32>());
        let was_large = self.is_large;
        self.is_large = list_bytes * slots.assigned().count() >= MAX_TOTAL_BYTES;
        if self.is_large != was_large {
            self.holders.clear();
            slots
                .assigned()
                .for_each(|(slot, _)| core.rewrite_rider(slot));
        }
        while self.is_large && self.holders.len() < HOLDERS {
            let holder_topic = self.holders.first().map(|it| &slots.partition(*it).topic);
            let candidates = slots
                .assigned()
                .filter(|(_, partition)| Some(&partition.topic) != holder_topic)
                .map(|(slot, _)| (owned.metadata_chars(slot), slot))
                .filter(|(chars, _)| self.crowded_chars.is_none_or(|crowded| *chars < crowded));
            let Some((_, slot)) = candidates.min() else {
                return;
            };
            self.holders.push(slot);
            core.rewrite_rider(slot);
        }
    }
}

impl Causal {
    /// Returns what each partition's descriptor in the next commit says of the group's topics.
    pub(crate) fn plan_topic_lists(&mut self) -> impl Fn(PartitionSlot) -> Option<GatedTopics> {
        self.topic_lists
            .planned
            .clone_from(&self.topic_lists.holders);
        let (lists, full) = (&self.topic_lists, self.gated.as_ref());
        let short = full.map(GatedTopics::to_short);
        move |slot| {
            if lists.has_list(slot) {
                full.cloned()
            } else {
                short.clone()
            }
        }
    }

    /// Decides which commits list the group's topics. Call it after the assignment has changed.
    pub(crate) fn place_topic_lists(&mut self, core: &mut EngineCore, cx: &Context) {
        if let Some(gated) = &self.gated {
            self.topic_lists
                .choose_holders(core, &cx.slots, &cx.owned, gated);
        }
    }

    /// Moves a topic list for which a commit had no space.
    pub(crate) fn check_topic_lists(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        finished: &CommitFinished,
    ) {
        if self.topic_lists.on_commit(finished, &cx.owned) {
            self.place_topic_lists(core, cx);
        }
    }
}
