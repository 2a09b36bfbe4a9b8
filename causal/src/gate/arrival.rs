//! Admission: decides from a record's header whether it waits for its causes or proceeds to its lane.

use keyway_core::{Admission, IsComplete, Mutant, mutated};
use keyway_offsets::Offset;

use super::channels::HeaderUpdate;
use super::dependency::{Dependency, Needs};
use super::waiting::Record;
use super::{CausalGate, CausalStop};
use crate::{Causes, CausesError, CausesView, Channel, HeaderValue, LineageValue, Position};

/// A record that may carry a causes header.
pub trait CarriesCauses {
    /// Returns the value of its causes header; see [`find_value`](crate::find_value).
    ///
    /// # Errors
    /// If the header has no value, or if there are several.
    fn causes(&self) -> HeaderValue<'_>;

    /// Returns the value of its [lineage header](crate::LINEAGE_HEADER). By default it has none.
    ///
    /// # Errors
    /// If the header has no value, or if there are several.
    fn lineage(&self) -> LineageValue<'_> {
        Ok(None)
    }
}

/// The error for a record that must not run because its causes are unknown. The gate has recorded the stop reason.
pub(super) struct Rejected;

impl CausalGate {
    /// Decides whether a record must wait for its causes, and merges its causes header into the member's vector clock
    /// (the frontier).
    pub(super) fn on_arrival(
        &mut self,
        record: Record,
        channel: Channel,
        payload: &impl CarriesCauses,
        is_complete: IsComplete<'_>,
    ) -> Admission {
        let value = payload.causes();
        match value {
            Ok(None) => self.stamps_seen.record_unstamped(channel.topic()),
            _ => self.stamps_seen.record_stamped(),
        }
        let causes = match self.read_header(channel, record.1, value) {
            Ok(Some(causes)) => causes,
            Ok(None) => return Admission::Ready,
            Err(Rejected) => {
                self.channels.wait_forever(record);
                return Admission::Held;
            }
        };
        if mutated(Mutant::NoMergeOnReceipt) {
            let causes = Causes::decode(causes.as_bytes()).unwrap_or_default();
            self.unmerged_headers.insert(record, causes);
        }
        self.apply_mutants(&causes);
        let dependencies = self.unmet((channel, record.1), &causes, payload, is_complete);
        if dependencies.iter().any(|it| it.needs == Needs::Prefix) {
            self.stamps_seen
                .record_prefix_wait(channel.topic(), &causes);
        }
        if self.channels.hold(record, dependencies) {
            return Admission::Held;
        }
        Admission::Ready
    }

    /// Returns what the record at `at` has to wait for in the gate's scope.
    fn unmet(
        &mut self,
        at: (Channel, Offset),
        causes: &CausesView<'_>,
        payload: &impl CarriesCauses,
        is_complete: IsComplete<'_>,
    ) -> Vec<Dependency> {
        let dependencies = self.merge_and_compare(at, causes);
        self.apply_lineage(at, dependencies, causes, payload.lineage(), is_complete)
    }

    /// Like [`Self::unmet`], for a record that has arrived before. An invalid header was handled then, and a fallback counted.
    pub(super) fn unmet_again(
        &mut self,
        (slot, offset): Record,
        payload: &impl CarriesCauses,
        is_complete: IsComplete<'_>,
    ) -> Vec<Dependency> {
        let value = payload.causes().ok().flatten();
        let value = value.filter(|value| value.len() <= self.config.causes_budget);
        let causes = value.and_then(|value| self.channels.read(value).ok()?);
        let (Some(channel), Some(causes)) = (self.channel(slot), causes) else {
            return Vec::new();
        };
        let fallbacks = self.lineage_fallbacks;
        let dependencies = self.unmet((channel, offset), &causes, payload, is_complete);
        self.lineage_fallbacks = fallbacks;
        dependencies
    }

