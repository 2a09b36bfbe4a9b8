//! The member's inbox: the channel for all requests and responses from other threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_channel::{Receiver, Sender};
use keyway_core::Timestamp;

use super::PauseTarget;
use crate::api::errors::stop::CommitError;
use crate::api::hooks::{self, Prepared, SendRequest};
use crate::api::stream::StreamEvent;
use crate::base::replies::Replies;
use crate::cluster::Response;
use crate::config::limits::Change;
use crate::kafka::TopicPartition;
use crate::status::intervention::{BulkAction, Request};
use crate::workers::Wake;

/// A message to the member.
#[derive(Debug)]
pub(crate) enum Inbound {
    /// A response from the cluster.
    Cluster(Response),
    /// Finish the buffered records, then shut down.
    Drain { deadline: Timestamp },
    /// Finish the records in flight, then shut down.
    Stop { deadline: Timestamp },
    /// Commit, and reply once every record that is complete now has been committed.
    Commit {
        deadline: Timestamp,
        reply: Sender<Result<(), CommitError>>,
    },
    /// The result of the application's `prepare` hook for a partition.
    Prepared(Prepared),
    /// The application sends outputs without an input record.
    Send(SendRequest),
    /// The application flushes or acknowledges records of an ordered stream.
    Stream(StreamEvent),
    /// A pruner of receipts has a newer range for these partitions' commits.
    RewriteRiders(Vec<TopicPartition>),
    /// The user pauses partitions.
    Pause(PauseTarget),
    /// The user resumes partitions.
    Resume(PauseTarget),
    /// The user retries a failing record, or gives up on it.
    Intervene(Request),
    /// The user retries all failing records, or probes the open circuit breakers.
    InterveneInBulk(Request<BulkAction, usize>),
    /// The user changes a rate or concurrency limit.
    Limit(Change),
    /// Exit immediately, as in a crash.
    Abandon,
}

/// Sends messages to the member, from any thread.
#[derive(Clone, Debug)]
pub(crate) struct InboxSender {
    messages: Sender<Inbound>,
    wake: Arc<Wake>,
    /// The total size in bytes of all [`Inbound::Send`] requests that are not yet acknowledged.
    unacked_send_bytes: Arc<AtomicUsize>,
}

impl InboxSender {
    /// Sends a message. Returns false if the member has ended.
    pub(crate) fn send(&self, message: Inbound) -> bool {
        let is_alive = self.messages.send(message).is_ok();
        self.wake.wake();
        is_alive
    }

    /// Returns the user's handle for sending outputs without an input record.
    pub(crate) fn output_sender(&self) -> hooks::Sender {
        hooks::Sender::new(
            self.replies(Inbound::Send),
            Arc::clone(&self.unacked_send_bytes),
        )
    }

    /// Returns a typed sender that wraps each value with `message` and sends it to the inbox.
    pub(crate) fn replies<T>(
        &self,
        message: impl Fn(T) -> Inbound + Send + Sync + 'static,
    ) -> Replies<T> {
        let inbox = self.clone();
        Replies::new(move |value| inbox.send(message(value)))
    }
}

/// The receiving end of the inbox.
#[derive(Debug)]
pub(crate) struct Inbox {
    messages: Receiver<Inbound>,
    sender: InboxSender,
}

impl Inbox {
    pub(crate) fn sender(&self) -> &InboxSender {
        &self.sender
    }

    /// Returns true while outputs without an input record are in flight.
    pub(crate) fn has_unacked_sends(&self) -> bool {
        self.sender.unacked_send_bytes.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn receiver(&self) -> &Receiver<Inbound> {
        &self.messages
    }

    pub(crate) fn next(&self) -> Option<Inbound> {
        self.messages.try_recv().ok()
    }

    /// Announces that the member is about to sleep. Returns false if a message has arrived in the meantime.
    pub(crate) fn may_sleep(&self) -> bool {
        self.sender.wake.prepare_to_sleep();
        self.messages.is_empty()
    }

    pub(crate) fn mark_awake(&self) {
        self.sender.wake.finish_sleep();
    }
}

pub(crate) fn inbox(wake: Arc<Wake>) -> (InboxSender, Inbox) {
    // The channel is unbounded, but stays short: it holds one response per thread, the user's requests, and at most one
    // ack of outputs or dead letters per buffered record.
    let (sender, messages) = crossbeam_channel::unbounded();
    let sender = InboxSender {
        messages: sender,
        wake,
        unacked_send_bytes: Arc::default(),
    };
    (sender.clone(), Inbox { messages, sender })
}
