//! Records as a stream. The route's handler is an async one that enqueues its record and awaits the ack, so ordering,
//! retries, commits and back-pressure work as on any route.
//!
//! ```text
//!   handler --(Record, Ack)--> queue --> RecordStream --> the application
//!      ^------------------------ outcome ------------------------'
//! ```
//!
//! An ordered stream has the same queue, which the member fills itself.

mod flush;
mod limit;
mod ticket;

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use futures_core::Stream;
use keyway_core::Timestamp;
use tokio::sync::{Notify, oneshot};

pub use self::flush::Flush;
pub(crate) use self::flush::{FailedFlush, UnseenFlush};
use self::limit::{Counted, FlushLimit};
pub(crate) use self::ticket::{
    AbandonedLane, LaneChannel, StreamAck, StreamEvent, Ticket, TicketId,
};
use crate::api::bounds::HandlerResult;
use crate::api::failure::Failure;
use crate::api::outcome::Outcome;
use crate::api::record::Record;
use crate::base::runtime;

/// The records of a route, each with its [`Ack`]; from [`Builder::stream`](crate::Builder::stream) or
/// [`Route::stream`](crate::Route::stream). [`Builder::ordered_stream`](crate::Builder::ordered_stream) returns one too, and
/// says how that differs.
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
/// A record counts as in flight from when it is enqueued until it is acknowledged. The next record of its key comes
/// after that, and [`Route::concurrency`](crate::Route::concurrency) bounds the unacknowledged records. A pipeline that
/// batches records before it acknowledges them needs a batch timeout, and [`RecordStream::flush_requested`].
///
/// | event | effect |
/// |---|---|
/// | an [`Ack`] is dropped | the attempt has failed, and the route's [`Retry`](crate::Retry) decides. No attempt is counted if the record is [cancelled](Record::cancelled), the stream is gone, or the `Ack`'s tokio runtime shuts down |
/// | a partition is revoked | its queued records are never yielded, and those already yielded are cancelled |
/// | the engine begins to stop | the stream ends. Acknowledgements count until the shutdown timeout: await [`Engine::finished`](crate::Engine::finished) for the last commit |
/// | the stream is dropped | the engine stops within [`Builder::commit_timeout`](crate::Builder::commit_timeout), with all its routes |
#[must_use = "the engine stops when its stream is dropped"]
pub struct RecordStream {
    queue: Arc<Queue>,
}

impl RecordStream {
    /// Waits for the next record; `None` at the end. Cancel safe: no record is lost if the future is dropped, as by
    /// `select!`.
    pub async fn recv(&mut self) -> Option<(Record, Ack)> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Waits until the engine needs the acknowledgements of the records that were yielded: a partition is being revoked,
    /// the engine drains, or an ordered stream has records that wait for them. If you gather records, flush them then. Otherwise the rebalance waits for
    /// [`revoke_wait`](crate::Builder::revoke_wait).
    ///
    /// After it has completed, it does so again only once a record was yielded or a [`Flush`] has begun. The future is cancel
    /// safe, and does not borrow the stream.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use keyway::{Ack, Flush, Record};
    /// # async fn write(_: &[Record]) {}
    /// async fn flush(pending: &mut Vec<(Record, Ack)>) {
    ///     // Another member may own these by now, and have written newer ones. They are read again.
    ///     pending.retain(|(record, _)| !record.cancelled());
    ///     let (records, acks): (Vec<_>, Vec<_>) = pending.drain(..).unzip();
    ///     let flush = Flush::new(acks);
    ///     flush.finish(write(&records).await);
    /// }
    ///
    /// # async fn run(mut records: keyway::RecordStream) {
    /// let (mut pending, mut timer) = (Vec::new(), tokio::time::interval(Duration::from_secs(30)));
    /// loop {
    ///     tokio::select! {
    ///         () = records.flush_requested() => flush(&mut pending).await,
    ///         _ = timer.tick() => flush(&mut pending).await,
    ///         next = records.recv() => match next {
    ///             Some(next) => pending.push(next),
    ///             None => break flush(&mut pending).await,
    ///         },
    ///     }
    /// }
    /// # }
    /// ```
    pub fn flush_requested(&self) -> impl Future<Output = ()> + Send + use<> {
        let queue = Arc::clone(&self.queue);
        async move {
            loop {
                let changed = queue.flush.notified();
                if queue.lock().take_flush() {
                    return;
                }
                changed.await;
            }
        }
    }
}

