//! The end of an engine: its report or the reason for a stop, and the wait for it.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keyway_causal::{CausalStop, StampError};

use crate::kafka::{ClientError, TopicPartition};

/// The work of an engine that ended because it was asked to.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Report {
    /// Distinct records that were completed.
    pub records: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Commit requests that were acknowledged.
    pub commits: u64,
    /// The time from the first record received to the end of the last handler.
    pub running: Duration,
    /// The time from the first assignment to the end.
    pub assigned: Duration,
    /// Bytes fetched, as librdkafka counts them (with `statistics.interval.ms` set; otherwise those of the
    /// records received).
    pub fetched_bytes: u64,
    /// Records that were received and not completed.
    pub left_open: usize,
    /// Calls of handlers that had not returned in time and were left behind.
    pub left_running: usize,
    /// True if everything that was complete is committed. If false, some of it runs again.
    pub all_committed: bool,
}

/// The reason why an engine ended without being asked to.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// A handler returned [`Outcome::Stop`](crate::Outcome::Stop). The record stays incomplete.
    #[error("the handler stopped the engine at {partition}, offset {offset}: {reason}")]
    Handler {
        /// Partition of the record.
        partition: TopicPartition,
        /// Offset of the record.
        offset: i64,
        /// The handler's reason.
        reason: String,
    },
    /// An output was to go to a topic that the group reads, and would come back from there without end. Nothing was
    /// sent, and the record stays incomplete. Send it elsewhere, or allow it with
    /// [`Builder::allow_output_loops`](crate::Builder::allow_output_loops).
    #[error(
        "an output of {partition}, offset {offset}, goes to `{topic}`, which this group reads, and would come back from there, without end: send it elsewhere, or allow it with `allow_output_loops`"
    )]
    OutputLoop {
        /// Partition of the record.
        partition: TopicPartition,
        /// Offset of the record.
        offset: i64,
        /// The topic of the output.
        topic: String,
    },
    /// The last attempt at a record failed, and the policy is [`Exhausted::Stop`](crate::Exhausted::Stop). The
    /// record stays incomplete.
    #[error("the engine stopped at {partition}, offset {offset}: {attempts} attempts have failed")]
    Exhausted {
        /// Partition of the record.
        partition: TopicPartition,
        /// Offset of the record.
        offset: i64,
        /// The number of attempts.
        attempts: u32,
    },
    /// The Kafka client can't go on. Usually another member has the same static identity, or the broker refuses the
    /// configuration.
    #[error("the Kafka client can't go on: {0}")]
    Client(#[from] ClientError),
    /// Committed metadata can't be used, and the policy is [`BadMetadata::Fail`](crate::BadMetadata::Fail). Clear the
    /// metadata, or start with the policy `Ignore`: records above the offset that were complete then run again.
    #[error(
        "the metadata committed for {partition} at offset {offset} can't be used ({reason}): {detail}"
    )]
    BadMetadata {
        /// The partition.
        partition: TopicPartition,
        /// The committed offset.
        offset: i64,
        /// The name of the fault, as `keyway metadata decode` gives it, or `past_log_end` or `no_leader_epoch`.
        reason: &'static str,
        /// The fault in words.
        detail: String,
    },
    /// The function given to `lane_by` panicked, so the record has no place in the order.
    #[error("the function that chooses lanes panicked at {partition}, offset {offset}: {panic}")]
    LaneFunction {
        /// Partition of the record.
        partition: TopicPartition,
        /// Offset of the record.
        offset: i64,
        /// The text of the panic.
        panic: String,
    },
    /// More partitions are assigned than the engine has slots for.
    #[error(
        "more than {limit} partitions are assigned to this engine: share them among more members of the group"
    )]
    TooManyPartitions {
        /// The number of slots.
        limit: usize,
    },
    /// Causal delivery can't keep its promise, for this reason.
    #[error("causal delivery: {0}")]
    Causal(#[from] CausalStop),
    /// A record was to be sent, and its stamp would have named too few causes. The record that it answers stays
    /// incomplete. If nothing is lost, say so with
    /// [`Causal::accept_lost_frontier`](crate::Causal::accept_lost_frontier).
    #[error("causal delivery can't send: {0}")]
    SendingRefused(StampError),
    /// Records were deleted before the group had processed them, and causal delivery is on: records that they caused
    /// could start although they never ran. Raise the topic's retention. To go on without them, commit the start of the
    /// log for the partition.
    #[error(
        "the log of {partition} begins at {log_start}, and the group has committed only {committed}: the records between were deleted unread"
    )]
    PositionsDiscardedUnread {
        /// The partition.
        partition: TopicPartition,
        /// The committed offset.
        committed: i64,
        /// The first offset of the log.
        log_start: i64,
    },
    /// The broker has stored a part of a commit of causal delivery and refuses the rest, so an effect may be committed
    /// without its cause. The cause runs again at the next start.
    #[error("the broker stored a part of a commit, and refused that of {partition}")]
    CutTorn {
        /// A partition whose part was refused.
        partition: TopicPartition,
    },
    /// [`Engine::wait`](crate::Engine::wait) was called in async code on a tokio runtime with one thread. The async
    /// handlers need that thread too, and can't run while the call waits. The engine has not ended. Await
    /// [`Engine::finished`](crate::Engine::finished) instead, or give the runtime more threads.
    #[error(
        "`engine.wait()` blocks the only thread of the tokio runtime, on which the async handlers run too: use \
         `engine.finished().await`, or a runtime with several threads, as of `#[tokio::main]` or \
         `#[tokio::test(flavor = \"multi_thread\")]`"
    )]
    RuntimeBlocked,
    /// Ended by [`Engine::abandon`](crate::Engine::abandon).
    #[error("the engine was abandoned: nothing was committed and the group was not left")]
    Abandoned,
    /// One of the engine's own threads panicked, which is a defect of the engine. Complete records may not be
    /// committed, and run again.
    #[error("a defect of the engine: one of its threads panicked: {0}")]
    Defect(String),
    /// The application could not [prepare](crate::Builder::prepare) a partition. None of its records has started.
    #[error("{partition} could not be prepared: {reason}")]
    NotPrepared {
        /// The partition.
        partition: TopicPartition,
        /// The application's reason, or the text of its panic.
        reason: String,
    },
    /// The function of [`Builder::commit_outputs`](crate::Builder::commit_outputs) failed. The records of its transaction
    /// stay incomplete.
    #[error("the outputs of a transaction could not be made for {partition}: {reason}")]
    CommitOutputs {
        /// The partition.
        partition: TopicPartition,
        /// The function's error, or the text of its panic.
        reason: String,
    },
}

