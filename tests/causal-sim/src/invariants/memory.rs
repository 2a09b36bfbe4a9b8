//! After an assignment, a member's frontier includes everything that the group's commits cover, with or without maps,
//! whichever member made them. The `stamp` invariant checks this on the member's later sends.

use crate::bits::BitSet;
use crate::world::World;

/// Adds the records that the group's commits cover to those that the member's sends depend on.
pub(crate) fn on_assignment(world: &mut World, m: usize) {
    let mut known = BitSet::default();
    for committed in world.broker.committed.iter().flatten() {
        known.add_all(&committed.complete);
        if world.shard_was_removed {
            continue;
        }
        for record in committed.complete.iter() {
            let causes = world.records[record].causes.seen.iter();
            // The commits can't cover a record that was never completed.
            let snapshot =
                causes.filter(|cause| world.is_consumed(*cause) && world.is_in_log(*cause));
            snapshot.for_each(|cause| known.insert(cause));
        }
    }
    if !world.shard_was_removed {
        known.add_all(&world.learned);
    }
    world.members[m].dependencies.add_all(&known);
}
