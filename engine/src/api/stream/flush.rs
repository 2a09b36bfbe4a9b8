//! The rows of one write, and what its result means for each.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::limit::FlushLimit;
use super::ticket::{ByMember, StreamEvent};
use super::{Ack, Queue, Reply, Response};
use crate::api::bounds::BatchHandlerResult;
use crate::api::failure::{Failure, FailureAction};
use crate::api::outcome::{BatchOutcome, Outcome};

/// The delay of rows that an error would have given up, so that an outage does not split them at once.
const SPLIT_DELAY: Duration = Duration::from_secs(1);

/// The [`Ack`]s of rows that a pipeline writes together. Create it when the write begins, and finish it with the result.
///
/// ```
/// # use keyway::{Ack, Failure, Flush, Record};
/// # async fn write(_: &[Record]) -> Result<(), Failure> { Ok(()) }
/// async fn flush(rows: Vec<(Record, Ack)>) {
///     let (records, acks): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
///     let flush = Flush::new(acks);
///     flush.finish(write(&records).await);
/// }
/// ```
///
/// An ordered stream then knows which rows are being written, and [requests a flush](crate::RecordStream::flush_requested)
/// only for others. Flushes may overlap, and finish on any task or thread. Dropping one drops its `Ack`s.
#[must_use = "the rows of a dropped `Flush` have failed"]
#[doc(alias("batch", "bulk"))]
pub struct Flush {
    acks: Vec<Ack>,
    /// `None` without rows, or if the stream and its engine are gone.
    queue: Option<Arc<Queue>>,
}

/// A flush whose rows run again. The stream yields nothing until its member has ended the pause.
#[derive(Debug)]
pub(crate) struct FailedFlush {
    pub(crate) failure: Failure,
    pub(crate) rows: u32,
    pub(crate) pause: Duration,
}

/// Holds back requests until the member has seen a flush begin. They may be for that flush's rows.
#[derive(Debug)]
pub(crate) struct UnseenFlush(Arc<Queue>);

impl UnseenFlush {
    fn new(queue: &Arc<Queue>) -> Self {
        queue.lock().unseen_flushes += 1;
        Self(Arc::clone(queue))
    }
}

impl Drop for UnseenFlush {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.unseen_flushes -= 1;
        self.0.unlock_and_signal(state);
    }
}

impl Flush {
    /// Begins a flush with `Ack`s of one stream.
    pub fn new(acks: impl IntoIterator<Item = Ack>) -> Self {
        let mut acks = Vec::from_iter(acks);
        let queue = acks.first().and_then(Ack::queue);
        if let Some(queue) = &queue {
            let mut tickets = ByMember::default();
            for ticket in acks.iter().filter_map(Ack::ticket) {
                tickets.of(ticket).push(ticket.id);
            }
            tickets.send(|ids| StreamEvent::FlushBegan(ids, UnseenFlush::new(queue)));
            queue.update_and_wake(|state| {
                state.has_news = true;
                let counted = acks.iter_mut().filter_map(|ack| ack.counted.take());
                counted.for_each(|row| state.limit.uncount(row));
            });
        }
        Self { acks, queue }
    }

    /// Ends the flush with anything that a batch handler may return: one result, or a `Vec` with one for each row.
    ///
    /// | one result for several rows | effect |
    /// |---|---|
    /// | a permanent failure, such as [`Failure::give_up`] | the rows run again in smaller flushes, until it applies to one alone |
    /// | any other error | each row has failed an attempt. If no flush succeeds, and in place of its last attempt, it runs again in smaller flushes |
    /// | [`Failure::overloaded`] | the stream pauses for the store's delay, or 0.1 to 5 s. If that does not help, flushes shrink until they are accepted |
    /// | [`Failure::unavailable`] | each row is retried after a second |
    pub fn finish(self, result: impl BatchHandlerResult) {
        let outcome = match result.into() {
            BatchOutcome::Failed(failure) => failure.into(),
            outcome => outcome,
        };
        match outcome {
            BatchOutcome::Failed(failure) => self.split(failure),
            BatchOutcome::Each(outcomes) if outcomes.len() == self.acks.len() => {
                self.record_success();
                let mut outcomes = outcomes.into_iter();
                self.respond_with(|_| outcomes.next().unwrap_or(Outcome::NotTaken).into());
            }
            BatchOutcome::Each(outcomes) => {
                let (results, rows) = (outcomes.len(), self.acks.len());
                self.split(format!("a flush of {rows} rows got {results} results").into());
            }
            BatchOutcome::All(Outcome::Failed(failure)) => match failure.action() {
                FailureAction::Overloaded(delay) => self.reject(failure, delay),
                _ => self.respond_all(&failure.into()),
            },
            BatchOutcome::All(outcome) => {
                self.record_success();
                self.respond_all(&outcome);
            }
        }
    }

