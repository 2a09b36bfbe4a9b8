//! The simulation steps for output records: each gets a causes header when it is sent, and is then appended and
//! acknowledged.

use keyway_causal::{Lineage, Position};
use keyway_core::Sending;

use super::Step;
use super::actions::execute_actions;
use crate::coverage::Event;
use crate::invariants::{Check, Violation, lost, stamp};
use crate::member::Output;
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
        let record = &world.records[input.record];
        let channel = world.broker.channels[record.chan].channel;
        let position = Position::new(record.offset).expect("a valid log offset");
        let mut lineage = Lineage::default();
        if lineage
            .add_input(channel, position, &Vec::from_iter(input.headers.iter()))
            .is_ok()
        {
            headers.lineage = lineage.encode(&stamp).map(Into::into);
            causes.ancestors = record.causes.ancestors.clone();
            causes.ancestors.insert(input.record);
        }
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
    let is_owner = world.members[m]
        .current(sending.at.slot, sending.at.epoch)
        .is_some();
    if !is_owner {
        world.members[m].outputs.push(Output {
            sending,
            fails: true,
        });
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
        world.members[m].outputs.push(Output {
            sending,
            fails: true,
        });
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
    world.members[m].outputs.push(Output { sending, fails });
    Ok(())
}

/// Reports the result of a send to the core.
pub(super) fn complete_send(world: &mut World, m: usize, index: usize) -> Check {
    let now = world.now;
    let Output { sending, fails } = world.members[m].outputs.remove(index);
    let at = sending.at;
    let core = &mut world.members[m].core;
    if fails {
        core.outputs_failed(sending, now);
    } else {
        core.outputs_written([sending], now);
        super::work::complete(world, m, &at);
    }
    execute_actions(world, m)
}
