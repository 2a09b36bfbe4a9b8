//! How an engine terminates: its final report or stop reason, and waiting for either.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keyway_causal::{CausalStop, StampError};

use crate::base::debug_text::debug_as_display;
use crate::base::error_text::logged_error;
use crate::base::setting_names::{Advice, Setting, option_of};
use crate::kafka::{ClientError, TopicPartition};

/// Final statistics of an engine that was shut down on request.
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
    #[doc(alias = "incomplete")]
    pub left_open: usize,
    /// Handler calls that did not return in time and were abandoned.
    pub left_running: usize,
    /// True if every completed record is committed. If false, some run again after a restart.
    pub all_committed: bool,
}

/// Why an engine stopped without being asked to.
#[derive(Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// A handler returned [`Failure::stop`](crate::Failure::stop). The record stays incomplete.
    #[error("the handler stopped the engine at {partition}, offset {offset}: {}", logged_error(.reason))]
    Handler {
        /// Partition of the record.
        partition: TopicPartition,
        /// Offset of the record.
        offset: i64,
        /// The handler's reason.
        reason: String,
    },
    /// An output was addressed to a topic that the group consumes, which would loop forever. Nothing was sent, and the
    /// record stays incomplete. Send it elsewhere, or allow it with
    /// [`Builder::allow_output_loops`](crate::Builder::allow_output_loops).
    #[error(
        "an output of {partition}, offset {offset}, goes to `{topic}`, which this group reads, and would loop \
         forever: send it elsewhere, or allow it with {}",
        Setting("allow_output_loops")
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
    /// The Kafka client hit a fatal error. Usually another member has the same `group.instance.id`, or the broker
    /// rejects the configuration.
    #[error("fatal Kafka client error: {0}")]
    Client(#[from] ClientError),
    /// Committed metadata can't be used, and the policy is [`BadMetadata::Fail`](crate::BadMetadata::Fail). Clear the
    /// metadata, or start with the policy `Ignore`: records above the offset that were complete then run again.
    #[error(
        "the metadata committed for {partition} at offset {offset} can't be used ({reason}): {detail}. To go on, stop \
         the group and clear its metadata with `keyway group scrub --all`, or, in a program, set `bad_metadata` to \
         `Ignore`. Finished records above the offset then run again, and their outputs are written again"
    )]
    BadMetadata {
        /// The partition.
        partition: TopicPartition,
        /// The committed offset.
        offset: i64,
        /// The error's name, as `keyway metadata decode` reports it, or `past_log_end` or `no_leader_epoch`.
        reason: &'static str,
        /// A description of the error.
        detail: String,
    },
    /// A partition's commit has offsets of [deferred keys](crate::Builder::defer_keys), and this member's settings can't
    /// resume from them. Nothing of the partition was processed or committed.
    #[error(
        "the commit of {partition} has deferred keys, ordered by {selector}, but this member {conflict}. Run the \
         previous settings until those keys have caught up. Or stop the group, and either move their records to \
         another topic with `keyway group park`, or run `keyway group scrub --all`, after which all records from the \
         committed offset on run again"
    )]
    DeferredKeys {
        /// The partition.
        partition: TopicPartition,
        /// The ordering of the member that deferred the keys.
        selector: keyway_offsets::KeySelector,
        /// The setting of this member that conflicts with them.
        conflict: String,
    },
    /// A partition's [rider state](crate::Builder::rider_state) could not be restored, updated or encoded, or is too large for
    /// any commit. Its last commit is intact.
    #[error(
        "the rider state of {partition} can't be continued, since {}. Its last commit is intact: fix the program, or run the \
         version that wrote it. To discard this partition's state, stop the group and run `keyway group scrub --topic {}:{}`",
        logged_error(.reason),
        .partition.topic,
        .partition.partition
    )]
    #[non_exhaustive]
    RiderState {
        /// The partition.
        partition: TopicPartition,
        /// What has failed, with the text of its error or panic.
        reason: String,
    },
    /// A partition's commit and the state of its fold don't belong together. Nothing of the partition was processed, and its offset
    /// has not moved.
    #[error("the state of {partition} can't be continued: {detail}. To go on regardless, add {}", acceptance(.loss))]
    #[non_exhaustive]
    StateLoss {
        /// The partition.
        partition: TopicPartition,
        /// The name of this loss, for [`Builder::accept_state_loss`](crate::Builder::accept_state_loss).
        loss: String,
        /// What is missing, and how to go back.
        detail: String,
    },
    /// The function given to `lane_by` panicked, so the record's lane is unknown.
    #[error("the `lane_by` function panicked at {partition}, offset {offset}: {}", logged_error(.panic))]
    LaneFunction {
        /// Partition of the record.
        partition: TopicPartition,
        /// Offset of the record.
        offset: i64,
        /// The text of the panic.
        panic: String,
    },
    /// More partitions are assigned than one engine supports.
    #[error(
        "more than {limit} partitions are assigned to this engine: share them among more members of the group"
    )]
    TooManyPartitions {
        /// The maximum number of partitions.
        limit: usize,
    },
    /// Causal order can no longer be guaranteed, for this reason.
    #[error("causal delivery: {}", Advice(&.0.to_string()))]
    Causal(#[from] CausalStop),
    /// An output's causal header would have omitted some of its causes. The input record stays incomplete. To accept
    /// that, use [`Causal::accept_lost_frontier`](crate::Causal::accept_lost_frontier).
    #[error("causal delivery can't send: {}", Advice(&.0.to_string()))]
    SendingRefused(StampError),
    /// Records were deleted before the group had processed them, with `auto.offset.reset=error` or with causal delivery,
    /// where their effects could start although they never ran. Raise the topic's retention. To continue without them, commit the partition's log start
    /// offset.
    #[error(
        "the log of {partition} begins at {log_start}, and the group has committed only {committed}: the records between were deleted unread. \
         To go on without them, stop the group and run `keyway group complete --topic {} --partition {} --offset {committed}-{}`",
        .partition.topic,
        .partition.partition,
        .log_start.saturating_sub(1)
    )]
    PositionsDiscardedUnread {
        /// The partition.
        partition: TopicPartition,
        /// The committed offset.
        committed: i64,
        /// The log start offset.
        log_start: i64,
    },
    /// With causal delivery, the broker stored part of a commit and rejects the rest, so an effect may be committed
    /// without its cause. The cause runs again at the next start.
    #[error("the broker stored part of a commit, and rejected the offset of {partition}")]
    #[doc(alias = "PartialCommit")]
    CutTorn {
        /// A partition whose offset was rejected.
        partition: TopicPartition,
    },
    /// [`Engine::wait`](crate::Engine::wait) was called in async code on a tokio runtime with one thread. The async
    /// handlers need that thread too, and can't run while the call waits. The engine has not ended. Await
    /// [`Engine::finished`](crate::Engine::finished) instead, or give the runtime more threads.
    #[error(
        "`engine.wait()` blocks the only thread of the tokio runtime, on which the async handlers run too: use \
         `engine.finished().await`, or a multi-threaded runtime such as `#[tokio::main]` or `#[tokio::test(flavor = \
         \"multi_thread\")]`"
    )]
    RuntimeBlocked,
    /// Ended by [`Engine::abandon`](crate::Engine::abandon).
    #[error("the engine was abandoned: nothing was committed and the group was not left")]
    Abandoned,
    /// One of the engine's own threads panicked, which is a bug in Keyway. Completed records may be uncommitted, and
    /// run again.
    #[error("a bug in the engine: one of its threads panicked: {0}")]
    #[doc(alias("Bug", "Panic"))]
    Defect(String),
    /// The application could not [prepare](crate::Builder::prepare) a partition. None of its records has started.
    #[error("{partition} could not be prepared: {}", logged_error(.reason))]
    NotPrepared {
        /// The partition.
        partition: TopicPartition,
        /// The application's reason, or the text of its panic.
        reason: String,
    },
    /// The function of [`Builder::commit_outputs`](crate::Builder::commit_outputs) failed. The records of its transaction
    /// stay incomplete.
    #[error("failed to build the transaction's outputs for {partition}: {}", logged_error(.reason))]
    CommitOutputs {
        /// The partition.
        partition: TopicPartition,
        /// The function's error, or the text of its panic.
        reason: String,
    },
    /// The broker acknowledged a commit and did not store its metadata, which holds the hole map and the rider.
    #[error(
        "the broker did not store the commit metadata of {partition}, which {needed_by} depends on: use a broker that stores offset metadata, as Apache Kafka does"
    )]
    #[non_exhaustive]
    MetadataNotStored {
        /// The partition whose commit was read back.
        partition: TopicPartition,
        /// The feature that would give wrong results without the metadata.
        needed_by: &'static str,
    },
    /// With transactions, or with causal delivery and a rider state, a partition's commit exceeds the [metadata limit](crate::Builder::metadata_limit).
    /// The records that would shorten its hole map are stuck, or don't fit into one transaction. Nothing is lost.
    #[error(
        "the commit of {partition} needs {chars} characters of offset metadata, and the limit is {limit}: raise \
         `metadata_limit` and the brokers' `offset.metadata.max.bytes` until the partition has caught up. If it has a \
         rider state, a smaller one helps too"
    )]
    #[non_exhaustive]
    CommitTooLarge {
        /// The partition.
        partition: TopicPartition,
        /// The length of the offset metadata.
        chars: usize,
        /// The limit, as it is configured or was learned from the broker.
        limit: usize,
    },
    /// The tokio runtime that ran the async handlers, or read a [stream](crate::RecordStream), shut down before the engine
    /// was stopped. The records that were in flight stay incomplete, and have used no attempt.
    #[error(
        "the tokio runtime shut down before the engine: keep it alive until the engine has ended, as with \
         `engine.run_until(..).await`"
    )]
    RuntimeShutDown,
    /// With `auto.offset.reset=error`, the group has no offset for a partition, or one beyond the end of its log. Nothing of
    /// the partition was processed or committed.
    #[error("{}", no_offset(.partition, *.committed))]
    #[non_exhaustive]
    NoOffset {
        /// The partition.
        partition: TopicPartition,
        /// The committed offset, if there is one.
        committed: Option<i64>,
    },
    /// A stage that merges topics by timestamp lacks an ACL to follow the progress of a stage upstream. No record has
    /// started out of order.
    #[error(
        "the merge can't tell whether `{group}` has more records for `{topic}`: {error}. Grant the Describe ACL on that \
         group and on the topics that it reads"
    )]
    #[non_exhaustive]
    UpstreamDenied {
        /// The merged topic.
        topic: String,
        /// The group of the upstream stage.
        group: String,
        /// The authorization error.
        error: Box<ClientError>,
    },
}

