//! Where lanes wait that were rejected or have failed slowly, and which lanes may share a batch.

use std::collections::VecDeque;

use keyway_offsets::Offset;

use super::tenants::TenantId;
use super::{Resilience, WaitList};
use crate::base::{LaneId, LaneIndex, PartitionSlot, Timestamp};

/// Where the next lane of a batch comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchPartner {
    Ready,
    Waiting(WaitList),
}

impl Resilience {
    /// Returns true if lanes with a bad history wait apart. Probes are chosen among all lanes.
    #[inline]
    pub(crate) fn separates_degraded(&self) -> bool {
        self.degraded.is_active() && !self.is_breaker_tripped()
    }

    /// Returns where a lane waits; `None` for the ready queue. A sequence's order allows no pairs of calls, so there only slow
    /// lanes wait apart.
    pub(crate) fn wait_list(
        &self,
        lane: LaneId,
        tenant: Option<TenantId>,
        is_sequential: bool,
    ) -> Option<WaitList> {
        let list = self.degraded.history(lane).wait_list().or_else(|| {
            let tenant = self.tenants.as_ref()?.state(tenant)?;
            tenant.is_hanging().then_some(WaitList::Slow)
        });
        list.filter(|list| !is_sequential || matches!(list, WaitList::Slow | WaitList::Hanging))
    }

    /// Lets a lane start like any other.
    pub(crate) fn clear_history(&mut self, lane: LaneId) {
        self.degraded.clear_history(lane);
    }

    pub(crate) fn waiting(&self, list: WaitList) -> &VecDeque<LaneIndex> {
        self.degraded.list(list)
    }

    pub(crate) fn waiting_mut(&mut self, list: WaitList) -> &mut VecDeque<LaneIndex> {
        self.degraded.list_mut(list)
    }

    /// Returns the number of lanes in all wait lists.
    #[inline]
    pub(crate) fn waiting_lanes(&self) -> usize {
        self.degraded.waiting_lanes()
    }

    /// Returns the wait list whose first lane starts next; `None` if it is the ready queue's turn.
    pub(crate) fn next_wait_list(
        &mut self,
        id_of: impl Fn(LaneIndex) -> LaneId,
        others_are_ready: bool,
        now: Timestamp,
    ) -> Option<WaitList> {
        self.degraded.next_list(id_of, others_are_ready, now)
    }

    /// Returns true if a batch of ready lanes should start now, even beyond the limit by rejections.
    pub(crate) fn wants_batch_test(&self, now: Timestamp) -> bool {
        self.separates_degraded() && self.degraded.wants_batch_test(now)
    }

    /// Returns which lanes may join a batch that begins with `first`: those like it. `None` if no lane may.
    pub(crate) fn batch_partner(&self, first: LaneId, now: Timestamp) -> Option<BatchPartner> {
        let history = self.degraded.history(first);
        match history.wait_list() {
            _ if self.runs_alone(first, now) => None,
            None if self.degraded.wants_single_control(now) => None,
            None => Some(BatchPartner::Ready),
            Some(list) => Some(BatchPartner::Waiting(list)),
        }
    }

    /// Returns true if the lane shares a batch with no other, because of its history or as the canary.
    pub(crate) fn runs_alone(&self, lane: LaneId, now: Timestamp) -> bool {
        self.degraded.history(lane).runs_alone(now)
            || self.limit.by_timeouts.canary.lane() == Some(lane)
    }

    #[inline]
    pub(crate) fn has_hanging_batches(&self) -> bool {
        self.degraded.has_hung && self.config.batch.is_some()
    }

    /// Returns true if the lane's history keeps it out of the ready queue, or out of shared batches.
    pub(crate) fn is_kept_apart(&self, lane: LaneId, now: Timestamp) -> bool {
        self.separates_degraded() && self.batch_partner(lane, now) != Some(BatchPartner::Ready)
    }

    /// Returns true if lanes of these tenants may share a batch.
    pub(crate) fn may_share_batch(
        &self,
        tenants: (Option<TenantId>, Option<TenantId>),
        now: Timestamp,
    ) -> bool {
        self.tenants
            .as_ref()
            .is_none_or(|all| all.may_share_batch(tenants, now))
    }

    /// Returns true if a record may have crashed the dependency, and so shares a batch only with others like it.
    pub(crate) fn is_crash_suspect(&self, record: (PartitionSlot, Offset)) -> bool {
        self.onsets.is_suspect(record)
    }
}
