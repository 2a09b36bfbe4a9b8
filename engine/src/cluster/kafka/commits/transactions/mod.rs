//! Transactional commits: a plan's offsets, metadata, outputs and dead letters are stored atomically.
//!
//! ```text
//!   plan, staged --> group metadata (lock) --> begin --> messages, reported --> offsets --> commit --> stored
//!        ^                                                  |                     |           |
//!        +------- aborted: records are returned <-----------'---------------------'           | outcome unknown
//!        '------- not stored <--- committed offsets <--- id re-initialized <------------------'
//! ```
//!
//! A transaction is begun, filled and ended here without a pause, so a slow handler never keeps a transaction open.
//! Before anything is sent, the group metadata for its offsets is read once, under the lock that also guards assignment
//! changes.
//!
//! - `attempt`: one transaction; `steps`: producer initialization and aborts; `in_doubt`: a commit with an unknown
//!   outcome
//! - `staged`: the outputs and dead letters; `produce`: sending them to the broker
//! - `overlap`: offsets that don't wait for the messages' reports
//! - `rejected_offsets`: which partition a rejection is about, and how much metadata the broker accepts
//! - `denied_topics`: input topics whose partitions are left out
//! - `rejecting_topics`: whether an output topic is still missing or unauthorized
//! - `speed`: transactions that take too long

mod attempt;
mod batches;
mod denied_topics;
mod in_doubt;
mod overlap;
mod produce;
mod rejected_offsets;
mod rejecting_topics;
mod runs;
mod speed;
mod staged;
mod steps;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use keyway_core::{
    CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer, Staged, Transaction, TransactionEnd,
};

use self::attempt::TransactionPartition;
use self::batches::Batches;
use self::denied_topics::DeniedTopics;
use self::overlap::Overlap;
use self::staged::StagedWrites;
use super::{CommitWork, ReadBack, classify};
use crate::api::context::Shared;
use crate::api::record::Message;
use crate::base::metrics;
use crate::base::replies::Replies;
use crate::base::runbook;
use crate::cluster::commit_builder::CommitBuilder;
use crate::cluster::jobs::commits::{
    KeepAliveJob, RejectedRecord, Resend, Transacted, TransactionJob,
};
use crate::cluster::kafka::writer::{FailingTopics, Producers};
use crate::cluster::metadata::encoder::EncodedMetadata;
use crate::cluster::owned::AssignmentId;
use crate::kafka::{ClientError, CommitOffset, GroupClient, OutputEnds, StepError, TopicPartition};

/// The interval between two checks for the outcome of a transaction.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The max time until denied and rejecting topics are checked, and an idle producer is polled, since it may need a new token.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The min interval between two warnings about failing transactions.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// The jobs of a [`Transactor`].
type Jobs = Receiver<CommitWork<TransactionJob>>;

impl Transacted {
    fn not_begun(plan: &CommitPlan, staged: Vec<Vec<Staged<Message>>>) -> Self {
        Self {
            end: TransactionEnd::aborted(plan, staged),
            got_no_response: true,
            rejections: Vec::new(),
            recovered: Vec::new(),
            ends: OutputEnds::new(),
        }
    }
}

/// The thread that runs transactions.
pub(crate) struct Transactor {
    pub(crate) producers: Producers,
    /// True if this member may have used the same transactional id before it was restarted.
    pub(crate) is_stable: bool,
    /// The error that stops the member if its id is denied, until the id has been initialized once.
    pub(crate) missing_acl: Option<ClientError>,
    pub(crate) stops: Replies<ClientError>,
    pub(crate) group: GroupClient,
    pub(crate) commit_builder: CommitBuilder,
    /// The timeout of one request to a coordinator.
    pub(crate) timeout: Duration,
    /// How long a transaction may stay open.
    pub(crate) transaction_timeout: Duration,
    pub(crate) shared: Arc<Shared>,
    pub(crate) read_back: ReadBack,
    pub(crate) replies: Replies<CommitWork<Transacted>>,
    pub(crate) state: TransactorState,
}

/// The part of a [`Transactor`] that changes with each transaction.
#[derive(Debug, Default)]
pub(crate) struct TransactorState {
    /// True once the current producer has initialized the transactional id.
    is_initialized: bool,
    /// The sequence number of the last record written.
    last_sequence: u64,
    /// Topics that reject messages.
    failing_topics: FailingTopics,
    denied_topics: DeniedTopics,
    batches: Batches,
    /// The end offsets of the current transaction's outputs.
    ends: OutputEnds,
    /// When the current transaction began.
    began_at: Option<Instant>,
    overlap: Overlap,
    /// Why the latest transaction failed, if known.
    failure: Option<ClientError>,
    /// True if the latest transaction timed out, and the leaders of its topics then responded.
    leaders_responded: bool,
    /// The value of `leaders_responded` when the current transaction began.
    leaders_responded_before: bool,
    warned_at: Option<Instant>,
}