impl Stream for RecordStream {
    type Item = (Record, Ack);

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.queue.lock();
        let next = state.pop();
        let is_ready = next.is_some() || state.has_ended;
        if !is_ready {
            state.reader = Some(context.waker().clone());
        }
        self.queue.unlock_and_signal(state);
        if !is_ready {
            return Poll::Pending;
        }
        Poll::Ready(next)
    }
}

impl Drop for RecordStream {
    fn drop(&mut self) {
        // Queued records stay in the queue until the member stops. If they were returned to the engine now, it would
        // enqueue them again at once.
        let dropped_by = DroppedBy::current();
        self.queue.lock().dropped_by = Some(dropped_by);
    }
}

impl fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStream").finish_non_exhaustive()
    }
}

/// The acknowledgement of one record of a [`RecordStream`]. It can be sent to any task or thread, and never blocks.
#[must_use = "a record whose `Ack` is dropped has failed"]
pub struct Ack {
    reply: Option<Reply>,
    is_yielded: bool,
    is_last_attempt: bool,
    counted: Option<Counted>,
}

enum Reply {
    Handler(oneshot::Sender<Response>, Weak<Queue>),
    /// For an ordered stream.
    Member(Ticket),
}

/// What the application says of a record.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) outcome: Outcome,
    /// Set if its flush has failed as a whole: the max rows of its next one.
    pub(crate) max_flush_rows: Option<u32>,
}

impl From<Outcome> for Response {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            max_flush_rows: None,
        }
    }
}

impl Ack {
    fn new(reply: Reply) -> Self {
        Self {
            reply: Some(reply),
            is_yielded: false,
            is_last_attempt: false,
            counted: None,
        }
    }

    fn ticket(&self) -> Option<&Ticket> {
        match &self.reply {
            Some(Reply::Member(ticket)) => Some(ticket),
            _ => None,
        }
    }

    fn queue(&self) -> Option<Arc<Queue>> {
        match self.reply.as_ref()? {
            Reply::Handler(_, queue) => queue.upgrade(),
            Reply::Member(ticket) => ticket.queue(),
        }
    }

    fn leave_gathered_rows(&mut self) {
        if let Some(row) = self.counted.take()
            && let Some(queue) = self.queue()
        {
            queue.update_and_wake(|state| state.limit.uncount(row));
        }
    }

    /// Reports that the record is done.
    pub fn done(self) {
        self.finish(Outcome::Done);
    }

    /// Ends the attempt with anything that a handler may return, such as a `Result` or an [`Output`](crate::Output).
    pub fn finish(mut self, outcome: impl HandlerResult) {
        self.send(outcome.into());
    }

    fn send(&mut self, outcome: Outcome) {
        self.leave_gathered_rows();
        let response = Response::from(outcome);
        // After the engine has stopped the receiver is gone, and the record runs again.
        match self.reply.take() {
            Some(Reply::Handler(sender, _)) => drop(sender.send(response)),
            Some(Reply::Member(ticket)) => ticket.send(response),
            None => {}
        }
    }
}

impl Drop for Ack {
    fn drop(&mut self) {
        match &self.reply {
            Some(Reply::Member(_)) if !self.is_yielded => self.send(Outcome::NotTaken),
            Some(reply) if DroppedBy::current() == DroppedBy::Runtime => {
                if let Reply::Member(ticket) = reply {
                    ticket.interrupt();
                }
                self.send(Outcome::Failed(Failure::unavailable(ACK_INTERRUPTED)));
            }
            Some(Reply::Member(_)) => self.send(Outcome::Failed(ACK_DROPPED.into())),
            Some(Reply::Handler(..)) => self.leave_gathered_rows(),
            None => {}
        }
    }
}

impl fmt::Debug for Ack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ack")
    }
}

/// What has dropped a stream or an [`Ack`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DroppedBy {
    Application,
    /// The shutdown of the tokio runtime whose task owned it.
    Runtime,
}

