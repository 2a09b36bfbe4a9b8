//! Invariant: a member whose group has lost committed causal state sends nothing until an operator accepts the loss.
//! Every other member may send.

use keyway_causal::StampError;

use super::{Check, ensure};
use crate::world::World;

pub(crate) fn may_send(world: &World, m: usize) -> Check {
    let member = &world.members[m];
    let may = member.core.gate().may_stamp();
    let is_blocked = matches!(may, Err(StampError::FrontierLost { .. }));
    let expected = member.must_not_send && !member.core.gate().config().accept_lost_frontier;
    ensure(is_blocked == expected, "lost", || {
        if expected {
            format!("member {m} is allowed to send although the group's causal state is lost")
        } else {
            format!("member {m} is blocked from sending although no causal state is lost: {may:?}")
        }
    })
}
