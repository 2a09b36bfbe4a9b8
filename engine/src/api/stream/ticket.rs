//! The way from an ordered stream's [`Ack`](super::Ack) back to its member.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use super::flush::UnseenFlush;
use super::{Queue, Response, StreamSender};
use crate::api::failure::Failure;
use crate::api::outcome::Outcome;
use crate::base::replies::Replies;

/// What the application has done. The member receives these in the order in which they happened.
#[derive(Debug)]
pub(crate) enum StreamEvent {
    Ack(StreamAck),
    FlushBegan(Vec<TicketId>, UnseenFlush),
    FlushEnded(Vec<StreamAck>),
}

/// The response to one record of an ordered stream.
#[derive(Debug)]
pub(crate) struct StreamAck {
    pub(crate) id: TicketId,
    pub(crate) response: Response,
}

/// Identifies one delivery of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TicketId {
    /// Counts the stream's deliveries, from 1.
    pub(crate) sequence: u64,
    /// Where the member keeps the record. It reuses that place.
    pub(crate) index: usize,
}

/// What the records of a lane share, from one rewind to the next.
#[derive(Debug)]
pub(crate) struct LaneChannel {
    replies: Replies<StreamEvent>,
    queue: Weak<Queue>,
    /// Set by the first record that has to run again, so that no queued one passes it before the member knows.
    is_closed: AtomicBool,
    /// Set if a runtime's shutdown has dropped an `Ack`.
    is_interrupted: AtomicBool,
}

impl LaneChannel {
    pub(crate) fn new(replies: Replies<StreamEvent>, stream: &StreamSender) -> Arc<Self> {
        Arc::new(Self {
            replies,
            queue: Arc::downgrade(&stream.0),
            is_closed: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
        })
    }
}

/// A lane whose member has stopped. Only its tickets share the channel now.
pub(crate) struct AbandonedLane(Arc<LaneChannel>);

impl AbandonedLane {
    pub(crate) fn new(channel: Arc<LaneChannel>) -> Self {
        Self(channel)
    }

    /// Returns true once the application has answered or dropped each `Ack`. One that its runtime has dropped does not count: the
    /// record's write may still arrive.
    pub(crate) fn has_finished(&mut self) -> bool {
        Arc::get_mut(&mut self.0).is_some_and(|channel| !*channel.is_interrupted.get_mut())
    }
}

/// Identifies a record whose response the member awaits.
pub(crate) struct Ticket {
    pub(crate) id: TicketId,
    pub(crate) channel: Arc<LaneChannel>,
}

impl Ticket {
    pub(super) fn is_behind_nack(&self) -> bool {
        self.channel.is_closed.load(Ordering::Relaxed)
    }

    pub(super) fn interrupt(&self) {
        // Relaxed: it is read only after this ticket's reference is gone.
        self.channel.is_interrupted.store(true, Ordering::Relaxed);
    }

    pub(super) fn queue(&self) -> Option<Arc<Queue>> {
        self.channel.queue.upgrade()
    }

    pub(super) fn send(self, response: Response) {
        let ack = self.respond(response);
        self.channel.replies.send(StreamEvent::Ack(ack));
    }

    /// Returns the message for the member, and closes the lane if the record has to run again.
    pub(super) fn respond(&self, response: Response) -> StreamAck {
        let outcome = match response.outcome {
            Outcome::Send(outputs) if outputs.is_empty() => Outcome::Done,
            Outcome::SendWith(outputs, update) if outputs.is_empty() => Outcome::DoneWith(update),
            Outcome::Send(_) | Outcome::SendWith(..) => Outcome::Failed(Failure::stop(
                "an ordered stream's `Ack` takes no outputs: send them with `Engine::send`, and acknowledge after its receipt",
            )),
            outcome => outcome,
        };
        if !matches!(
            outcome,
            Outcome::Done | Outcome::DoneWith(_) | Outcome::Skip
        ) {
            self.channel.is_closed.store(true, Ordering::Relaxed);
        }
        StreamAck {
            id: self.id,
            response: Response {
                outcome,
                ..response
            },
        }
    }
}

/// The parts of a flush, by the member that awaits them. A stream outlives a member of the test kit, and clones share it.
pub(super) struct ByMember<T>(Vec<(Replies<StreamEvent>, Vec<T>)>);

impl<T> Default for ByMember<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> ByMember<T> {
    pub(super) fn of(&mut self, ticket: &Ticket) -> &mut Vec<T> {
        let replies = &ticket.channel.replies;
        let known = self.0.iter().position(|(it, _)| it.is_same(replies));
        let index = known.unwrap_or_else(|| {
            self.0.push((replies.clone(), Vec::new()));
            self.0.len() - 1
        });
        &mut self.0[index].1
    }

    pub(super) fn send(self, event: impl Fn(Vec<T>) -> StreamEvent) {
        for (replies, part) in self.0 {
            replies.send(event(part));
        }
    }
}
