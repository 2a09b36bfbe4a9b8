//! The simulation steps for output records: each gets a causes header when it is sent, and is then appended and
//! acknowledged.

use keyway_core::{Sending, TaskRef};

use super::actions::execute_actions;
use super::{Step, key_histories};
use crate::coverage::Event;
use crate::invariants::{Check, Violation, ensure, lost, stamp};
use crate::member::{Output, SendResult};
use crate::record::{Headers, Payload, TrueCauses};
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        for index in 0..member.outputs.len() {
            into.push((Step::CompleteSend(m, index), 15));
        }
    }
}

/// An output that is ready to be appended to the partition `to`.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(super) to: usize,
    pub(super) headers: Headers,
    pub(super) causes: TrueCauses,
}

/// Chooses the partition of an output of `input`, and builds its headers. Returns `None` if the gate blocks sends.
pub(super) fn prepare(
    world: &mut World,
    m: usize,
    input: &Payload,
) -> Result<Option<Outgoing>, Violation> {
    let Ok(stamp) = world.members[m].core.gate_mut().stamp() else {
        return Ok(None);
    };
    let (consumed, all) = (
        world.broker.consumed_partitions,
        world.broker.channels.len(),
    );
    let to = if world
        .rng
        .chance(world.scenario.rates.output_to_consumed_topic)
    {
        world.rng.below(consumed)
    } else {
        consumed + world.rng.below(all - consumed)
    };
    stamp::check_header(world, m, &stamp, to)?;
    let mut causes = TrueCauses::all_of(&world.members[m].dependencies);
    let mut headers = Headers::stamped(stamp.clone());
    // The other outputs stand for those of folds, which depend on all that the member has seen.
    if world.scenario.has_lineages && world.rng.chance(900) {
        let lineage;
        (lineage, causes.ancestors) = match &input.past {
            Some(past) => (past.lineage.clone(), past.ancestors.clone()),
            None => {
                let mut ancestors = world.records[input.record].causes.ancestors.clone();
                ancestors.insert(input.record);
                (key_histories::lineage_of(world, input), ancestors)
            }
        };
        headers.lineage = lineage.encode(&stamp).map(Into::into);
        stamp::check_lineage(world, &headers, &causes.ancestors)?;
    }
    Ok(Some(Outgoing {
        to,
        headers,
        causes,
    }))
}

/// Sends the outputs of a record at the core's request.
pub(super) fn send(world: &mut World, m: usize, sending: Sending<Payload>) -> Check {
    let now = world.now;
    if sending.held_back {
        world.members[m].core.outputs_not_sent(sending, now);
        return Ok(());
    }
    lost::may_send(world, m)?;
    if sending.follows {
        world.coverage.hit(Event::RanAhead);
    } else {
        world.members[m].failed_lanes.remove(&sending.at.lane);
    }
    // An output for another partition may have left before the failure was known.
    if world.members[m].failed_lanes.contains(&sending.at.lane) && world.rng.chance(700) {
        world.coverage.hit(Event::DroppedBehindFailure);
        respond_later(world, m, sending, SendResult::NotSent);
        return Ok(());
    }
    let is_owner = world.members[m]
        .current(sending.at.slot, sending.at.epoch)
        .is_some();
    if !is_owner {
        respond_later(world, m, sending, SendResult::Failed);
        return Ok(());
    }
    let Some(Outgoing {
        to,
        headers,
        causes,
    }) = prepare(world, m, &sending.payload)?
    else {
        world.coverage.hit(Event::SendBlocked);
        world.members[m].send_was_blocked = true;
        respond_later(world, m, sending, SendResult::Failed);
        return Ok(());
    };
    let fails = !world.faults_stopped && world.rng.chance(world.scenario.rates.send_fails);
    if fails && world.rng.chance(500) {
        world.coverage.hit(Event::SendFailed);
    } else {
        let others = world.members[m].runs.iter();
        if others.filter(|run| run.running.is_some()).count() > 0 {
            world.coverage.hit(Event::SentWhileOtherRan);
        }
        if to < world.broker.consumed_partitions {
            world.coverage.hit(Event::SentToConsumedTopic);
        }
        world.coverage.hit(if fails {
            Event::SendAmbiguous
        } else {
            Event::Sent
        });
        world.append(to, headers, causes);
    }
    let result = if fails {
        SendResult::Failed
    } else {
        SendResult::Written
    };
    respond_later(world, m, sending, result);
    Ok(())
}

fn respond_later(world: &mut World, m: usize, sending: Sending<Payload>, result: SendResult) {
    let member = &mut world.members[m];
    if result == SendResult::Failed {
        member.failed_lanes.insert(sending.at.lane);
    }
    member.outputs.push(Output { sending, result });
}

/// Completes a record that has left its lane's pipeline. No output of it or of an earlier record of its lane may be in flight.
pub(super) fn leave_pipeline(world: &mut World, m: usize, at: &TaskRef) -> Check {
    let mut in_flight = world.members[m].outputs.iter().map(|it| it.sending.at);
    let earlier = in_flight.find(|other| other.lane == at.lane && other.offset <= at.offset);
    ensure(earlier.is_none(), "order", || {
        format!("member {m} completes {at:?} before the outputs of {earlier:?}")
    })?;
    super::work::complete(world, m, at);
    Ok(())
}

/// Reports the result of a send to the core.
pub(super) fn complete_send(world: &mut World, m: usize, index: usize) -> Check {
    let now = world.now;
    let Output { sending, result } = world.members[m].outputs.remove(index);
    let core = &mut world.members[m].core;
    match result {
        SendResult::Written => core.outputs_written([sending], now),
        SendResult::Failed => core.outputs_failed(sending, now),
        SendResult::NotSent => core.outputs_not_sent(sending, now),
    }
    execute_actions(world, m)
}
