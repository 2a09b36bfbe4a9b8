//! Standalone outputs, which the application sends outside any handler.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::api::output::{Output, accounted_bytes};
use crate::base::debug_text::debug_as_display;
use crate::base::replies::Replies;
use crate::kafka::{ClientError, NotWritten};

/// Maximum unacknowledged bytes, beyond which sends are rejected. Equal to the share of the default memory budget for
/// handlers' outputs.
const MAX_UNACKED_BYTES: usize = 16 << 20;

/// A handle that sends through an engine from any thread; see [`Engine::send`](crate::Engine::send). Keeping it does not keep the engine running.
#[derive(Clone, Debug)]
pub struct Sender {
    requests: Replies<SendRequest>,
    /// Bytes of all requests that have no result yet.
    unacked_bytes: Arc<AtomicUsize>,
}

/// A handle to the pending result of a send. Dropping it does not cancel the send.
#[derive(Debug)]
pub struct Receipt {
    result: Arc<OnceLock<Result<(), SendError>>>,
    /// A channel that disconnects once the result is set, which wakes [`Receipt::wait`].
    pending: crossbeam_channel::Receiver<()>,
}

/// The reason why outputs of [`Engine::send`](crate::Engine::send) are not known to be written.
#[derive(Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// Too many earlier outputs are unacknowledged. No output of this call was sent.
    #[error("16 MiB of outputs are unacknowledged: wait for an earlier receipt, and send again")]
    Full,
    /// An output was rejected, or not acknowledged within `message.timeout.ms`. Others of the same call may be written.
    #[error("an output could not be sent to `{topic}`: {error}")]
    Refused {
        /// The output's topic.
        topic: String,
        /// The reason.
        error: ClientError,
    },
    /// The causal frontier is unknown, so the outputs can't get their causal header. None was sent.
    #[error(
        "the group's causal frontier is unknown: send from a member that has been assigned a partition, and check \
         its status for a lost frontier"
    )]
    NoCauses,
    /// The wait timed out. The engine keeps retrying.
    #[error("the outputs were not acknowledged in time; the engine keeps retrying")]
    TimedOut,
    /// The engine ended first. The outputs may or may not be written.
    #[error("the engine has ended")]
    Ended,
}

debug_as_display!(SendError);

impl SendError {
    pub(crate) fn of(NotWritten { topic, error, .. }: NotWritten) -> Self {
        Self::Refused { topic, error }
    }
}

/// The in-flight outputs of one `send` call. If it is dropped without a result, its receipt reports
/// [`SendError::Ended`].
#[derive(Debug)]
pub(crate) struct SendRequest {
    pub(crate) outputs: Vec<Output>,
    bytes: usize,
    unacked_bytes: Arc<AtomicUsize>,
    result: Arc<OnceLock<Result<(), SendError>>>,
    _pending: crossbeam_channel::Sender<()>,
}

impl SendRequest {
    pub(crate) fn set_result(self, result: Result<(), SendError>) {
        self.result.get_or_init(|| result);
    }
}

impl Drop for SendRequest {
    fn drop(&mut self) {
        self.unacked_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.result.get_or_init(|| Err(SendError::Ended));
    }
}

impl Sender {
    pub(crate) fn new(requests: Replies<SendRequest>, unacked_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            requests,
            unacked_bytes,
        }
    }

    /// Sends outputs as [`Engine::send`](crate::Engine::send) does.
    pub fn send(&self, outputs: impl IntoIterator<Item = Output>) -> Receipt {
        let outputs: Vec<_> = outputs.into_iter().collect();
        let bytes = accounted_bytes(&outputs) as usize;
        let (_pending, pending) = crossbeam_channel::bounded(0);
        let result = Arc::new(OnceLock::new());
        let unacked_bytes = Arc::clone(&self.unacked_bytes);
        let before = unacked_bytes.fetch_add(bytes, Ordering::Relaxed);
        let request = SendRequest {
            outputs,
            bytes,
            unacked_bytes,
            result: Arc::clone(&result),
            _pending,
        };
        if request.outputs.is_empty() {
            request.set_result(Ok(()));
        } else if before >= MAX_UNACKED_BYTES {
            request.set_result(Err(SendError::Full));
        } else {
            self.requests.send(request);
        }
        Receipt { result, pending }
    }
}

impl Receipt {
    /// Returns `Ok` if brokers have acknowledged all outputs; `None` while the send is in flight.
    pub fn result(&self) -> Option<Result<(), SendError>> {
        self.result.get().cloned()
    }

    /// Blocks until the result is available. Don't call it in a hook or an observer: the engine waits for those.
    ///
    /// # Errors
    /// When an output was not written, or [`SendError::TimedOut`] once `within` has elapsed.
    pub fn wait(&self, within: Duration) -> Result<(), SendError> {
        // Nothing is ever sent on this channel; it only disconnects.
        let _ = self.pending.recv_timeout(within);
        self.result().unwrap_or(Err(SendError::TimedOut))
    }
}