/// The reason why [`Engine::commit`](crate::Engine::commit) did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The commit was not acknowledged in time. The engine goes on trying.
    #[error("the commit was not acknowledged in time; the engine goes on trying")]
    TimedOut,
    /// The engine has ended.
    #[error("the engine has ended")]
    Ended,
}

/// The end of an engine, for all who wait for it.
#[derive(Debug, Default)]
pub(crate) struct End {
    result: Mutex<Option<Result<Report, StopReason>>>,
    blocking: Condvar,
    waiting: tokio::sync::Notify,
}

impl End {
    fn lock(&self) -> MutexGuard<'_, Option<Result<Report, StopReason>>> {
        match self.result.lock() {
            Ok(result) => result,
            Err(poisoned) => poisoned.into_inner(),
        }
    }

    /// Notes how the engine ended. Only the first call counts.
    pub(crate) fn set(&self, result: Result<Report, StopReason>) {
        self.lock().get_or_insert(result);
        self.blocking.notify_all();
        self.waiting.notify_waiters();
    }

    pub(crate) fn has_come(&self) -> bool {
        self.lock().is_some()
    }

    pub(crate) fn get(&self) -> Option<Result<Report, StopReason>> {
        self.lock().clone()
    }

    pub(crate) fn wait(&self) -> Result<Report, StopReason> {
        let mut result = self.lock();
        loop {
            if let Some(result) = &*result {
                return result.clone();
            }
            result = match self.blocking.wait(result) {
                Ok(result) => result,
                Err(poisoned) => poisoned.into_inner(),
            };
        }
    }

    /// Waits until the deadline, or until `is_enough` returns true. It is asked again after each [`End::wake`].
    pub(crate) fn wait_unless(
        &self,
        deadline: Instant,
        is_enough: impl Fn() -> bool,
    ) -> Option<Result<Report, StopReason>> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let goes_on = |result: &mut Option<_>| result.is_none() && !is_enough();
        let waited = self
            .blocking
            .wait_timeout_while(self.lock(), timeout, goes_on);
        let (result, _) = waited.unwrap_or_else(PoisonError::into_inner);
        result.clone()
    }

    /// Makes waiting threads check again whether they have waited enough.
    pub(crate) fn wake(&self) {
        // A thread between its look and its wait holds the lock.
        drop(self.lock());
        self.blocking.notify_all();
    }

    pub(crate) async fn finished(&self) -> Result<Report, StopReason> {
        loop {
            let notified = self.waiting.notified();
            tokio::pin!(notified);
            // Registered before the look, so that no end is missed in between.
            notified.as_mut().enable();
            if let Some(result) = self.get() {
                return result;
            }
            notified.await;
        }
    }
}
