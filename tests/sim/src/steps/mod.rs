//! The simulation steps, one file per subject. Each file's `enabled` function lists the steps that are currently
//! possible.

mod actions;
pub(crate) mod commit;
mod dead_letters;
pub(crate) mod fetch;
pub(crate) mod group;
mod log;
mod membership;
mod outputs;
mod pool;
mod reports;
mod time;
pub(crate) mod transactions;
mod work;

use crate::invariants::Check;
use crate::world::World;

/// One step. The numbers are indices of members, partitions and workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Produce(usize),
    Marker(usize),
    Compact(usize),
    ApplyRetention(usize),

    Assign(usize),
    Revoke(usize),
    AdvanceRevoke(usize, usize),
    Evict(usize),
    DetectEviction(usize),
    Crash(usize),
    Restart(usize),
    Drain(usize),
    Stop(usize),
    AdvanceShutdown(usize),

    Fetch(usize, usize),
    Deliver(usize, usize),
    Release(usize, usize),
    Pause(usize, usize),
    Resume(usize, usize),

    Take(usize, usize),
    Finish(usize, usize),
    Flush(usize, usize),
    Report(usize, usize),
    Reclaim(usize, usize),
    Resize(usize, usize),
    Collect(usize, usize),
    SetRateLimit(usize),

    AcknowledgeOutputs(usize, usize),
    FailOutputs(usize, usize),

    WriteDeadLetter(usize, usize),
    FailDeadLetter(usize, usize),

    SendCommit(usize),
    ApplyCommit(usize),
    LoseResponse(usize),
    Respond(usize),
    StoreLate(usize),

    Disconnect(usize),
    Reconnect(usize),
    TimeOut(usize),
    ApplyKeepAlive(usize),
    LoseKeepAlive(usize),
    RespondToKeepAlive(usize),

    Tick(usize),
    Advance,
}

/// Lists the enabled steps with their weights.
pub(crate) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    log::enabled(world, into);
    group::enabled(world, into);
    fetch::enabled(world, into);
    work::enabled(world, into);
    pool::enabled(world, into);
    outputs::enabled(world, into);
    dead_letters::enabled(world, into);
    commit::enabled(world, into);
    membership::enabled(world, into);
    time::enabled(world, into);
}

/// Executes a step.
pub(crate) fn execute(world: &mut World, step: Step) -> Check {
    match step {
        Step::Produce(p) => log::produce(world, p),
        Step::Marker(p) => log::marker(world, p),
        Step::Compact(p) => log::compact(world, p),
        Step::ApplyRetention(p) => log::apply_retention(world, p),
        Step::Assign(p) => group::assign(world, p),
        Step::Revoke(p) => group::revoke(world, p),
        Step::AdvanceRevoke(m, p) => group::advance_revoke(world, m, p),
        Step::Evict(m) => group::evict(world, m),
        Step::DetectEviction(m) => group::detect_eviction(world, m),
        Step::Crash(m) => group::crash(world, m),
        Step::Restart(m) => group::restart(world, m),
        Step::Drain(m) => group::drain(world, m),
        Step::Stop(m) => {
            group::begin_stop(world, m);
            Ok(())
        }
        Step::AdvanceShutdown(m) => group::advance_shutdown(world, m),
        Step::Fetch(m, p) => fetch::fetch(world, m, p),
        Step::Deliver(m, p) => fetch::deliver(world, m, p),
        Step::Release(m, p) => fetch::release(world, m, p),
        Step::Pause(m, p) => fetch::pause(world, m, p),
        Step::Resume(m, p) => fetch::resume(world, m, p),
        Step::Take(m, r) => work::take_next_item(world, m, r),
        Step::Finish(m, r) => work::finish(world, m, r),
        Step::Flush(m, r) => {
            world.members[m].runners[r].send();
            Ok(())
        }
        Step::Report(m, r) => reports::report(world, m, r),
        Step::Reclaim(m, r) => work::take_back(world, m, r),
        Step::Collect(m, route) => pool::collect(world, m, route),
        Step::SetRateLimit(m) => pool::set_rate_limit(world, m),
        Step::Resize(m, route) => work::resize(world, m, route),
        Step::AcknowledgeOutputs(m, i) => outputs::acknowledge(world, m, i),
        Step::FailOutputs(m, i) => outputs::fail(world, m, i),
        Step::WriteDeadLetter(m, i) => dead_letters::write(world, m, i),
        Step::FailDeadLetter(m, i) => dead_letters::fail(world, m, i),
        Step::SendCommit(m) => commit::send(world, m),
        Step::ApplyCommit(m) => commit::apply(world, m),
        Step::LoseResponse(m) => commit::lose_response(world, m),
        Step::Respond(m) => commit::respond(world, m),
        Step::StoreLate(i) => commit::store_late(world, i),
        Step::Disconnect(m) => membership::set_disconnected(world, m, true),
        Step::Reconnect(m) => membership::set_disconnected(world, m, false),
        Step::TimeOut(m) => membership::time_out(world, m),
        Step::ApplyKeepAlive(m) => membership::apply_keep_alive(world, m, false),
        Step::LoseKeepAlive(m) => membership::apply_keep_alive(world, m, true),
        Step::RespondToKeepAlive(m) => membership::respond_to_keep_alive(world, m),
        Step::Tick(m) => time::tick(world, m),
        Step::Advance => {
            time::advance(world);
            Ok(())
        }
    }
}