debug_as_display!(StopReason);

fn no_offset(partition: &TopicPartition, committed: Option<i64>) -> String {
    let remedy = format!(
        "and `auto.offset.reset` is `error`. Stop the group, and choose an offset with `keyway group reset --topic {}:{}`",
        partition.topic, partition.partition
    );
    match committed {
        Some(offset) => format!(
            "the group has committed {offset} for {partition}, beyond the end of its log, {remedy}"
        ),
        None => format!(
            "the group has no offset for {partition}, {remedy}, or for a new group with the whole topic. {} turns this check off, \
             also for offsets that have expired. Set it to the earliest offset for a partition that was just added",
            Setting("start_at")
        ),
    }
}

/// Returns what accepts a state loss: the command's option, or a stage's call.
fn acceptance(loss: &str) -> String {
    match option_of("accept_state_loss") {
        Some(option) => format!("{option} {loss}"),
        None => format!(
            "`accept_state_loss({loss:?})` to the builder, which a stage has in `Stage::configure`"
        ),
    }
}

/// The reason why [`Engine::commit`](crate::Engine::commit) did not succeed.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The commit was not acknowledged in time. The engine keeps retrying.
    #[error("the commit was not acknowledged in time; the engine keeps retrying")]
    TimedOut,
    /// The engine has ended.
    #[error("the engine has ended")]
    Ended,
}