    /// Parses a record's causes header. Returns `None` if all its causes were seen before and are known to be complete.
    pub(super) fn read_header<'a>(
        &mut self,
        channel: Channel,
        offset: Offset,
        value: HeaderValue<'a>,
    ) -> Result<Option<CausesView<'a>>, Rejected> {
        let budget = self.config.causes_budget;
        let read = match value {
            Ok(None) => return Ok(None),
            Ok(Some(value)) if value.len() > budget => {
                self.request_stop(CausalStop::HeaderTooLarge {
                    topic: self.shown_topic(channel.topic()),
                    channel,
                    offset: offset.get(),
                    bytes: value.len(),
                    budget,
                });
                return Err(Rejected);
            }
            Ok(Some(value)) => self.channels.read(value),
            Err(fault) => Err(fault),
        };
        match read {
            Ok(causes) => Ok(causes),
            Err(_) if mutated(Mutant::UndecodableIsNone) => Ok(None),
            Err(fault) => self
                .handle_undecodable(channel, offset, fault)
                .map(|()| None),
        }
    }

    /// Treats a record with an undecodable header as having no causes, if the user has accepted that specific record.
    fn handle_undecodable(
        &mut self,
        channel: Channel,
        offset: Offset,
        fault: CausesError,
    ) -> Result<(), Rejected> {
        let topic = self.topic_name(channel.topic()).unwrap_or_default();
        let record = (topic.to_owned(), channel.partition(), offset.get());
        if self.config.undecodable_accepted.contains(&record) {
            self.losses.record_undecodable_header(channel);
            self.frontier.mark_all_dirty();
            return Ok(());
        }
        self.request_stop(CausalStop::Undecodable {
            topic: record.0,
            channel,
            offset: offset.get(),
            fault,
        });
        Err(Rejected)
    }

    /// Merges the causes of the record at `at` into the frontier, and returns those that are not known to be complete.
    fn merge_and_compare(
        &mut self,
        at: (Channel, Offset),
        causes: &CausesView<'_>,
    ) -> Vec<Dependency> {
        let frontier = &mut self.frontier;
        let mut frontier_grew = false;
        let dependencies = self
            .channels
            .dependencies(at, causes, |update| match update {
                _ if mutated(Mutant::NoMergeOnReceipt) => {}
                HeaderUpdate::Gated(channel, position) => {
                    frontier_grew |= frontier.merge_offset(channel, position, true);
                }
                HeaderUpdate::OutOfScope(channel, position) => {
                    frontier.store_out_of_scope(channel, position);
                }
                HeaderUpdate::Ungated(group) => {
                    frontier_grew |=
                        frontier.merge_topic_offsets(group.topic(), group.entries(), false);
                }
            });
        if frontier_grew {
            self.check_header_size();
        }
        dependencies
    }

    /// Learns the causes of a record that an earlier owner has completed.
    pub(super) fn on_skipped(
        &mut self,
        (channel, offset): (Channel, Offset),
        payload: &impl CarriesCauses,
    ) {
        let value = payload.causes();
        if let Ok(Some(causes)) = self.read_header(channel, offset, value) {
            self.merge(&causes);
            if self.config.scope.is_copartitioned || payload.lineage() != Ok(None) {
                self.store_out_of_scope(causes.iter());
            }
        }
        if let Ok(Some(value)) = value {
            self.stamps_seen.record_stamped();
            if let Some(histories) = &self.key_histories {
                histories.raise_floor(&Causes::decode(value).unwrap_or_default());
            }
        }
    }

    /// Merges causes into the member's vector clock (the frontier).
    fn merge(&mut self, causes: &CausesView<'_>) {
        let mut frontier_grew = false;
        for group in causes.topics() {
            let is_gated = self.channels.is_gated(group.topic());
            frontier_grew |=
                self.frontier
                    .merge_topic_offsets(group.topic(), group.entries(), is_gated);
        }
        if frontier_grew {
            self.check_header_size();
        }
    }

    /// Stores the causes in consumed partitions that are not known to be complete, since records may have run before them.
    pub(super) fn store_out_of_scope(&mut self, causes: impl Iterator<Item = (Channel, Position)>) {
        for (channel, position) in causes {
            if self.channels.record_out_of_scope(channel, position) {
                self.frontier.store_out_of_scope(channel, position);
            }
        }
    }

    /// Mutation testing only: marks the causes that the active mutant ignores as complete, so that no record waits for
    /// them.
    fn apply_mutants(&mut self, causes: &CausesView<'_>) {
        let foreign = mutated(Mutant::ForeignIgnored);
        if !foreign && !mutated(Mutant::UnknownIsSettled) {
            return;
        }
        for (channel, position) in causes.iter() {
            let is_unknown = self.commits.get(channel).is_none();
            let settled = self.channels.settled_below(channel);
            let is_behind = settled.is_some_and(|settled| settled < position.next());
            if is_behind && !self.owns(channel) && (foreign || is_unknown) {
                self.channels.settle_below(channel, position.next());
            }
        }
    }
}
