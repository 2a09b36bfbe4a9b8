//! Requests a flush, unless one that is in progress may be all that the member needs.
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

/// The max wait for a flush, since its `Ack`s may never come.
const MAX_FLUSH_WAIT: Duration = Duration::from_secs(5);

/// When the member needs a flush.
#[derive(Clone, Copy)]
pub(super) enum Need {
    Never,
    /// Once the last one has ended, which may be enough.
    AfterLastFlush,
    /// As when records that no flush has covered fill a buffer. Waiting would keep uploads from overlapping, and halve their throughput.
    Now,
}

pub(super) struct FlushRequest {
    sender: Arc<StreamSender>,
    member: Arc<Replies<StreamEvent>>,
    /// True until the member learns that the application has the signal.
    is_requested: bool,
    /// The sequence number of the last record that a requested flush has covered.
    covered: u64,
    last_flush: Option<Flush>,
}

/// A requested flush that has not ended.
struct Flush {
    /// The sequence number of its newest record.
    newest: u64,
    began_at: Timestamp,
    awaited_until: Timestamp,
}

impl FlushRequest {
    pub(super) fn new(sender: Arc<StreamSender>, member: Replies<StreamEvent>) -> Self {
        Self {
            sender,
            member: Arc::new(member),
            is_requested: false,
            covered: 0,
            last_flush: None,
        }
    }

    /// Returns true if the application had this record when a flush was last requested.
    pub(super) fn has_covered(&self, sequence: u64) -> bool {
        sequence <= self.covered
    }

    pub(super) fn update(&mut self, need: Need, now: Timestamp) {
        let is_due = match need {
            Need::Never => false,
            Need::AfterLastFlush => self
                .last_flush
                .as_ref()
                .is_none_or(|flush| now >= flush.awaited_until),
            Need::Now => true,
        };
        if is_due && !self.is_requested {
            self.sender.request_one_flush(&self.member);
            self.is_requested = true;
        } else if !is_due && self.is_requested {
            self.is_requested = !self.sender.withdraw_request(&self.member);
        }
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
        self.is_requested = false;
        self.last_flush = newest.map(|newest| Flush {
            newest,
            began_at: now,
            awaited_until: now.after(MAX_FLUSH_WAIT),
        });
    }

    /// A pipeline may flush only some of its records, such as those of its largest table, and leave the newest for later. So once it
    /// has responded, the rest gets only as long again.
    pub(super) fn on_ack(&mut self, sequence: u64, now: Timestamp) {
        match &mut self.last_flush {
            Some(flush) if sequence == flush.newest => self.last_flush = None,
            Some(flush) if sequence < flush.newest => {
                flush.awaited_until = flush
                    .awaited_until
                    .min(now.after(now.since(flush.began_at)));
            }
            _ => {}
        }
    }
}

impl Drop for FlushRequest {
    fn drop(&mut self) {
        self.sender.withdraw_request(&self.member);
    }
}
