//! Outputs and dead letters that are written outside transactions.

use std::time::Duration;

use keyway_core::{Acknowledged, Sending, TaskRef};

use super::Event;
use super::log::Record;
use super::world::World;

/// The min sends of a lane in a resend: one is overtaken, the next runs again, and the third supersedes that.
const RESENT_SENDS: usize = 3;

/// Longer than the shortest expiry.
const RESEND_TIME: Duration = Duration::from_millis(250);

/// A record's outputs on their way to the broker.
pub(super) struct Send {
    pub(super) sending: Sending<Record>,
    /// True if later outputs of its lane were written meanwhile.
    pub(super) is_overtaken: bool,
}

impl World {
    /// Decides whether a record's write fails. Random failures are this many times rarer than those of attempts.
    pub(super) fn fails_write(&mut self, record: &Record, rarer: u32) -> bool {
        record.is_in(&self.bad)
            || (self.has_faults && self.rng.chance(self.scenario.fail_rate / rarer))
    }

    fn written(&mut self, at: &TaskRef, record: &Record) {
        let is_current = self.is_current(at);
        let judge = &mut self.partitions[at.slot.index()].judge;
        judge.handle(record, is_current, true);
        if is_current {
            judge.report(record.id);
        }
    }

    /// Answers the oldest sends. A pipelined one may be resent, and so be passed by later ones.
    pub(super) fn send(&mut self) {
        let mut acks = Vec::new();
        // Otherwise the judge would expect a record in a commit that was planned before its acknowledgement.
        let max = if self.scenario.pipelines_outputs {
            3
        } else {
            1
        };
        for _ in 0..self.rng.between(1, max).min(self.member.sends.len()) {
            let is_reordered =
                self.scenario.pipelines_outputs && self.has_faults && self.rng.chance(400);
            let index = if is_reordered {
                self.rng.below(self.member.sends.len())
            } else {
                0
            };
            self.respond(index, &mut acks);
        }
        self.member.core.outputs_written(acks, self.now);
    }

    /// Responds to all sends of a lane that has several, the newest first, after the time that a resend takes. The oldest
    /// send's key gets another record, which lengthens its pipeline or supersedes a rerun.
    pub(super) fn resend(&mut self) {
        if let Some(record) = self.member.sends.first().map(|send| send.sending.payload) {
            self.append(record.slot, record.key);
        }
        let lanes = Vec::from_iter(self.member.sends.iter().map(|send| send.sending.at.lane));
        let Some(first) = (0..lanes.len()).find(|at| {
            lanes[*at..]
                .iter()
                .filter(|lane| **lane == lanes[*at])
                .count()
                >= RESENT_SENDS
        }) else {
            return;
        };
        self.now = self.now.after(RESEND_TIME);
        let mut acks = Vec::new();
        for index in (0..lanes.len())
            .rev()
            .filter(|at| lanes[*at] == lanes[first])
        {
            self.respond(index, &mut acks);
        }
        self.member.core.outputs_written(acks, self.now);
    }

    /// Reports the failure of a send, or adds it to `acks`.
    fn respond(&mut self, index: usize, acks: &mut Vec<Acknowledged<Record>>) {
        let Send {
            sending,
            is_overtaken,
        } = self.member.sends.remove(index);
        let is_alike = |other: &Send| other.sending.at.lane == sending.at.lane;
        if sending.held_back {
            self.member.core.outputs_not_sent(sending, self.now);
        } else if self.fails_write(&sending.payload, 1) {
            let has_successor =
                self.scenario.pipelines_outputs && self.member.sends[index..].iter().any(is_alike);
            self.coverage
                .hit_many(Event::PipelineRewound, has_successor.into());
            // Like the engine's writer, which does not send the outputs that are queued behind failed ones.
            for later in &mut self.member.sends[index..] {
                later.sending.held_back |= !self.scenario.pipelines_outputs && is_alike(later);
            }
            self.member.core.outputs_failed(sending, self.now);
        } else {
            for earlier in self.member.sends[..index]
                .iter_mut()
                .filter(|other| is_alike(other))
            {
                earlier.is_overtaken = true;
            }
            self.coverage
                .hit_many(Event::OutputOvertaken, is_overtaken.into());
            if self.scenario.pipelines_outputs {
                self.partitions[sending.at.slot.index()]
                    .judge
                    .write_pipelined(&sending.payload);
            } else {
                self.written(&sending.at, &sending.payload);
            }
            acks.push(Acknowledged {
                sending,
                is_overtaken,
            });
        }
    }

    pub(super) fn write_dead_letter(&mut self) {
        let letter = self.member.dead_letters.remove(0);
        if self.fails_write(&letter.payload, 1) {
            self.member.core.dead_letter_failed(letter, self.now);
        } else {
            self.written(&letter.at, &letter.payload);
            self.member.core.dead_letter_written(letter.at, self.now);
        }
    }
}