    fn rows(&self) -> u32 {
        u32::try_from(self.acks.len()).unwrap_or(u32::MAX)
    }

    fn record_success(&self) {
        if let Some(queue) = &self.queue {
            queue.update_and_wake(|state| state.limit.record_success(self.rows()));
        }
    }

    /// Pauses the stream for as long as `pause` returns.
    fn record_failure(&self, failure: &Failure, pause: impl FnOnce(&mut FlushLimit) -> Duration) {
        if let Some(queue) = &self.queue {
            let mut state = queue.lock();
            state.limit.activate();
            let pause = pause(&mut state.limit);
            state.pauses += 1;
            state.failed.push(FailedFlush {
                failure: failure.clone(),
                rows: self.rows(),
                pause,
            });
        }
    }

    fn reject(self, failure: Failure, delay: Option<Duration>) {
        let rows = self.rows();
        self.record_failure(&failure, |limit| {
            let backoff = limit.record_rejection(rows);
            delay.unwrap_or(backoff)
        });
        // No flush can be smaller, so the status should show that the store takes nothing.
        let outcome = match rows {
            1 => Failure::unavailable(failure).into(),
            _ => Outcome::NotTaken,
        };
        self.respond_with(|_| Response {
            outcome: outcome.clone(),
            max_flush_rows: Some(u32::MAX),
        });
    }

    /// Handles a failure that one of the rows may have caused, so that it gives up no other.
    fn split(self, failure: Failure) {
        let (rows, outcome) = (self.rows(), Outcome::Failed(failure.clone()));
        let (is_permanent, rerun) = match failure.action() {
            FailureAction::Retry(delay) => (false, Outcome::Postpone(delay.unwrap_or(SPLIT_DELAY))),
            _ => (true, Outcome::NotTaken),
        };
        let is_split = |ack: &Ack| rows > 1 && (is_permanent || ack.is_last_attempt);
        if self.acks.iter().any(is_split) {
            self.record_failure(&failure, |_| Duration::ZERO);
        }
        let queue = self.queue.as_ref().filter(|_| !is_permanent);
        let keeps_failing =
            queue.is_some_and(|queue| queue.lock().limit.record_error()) && rows > 1;
        self.respond_with(|ack| {
            let is_split = is_split(ack);
            Response {
                outcome: if is_split { &rerun } else { &outcome }.clone(),
                max_flush_rows: (is_split || keeps_failing).then_some(rows.div_ceil(2)),
            }
        });
    }

    fn respond_all(self, outcome: &Outcome) {
        self.respond_with(|_| outcome.clone().into());
    }

    fn respond_with(self, mut respond: impl FnMut(&Ack) -> Response) {
        let mut acks = ByMember::default();
        for mut ack in self.acks {
            let response = respond(&ack);
            match ack.reply.take() {
                Some(Reply::Member(ticket)) => acks.of(&ticket).push(ticket.respond(response)),
                Some(Reply::Handler(sender, _)) => drop(sender.send(response)),
                None => {}
            }
        }
        acks.send(StreamEvent::FlushEnded);
    }
}

impl fmt::Debug for Flush {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flush")
            .field("rows", &self.acks.len())
            .finish_non_exhaustive()
    }
}
