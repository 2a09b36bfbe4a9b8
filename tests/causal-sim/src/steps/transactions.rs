//! What a transaction adds to a commit: its outputs are stamped when it begins, and appended only if it is stored. A
//! rejected output aborts it, and rolls its record back.

use keyway_core::{Carried, Staged};

use super::outputs::{Outgoing, prepare};
use crate::coverage::Event;
use crate::invariants::{Violation, lost};
use crate::member::Transaction;
use crate::record::Payload;
use crate::world::World;

/// Stamps the outputs of a transaction that the core has planned.
pub(super) fn begin(
    world: &mut World,
    m: usize,
    staged: Vec<Vec<Staged<Payload>>>,
) -> Result<Transaction, Violation> {
    let mut outputs = Vec::new();
    for staged in staged.iter().flatten().filter(|it| it.has_writes()) {
        if let Carried::Outputs(input) = &staged.carried {
            lost::may_send(world, m)?;
            outputs.extend(prepare(world, m, input)?);
        }
    }
    Ok(Transaction { staged, outputs })
}

/// Lets the broker reject an output of the member's transaction. Returns true if it has.
pub(super) fn reject_output(world: &mut World, m: usize) -> bool {
    if world.faults_stopped || !world.rng.chance(3 * world.scenario.rates.send_fails) {
        return false;
    }
    let Some(transaction) = &mut world.members[m].transaction else {
        return false;
    };
    let staged = transaction.staged.iter_mut().flatten();
    let mut writers: Vec<_> = staged.filter(|staged| staged.has_writes()).collect();
    if !writers.is_empty() {
        let index = world.rng.below(writers.len());
        writers[index].refused = true;
    }
    !writers.is_empty()
}

/// Makes the outputs of the member's transaction visible, if it has one.
pub(super) fn store(world: &mut World, m: usize) {
    let transaction = world.members[m].transaction.as_mut();
    let outputs = transaction.map(|it| std::mem::take(&mut it.outputs));
    for Outgoing {
        to,
        headers,
        causes,
    } in outputs.into_iter().flatten()
    {
        world.coverage.hit(Event::SentInTransaction);
        world.append(to, headers, causes);
    }
}

/// Reports the rejected records of an ended transaction to the oracle.
pub(super) fn roll_back(world: &mut World, m: usize, transaction: &Transaction) {
    let rejected = transaction.staged.iter().flatten().filter(|it| it.refused);
    for Staged { at, .. } in rejected {
        if let Some(assignment) = world.members[m].current(at.slot, at.epoch) {
            assignment.done.remove(&at.offset.get());
            let first_rejection = assignment.rejected_at.entry(at.offset.get());
            let is_repeated = *first_rejection.or_insert(world.steps) < world.steps;
            world.coverage.hit(Event::RolledBack);
            if is_repeated {
                world.coverage.hit(Event::RejectedAgain);
            }
            if world.scenario.core.first_transaction_bytes.is_some() {
                world.coverage.hit(Event::RejectedInSlowStart);
            }
        }
    }
}