impl Transactor {
    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(mut self, jobs: &Jobs) {
        // A transaction left open by a previous run hides its partitions' committed offsets and every record after its
        // outputs. Waiting for the first job would mean waiting for that transaction to time out.
        let mut needs_init = self.is_stable;
        let mut next_check = Instant::now() + CHECK_INTERVAL;
        loop {
            if needs_init {
                // Only transient errors are retried here; the first transaction reports a permanent error.
                let is_transient = |failed: StepError| failed.error.is_transient();
                needs_init = self.ensure_initialized().is_err_and(is_transient);
            }
            if Instant::now() >= next_check {
                self.producers.poll(Duration::ZERO);
                let interval = self.check_rejecting_topics();
                next_check = Instant::now() + interval;
            }
            let job = match jobs.recv_deadline(next_check) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            needs_init = false;
            let finished = match job {
                CommitWork::Plan(job) => CommitWork::Plan(self.transact(job, jobs)),
                CommitWork::KeepAlive(mut job) => {
                    self.keep_alive(&mut job);
                    CommitWork::KeepAlive(job)
                }
            };
            if !self.replies.send(finished) {
                break;
            }
        }
        self.producers.close_current();
    }

    fn transact(&mut self, job: TransactionJob, jobs: &Jobs) -> Transacted {
        let started = Instant::now();
        let Transaction { plan, staged } = job.transaction;
        let names = job.names;
        let Some(encoded) = self
            .commit_builder
            .build_metadata(&plan, &names, &job.encoding)
        else {
            return Transacted::not_begun(&plan, staged);
        };
        let mut writes = StagedWrites::new(
            staged,
            job.letters,
            job.origin,
            job.stamp,
            job.keeps_staging_order,
        );
        let mut results =
            self.results_without_commit(&plan, &names, &encoded, job.keeps_staging_order);
        let parts: Vec<TransactionPartition<'_>> = (0..encoded.len())
            .filter(|index| results[*index] == CommitAnswer::Repeat)
            .map(|index| TransactionPartition {
                index,
                offset: encoded[index].offset(&plan.partitions[index], &names[index]),
            })
            .collect();
        parts.iter().for_each(|part| writes.include(part.index));

        (self.state.began_at, self.state.failure) = (None, None);
        self.state.leaders_responded_before = std::mem::take(&mut self.state.leaders_responded);
        let (mut rejections, mut max_metadata_chars, mut duration) =
            (Vec::new(), None, Duration::ZERO);
        if !parts.is_empty() && all_have_hole_maps(&encoded, &parts) {
            let attempted = self.attempt(&plan, &parts, &mut writes, jobs);
            for (part, result) in parts.iter().zip(attempted.results) {
                results[part.index] = result;
            }
            (rejections, max_metadata_chars, duration) = (
                attempted.rejections,
                attempted.max_metadata_chars,
                attempted.duration,
            );
        }

        for part in &parts {
            if results[part.index] == CommitAnswer::Stored {
                let (planned, encoded) = (&plan.partitions[part.index], &encoded[part.index]);
                self.commit_builder
                    .record_stored(&plan, planned, encoded, &part.offset);
                self.read_back(&part.offset);
            }
        }
        let is_stored = results.contains(&CommitAnswer::Stored);
        if encoded.iter().any(|metadata| !metadata.is_unchanged) {
            let outcome = if is_stored { "committed" } else { "aborted" };
            metrics::count_one(metrics::TRANSACTIONS, outcome);
        }
        let recovered = self.recovered_topics(&writes, &results);
        for RejectedRecord { failure, .. } in &rejections {
            self.state.failing_topics.record_failure(&failure.topic);
            self.state.failing_topics.record_missing(failure);
        }
        Transacted {
            got_no_response: !is_stored
                && self
                    .state
                    .failure
                    .as_ref()
                    .is_some_and(is_client_side_error),
            end: TransactionEnd {
                speed: self.speed(duration, is_stored),
                finished: CommitFinished {
                    plan: plan.id,
                    partitions: partition_results(&plan, &encoded, results, max_metadata_chars),
                    took: started.elapsed(),
                },
                staged: writes.into_staged(),
            },
            rejections,
            recovered,
            ends: std::mem::take(&mut self.state.ends),
        }
    }

    /// Verifies that the broker has stored the metadata of a committed transaction.
    fn read_back(&mut self, stored: &CommitOffset<'_>) {
        // The mock broker forgets the offsets of all transactions.
        if self.read_back.is_pending() && self.group.is_mock_cluster() {
            self.read_back.cancel();
        }
        self.read_back.verify(&self.group, stored);
    }

