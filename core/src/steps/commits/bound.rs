//! Chooses how many staged records a transaction includes, so that it contains no effect without its cause and can be
//! written within its timeout.

use crate::base::{Gate, PartitionSlot, StageOrder, Timestamp};
use crate::parts::commits::map_budget::HoleMapBudget;
use crate::parts::commits::schedule::Commits;
use crate::parts::commits::staging::Staging;
use crate::state::partition::Partition;

/// Handler that computes where the next transaction ends in the staging order.
pub(crate) struct TransactionBound<'a, P, G> {
    pub(crate) staging: &'a mut Staging,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) commits: &'a Commits,
    pub(crate) gate: &'a G,
}

impl<P, G: Gate<P>> TransactionBound<'_, P, G> {
    /// Returns the staging sequence number up to which a transaction contains no record without its causes. The
    /// transaction ends before the first record that does not fit into its hole map.
    pub(crate) fn causal_bound(&mut self, size_bound: StageOrder) -> StageOrder {
        let mut bound = size_bound;
        loop {
            let mut first_excluded = bound;
            for (index, partition) in self.partitions.iter_mut().enumerate() {
                if partition.staged_records.len() == 0 {
                    continue;
                }
                let chars = self.gate.rider_chars(PartitionSlot(index as u32));
                let budget = HoleMapBudget::new(self.commits, chars, partition.rider.state_size());
                let left = partition.staged_records.first_excluded(
                    (&partition.tracker, &partition.deferred),
                    &budget,
                    bound,
                );
                first_excluded = first_excluded.min(left.unwrap_or(bound));
            }
            if first_excluded == bound {
                return bound;
            }
            bound = first_excluded;
        }
    }

    /// Returns the staging sequence number up to which a transaction can be written within its timeout. The transaction
    /// includes at least one record that writes something; if writes are disabled, it ends before the first such
    /// record. `slots` are the transaction's partitions, or `None` for all.
    pub(crate) fn size_bound(
        &mut self,
        slots: Option<&[PartitionSlot]>,
        now: Timestamp,
    ) -> StageOrder {
        if self.staging.writes_disabled() {
            self.staging.set_hit_size_limit(false);
            return self.first_with_writes().unwrap_or(StageOrder::END);
        }
        let max = self.staging.max_bytes();
        let first_excluded = max.and_then(|max| self.first_over_limit(max, slots, now));
        self.staging.set_hit_size_limit(first_excluded.is_some());
        first_excluded.unwrap_or(StageOrder::END)
    }

    /// Returns the sequence number of the first staged record that has outputs or a dead letter.
    fn first_with_writes(&self) -> Option<StageOrder> {
        let staged = self
            .partitions
            .iter()
            .flat_map(|part| part.staged_records.iter());
        let writing = staged.filter(|staged| staged.has_writes());
        writing.map(|staged| staged.order).min()
    }

    /// Returns the sequence number of the first staged record that would take a transaction of `slots` over `max`
    /// bytes.
    ///
    /// Partitions whose hole map did not fit last time, or whose commits are denied or backing off, are excluded from
    /// the sum: they write nothing, and would block all others.
    fn first_over_limit(
        &self,
        max: usize,
        slots: Option<&[PartitionSlot]>,
        now: Timestamp,
    ) -> Option<StageOrder> {
        let is_planned = |(index, partition): &(usize, &Partition<P>)| {
            let slot = PartitionSlot(*index as u32);
            let is_requested = slots.is_none_or(|slots| slots.contains(&slot));
            is_requested
                && !partition.committed.is_blocked()
                && partition.committed.not_before() <= now
        };
        let planned = self.partitions.iter().enumerate().filter(is_planned);
        let staged = planned.flat_map(|(_, partition)| partition.staged_records.iter());
        let writing = staged.map(|staged| (staged.order, staged.written_bytes()));
        if writing.clone().map(|(_, bytes)| bytes).sum::<usize>() <= max {
            return None;
        }
        let mut writing: Vec<_> = writing.filter(|(_, bytes)| *bytes > 0).collect();
        writing.sort_unstable();
        let mut sum = 0_usize;
        let is_too_much = |(_, bytes): &&(StageOrder, usize)| {
            let is_first = sum == 0;
            sum = sum.saturating_add(*bytes);
            !is_first && sum > max
        };
        writing.iter().find(is_too_much).map(|(order, _)| *order)
    }
}