impl DroppedBy {
    /// Call it from a destructor.
    fn current() -> Self {
        if runtime::is_shutting_down() {
            return Self::Runtime;
        }
        Self::Application
    }
}

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    /// Notified when a flush becomes due.
    flush: Notify,
    /// The number of an ordered stream's tickets.
    tickets: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    queued: VecDeque<(Record, Ack)>,
    reader: Option<Waker>,
    /// Number of members that feed the stream. Clones of one configuration share their stream.
    members: usize,
    has_ended: bool,
    dropped_by: Option<DroppedBy>,
    /// The number of members that wait for acknowledgements: to revoke partitions, to drain, or to unblock an ordered stream.
    flush_requests: usize,
    /// The sequence number of an ordered stream's last record that was yielded.
    last_yielded: u64,
    /// True if a record was yielded, or a flush has begun, since the last signal to flush.
    has_news: bool,
    unseen_flushes: usize,
    /// The max attempts of the route's records.
    attempts: Option<NonZeroU32>,
    limit: FlushLimit,
    /// The failed flushes that no member has taken yet, and the number of all whose pauses have not ended.
    failed: Vec<FailedFlush>,
    pauses: usize,
}

impl State {
    /// Takes the next record for the application, if it may have one.
    fn pop(&mut self) -> Option<(Record, Ack)> {
        let is_withdrawn = |(record, ack): &mut (Record, Ack)| {
            !record.may_start() || ack.ticket().is_some_and(Ticket::is_behind_nack)
        };
        while self.queued.pop_front_if(is_withdrawn).is_some() {}
        // The application has had its signal, and flushes none of these rows.
        if !self.has_news && self.is_at_limit() {
            self.limit.write_off();
        }
        if self.pauses > 0 || self.is_at_limit() {
            return None;
        }
        let (record, mut ack) = self.queued.pop_front()?;
        (ack.is_yielded, ack.counted) = (true, self.limit.count(&record));
        ack.is_last_attempt = self
            .attempts
            .is_some_and(|max| record.attempt() >= max.get());
        self.has_news = true;
        if let Some(ticket) = ack.ticket() {
            self.last_yielded = ticket.id.sequence;
        }
        Some((record, ack))
    }

    fn is_at_limit(&self) -> bool {
        let next = self.queued.front().map(|(record, _)| record);
        self.limit.is_reached(next)
    }

    /// A member's request follows the queued records, so that one flush covers them too.
    fn is_flush_due(&self) -> bool {
        let is_paused = self.pauses > 0;
        let is_requested = self.flush_requests > 0 && (self.queued.is_empty() || is_paused);
        self.has_news
            && self.unseen_flushes == 0
            && (is_requested || (!is_paused && self.is_at_limit()))
    }