    /// Returns the results for partitions that need no commit, or whose topic is denied. The others get `Repeat`.
    fn results_without_commit(
        &mut self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        encoded: &[EncodedMetadata],
        are_dependent: bool,
    ) -> Vec<CommitAnswer> {
        let (denied, topics) = (
            &mut self.state.denied_topics,
            names.iter().map(|name| &name.topic),
        );
        denied.recheck(topics.clone(), &self.group, self.timeout);
        let errors = denied.errors_of(topics, are_dependent);
        let parts = plan.partitions.iter().zip(errors).zip(encoded);
        let results = parts.map(|((part, error), encoded)| {
            if encoded.is_unchanged {
                return CommitAnswer::Unchanged;
            }
            if error.is_none() {
                return CommitAnswer::Repeat;
            }
            let owned = &self.commit_builder.owned;
            owned.record_commit_error(part.slot, part.epoch, error.cloned());
            CommitAnswer::Denied
        });
        results.collect()
    }

    /// Sends a keep-alive commit in its own transaction, so that a fenced member can't overwrite its successor's
    /// offsets.
    fn keep_alive(&mut self, job: &mut KeepAliveJob) {
        let mut parts = job.confirmed(&self.group, &self.commit_builder.owned, self.timeout);
        let topics = parts.iter().map(|part| &part.name.topic);
        let denied = &mut self.state.denied_topics;
        denied.recheck(topics, &self.group, self.timeout);
        self.remove_denied(&mut parts);
        if parts.is_empty() {
            return;
        }
        let assignments: Vec<_> = parts.iter().map(|part| part.assignment).collect();
        let offsets: Vec<_> = parts.iter().map(|part| part.offset()).collect();
        let result = match self.commit_offsets_alone(&assignments, &offsets) {
            Ok(()) => {
                offsets.iter().for_each(|offset| self.read_back(offset));
                CommitAnswer::Stored
            }
            Err(error) => {
                tracing::debug!(%error, "a keep-alive transaction failed");
                if error.is_topic_error() {
                    let topics = parts.iter().map(|part| &part.name.topic);
                    let denied = &mut self.state.denied_topics;
                    denied.check(topics, &self.group, self.timeout);
                    if self.remove_denied(&mut parts) {
                        // The others are retried without it.
                        return;
                    }
                }
                for (slot, epoch) in assignments {
                    let error = Some(error.error.clone());
                    self.commit_builder
                        .owned
                        .record_commit_error(slot, epoch, error);
                }
                classify(&error.code()).map_or(CommitAnswer::Repeat, |(result, _)| result)
            }
        };
        parts.iter_mut().for_each(|part| part.result = result);
    }

    /// Fails and removes the partitions of denied topics. Returns true if there were any.
    fn remove_denied(&self, parts: &mut Vec<&mut Resend>) -> bool {
        let before = parts.len();
        parts.retain_mut(|part| {
            let error = self.state.denied_topics.error_of(&part.name.topic);
            error
                .inspect(|error| part.fail(error, &self.commit_builder.owned))
                .is_none()
        });
        parts.len() < before
    }

    fn commit_offsets_alone(
        &mut self,
        assignments: &[AssignmentId],
        offsets: &[CommitOffset<'_>],
    ) -> Result<(), StepError> {
        self.begin_with_offsets(assignments, offsets)?;
        let committed = self.commit_transaction();
        if committed.is_err() {
            // A keep-alive rewrites the same offsets, so its outcome need not be resolved. But an open transaction
            // would block the next owner's offset fetch, so end it by initializing the transactional id again. If that
            // fails, the next transaction retries.
            self.discard_producer();
            let _ = self.initialize_as_owner(assignments);
        }
        committed
    }
}

/// Returns true for a client-side error. librdkafka's own codes are below -1.
fn is_client_side_error(error: &ClientError) -> bool {
    error.code().is_none_or(|code| code.number < -1)
}

/// Returns false if a partition's hole map was dropped from its metadata. Such a commit would duplicate outputs after a
/// restart, and the core never plans one.
fn all_have_hole_maps(encoded: &[EncodedMetadata], parts: &[TransactionPartition<'_>]) -> bool {
    let all_have_hole_maps = parts.iter().all(|part| !encoded[part.index].text.stripped);
    if !all_have_hole_maps {
        tracing::error!(
            runbook = runbook::A_DEFECT,
            "a transaction was planned without a hole map and is skipped. This is a bug in Keyway"
        );
    }
    all_have_hole_maps
}

fn partition_results(
    plan: &CommitPlan,
    encoded: &[EncodedMetadata],
    results: Vec<CommitAnswer>,
    max_metadata_chars: Option<usize>,
) -> Vec<PartitionAnswer> {
    let partitions = plan.partitions.iter().zip(encoded).zip(results);
    let results = partitions.map(|((part, encoded), result)| PartitionAnswer {
        takes: max_metadata_chars.filter(|_| result == CommitAnswer::TooLarge),
        ..PartitionAnswer::new(part, &encoded.text, result)
    });
    results.collect()
}
