//! Waits for single records, the ancestors in a lineage. Hole maps say which of them are complete: the core's tracker for
//! an owned partition, and the last polled commit for any other.
//!
//! Events only mark the waiting records that they may concern as *due*. The core then calls [`Channels::recheck`] with
//! access to its trackers. So the gate keeps no copy of them, and a rollback needs no event.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use keyway_core::{IsComplete, Mutant, PartitionSlot, mutated};
use keyway_offsets::{HoleMap, Offset};

use super::{ChannelState, Channels};
use crate::gate::dependency::{Dependency, Needs};
use crate::gate::waiting::Record;
use crate::{Channel, Lineage, Position};

/// Where the completions above a partition's settled offset are known.
#[derive(Debug, Default)]
pub(super) enum Completions {
    #[default]
    Unknown,
    /// In the core's tracker. The consumer has read the partition up to `read_below`.
    Owned {
        slot: PartitionSlot,
        read_below: Offset,
    },
    /// In another member's commit.
    Committed(Box<HoleMap>),
}

/// The records that wait for single records of one partition, by the offset that they wait for.
pub(super) type Descendants = BTreeMap<Offset, Vec<Record>>;

impl ChannelState {
    pub(super) fn has_completed(&self, offset: Offset, is_complete: IsComplete<'_>) -> bool {
        match &self.completions {
            Completions::Unknown => false,
            Completions::Owned { slot, .. } => is_complete(*slot, offset),
            Completions::Committed(map) if mutated(Mutant::ForeignHolesIgnored) => {
                offset.get() <= map.highest_complete()
            }
            Completions::Committed(map) => map.is_complete(offset),
        }
    }

    /// Moves the records that wait for one of these offsets to `due`.
    pub(super) fn wake_descendants(
        &mut self,
        offsets: impl RangeBounds<Offset> + Clone,
        due: &mut Vec<Record>,
    ) {
        while let Some((&offset, _)) = self.descendants.range(offsets.clone()).next() {
            due.extend(self.descendants.remove(&offset).into_iter().flatten());
        }
    }
}

impl Channels {
    /// Replaces the prefixes that a record's stamp makes it wait for by its incomplete ancestors among them. Passes to
    /// `store` the causes that a shard has to store in return. `dependencies` are sorted by partition.
    pub(in crate::gate) fn narrow(
        &mut self,
        (own, offset): (Channel, Offset),
        dependencies: &[Dependency],
        lineage: &Lineage,
        is_complete: IsComplete<'_>,
        mut store: impl FnMut(Channel, Position),
    ) -> Vec<Dependency> {
        self.has_narrowed = true;
        let mut narrowed = Vec::new();
        // The record's own shard covers the lower offsets of its partition.
        for dependency in dependencies.iter().filter(|it| it.channel != own) {
            let cause = Position::before(dependency.end);
            let (Some(state), Some(cause)) = (self.state_mut(dependency.channel), cause) else {
                continue;
            };
            if !mutated(Mutant::NarrowedNotStored) && state.record_out_of_scope(cause) {
                store(dependency.channel, cause);
            }
            if !state.may_be_in_shard() {
                let needs = Needs::FirstCommit;
                narrowed.push(Dependency {
                    needs,
                    ..*dependency
                });
            }
        }
        for ancestor in lineage.ancestors() {
            let channel = ancestor.channel;
            let index = dependencies.binary_search_by_key(&channel, |it| it.channel);
            // Otherwise the partition is not consumed, out of scope, or complete up to the stamp.
            if !index.is_ok_and(|index| dependencies[index].needs == Needs::Prefix) {
                continue;
            }
            let (end, needs) = match ancestor.position {
                // A later record of the same partition can't be an ancestor.
                position if channel == own && position.offset() >= offset => {
                    (offset, Needs::Prefix)
                }
                position if ancestor.is_prefix => (position.next(), Needs::Prefix),
                position => (position.next(), Needs::Record),
            };
            let dependency = Dependency {
                channel,
                end,
                needs,
            };
            if !self.is_met(&dependency, is_complete) {
                narrowed.push(dependency);
            }
        }
        narrowed
    }

    /// Requeues or releases the records that are due.
    pub(in crate::gate) fn recheck(&mut self, is_complete: IsComplete<'_>) {
        for record in std::mem::take(&mut self.due) {
            self.requeue_or_release(record, is_complete);
        }
    }

    /// Records that the core's tracker knows this partition's completions, or no longer does.
    pub(in crate::gate) fn set_owner(&mut self, channel: Channel, slot: Option<PartitionSlot>) {
        self.change_completions(channel, |state, due| {
            let read_below = Offset::ZERO;
            let owned = slot.map(|slot| Completions::Owned { slot, read_below });
            state.completions = owned.unwrap_or_default();
            if slot.is_some() {
                // The restored map may have them.
                state.wake_descendants(.., due);
            }
        });
    }

    /// Records that one record of an owned partition is complete.
    pub(in crate::gate) fn record_completed(&mut self, channel: Channel, offset: Offset) {
        if self.has_narrowed && self.waiting.count() > 0 {
            self.change_completions(channel, |state, due| {
                state.wake_descendants(offset..=offset, due);
            });
        }
    }

    /// Records that an owned partition was read up to `next`. An ancestor that did not arrive was compacted away, and
    /// counts as complete.
    pub(in crate::gate) fn record_read(&mut self, channel: Channel, next: Offset) {
        self.change_completions(channel, |state, due| {
            if let Completions::Owned { read_below, .. } = &mut state.completions {
                let from = std::mem::replace(read_below, next).min(next);
                state.wake_descendants(from..next, due);
            }
        });
    }

    /// Records the hole map that another member has committed. Returns true if it has changed.
    pub(in crate::gate) fn record_map(&mut self, channel: Channel, map: HoleMap) -> bool {
        let mut has_changed = false;
        self.change_completions(channel, |state, due| {
            has_changed =
                !matches!(&state.completions, Completions::Committed(known) if **known == map);
            if has_changed {
                state.descendants.retain(|offset, records| {
                    let is_due = map.is_complete(*offset);
                    if is_due {
                        due.append(records);
                    }
                    !is_due
                });
                state.completions = Completions::Committed(Box::new(map));
            }
        });
        has_changed
    }

    /// Returns the partitions with a cause that is not known to be complete, and that some record did not wait for.
    pub(in crate::gate) fn behind_stamps(&self) -> impl Iterator<Item = Channel> + '_ {
        self.channels_where(|state| {
            state
                .out_of_scope
                .is_some_and(|cause| cause.next() > state.settled_below)
        })
    }

    fn change_completions(
        &mut self,
        channel: Channel,
        change: impl FnOnce(&mut ChannelState, &mut Vec<Record>),
    ) {
        if let Ok(index) = self.find(channel.topic()) {
            change(self.topics[index].state(channel.partition()), &mut self.due);
        }
    }

    fn state_mut(&mut self, channel: Channel) -> Option<&mut ChannelState> {
        let index = self.find(channel.topic()).ok()?;
        Some(self.topics[index].state(channel.partition()))
    }
}
