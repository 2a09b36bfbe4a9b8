//! A record starts only when all its true causes in the group's scope are complete, under the current assignment or
//! in the group's commits. A record with an undecodable header does not start.
//!
//! A cause whose output was rejected is complete only once it is committed. A rejection does not stop the records that
//! were already dispatched: the cut checks that they are not committed first. Nor does a commit that omits its map.

use super::{Check, ensure};
use crate::coverage::Event;
use crate::world::World;

pub(crate) fn check_start(
    world: &mut World,
    m: usize,
    record: usize,
    dispatched_at: usize,
) -> Check {
    let this_record = &world.records[record];
    let chan = &world.broker.channels[this_record.chan];
    let record_id = (
        chan.topic.clone(),
        chan.channel.partition(),
        this_record.offset,
    );
    let is_accepted = world.config.undecodable_accepted.contains(&record_id);
    ensure(
        !this_record.is_malformed || is_accepted,
        "decodable",
        || {
            format!(
                "{} started although its header is undecodable",
                world.name(record)
            )
        },
    )?;
    let (mut local, mut is_before_cause) = (0, false);
    let mut is_before_stamp = false;
    for cause in this_record.causes.seen.iter() {
        if !world.is_consumed(cause)
            || !world.is_in_log(cause)
            || world.ever_committed.contains(cause)
            || world.scenario.has_lineages && world.shed.contains(cause)
        {
            continue;
        }
        if !world.is_in_scope(record, cause) {
            is_before_cause = true;
            continue;
        }
        let at = &world.records[cause];
        let assignment = world.members[m].slots[at.chan].assignment.as_ref();
        let is_done =
            assignment.is_some_and(|assignment| match assignment.rejected_at.get(&at.offset) {
                Some(rejected_at) => dispatched_at < *rejected_at,
                None => assignment.is_done(at.offset),
            });
        if !this_record.causes.ancestors.contains(cause) {
            is_before_stamp |= !is_done;
            continue;
        }
        ensure(is_done, "order", || {
            let (effect, cause) = (world.name(record), world.name(cause));
            format!("{effect} started on member {m} before its cause {cause} was complete")
        })?;
        local += 1;
    }
    if is_before_cause {
        world.coverage.hit(Event::OutOfScopeCause);
    }
    if is_before_stamp {
        world.coverage.hit(Event::StartedBeforeStamp);
    }
    if local > 0 {
        world.coverage.hit(Event::UncommittedLocalCause);
    }
    Ok(())
}
