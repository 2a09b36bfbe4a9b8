//! Finds the running calls that a revoke or a stop waits for.

use keyway_core::RouteId;

use super::Handlers;
use crate::member::awaited::Awaited;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::workers::WorkerPool;

/// The awaited calls of one route.
pub(crate) struct RouteCalls {
    route: RouteId,
    /// Limited to the route's partitions that have records at its workers.
    awaited: Awaited,
    has_batches: bool,
}

impl RouteCalls {
    fn run_in(&self, pool: &WorkerPool) -> bool {
        // A batch can span partitions, and shows only its first record's.
        pool.has_call(|call| {
            self.awaited.has_start(call.since)
                && (self.has_batches || self.awaited.has_slot(call.slot))
        })
    }
}

/// A closed pool whose awaited calls outlive the member. Dropping it would cancel those on its own runtime.
pub(crate) struct AbandonedPool {
    pool: WorkerPool,
    calls: RouteCalls,
}

impl AbandonedPool {
    /// Returns true once the calls have returned. One that its runtime has dropped never does: its request may still arrive.
    pub(crate) fn has_finished(&self) -> bool {
        !self.calls.run_in(&self.pool) && !self.pool.is_runtime_shutting_down()
    }
}

impl Handlers {
    /// Returns the awaited calls of each route that has some running.
    pub(crate) fn running_calls(
        &self,
        core: &EngineCore,
        cx: &Context,
        awaited: &Awaited,
    ) -> Vec<RouteCalls> {
        let of_route = |route: RouteId| RouteCalls {
            route,
            awaited: awaited
                .only(|slot| cx.slots.route(slot) == route && core.has_records_at_workers(slot)),
            has_batches: self.has_batches[route.index()],
        };
        let routes = self.routes().map(of_route);
        routes
            .filter(|calls| !calls.awaited.slots().is_empty())
            .filter(|calls| calls.run_in(&self.pools[calls.route.index()]))
            .collect()
    }

    /// Returns the pools of these calls, and drops the others.
    pub(crate) fn abandon(self, mut calls: Vec<RouteCalls>) -> Vec<AbandonedPool> {
        let pools = self.routes().zip(self.pools);
        let with_calls = |(route, pool)| {
            let index = calls.iter().position(|calls| calls.route == route)?;
            let calls = calls.swap_remove(index);
            Some(AbandonedPool { pool, calls })
        };
        pools.filter_map(with_calls).collect()
    }
}
