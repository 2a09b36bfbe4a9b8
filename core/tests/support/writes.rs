//! Helpers for dead letters and outputs in flight, and for the broker's responses to them.

use keyway_core::{Gate, Sending, Verdict};

use super::Fixture;

impl<G: Gate<u64>> Fixture<G> {
    /// Reports that the handler sends this record of slot 0 to the dead-letter topic.
    pub(crate) fn dead_letter(&mut self, offset: i64) {
        self.report(0, &[offset], false, |payload| Verdict::DeadLetter {
            payload,
        });
    }

    /// Returns the offsets of slot 0 whose dead letters are in flight, each with its write attempt.
    pub(crate) fn dead_letters_in_flight(&self) -> Vec<(i64, u32)> {
        let in_slot = self
            .dead_letter_writes
            .iter()
            .filter(|((slot, _), _)| *slot == 0);
        in_slot
            .map(|((_, offset), letter)| (*offset, letter.tries))
            .collect()
    }

    /// Acknowledges a dead letter of slot 0.
    pub(crate) fn ack_dead_letter(&mut self, offset: i64) {
        let letter = self
            .dead_letter_writes
            .remove(&(0, offset))
            .expect("the dead letter is in flight");
        self.core.dead_letter_written(letter.at, self.now);
        self.run_actions();
    }

    /// Fails to write a dead letter of slot 0.
    pub(crate) fn fail_dead_letter(&mut self, offset: i64) {
        let letter = self
            .dead_letter_writes
            .remove(&(0, offset))
            .expect("the dead letter is in flight");
        self.core.dead_letter_failed(letter, self.now);
        self.run_actions();
    }

    /// Finishes records of slot 0, each with `bytes` of outputs to send.
    pub(crate) fn send(&mut self, offsets: &[i64], bytes: u32) {
        self.report(0, offsets, false, |payload| Verdict::Outputs {
            payload,
            update: None,
            bytes,
        });
    }

    /// Returns the offsets of slot 0 whose outputs are being sent.
    pub(crate) fn offsets_being_sent(&self) -> Vec<i64> {
        let in_slot = self.outputs_in_flight.keys().filter(|(slot, _)| *slot == 0);
        in_slot.map(|(_, offset)| *offset).collect()
    }

    fn take_sending(&mut self, offset: i64) -> Sending<u64> {
        self.outputs_in_flight
            .remove(&(0, offset))
            .expect("the outputs are in flight")
    }

    /// Acknowledges the outputs of a record of slot 0.
    pub(crate) fn ack_outputs(&mut self, offset: i64) {
        self.ack_pipelined(&[offset]);
    }

    /// Acknowledges pipelined outputs of records of slot 0 together.
    pub(crate) fn ack_pipelined(&mut self, offsets: &[i64]) {
        let acks: Vec<_> = offsets
            .iter()
            .map(|offset| self.take_sending(*offset))
            .collect();
        self.with(|core, now| core.outputs_written(acks, now));
    }

    /// Fails to send the outputs of a record of slot 0.
    pub(crate) fn fail_outputs(&mut self, offset: i64) {
        let sending = self.take_sending(offset);
        self.core.outputs_failed(sending, self.now);
        self.run_actions();
    }

    /// Leaves the outputs of a record of slot 0 unsent, since those of an earlier record could not be sent.
    pub(crate) fn hold_back_outputs(&mut self, offset: i64) {
        let sending = self.take_sending(offset);
        self.core.outputs_not_sent(sending, self.now);
        self.run_actions();
    }
}
