//! The simulation steps, one file per subject. Each file's `enabled` function lists the steps that are currently
//! possible.

mod actions;
pub(crate) mod commit;
mod fetch;
mod foreign;
pub(crate) mod group;
mod key_histories;
mod lineages;
pub(crate) mod log;
pub(crate) mod outputs;
mod time;
mod transactions;
mod work;

use crate::invariants::Check;
use crate::world::World;

/// One step. The numbers are indices of members, partitions, runs and producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Observe(usize),
    Produce(usize),
    ProduceMalformed(usize),
    Marker(usize),
    Compact(usize),

    Assign(usize),
    Revoke(usize, usize),
    AdvanceRevoke(usize, usize),
    Evict(usize),
    DetectEviction(usize),
    Crash(usize),
    Restart(usize),
    LoseShard(usize),
    AcceptLoss,
    StopOnError(usize),

    Deliver(usize, usize),
    ReportPosition(usize, usize),
    ReadForeign(usize),
    RefetchSuspects(usize),

    Start(usize, usize),
    Finish(usize, usize),
    CompleteSend(usize, usize),

    SendCommit(usize),
    ApplyCommit(usize),
    LoseResponse(usize),
    Respond(usize),
    StoreLate(usize),

    Tick(usize),
    Advance,
}

/// Lists the enabled steps with their weights.
pub(crate) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    log::enabled(world, into);
    group::enabled(world, into);
    fetch::enabled(world, into);
    foreign::enabled(world, into);
    work::enabled(world, into);
    outputs::enabled(world, into);
    commit::enabled(world, into);
    time::enabled(world, into);
}

/// Executes a step.
pub(crate) fn execute(world: &mut World, step: Step) -> Check {
    match step {
        Step::Observe(producer) => log::observe(world, producer),
        Step::Produce(producer) => log::produce(world, producer),
        Step::ProduceMalformed(p) => log::produce_malformed(world, p),
        Step::Marker(chan) => log::marker(world, chan),
        Step::Compact(chan) => log::compact(world, chan),
        Step::Assign(p) => group::assign(world, p),
        Step::Revoke(m, p) => group::revoke(world, m, p),
        Step::AdvanceRevoke(m, p) => group::advance_revoke(world, m, p),
        Step::Evict(m) => group::evict(world, m),
        Step::DetectEviction(m) => group::detect_eviction(world, m),
        Step::Crash(m) => group::crash(world, m),
        Step::Restart(m) => group::restart(world, m),
        Step::LoseShard(p) => group::lose_shard(world, p),
        Step::AcceptLoss => group::accept_loss(world),
        Step::StopOnError(m) => group::stop_on_error(world, m),
        Step::Deliver(m, p) => fetch::deliver(world, m, p),
        Step::ReportPosition(m, p) => fetch::report_position(world, m, p),
        Step::ReadForeign(m) => foreign::read(world, m),
        Step::RefetchSuspects(m) => foreign::read_suspects(world, m),
        Step::Start(m, r) => work::start(world, m, r),
        Step::Finish(m, r) => work::finish(world, m, r),
        Step::CompleteSend(m, i) => outputs::complete_send(world, m, i),
        Step::SendCommit(m) => commit::send(world, m),
        Step::ApplyCommit(m) => commit::apply(world, m),
        Step::LoseResponse(m) => commit::lose_response(world, m),
        Step::Respond(m) => commit::respond(world, m),
        Step::StoreLate(i) => commit::store_late(world, i),
        Step::Tick(m) => time::tick(world, m),
        Step::Advance => time::advance(world),
    }
}
