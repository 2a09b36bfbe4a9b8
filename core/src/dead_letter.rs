//! Records on their way to a dead-letter topic.
//!
//! The handler's part is over when the letter is asked for. The record is complete when the broker has acknowledged the
//! letter.
//!
//! ```text
//!   last attempt failed --WriteDeadLetter--> written: complete
//!            ^                          \--> failed: in front of its lane until the next try is due
//!            '------------ later -----------------'
//! ```

use std::time::Duration;

use crate::command::Command;
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::Timestamp;
use crate::lanes::Waiting;
use crate::mutant::{Mutant, mutated};
use crate::partition::Phase;
use crate::retry::{Exhausted, RetryPolicy};
use crate::work::{Task, TaskRef};
use crate::writes::Written;

/// The delays before a dead letter is tried again that could not be written, without a limit. It starts soon, for
/// passing faults, and ends at twice a minute, for a topic that is missing or refused.
pub const LETTER_RETRY: RetryPolicy = RetryPolicy {
    initial: Duration::from_millis(500),
    factor: 2.0,
    max: Duration::from_secs(30),
    jitter: 0.2,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// With transactions, waiting dead letters are retried together, at multiples of this time. One refused letter aborts
/// the whole transaction. The gap between two tries lets other records be committed, however many letters wait.
const TRIED_TOGETHER: Duration = Duration::from_secs(1);

/// A record that is to be written to its route's dead-letter topic.
#[derive(Debug, PartialEq, Eq)]
pub struct DeadLetter<P> {
    /// The record; `attempt` is how many were made.
    pub at: TaskRef,
    /// The record as it goes into the letter.
    pub payload: P,
    /// The number of this try at writing it: 1 for the first under this assignment.
    pub tries: u32,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Writes a dead letter, for which the record's lane waits. If it would exceed the bound ([`Core::bound_letters`]),
    /// the record is tried again instead once the route's circuit has closed.
    pub(crate) fn write_dead_letter(&mut self, letter: DeadLetter<P>, now: Timestamp) {
        if letter.tries == 1 && !self.allows_letter(&letter.at, now) {
            self.counters.exhausted -= 1;
            return self.forgive(letter.at, letter.payload, None, 0, now);
        }
        if self.is_transactional() {
            let waiting = self.partitions[letter.at.slot.index()].letters_waiting;
            if letter.tries > 1 || waiting == 0 {
                return self.stage_letter(letter, now);
            }
            // Earlier letters were refused, and this one would be too.
            let DeadLetter { at, payload, tries } = letter;
            self.lanes.get_mut(at.lane).note_failed(at.offset);
            return self.put_letter_back(at, payload, tries, now);
        }
        let at = letter.at;
        self.note_letter(&at, &letter.payload, now);
        self.commands.push_back(Command::WriteDeadLetter(letter));
        self.lanes.get_mut(at.lane).note_failed(at.offset);
        if mutated(Mutant::LetterNotAwaited) {
            self.complete(&[at], now);
            return;
        }
        self.begin_write(&at, Written::Letter);
    }

    /// Event: the broker has acknowledged this record's letter, which makes the record complete.
    pub fn dead_letter_written(&mut self, at: TaskRef, now: Timestamp) {
        if mutated(Mutant::LetterNotAwaited) {
            return;
        }
        if self.end_write(&at, Written::Letter) {
            self.count_dead(&at);
            self.complete(&[at], now);
        }
        self.after_write(&at, now);
    }

    /// Event: the letter could not be written. It stays at the front of its lane and is tried again later.
    pub fn dead_letter_failed(&mut self, letter: DeadLetter<P>, now: Timestamp) {
        let DeadLetter { at, payload, tries } = letter;
        if mutated(Mutant::LetterNotAwaited) {
            return;
        }
        if self.end_write(&at, Written::Letter) {
            self.counters.dead_letters_failed += 1;
            if mutated(Mutant::FailedLetterForgotten) {
                self.complete(&[at], now);
            } else {
                self.put_letter_back(at, payload, tries, now);
            }
        }
        self.after_write(&at, now);
    }

    pub(crate) fn put_letter_back(&mut self, at: TaskRef, payload: P, tries: u32, now: Timestamp) {
        self.note_letter(&at, &payload, now);
        let delay = LETTER_RETRY.delay(&TaskRef {
            attempt: tries,
            ..at
        });
        let due = match self.is_transactional() {
            true => together(now.after(delay)),
            false => now.after(delay),
        };
        let lane = self.lanes.get_mut(at.lane);
        lane.due = lane.due.max(due);
        let partition = &mut self.partitions[at.slot.index()];
        if partition.phase == Phase::Assigned {
            partition.letters_waiting += 1;
        }
        self.keep(Waiting {
            letter_tries: tries,
            ..Waiting::new(Task { at, payload })
        });
    }

    /// Tries again to write the dead letter at the front of a lane.
    pub(crate) fn write_waiting_letter(&mut self, waiting: Waiting<P>, now: Timestamp) {
        let Waiting {
            task: Task { at, payload },
            letter_tries,
            ..
        } = waiting;
        self.partitions[at.slot.index()].letters_waiting -= 1;
        let letter = DeadLetter {
            at,
            payload,
            tries: letter_tries.saturating_add(1),
        };
        self.write_dead_letter(letter, now);
    }
}

/// Returns the next time at which waiting letters are tried together.
fn together(due: Timestamp) -> Timestamp {
    let step = TRIED_TOGETHER.as_nanos() as u64;
    Timestamp::from_nanos(due.as_nanos().div_ceil(step).saturating_mul(step))
}
