//! Round robin among a route's tenants. Within a tenant its partitions take turns, and their lanes are served in FIFO order.
//!
//! ```text
//!   tenants:     big ----------> a ------> b
//!   partitions:  0 ----> 1       1         0
//!   lanes:       [7 8]   [4 9]   [3]       [5 6]
//! ```
//!
//! So a tenant waits for one lane of each other tenant, however many lanes they have. Lanes without a tenant share one turn.
//! A partition keeps its share while the hole map or a catch-up read holds most of its lanes, which lets the oldest ones catch up.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use foldhash::fast::RandomState;

use crate::base::{LaneIndex, PartitionSlot};
use crate::resilience::TenantId;
use crate::state::partition::queue::insert_retry;

type Tenant = Option<TenantId>;

/// The lanes of a route that wait for their tenant's turn. A list whose lanes were removed stays until its turn.
#[derive(Debug, Default)]
pub(crate) struct TenantTurns {
    /// Each key of `slots`, once.
    tenants: VecDeque<Tenant>,
    /// Each key of `lists`, once.
    slots: HashMap<Tenant, VecDeque<PartitionSlot>, RandomState>,
    lists: HashMap<(Tenant, PartitionSlot), LaneList, RandomState>,
    len: usize,
}

/// One tenant's lanes in one partition.
#[derive(Debug, Default)]
struct LaneList {
    lanes: VecDeque<LaneIndex>,
    /// The first position in `lanes` at which a retry may be inserted.
    retry_position: usize,
}

impl TenantTurns {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Queues a lane behind its tenant's others. A retry passes a long queue of them.
    pub(crate) fn push(
        &mut self,
        (tenant, slot): (Tenant, PartitionSlot),
        index: LaneIndex,
        is_retry: bool,
    ) {
        let list = self.lists.entry((tenant, slot)).or_insert_with(|| {
            let slots = self.slots.entry(tenant).or_default();
            if slots.is_empty() {
                self.tenants.push_back(tenant);
            }
            slots.push_back(slot);
            LaneList::default()
        });
        if is_retry {
            insert_retry(&mut list.lanes, &mut list.retry_position, index);
        } else {
            list.lanes.push_back(index);
        }
        self.len += 1;
    }

    /// Dequeues the lane whose turn it is.
    pub(crate) fn pop(&mut self) -> Option<LaneIndex> {
        loop {
            let tenant = self.tenants.pop_front()?;
            let next = self.pop_of(tenant);
            if self.slots.get(&tenant).is_none_or(VecDeque::is_empty) {
                self.slots.remove(&tenant);
            } else {
                self.tenants.push_back(tenant);
            }
            if next.is_some() {
                self.len -= 1;
                return next;
            }
        }
    }

    fn pop_of(&mut self, tenant: Tenant) -> Option<LaneIndex> {
        let slots = self.slots.get_mut(&tenant)?;
        loop {
            let slot = slots.pop_front()?;
            let Entry::Occupied(mut entry) = self.lists.entry((tenant, slot)) else {
                continue;
            };
            let list = entry.get_mut();
            list.retry_position = list.retry_position.saturating_sub(1);
            let next = list.lanes.pop_front();
            if list.lanes.is_empty() {
                entry.remove();
            } else {
                slots.push_back(slot);
            }
            if next.is_some() {
                return next;
            }
        }
    }

    pub(crate) fn remove(&mut self, key: (Tenant, PartitionSlot), index: LaneIndex) {
        if let Some(LaneList { lanes, .. }) = self.lists.get_mut(&key) {
            self.len -= lanes.len();
            lanes.retain(|other| *other != index);
            self.len += lanes.len();
        }
    }

    pub(crate) fn clear_partition(&mut self, slot: PartitionSlot) {
        for (_, list) in self.lists.iter_mut().filter(|(key, _)| key.1 == slot) {
            self.len -= std::mem::take(&mut list.lanes).len();
        }
    }

    /// Returns each tenant's lanes. The first is the one that its next turn goes to.
    pub(crate) fn iter(&self) -> impl Iterator<Item = impl Iterator<Item = LaneIndex>> {
        self.tenants.iter().map(move |&tenant| {
            let slots = self.slots.get(&tenant).into_iter().flatten();
            let lists = slots.filter_map(move |slot| self.lists.get(&(tenant, *slot)));
            lists.flat_map(|list| list.lanes.iter().copied())
        })
    }
}