debug_as_display!(CommitError);

/// The engine's exit result, which any number of threads and tasks can wait for.
#[derive(Debug, Default)]
pub(crate) struct ExitResult {
    result: Mutex<Option<Result<Report, StopReason>>>,
    thread_waiters: Condvar,
    task_waiters: tokio::sync::Notify,
}

impl ExitResult {
    fn lock(&self) -> MutexGuard<'_, Option<Result<Report, StopReason>>> {
        match self.result.lock() {
            Ok(result) => result,
            Err(poisoned) => poisoned.into_inner(),
        }
    }

    /// Records the exit result. Only the first call has an effect.
    pub(crate) fn set(&self, result: Result<Report, StopReason>) {
        self.lock().get_or_insert(result);
        self.thread_waiters.notify_all();
        self.task_waiters.notify_waiters();
    }

    pub(crate) fn is_set(&self) -> bool {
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
            result = match self.thread_waiters.wait(result) {
                Ok(result) => result,
                Err(poisoned) => poisoned.into_inner(),
            };
        }
    }

    /// Waits until the deadline, or until `condition` returns true. The condition is checked again after each
    /// [`ExitResult::wake`].
    pub(crate) fn wait_unless(
        &self,
        deadline: Instant,
        condition: impl Fn() -> bool,
    ) -> Option<Result<Report, StopReason>> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let keep_waiting = |result: &mut Option<_>| result.is_none() && !condition();
        let waited = self
            .thread_waiters
            .wait_timeout_while(self.lock(), timeout, keep_waiting);
        let (result, _) = waited.unwrap_or_else(PoisonError::into_inner);
        result.clone()
    }

    /// Makes waiting threads re-check their condition.
    pub(crate) fn wake(&self) {
        // A thread holds the lock between checking its condition and waiting, so no wakeup is lost.
        drop(self.lock());
        self.thread_waiters.notify_all();
    }

    pub(crate) async fn finished(&self) -> Result<Report, StopReason> {
        loop {
            let notified = self.task_waiters.notified();
            tokio::pin!(notified);
            // Register before checking the result, so that no notification is missed in between.
            notified.as_mut().enable();
            if let Some(result) = self.get() {
                return result;
            }
            notified.await;
        }
    }
}
