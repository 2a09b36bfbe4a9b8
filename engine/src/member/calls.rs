//! Handlers that do not return: they are logged, and others are called in their place while they last.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use keyway_core::{PartitionSlot, RouteId, Timestamp, WorkerIndex};
use keyway_offsets::Offset;

use super::Member;
use crate::cluster::Cluster;
use crate::floods::{Line, log};
use crate::health::Stuck;
use crate::runbook;

/// The limits for stuck calls of a route: when a call counts as stuck, and how many get another in their place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watch {
    pub(crate) stuck_after: Duration,
    pub(crate) replace: u32,
}

/// The most stuck calls to list. If there are more, their records are not the cause.
const TOLD: usize = 100;

/// The calls as they were at the last look.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// Calls allowed beyond the concurrency of each route, in place of stuck ones.
    surplus: Vec<u32>,
    /// Stuck calls, the longest first.
    stuck: Vec<StuckCall>,
    /// The number of these without another call in their place.
    pub(super) unreplaced: usize,
    /// The beginning of the oldest call that has not returned.
    oldest: Option<Timestamp>,
    /// The number of calls of each route.
    pub(super) of_route: Vec<usize>,
    /// The records inside a call.
    pub(super) of_slot: HashMap<PartitionSlot, Vec<Offset>>,
}

#[derive(Clone, Copy, Debug)]
struct StuckCall {
    since: Timestamp,
    slot: PartitionSlot,
    offset: Offset,
    worker: Option<WorkerIndex>,
}

impl Calls {
    pub(super) fn stuck(&self) -> usize {
        self.stuck.len()
    }

    /// Returns the records of stuck calls.
    pub(super) fn hanging(&self) -> BTreeSet<(PartitionSlot, Offset)> {
        self.stuck
            .iter()
            .map(|call| (call.slot, call.offset))
            .collect()
    }

    pub(super) fn replaced(&self) -> usize {
        self.stuck.len() - self.unreplaced
    }

    pub(super) fn oldest(&self, now: Timestamp) -> Option<Duration> {
        self.oldest.map(|since| now.since(since))
    }
}

impl<C: Cluster> Member<C> {
    /// Looks for calls that have not returned for long, and makes room for others in their place.
    pub(super) fn watch_calls(&mut self, now: Timestamp) {
        let before = std::mem::take(&mut self.state.calls);
        let mut calls = Calls {
            surplus: before.surplus,
            of_route: vec![0; self.pools.len()],
            ..Calls::default()
        };
        calls.surplus.resize(self.pools.len(), 0);
        for index in 0..self.pools.len() {
            let Watch {
                stuck_after,
                replace,
            } = self.watches[index];
            let known = calls.stuck.len();
            self.pools[index].calls(|worker, call| {
                calls.of_route[index] += 1;
                calls
                    .of_slot
                    .entry(call.slot)
                    .or_default()
                    .push(call.offset);
                let oldest = calls.oldest.get_or_insert(call.since);
                *oldest = call.since.min(*oldest);
                if now.since(call.since) >= stuck_after {
                    calls.stuck.push(StuckCall {
                        since: call.since,
                        slot: call.slot,
                        offset: call.offset,
                        worker,
                    });
                }
            });
            let stuck = calls.stuck.len() - known;
            let surplus = match self.pools[index].can_grow() {
                true => replace.min(stuck as u32),
                false => 0,
            };
            calls.unreplaced += stuck - surplus as usize;
            if std::mem::replace(&mut calls.surplus[index], surplus) != surplus {
                self.make_room(RouteId(index as u16), surplus, now);
            }
        }
        calls.stuck.sort_by_key(|call| call.since);
        let is_new = |call: &&StuckCall| {
            let same = |old: &StuckCall| {
                (old.slot, old.offset, old.since) == (call.slot, call.offset, call.since)
            };
            !before.stuck.iter().any(same)
        };
        for call in calls.stuck.iter().take(TOLD).filter(is_new) {
            let stuck = self.told(call, now);
            let floods = self.shared.floods();
            let is_news =
                floods.is_news(Line::Stuck, &stuck.partition.topic, &stuck.to_string(), now);
            let (partition, offset) = (&stuck.partition, stuck.offset);
            log!(
                is_news,
                warn,
                topic = &*partition.topic,
                %partition,
                offset,
                runbook = runbook::A_CALL_HANGS,
                "a handler has not returned: {stuck}"
            );
        }
        self.state.calls = calls;
    }

    fn make_room(&mut self, route: RouteId, surplus: u32, now: Timestamp) {
        let topic = self.slots.topic_of_route(route);
        tracing::info!(
            topic,
            surplus,
            "calling other handlers in place of stuck ones"
        );
        self.core.set_surplus(route, surplus, now);
        self.carry_out(now);
    }

    fn told(&self, call: &StuckCall, now: Timestamp) -> Stuck {
        Stuck {
            partition: self.slots.partition(call.slot).clone(),
            offset: call.offset.get(),
            lasting: now.since(call.since),
            worker: call.worker.map(|worker| worker.0),
        }
    }

    /// Returns the stuck calls for the status, the longest first.
    pub(super) fn stuck(&self, now: Timestamp) -> Vec<Stuck> {
        let calls = self.state.calls.stuck.iter().take(TOLD);
        calls.map(|call| self.told(call, now)).collect()
    }
}
