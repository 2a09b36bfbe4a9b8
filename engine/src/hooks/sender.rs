//! Outputs that answer no record.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::engine::Engine;
use crate::kafka::{ClientError, NotWritten};
use crate::member::{Inbound, InboxSender};
use crate::output::{Output, weight};

/// The bytes that may wait for a broker before further outputs are refused: as many as handlers' outputs get of the default
/// memory budget.
const MOST_UNSENT: usize = 16 << 20;

/// A handle that sends through an engine from any thread; see [`Engine::send`]. Keeping it does not keep the engine running.
#[derive(Clone, Debug)]
pub struct Sender {
    pub(crate) inbox: InboxSender,
}

/// The result of a send, once it has come. Dropping it does not cancel the send.
#[derive(Debug)]
pub struct Receipt {
    result: Arc<OnceLock<Result<(), SendError>>>,
    /// Disconnected when the result is there.
    pending: crossbeam_channel::Receiver<()>,
}

/// The reason why outputs of [`Engine::send`] are not known to be written.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// Too many earlier outputs wait for a broker. None of these was sent.
    #[error("16 MiB of outputs wait for a broker: wait for an earlier receipt, and send again")]
    Full,
    /// An output was refused, or not acknowledged within `message.timeout.ms`. Others of the same call may be written.
    #[error("an output could not be sent to `{topic}`: {error}")]
    Refused {
        /// The output's topic.
        topic: String,
        /// The reason.
        error: ClientError,
    },
    /// Causal delivery can't name the outputs' causes. None was sent.
    #[error(
        "causal delivery does not know the group's causes: send from a member that has had a partition, and look for lost causes in its status"
    )]
    NoCauses,
    /// The wait is over, and the engine goes on trying.
    #[error("the outputs were not acknowledged in time; the engine goes on trying")]
    TimedOut,
    /// The engine ended first. The outputs may or may not be written.
    #[error("the engine has ended")]
    Ended,
}

impl SendError {
    pub(crate) fn of(NotWritten { topic, error, .. }: NotWritten) -> Self {
        Self::Refused { topic, error }
    }
}

/// The outputs of one call on their way. Without an answer its receipt says [`SendError::Ended`].
#[derive(Debug)]
pub(crate) struct SendRequest {
    pub(crate) outputs: Vec<Output>,
    bytes: usize,
    unsent: Arc<AtomicUsize>,
    result: Arc<OnceLock<Result<(), SendError>>>,
    _pending: crossbeam_channel::Sender<()>,
}

impl SendRequest {
    pub(crate) fn answer(self, result: Result<(), SendError>) {
        self.result.get_or_init(|| result);
    }
}

impl Drop for SendRequest {
    fn drop(&mut self) {
        self.unsent.fetch_sub(self.bytes, Ordering::Relaxed);
        self.result.get_or_init(|| Err(SendError::Ended));
    }
}

impl Sender {
    /// Sends outputs as [`Engine::send`] does.
    pub fn send(&self, outputs: impl IntoIterator<Item = Output>) -> Receipt {
        let outputs: Vec<_> = outputs.into_iter().collect();
        let bytes = weight(&outputs) as usize;
        let (_pending, pending) = crossbeam_channel::bounded(0);
        let result = Arc::new(OnceLock::new());
        let unsent = Arc::clone(&self.inbox.unsent);
        let before = unsent.fetch_add(bytes, Ordering::Relaxed);
        let request = SendRequest {
            outputs,
            bytes,
            unsent,
            result: Arc::clone(&result),
            _pending,
        };
        if request.outputs.is_empty() {
            request.answer(Ok(()));
        } else if before >= MOST_UNSENT {
            request.answer(Err(SendError::Full));
        } else {
            self.inbox.send(Inbound::Send(request));
        }
        Receipt { result, pending }
    }
}

impl Receipt {
    /// Returns `Ok` if brokers have acknowledged all outputs; `None` while that is open.
    pub fn result(&self) -> Option<Result<(), SendError>> {
        self.result.get().cloned()
    }

    /// Blocks until the result is there. Don't call it in a hook or an observer: the engine waits for those.
    ///
    /// # Errors
    /// When an output was not written, or [`SendError::TimedOut`] after this time.
    pub fn wait(&self, within: Duration) -> Result<(), SendError> {
        // Nothing is ever sent here.
        let _ = self.pending.recv_timeout(within);
        self.result().unwrap_or(Err(SendError::TimedOut))
    }
}

impl Engine {
    /// Sends outputs that answer no record, such as the ticks of a timer. Returns at once.
    ///
    /// They are written in order and outside of transactions, to any topic, also one that the engine reads. With causal delivery
    /// they name all that this member has seen as their causes. A stop or a drain waits for them within its time.
    ///
    /// ```no_run
    /// # fn tick(engine: &keyway::Engine) -> Result<(), keyway::hooks::SendError> {
    /// let receipt = engine.send([keyway::Output::to("ticks").value("noon")]);
    /// receipt.wait(std::time::Duration::from_secs(10))
    /// # }
    /// ```
    pub fn send(&self, outputs: impl IntoIterator<Item = Output>) -> Receipt {
        self.sender().send(outputs)
    }

    /// Returns a handle for [`send`](Self::send) that other threads can own.
    pub fn sender(&self) -> Sender {
        let inbox = self.inbox.clone();
        Sender { inbox }
    }
}
