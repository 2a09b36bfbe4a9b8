//! Records as a stream. The route's handler is an async one that offers its record and waits for the acknowledgement, so
//! order, retries, commits and back-pressure are those of any route.
//!
//! ```text
//!   handler --(Record, Ack)--> queue --> RecordStream --> the application
//!      ^------------------------ outcome ------------------------'
//! ```

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use futures_core::Stream;
use tokio::sync::oneshot;

use crate::outcome::Outcome;
use crate::record::Record;

/// The records of a route, each with its [`Ack`]; from [`Builder::stream`](crate::Builder::stream) or
/// [`Route::stream`](crate::Route::stream).
///
/// ```no_run
/// # async fn post(_: &keyway::Record) -> std::io::Result<()> { Ok(()) }
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let (builder, mut records) = keyway::Keyway::connect("localhost:9092").group("g").topics(["orders"]).stream();
/// let engine = builder.build()?.start()?;
/// while let Some((record, ack)) = records.recv().await {
///     tokio::spawn(async move { ack.finish(post(&record).await) });
/// }
/// engine.finished().await?;
/// # Ok(())
/// # }
/// ```
///
/// A record counts as a call of a handler from the moment it is offered until it is acknowledged. So the next record of its
/// key comes after that, and [`Route::concurrency`](crate::Route::concurrency) bounds the unacknowledged ones. A pipeline that
/// collects records before it acknowledges them needs a time limit for collecting.
///
/// | when | then |
/// |---|---|
/// | an [`Ack`] is dropped | the attempt has failed, and the route's [`Retry`](crate::Retry) decides. No attempt is spent if the record is [cancelled](Record::cancelled) or the stream is gone |
/// | a partition leaves | its records that were not taken yet never appear. Those that were taken are cancelled |
/// | the engine begins to stop | the stream ends. Acknowledgements count until the stop's time is up: await [`Engine::finished`](crate::Engine::finished) for the last commit |
/// | the stream is dropped | the engine stops within [`Builder::commit_timeout`](crate::Builder::commit_timeout), with all its routes |
#[must_use = "the engine stops when its stream is dropped"]
pub struct RecordStream {
    queue: Arc<Queue>,
}

impl RecordStream {
    /// Waits for the next record; `None` at the end. No record is lost if the future is dropped, as by `select!`.
    pub async fn recv(&mut self) -> Option<(Record, Ack)> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for RecordStream {
    type Item = (Record, Ack);

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.queue.lock();
        while let Some((record, ack)) = state.offers.pop_front() {
            if !record.cancelled() {
                return Poll::Ready(Some((record, ack)));
            }
        }
        if state.has_ended {
            return Poll::Ready(None);
        }
        state.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for RecordStream {
    fn drop(&mut self) {
        // The offers stay until the member stops. Given back now, they would be offered again at once.
        self.queue.lock().is_dropped = true;
    }
}

impl fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStream").finish_non_exhaustive()
    }
}

/// The acknowledgement of one record of a [`RecordStream`]. It may go to any task or thread, and never waits.
#[must_use = "a record whose `Ack` is dropped has failed"]
pub struct Ack(oneshot::Sender<Outcome>);

impl Ack {
    /// Reports that the record is done.
    pub fn done(self) {
        self.finish(Outcome::Done);
    }

    /// Ends the attempt with anything that a handler may return, such as a `Result` or an [`Output`](crate::Output).
    pub fn finish(self, outcome: impl Into<Outcome>) {
        // After the engine's end nobody listens, and the record runs again.
        let _ = self.0.send(outcome.into());
    }
}

impl fmt::Debug for Ack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ack")
    }
}

#[derive(Debug, Default)]
struct Queue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    offers: VecDeque<(Record, Ack)>,
    reader: Option<Waker>,
    /// The members that offer records. Clones of one configuration share their stream.
    members: usize,
    has_ended: bool,
    is_dropped: bool,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the reader.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// The route's end of a stream.
#[derive(Debug)]
pub(crate) struct Supply(Arc<Queue>);

const DROPPED: &str = "the record's `Ack` was dropped: call `done` or `finish` on it";

impl Supply {
    pub(crate) fn new() -> (Arc<Self>, RecordStream) {
        let queue = Arc::<Queue>::default();
        (Arc::new(Self(Arc::clone(&queue))), RecordStream { queue })
    }

    /// Offers a record, and waits for its outcome.
    pub(crate) fn offer(&self, record: Record) -> impl Future<Output = Outcome> + use<> {
        let (ack, outcome) = oneshot::channel();
        let queue = Arc::clone(&self.0);
        queue.change(|state| {
            if !state.has_ended {
                state.offers.push_back((record.clone(), Ack(ack)));
            }
        });
        async move {
            outcome.await.unwrap_or_else(|_| {
                let state = queue.lock();
                // A failure might be the last attempt, which would skip a record that nobody has seen.
                match record.cancelled() || state.is_dropped || state.has_ended {
                    true => Outcome::NotTaken,
                    false => Outcome::Failed(DROPPED.into()),
                }
            })
        }
    }

    /// Opens the stream for one member.
    pub(crate) fn open(self: &Arc<Self>) -> OpenStream {
        let mut state = self.0.lock();
        state.members += 1;
        state.has_ended = false;
        OpenStream(Arc::clone(self))
    }
}

impl Drop for Supply {
    /// Ends the stream of a route that never started.
    fn drop(&mut self) {
        self.0.change(|state| state.has_ended = true);
    }
}

/// One member's share in a stream, which ends when the last share is dropped.
#[derive(Debug)]
pub(crate) struct OpenStream(Arc<Supply>);

impl OpenStream {
    /// Returns true if the application has dropped the stream.
    pub(crate) fn is_dropped(&self) -> bool {
        self.0.0.lock().is_dropped
    }

    /// Takes back the offers of cancelled records, so that nobody waits for a pipeline that takes nothing.
    pub(crate) fn withdraw_cancelled(&self) {
        let mut state = self.0.0.lock();
        state.offers.retain(|(record, _)| !record.cancelled());
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.withdraw_cancelled();
        self.0.0.change(|state| {
            state.members -= 1;
            if state.members == 0 {
                state.has_ended = true;
                state.offers.clear();
            }
        });
    }
}
