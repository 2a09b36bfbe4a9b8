//! Detects handler calls that don't return. They are logged, and extra workers replace them for as long as they are stuck.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use keyway_core::{PartitionSlot, RouteId, Timestamp, WorkerIndex};
use keyway_offsets::Offset;

use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;
use crate::base::setting_names::is_command;
use crate::config::resolved::Settings;
use crate::member::context::Context;
use crate::member::slots::Slots;
use crate::status::health::Stuck;
use crate::workers::WorkerPool;

/// The max number of stuck calls to list. More than this indicates a common cause, so listing each record would not
/// help.
const MAX_LISTED: usize = 100;

/// Scans the worker pools for stuck calls.
pub(super) struct StuckCallDetector {
    routes: Vec<RouteState>,
    last_scan: CallScan,
}

struct RouteState {
    /// The duration after which a call counts as stuck.
    stuck_after: Duration,
    max_extra_workers: u32,
    /// Workers beyond the route's concurrency, which replace stuck ones.
    extra_workers: u32,
}

/// The handler calls that were in flight at one scan.
#[derive(Debug, Default)]
pub(crate) struct CallScan {
    /// Stuck calls, the oldest first.
    stuck: Vec<StuckCall>,
    /// The number of stuck calls that no extra worker replaces.
    unreplaced: usize,
    /// The oldest call, even if it is not stuck yet.
    oldest: Option<StuckCall>,
    /// The number of calls on each route.
    by_route: Vec<usize>,
    /// The offsets of the records being handled.
    by_slot: HashMap<PartitionSlot, Vec<Offset>>,
    is_runtime_blocked: bool,
}

#[derive(Clone, Copy, Debug)]
struct StuckCall {
    since: Timestamp,
    slot: PartitionSlot,
    offset: Offset,
    worker: Option<WorkerIndex>,
}

impl StuckCall {
    fn to_status(self, slots: &Slots, now: Timestamp) -> Stuck {
        Stuck {
            partition: slots.partition(self.slot).clone(),
            offset: self.offset.get(),
            lasting: now.since(self.since),
            worker: self.worker.map(|worker| worker.0),
        }
    }
}

impl CallScan {
    pub(super) fn new(routes: usize) -> Self {
        Self {
            by_route: vec![0; routes],
            ..Self::default()
        }
    }

    /// Returns true if an async handler blocks the threads of its runtime.
    pub(crate) fn is_runtime_blocked(&self) -> bool {
        self.is_runtime_blocked
    }

    pub(crate) fn stuck_count(&self) -> usize {
        self.stuck.len()
    }

    pub(crate) fn unreplaced_count(&self) -> usize {
        self.unreplaced
    }

    pub(crate) fn replaced_count(&self) -> usize {
        self.stuck.len() - self.unreplaced
    }

    pub(crate) fn stuck_records(&self) -> BTreeSet<(PartitionSlot, Offset)> {
        self.stuck
            .iter()
            .map(|call| (call.slot, call.offset))
            .collect()
    }

    /// Returns the stuck calls for the status, the oldest first.
    pub(crate) fn list_stuck(&self, slots: &Slots, now: Timestamp) -> Vec<Stuck> {
        let calls = self.stuck.iter().take(MAX_LISTED);
        calls.map(|call| call.to_status(slots, now)).collect()
    }

    pub(crate) fn oldest_age(&self, now: Timestamp) -> Option<Duration> {
        self.oldest.map(|call| now.since(call.since))
    }

    pub(crate) fn oldest_call(&self, slots: &Slots, now: Timestamp) -> Option<Stuck> {
        self.oldest.map(|call| call.to_status(slots, now))
    }

    pub(crate) fn count_on_route(&self, route: RouteId) -> usize {
        self.by_route[route.index()]
    }

    pub(crate) fn offsets_in_slot(&self, slot: PartitionSlot) -> Vec<Offset> {
        self.by_slot.get(&slot).cloned().unwrap_or_default()
    }
}

impl StuckCallDetector {
    pub(super) fn new(settings: &Settings) -> Self {
        let routes = settings.routes.iter().map(|route| RouteState {
            stuck_after: route.stuck_after,
            max_extra_workers: route.replace_stuck,
            extra_workers: 0,
        });
        Self {
            routes: routes.collect(),
            last_scan: CallScan::default(),
        }
    }

    pub(super) fn last_scan(&self) -> &CallScan {
        &self.last_scan
    }

    /// Adds a route's calls to `scan`. Returns the number of extra workers that it needs, if that has changed.
    pub(super) fn scan_route(
        &mut self,
        scan: &mut CallScan,
        route: RouteId,
        pool: &mut WorkerPool,
        now: Timestamp,
    ) -> Option<u32> {
        let state = &mut self.routes[route.index()];
        scan.is_runtime_blocked |= !is_command() && pool.sample_blocking();
        let stuck_before = scan.stuck.len();
        pool.calls(|worker, call| {
            scan.by_route[route.index()] += 1;
            scan.by_slot.entry(call.slot).or_default().push(call.offset);
            let call = StuckCall {
                since: call.since,
                slot: call.slot,
                offset: call.offset,
                worker,
            };
            if scan
                .oldest
                .is_none_or(|oldest| (call.since, call.offset) < (oldest.since, oldest.offset))
            {
                scan.oldest = Some(call);
            }
            if now.since(call.since) >= state.stuck_after {
                scan.stuck.push(call);
            }
        });
        let stuck = scan.stuck.len() - stuck_before;
        let extra = if pool.can_grow() {
            state.max_extra_workers.min(stuck as u32)
        } else {
            0
        };
        scan.unreplaced += stuck - extra as usize;
        (std::mem::replace(&mut state.extra_workers, extra) != extra).then_some(extra)
    }

    /// Logs the calls that have become stuck since the previous scan, and stores `scan` for the next comparison.
    pub(super) fn finish_scan(&mut self, mut scan: CallScan, cx: &Context, now: Timestamp) {
        scan.stuck.sort_by_key(|call| call.since);
        let is_new = |call: &&StuckCall| {
            let is_same = |old: &StuckCall| {
                (old.slot, old.offset, old.since) == (call.slot, call.offset, call.since)
            };
            !self.last_scan.stuck.iter().any(is_same)
        };
        for call in scan.stuck.iter().take(MAX_LISTED).filter(is_new) {
            let stuck = call.to_status(&cx.slots, now);
            let (partition, offset) = (&stuck.partition, stuck.offset);
            let limiter = cx.shared.log_limiter();
            log!(
                limiter.should_log(LineKind::Stuck, &partition.topic, &stuck.to_string(), now),
                warn,
                topic = &*partition.topic,
                %partition,
                offset,
                runbook = runbook::A_CALL_HANGS,
                "a handler has not returned: {stuck}"
            );
        }
        self.last_scan = scan;
    }
}