    fn take_flush(&mut self) -> bool {
        self.is_flush_due() && std::mem::take(&mut self.has_news)
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unlock_and_signal(&self, state: MutexGuard<'_, State>) {
        let is_due = state.is_flush_due();
        drop(state);
        if is_due {
            self.flush.notify_waiters();
        }
    }

    /// Changes the state, and wakes the reader.
    fn update_and_wake(&self, update: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        update(&mut state);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// The sending side of a stream, held by the route.
#[derive(Debug)]
pub(crate) struct StreamSender(Arc<Queue>);

const ACK_DROPPED: &str = "the record's `Ack` was dropped: call `done` or `finish` on it";
const ACK_INTERRUPTED: &str = "the tokio runtime that held the record's `Ack` shut down";

impl StreamSender {
    pub(crate) fn new() -> (Arc<Self>, RecordStream) {
        let queue = Arc::<Queue>::default();
        (Arc::new(Self(Arc::clone(&queue))), RecordStream { queue })
    }

    /// Enqueues a record, and waits for its outcome.
    pub(crate) fn offer(&self, record: Record) -> impl Future<Output = Outcome> + use<> {
        let (ack, outcome) = oneshot::channel();
        let queue = Arc::clone(&self.0);
        queue.update_and_wake(|state| {
            if !state.has_ended {
                let reply = Reply::Handler(ack, Arc::downgrade(&queue));
                state.queued.push_back((record.clone(), Ack::new(reply)));
            }
        });
        async move {
            let outcome = outcome.await.map(|response| {
                record.message.limit_flush_rows(response.max_flush_rows);
                response.outcome
            });
            outcome.unwrap_or_else(|_| {
                let state = queue.lock();
                // Report `NotTaken` where the application is not to blame: a failure could use up the last attempt, and
                // skip a record that it never saw.
                if record.is_cancelled() || state.dropped_by.is_some() || state.has_ended {
                    Outcome::NotTaken
                } else {
                    Outcome::Failed(ACK_DROPPED.into())
                }
            })
        }
    }

    /// Returns the id for a record of an ordered stream that its member keeps at `index`.
    pub(crate) fn next_ticket(&self, index: usize) -> TicketId {
        let sequence = self.0.tickets.fetch_add(1, Ordering::Relaxed) + 1;
        TicketId { sequence, index }
    }

    /// Returns the sequence number of the record that the application got last.
    pub(crate) fn last_yielded(&self) -> u64 {
        self.0.lock().last_yielded
    }

    /// Enqueues records of an ordered stream.
    pub(crate) fn enqueue(&self, records: impl Iterator<Item = (Record, Ticket)>) {
        self.0.update_and_wake(|state| {
            state
                .queued
                .extend(records.map(|(record, ticket)| (record, Ack::new(Reply::Member(ticket)))));
        });
    }

    pub(crate) fn is_dropped(&self) -> bool {
        self.0.lock().dropped_by.is_some()
    }

    /// Opens the stream for one member.
    pub(crate) fn open(self: &Arc<Self>, attempts: Option<NonZeroU32>) -> OpenStream {
        let mut state = self.0.lock();
        state.attempts = attempts;
        state.members += 1;
        state.has_ended = false;
        OpenStream {
            sender: Arc::clone(self),
            requests_flush: false,
            pauses: 0,
            paused_until: Timestamp::ZERO,
        }
    }
}

impl Drop for StreamSender {
    /// Ends the stream of a route that never started.
    fn drop(&mut self) {
        self.0.update_and_wake(|state| state.has_ended = true);
    }
}

/// One member's handle to a stream. The stream ends when the last handle is dropped.
#[derive(Debug)]
pub(crate) struct OpenStream {
    sender: Arc<StreamSender>,
    requests_flush: bool,
    /// The pauses that this member has to end, and when.
    pauses: usize,
    paused_until: Timestamp,
}

impl OpenStream {
    /// Returns `None` while the stream exists.
    pub(crate) fn dropped_by(&self) -> Option<DroppedBy> {
        self.sender.0.lock().dropped_by
    }

    /// Removes cancelled records from the queue, so that a revoke does not wait for a stalled pipeline.
    pub(crate) fn withdraw_cancelled(&self) {
        let mut state = self.sender.0.lock();
        state.queued.retain(|(record, _)| !record.is_cancelled());
        self.sender.0.unlock_and_signal(state);
    }

    /// Returns the flushes that have failed since the last call, and ends their pause once it is over.
    pub(crate) fn poll_pause(&mut self, now: Timestamp) -> Vec<FailedFlush> {
        let failed = std::mem::take(&mut self.sender.0.lock().failed);
        for flush in &failed {
            self.pauses += 1;
            self.paused_until = self.paused_until.max(now.after(flush.pause));
        }
        if self.paused_until().is_some_and(|until| until <= now) {
            self.end_pause();
        }
        failed
    }

    pub(crate) fn paused_until(&self) -> Option<Timestamp> {
        (self.pauses > 0).then_some(self.paused_until)
    }

    fn end_pause(&mut self) {
        let pauses = std::mem::take(&mut self.pauses);
        self.sender
            .0
            .update_and_wake(|state| state.pauses -= pauses);
    }

    /// Sets whether this member waits for the acknowledgements of the yielded records.
    pub(crate) fn request_flush(&mut self, is_requested: bool) {
        if std::mem::replace(&mut self.requests_flush, is_requested) != is_requested {
            let mut state = self.sender.0.lock();
            state.flush_requests =
                state.flush_requests + usize::from(is_requested) - usize::from(!is_requested);
            self.sender.0.unlock_and_signal(state);
        }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.withdraw_cancelled();
        self.request_flush(false);
        self.end_pause();
        self.sender.0.update_and_wake(|state| {
            state.members -= 1;
            if state.members == 0 {
                state.has_ended = true;
                state.queued.clear();
            }
        });
    }
}
