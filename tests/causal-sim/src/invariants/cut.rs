//! Consistent cut: if a record is committed as complete, so are its causes in the group's scope. Not checked while a live member repairs a
//! commit that was stored only in part, or overwritten by an older one.

use super::{Check, ensure};
use crate::world::World;

pub(crate) fn check_consistent_cut(world: &mut World) -> Check {
    if !world.awaiting_repair.is_empty() {
        return Ok(());
    }
    let new: Vec<usize> = world
        .ever_committed
        .iter()
        .filter(|at| !world.causes_checked.contains(*at))
        .collect();
    for effect in new {
        for cause in world.records[effect].ancestors.iter() {
            let counts = world.is_consumed(cause)
                && world.is_in_log(cause)
                && world.is_in_scope(effect, cause);
            ensure(
                !counts || world.ever_committed.contains(cause),
                "cut",
                || {
                    let (effect, cause) = (world.name(effect), world.name(cause));
                    format!("{effect} is committed, and its cause {cause} is not")
                },
            )?;
        }
        world.causes_checked.insert(effect);
    }
    Ok(())
}
