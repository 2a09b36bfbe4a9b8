//! Consistent cut: if a record is committed as complete, so are its causes in the group's scope. Not checked while a live member repairs a
//! commit that was stored only in part, or overwritten by an older one. With lineages, a cause may also be in a map that
//! its commit had to omit.

use super::{Check, ensure};
use crate::coverage::Event;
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
        for cause in world.records[effect].causes.ancestors.iter() {
            let counts = world.is_consumed(cause)
                && world.is_in_log(cause)
                && world.is_in_scope(effect, cause);
            let is_missing = counts && !world.ever_committed.contains(cause);
            if is_missing && world.scenario.has_lineages && world.shed.contains(cause) {
                world.coverage.hit(Event::CauseShed);
                continue;
            }
            ensure(!is_missing, "cut", || {
                let (effect, cause) = (world.name(effect), world.name(cause));
                format!("{effect} is committed, and its cause {cause} is not")
            })?;
        }
        world.causes_checked.insert(effect);
    }
    Ok(())
}
