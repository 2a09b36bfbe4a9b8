//! Checks that no two records of a lane run at once, within a member or across members.
//!
//! A start is logged before the handler runs, and its finish before the engine gets the result. So the logged interval
//! covers the handler's real run time. The intervals of a killed process end when the harness sees it exit. A member
//! can't wait for the handlers of a lost partition, so those handlers may overlap with the next owner's.

use std::collections::HashMap;

use keyway_offsets::Offset;

use super::lane::{Lane, Ordering};
use super::{Check, Invariant, Rules, Violation};
use crate::event_log::{Event, Kind};

pub(super) struct NoOverlap {
    ordering: Ordering,
    batches: bool,
    across_members: bool,
    lanes: HashMap<Lane, LaneState>,
}

#[derive(Default)]
struct LaneState {
    running: Vec<Attempt>,
    /// True until the first attempt ends after the lane was idle.
    is_batch_starting: bool,
}

struct Attempt {
    offset: Offset,
    member: String,
    /// True if the member has lost the partition meanwhile.
    lost: bool,
}

impl NoOverlap {
    pub(super) fn new(rules: &Rules) -> Self {
        NoOverlap {
            ordering: rules.ordering,
            batches: rules.batches,
            across_members: rules.across_members,
            lanes: HashMap::new(),
        }
    }

    fn start(&mut self, index: usize, event: &Event, found: &mut Vec<Violation>) {
        let Some((lane, (topic_partition, offset))) = self.ordering.record(event) else {
            return;
        };
        let state = self.lanes.entry(lane).or_default();
        state.is_batch_starting |= state.running.is_empty();
        let is_allowed = |other: &Attempt| {
            if other.member == event.member {
                self.batches && state.is_batch_starting && other.offset != offset
            } else {
                other.lost || !self.across_members
            }
        };
        if let Some(other) = state.running.iter().find(|other| !is_allowed(other)) {
            let detail = format!(
                "the record starts on member {} while offset {} of its lane is running on member {}",
                event.member, other.offset, other.member
            );
            found.push(Violation {
                invariant: Invariant::NoOverlap,
                topic_partition,
                offset,
                event: Some(index),
                detail,
            });
        }
        state.running.push(Attempt {
            offset,
            member: event.member.clone(),
            lost: false,
        });
    }

    fn end_attempt(&mut self, event: &Event) {
        let Some((lane, (_, offset))) = self.ordering.record(event) else {
            return;
        };
        let state = self.lanes.entry(lane).or_default();
        state.is_batch_starting = false;
        state
            .running
            .retain(|attempt| attempt.offset != offset || attempt.member != event.member);
    }

    fn killed(&mut self, member: &str) {
        for state in self.lanes.values_mut() {
            state.running.retain(|attempt| attempt.member != member);
        }
    }

    fn lost(&mut self, event: &Event) {
        for (lane, state) in &mut self.lanes {
            let topic_partition = lane.topic_partition();
            if topic_partition.0 == event.topic && topic_partition.1 == event.partition {
                let own = state
                    .running
                    .iter_mut()
                    .filter(|attempt| attempt.member == event.member);
                own.for_each(|attempt| attempt.lost = true);
            }
        }
    }
}

impl Check for NoOverlap {
    fn event(&mut self, index: usize, event: &Event, found: &mut Vec<Violation>) {
        match event.kind {
            Kind::Start => self.start(index, event, found),
            Kind::Done | Kind::Dead | Kind::Failed => self.end_attempt(event),
            Kind::Killed => self.killed(&event.member),
            Kind::Lost => self.lost(event),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::Invariant::NoOverlap;
    use crate::checker::world::World;
    use crate::checker::{Ordering, Rules};

    #[test]
    fn different_keys_may_overlap() {
        World::produced(2)
            .run("start 0/a; start 1/b; done 0/a; done 1/b")
            .assert_no_violations();
    }

    #[test]
    fn same_key_must_not_overlap() {
        World::produced(2)
            .run("start 0/a; start 1/a; done 0/a; done 1/a")
            .violates(NoOverlap, 1);
    }

    #[test]
    fn same_key_must_not_overlap_across_members() {
        let spans = "start 0/a by x; start 0/a by y; done 0/a by x; done 0/a by y";
        World::produced(1).run(spans).violates(NoOverlap, 0);
        World::produced(1)
            .rules(Rules {
                across_members: false,
                ..Rules::default()
            })
            .run(spans)
            .assert_no_violations();
    }

    #[test]
    fn same_record_must_never_overlap() {
        let rules = Rules {
            ordering: Ordering::Unordered,
            batches: true,
            ..Rules::default()
        };
        World::produced(1)
            .rules(rules)
            .run("start 0/a; start 0/a; done 0/a")
            .violates(NoOverlap, 0);
    }

    #[test]
    fn kill_ends_running_attempts() {
        World::produced(1)
            .run("start 0/a by x; killed x; start 0/a by y; done 0/a by y")
            .assert_no_violations();
        World::produced(1)
            .run("start 0/a by x; killed z; start 0/a by y; done 0/a by y")
            .violates(NoOverlap, 0);
    }

    #[test]
    fn overlap_is_allowed_after_loss_not_revoke() {
        World::produced(1)
            .run("start 0/a by x; lost by x; start 0/a by y; done 0/a by y")
            .assert_no_violations();
        World::produced(1)
            .run("start 0/a by x; revoked by x; start 0/a by y; done 0/a by y")
            .violates(NoOverlap, 0);
    }

    #[test]
    fn batch_records_may_overlap() {
        let rules = Rules {
            batches: true,
            ..Rules::default()
        };
        World::produced(2)
            .rules(rules)
            .run("start 0/a; start 1/a; done 0/a; done 1/a")
            .assert_no_violations();
        World::produced(2)
            .rules(rules)
            .run("start 0/a; start 1/a; done 1/a; start 1/a; done 0/a")
            .violates(NoOverlap, 1);
    }
}
