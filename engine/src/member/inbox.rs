//! The member's inbox, through which other threads tell it everything.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_channel::{Receiver, Sender};
use keyway_core::{CommitFinished, Timestamp};

use super::pauses::Which;
use crate::causal::CausalAnswer;
use crate::hooks::{Prepared, SendRequest};
use crate::intervention::Request;
use crate::jobs::Defect;
use crate::jobs::commits::Transacted;
use crate::jobs::look::{Identified, Looked};
use crate::jobs::restore::RestoreAnswer;
use crate::jobs::writer::WriterReply;
use crate::limits::Change;
use crate::replies::Replies;
use crate::stop::CommitError;
use crate::workers::Wake;

/// A message to the member.
#[derive(Debug)]
pub(crate) enum Inbound {
    /// The answer to the commit under way.
    Committed(CommitFinished),
    /// The answer to the transaction under way, with the records that it carried.
    Transacted(Box<Transacted>),
    /// The starts of assigned partitions.
    Restored(RestoreAnswer),
    /// An answer for causal delivery.
    Causal(CausalAnswer),
    /// The topics of the cluster.
    Looked(Looked),
    /// The ids of topics.
    Identified(Identified),
    /// Finish buffered records, then end.
    Drain { deadline: Timestamp },
    /// Finish running records, then end.
    Stop { deadline: Timestamp },
    /// Commit, and reply when everything that is complete now is committed.
    Commit {
        deadline: Timestamp,
        reply: Sender<Result<(), CommitError>>,
    },
    /// An answer about outputs or a dead letter.
    Written(WriterReply),
    /// The application has prepared a partition, or could not.
    Prepared(Prepared),
    /// The application sends outputs without a record.
    Send(SendRequest),
    /// The user pauses partitions.
    Pause(Which),
    /// The user resumes them.
    Resume(Which),
    /// The user gives up a record, or has it tried again.
    Intervene(Request),
    /// A limit changes.
    Limit(Change),
    /// A thread that waits for brokers has panicked.
    Defect(Defect),
    /// End at once, as a crash would.
    Abandon,
}

/// Sends messages to the member, from any thread.
#[derive(Clone, Debug)]
pub(crate) struct InboxSender {
    messages: Sender<Inbound>,
    wake: Arc<Wake>,
    /// The bytes of all [`Inbound::Send`] that have no answer yet.
    pub(crate) unsent: Arc<AtomicUsize>,
}

impl InboxSender {
    /// Sends a message. Returns false if the member has ended.
    pub(crate) fn send(&self, message: Inbound) -> bool {
        let heard = self.messages.send(message).is_ok();
        self.wake.wake();
        heard
    }
    /// Returns a sender for threads that give one kind of answer, each of which becomes a message.
    pub(crate) fn replies<T>(
        &self,
        message: impl Fn(T) -> Inbound + Send + Sync + 'static,
    ) -> Replies<T> {
        let inbox = self.clone();
        Replies::new(move |answer| inbox.send(message(answer)))
    }
}

/// Receives the messages.
#[derive(Debug)]
pub(crate) struct Inbox {
    messages: Receiver<Inbound>,
    sender: InboxSender,
}

impl Inbox {
    pub(crate) fn sender(&self) -> &InboxSender {
        &self.sender
    }

    /// Returns true while outputs without a record are on their way to a broker.
    pub(crate) fn has_unsent(&self) -> bool {
        self.sender.unsent.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn next(&self) -> Option<Inbound> {
        self.messages.try_recv().ok()
    }

    /// Announces that the member is about to sleep. Returns false if a message came in the meantime.
    pub(crate) fn may_sleep(&self) -> bool {
        self.sender.wake.raise();
        self.messages.is_empty()
    }

    pub(crate) fn awake(&self) {
        self.sender.wake.lower();
    }
}

pub(crate) fn inbox(wake: Arc<Wake>) -> (InboxSender, Inbox) {
    // Unbounded, and never long: one answer of each thread, a user's requests, and for outputs and dead letters at most
    // as many as records in the buffers.
    let (sender, messages) = crossbeam_channel::unbounded();
    let sender = InboxSender {
        messages: sender,
        wake,
        unsent: Arc::default(),
    };
    (sender.clone(), Inbox { messages, sender })
}
