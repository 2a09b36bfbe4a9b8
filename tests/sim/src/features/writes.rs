//! Outputs and dead letters that are written outside transactions.
//!
//! Like the engine's writer, each output partition is written in order, and a rejection drops the later unsent outputs of its
//! lane until a send shows that the core knows of it.

use std::time::Duration;

use keyway_core::{Sending, TaskRef};

use super::Event;
use super::log::Record;
use super::scenario::Kind;
use super::world::World;
use crate::driver::Check;

/// Longer than the shortest expiry.
const SLOW_REJECTION_TIME: Duration = Duration::from_millis(250);

/// A record's outputs, until the core has their response.
pub(super) struct Send {
    sending: Sending<Record>,
    state: SendState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SendState {
    Queued,
    Rejected,
    Dropped,
}

impl Send {
    fn partition(&self) -> u8 {
        self.sending.payload.output_partition()
    }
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

    pub(super) fn queue_send(&mut self, sending: Sending<Record>) {
        let (at, rejected_lanes) = (sending.at, &mut self.member.rejected_lanes);
        if !sending.follows && !sending.held_back {
            rejected_lanes.remove(&at.lane);
        }
        let state = if sending.held_back || rejected_lanes.contains(&at.lane) {
            SendState::Dropped
        } else {
            SendState::Queued
        };
        if !sending.held_back && self.is_current(&at) {
            let judge = &mut self.partitions[at.slot.index()].judge;
            judge.expect_write(&sending.payload);
        }
        self.member.sends.push(Send { sending, state });
    }

    /// Advances a few sends: the oldest, or with faults any whose partition has no earlier one queued.
    pub(super) fn send(&mut self) -> Check {
        let mut acks = Vec::new();
        for _ in 0..self.rng.between(1, 3).min(self.member.sends.len()) {
            let mut index = 0;
            if self.has_faults && self.rng.chance(400) {
                let chosen = self.rng.below(self.member.sends.len());
                index = self.first_queued_beside(chosen).unwrap_or(chosen);
            }
            self.advance_send(index, &mut acks)?;
        }
        self.member.core.outputs_written(acks, self.now);
        if self.has_faults && self.rng.chance(30) {
            let sends = self.member.sends.iter().map(|send| send.sending.at);
            self.member.core.outputs_backlogged(&Vec::from_iter(sends));
        }
        Ok(())
    }

    /// Returns the first queued send of this one's partition, unless this one only waits for its response.
    fn first_queued_beside(&self, index: usize) -> Option<usize> {
        let sends = &self.member.sends;
        let own = Some(&sends[index]).filter(|own| own.state == SendState::Queued)?;
        sends
            .iter()
            .position(|send| send.state == SendState::Queued && send.partition() == own.partition())
    }

    /// Writes the outputs of the other partitions, and only then rejects the oldest send. Its key gets another record, which
    /// lengthens its pipeline or supersedes a rerun.
    pub(super) fn reject_slowly(&mut self) -> Check {
        let Some(oldest) = self
            .member
            .sends
            .first()
            .filter(|send| send.state == SendState::Queued)
        else {
            return Ok(());
        };
        let (record, partition) = (oldest.sending.payload, oldest.partition());
        self.append(record.slot, record.key);
        let is_elsewhere =
            |send: &Send| send.state == SendState::Queued && send.partition() != partition;
        let mut acks = Vec::new();
        while let Some(index) = self.member.sends.iter().position(is_elsewhere) {
            self.advance_send(index, &mut acks)?;
        }
        if !acks.is_empty() && self.member.sends[0].state == SendState::Queued {
            self.now = self.now.after(SLOW_REJECTION_TIME);
            self.reject(0);
        }
        self.member.core.outputs_written(acks, self.now);
        Ok(())
    }

    /// Rejects a queued send or adds it to `acks`, or else reports its failure to the core.
    fn advance_send(&mut self, index: usize, acks: &mut Vec<Sending<Record>>) -> Check {
        let send = &self.member.sends[index];
        let record = send.sending.payload;
        if send.state == SendState::Queued && self.fails_write(&record, 1) {
            self.reject(index);
            return Ok(());
        }
        let Send { sending, state } = self.member.sends.remove(index);
        match state {
            SendState::Dropped => self.member.core.outputs_not_sent(sending, self.now),
            SendState::Rejected => self.member.core.outputs_failed(sending, self.now),
            SendState::Queued => {
                let is_current = self.is_current(&sending.at);
                let judge = &mut self.partitions[sending.at.slot.index()].judge;
                if is_current && self.member.kind != Kind::Unordered {
                    judge.check_write(&record)?;
                }
                judge.write(&record, is_current);
                acks.push(sending);
            }
        }
        Ok(())
    }

    /// Rejects a send, and drops the later ones of its lane. The first of another partition may be in flight, and so are written.
    fn reject(&mut self, index: usize) {
        let send = &mut self.member.sends[index];
        send.state = SendState::Rejected;
        let (lane, partition) = (send.sending.at.lane, send.partition());
        self.member.rejected_lanes.insert(lane);
        let mut may_be_in_flight = true;
        let later = self.member.sends[index..].iter_mut();
        for later in
            later.filter(|its| its.sending.at.lane == lane && its.state == SendState::Queued)
        {
            may_be_in_flight &= later.partition() == partition || self.rng.chance(700);
            if later.partition() == partition || !may_be_in_flight {
                later.state = SendState::Dropped;
                self.coverage.hit(Event::OutputDropped);
            } else {
                self.coverage.hit(Event::OutputElsewhere);
            }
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
