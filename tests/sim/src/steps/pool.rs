//! The steps of a member at its ready queues: it collects results, and recalls records.

use keyway_core::{RouteId, WorkerIndex};

use super::Step;
use super::actions::execute_actions;
use super::reports::deliver_report;
use crate::coverage::Event;
use crate::invariants::Check;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        if !member.is_up() {
            continue;
        }
        for (route, pool) in member.pools.iter().enumerate() {
            if pool.is_collection_due() {
                into.push((Step::Collect(m, route), 60));
            }
        }
        let lacks_limit = world.scenario.rate_limits.is_set() && member.permits.is_none();
        if lacks_limit && member.in_flight > 1 && !world.faults_stopped {
            into.push((Step::SetRateLimit(m), 5));
        }
    }
}

/// Passes the results in a ready queue to the core.
pub(super) fn collect(world: &mut World, m: usize, route: usize) -> Check {
    let report = world.members[m].pools[route].collect(RouteId(route as u16));
    deliver_report(world, m, report)
}

/// Sets a rate limit on a member that had none.
pub(super) fn set_rate_limit(world: &mut World, m: usize) -> Check {
    world.coverage.hit(Event::RateLimitSet);
    world.members[m].set_rate_limit(&world.scenario);
    execute_actions(world, m)
}

/// Returns the unstarted records of a ready queue to the core.
pub(super) fn recall(world: &mut World, m: usize, route: RouteId) -> Check {
    let (member, mut tasks) = (&mut world.members[m], Vec::new());
    member.pools[route.index()].queue.recall(&mut tasks);
    for task in &tasks {
        member.on_record_returned(&task.at, true);
        world.coverage.hit(Event::Recalled);
    }
    member
        .core
        .taken_back(route, WorkerIndex(0), &mut tasks, world.now);
    execute_actions(world, m)
}
