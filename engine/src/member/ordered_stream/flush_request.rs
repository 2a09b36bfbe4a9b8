//! Requests one flush at a time.
//!
//! A pipeline may upload in the background. Its member stays blocked until that upload ends, and would meanwhile request a flush of
//! each few records that arrive. So a request is followed by a wait for the newest record that its flush covers.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::Timestamp;
use slab::Slab;

use super::Unacked;
use crate::api::stream::{StreamEvent, StreamSender, TicketId};
use crate::base::replies::Replies;

/// The max wait for a flush, since its `Ack` may never come.
const MAX_FLUSH_WAIT: Duration = Duration::from_secs(5);

pub(super) struct FlushRequest {
    sender: Arc<StreamSender>,
    member: Arc<Replies<StreamEvent>>,
    state: State,
    /// The sequence number of the last record that a requested flush has covered.
    covered: u64,
}

#[derive(Clone, Copy)]
enum State {
    Idle,
    /// Until the member learns that the application has the signal.
    Requested,
    Flushing {
        newest: u64,
        until: Timestamp,
    },
}

impl FlushRequest {
    pub(super) fn new(sender: Arc<StreamSender>, member: Replies<StreamEvent>) -> Self {
        Self {
            sender,
            member: Arc::new(member),
            state: State::Idle,
            covered: 0,
        }
    }

    /// Returns true if the application had this record when a flush was last requested.
    pub(super) fn has_covered(&self, sequence: u64) -> bool {
        sequence <= self.covered
    }

    pub(super) fn update(&mut self, is_needed: bool, now: Timestamp) {
        self.state = match self.state {
            State::Flushing { until, .. } if now < until => return,
            State::Requested if is_needed || !self.sender.withdraw_request(&self.member) => return,
            _ if is_needed => {
                self.sender.request_one_flush(&self.member);
                State::Requested
            }
            _ => State::Idle,
        };
    }

    /// Call it when the application has the signal, and the records up to `last`. Those of earlier flushes have had their wait.
    pub(super) fn on_flush(&mut self, last: TicketId, unacked: &Slab<Unacked>, now: Timestamp) {
        let flushed = std::mem::replace(&mut self.covered, last.sequence) + 1..=last.sequence;
        let newest = match unacked.get(last.index) {
            Some(record) if record.sequence == last.sequence => Some(last.sequence),
            _ => {
                let sequences = unacked.iter().map(|(_, record)| record.sequence);
                sequences
                    .filter(|sequence| flushed.contains(sequence))
                    .max()
            }
        };
        let until = now.after(MAX_FLUSH_WAIT);
        self.state = newest.map_or(State::Idle, |newest| State::Flushing { newest, until });
    }

    pub(super) fn on_ack(&mut self, sequence: u64) {
        if matches!(self.state, State::Flushing { newest, .. } if newest == sequence) {
            self.state = State::Idle;
        }
    }
}

impl Drop for FlushRequest {
    fn drop(&mut self) {
        self.sender.withdraw_request(&self.member);
    }
}
