//! Commits with outputs: a plan's offsets, texts, outputs and dead letters are stored in one transaction, or not at all.
//!
//! ```text
//!   plan, staged --> member under the lock --> begin --> messages, reported --> offsets --> commit --> stored
//!        ^                                                  |                     |           |
//!        +------- aborted: all of it comes back <-----------'---------------------'           | no definite answer
//!        '------- not stored <--- committed offsets <--- the id taken over <------------------'
//! ```
//!
//! A transaction begins, is filled and ends here, without a pause: no handler keeps one open. Before anything is sent, the
//! group metadata for its offsets is read once, under the lock that a change of the assignment takes.
//!
//! - `attempt` one transaction, `steps` its producer and its abort, `doubt` a commit without a definite answer
//! - `writes` the outputs and dead letters, `writing` their way to the broker
//! - `topics` topics that refuse messages or offsets
//! - `refused_offsets` which partition a refusal is about, and how much metadata the broker accepts
//! - `speed` transactions that take too long
//! - `succession` the transactional id

mod attempt;
mod doubt;
mod refused_offsets;
mod speed;
mod steps;
mod succession;
mod topics;
mod writes;
mod writing;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use keyway_core::{
    CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer, Staged, TaskRef, Transaction,
};

use self::attempt::Part;
pub(crate) use self::speed::Speed;
pub(crate) use self::succession::TransactionalId;
use self::writes::Writes;
pub(crate) use self::writes::{in_writing_order, letter_of, refuse};
use super::Composer;
use crate::causal::Stamp;
use crate::context::Shared;
use crate::dead_letters::{DeadLetters, Origin};
use crate::jobs::writer::{Batches, FailingTopics, Producers};
use crate::kafka::{ClientError, GroupClient, NotWritten, OutputEnds, StepError, TopicPartition};
use crate::metrics;
use crate::record::Message;
use crate::replies::Replies;
use crate::riders::Made;
use crate::runbook;

/// The time between two questions about the outcome of a transaction.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The time between two polls of the producer without jobs, since it may need a new token.
const LOOK_IDLE: Duration = Duration::from_secs(1);

/// The time between two warnings that transactions fail.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// A transaction to be made, with the names of its partitions in the plan's order.
pub(crate) struct TransactionJob {
    pub(crate) transaction: Transaction<Message>,
    pub(crate) names: Vec<TopicPartition>,
    /// The topic for dead letters of each partition.
    pub(crate) letters: Vec<Option<DeadLetters>>,
    pub(crate) origin: Origin,
    pub(crate) stamp: Stamp,
}

/// The result of a transaction.
#[derive(Debug)]
pub(crate) struct Transacted {
    pub(crate) finished: CommitFinished,
    /// The staged records of each partition of the plan.
    pub(crate) staged: Vec<Vec<Staged<Message>>>,
    /// The messages that brokers refused.
    pub(crate) refusals: Vec<Refusal>,
    /// Topics that had refused messages and accept them again.
    pub(crate) healed: Vec<String>,
    pub(crate) speed: Speed,
    pub(crate) ends: OutputEnds,
}

/// A record with a message that a broker refused and would refuse again.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) at: TaskRef,
    pub(crate) is_letter: bool,
    pub(crate) failure: NotWritten,
}

/// The thread that makes transactions.
pub(crate) struct Transactor {
    pub(crate) producers: Producers,
    /// The transactional id of an earlier release, under which this member may have an open transaction.
    pub(crate) former: Option<String>,
    /// True if this member may have had the same transactional id before its start.
    pub(crate) is_lasting: bool,
    pub(crate) group: GroupClient,
    pub(crate) composer: Composer,
    /// The longest wait for one answer of a coordinator.
    pub(crate) timeout: Duration,
    /// The longest time for which a transaction may be open.
    pub(crate) transaction_timeout: Duration,
    pub(crate) shared: Arc<Shared>,
    pub(crate) replies: Replies<Transacted>,
    pub(crate) state: TransactorState,
}

/// The part of a [`Transactor`] that changes with each transaction.
#[derive(Debug, Default)]
pub(crate) struct TransactorState {
    /// True if the current producer has taken over the transactional id.
    is_ready: bool,
    /// The number of the last record that was written.
    last_number: u64,
    /// Topics that refuse messages.
    failing_topics: FailingTopics,
    /// Topics that the group's coordinator did not know. Their offsets are left out until the topics exist.
    unknown_topics: HashSet<Arc<str>>,
    batches: Batches,
    /// The ends of what the current transaction has written.
    ends: OutputEnds,
    /// The time at which the current transaction began.
    begun_at: Option<Instant>,
    /// The reason why the latest transaction failed, as far as known.
    failure: Option<ClientError>,
    warned_at: Option<Instant>,
}

impl Transactor {
    /// Runs the thread, until the sender of its jobs is dropped.
    pub(crate) fn run(mut self, jobs: &Receiver<TransactionJob>) {
        // A transaction that is still open from before the start hides its partitions' committed offsets, and all that follows
        // its outputs. Waiting for the first job would mean waiting for its timeout.
        let mut has_to_take_over = self.is_lasting;
        loop {
            if has_to_take_over {
                // The first transaction reports a refusal.
                let may_pass = |failed: StepError| failed.error.is_transient();
                has_to_take_over = self.make_ready().is_err_and(may_pass);
            }
            let job = match jobs.recv_timeout(LOOK_IDLE) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => {
                    self.producers.poll(Duration::ZERO);
                    continue;
                }
                Err(RecvTimeoutError::Disconnected) => break,
            };
            has_to_take_over = false;
            let transacted = self.transact(job, jobs);
            if !self.replies.send(transacted) {
                break;
            }
        }
        self.producers.drop_current();
    }

    fn transact(&mut self, job: TransactionJob, jobs: &Receiver<TransactionJob>) -> Transacted {
        let started = Instant::now();
        let Transaction { plan, staged } = job.transaction;
        let names = job.names;
        let mut writes = Writes::new(staged, job.letters, job.origin, job.stamp);
        let made = self.composer.compose(&plan, &names);
        self.look_for_unknown(&names);
        let mut answers = self.answer_without_commit(&plan, &names, &made);
        let parts: Vec<Part<'_>> = (0..made.len())
            .filter(|index| answers[*index] == CommitAnswer::Repeat)
            .map(|index| Part {
                index,
                offset: made[index].offset(&plan.partitions[index], &names[index]),
            })
            .collect();
        parts.iter().for_each(|part| writes.include(part.index));

        (self.state.begun_at, self.state.failure) = (None, None);
        let (mut refusals, mut takes, mut lasted) = (Vec::new(), None, Duration::ZERO);
        if !parts.is_empty() && have_maps(&made, &parts) {
            let attempted = self.attempt(&plan, &parts, &mut writes, jobs);
            for (part, answer) in parts.iter().zip(attempted.answers) {
                answers[part.index] = answer;
            }
            (refusals, takes, lasted) = (attempted.refusals, attempted.takes, attempted.lasted);
        }

        for part in &parts {
            if answers[part.index] == CommitAnswer::Stored {
                let (planned, made) = (&plan.partitions[part.index], &made[part.index]);
                self.composer
                    .note_stored(&plan, planned, made, &part.offset);
            }
        }
        let is_stored = answers.contains(&CommitAnswer::Stored);
        let outcome = if is_stored { "committed" } else { "aborted" };
        metrics::count_one(metrics::TRANSACTIONS, outcome);
        let healed = self.healed(&writes, &answers);
        for Refusal { failure, .. } in &refusals {
            self.state.failing_topics.note(&failure.topic);
            self.state.failing_topics.note_missing(failure);
        }
        Transacted {
            speed: self.speed(lasted, is_stored),
            finished: CommitFinished {
                plan: plan.id,
                partitions: partition_answers(&plan, &made, answers, takes),
                took: started.elapsed(),
            },
            staged: writes.into_staged(),
            refusals,
            healed,
            ends: std::mem::take(&mut self.state.ends),
        }
    }

    /// Answers for the partitions that need no commit, or whose topic the coordinator does not know. The others have `Repeat`.
    fn answer_without_commit(
        &self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        made: &[Made],
    ) -> Vec<CommitAnswer> {
        let parts = plan.partitions.iter().zip(names).zip(made);
        let answers = parts.map(|((part, name), made)| {
            if made.is_unchanged {
                return CommitAnswer::Unchanged;
            }
            if !self.state.unknown_topics.contains(&name.topic) {
                return CommitAnswer::Repeat;
            }
            let error = ClientError::missing_topic(&name.topic);
            let owned = &self.composer.owned;
            owned.note_refusal(part.slot, part.epoch, Some(error));
            CommitAnswer::Denied
        });
        answers.collect()
    }
}

/// Returns false if the hole map of a partition was left out. Such a commit would write outputs twice after a restart, and the
/// core plans none.
fn have_maps(made: &[Made], parts: &[Part<'_>]) -> bool {
    let have_maps = parts.iter().all(|part| !made[part.index].text.stripped);
    if !have_maps {
        tracing::error!(
            runbook = runbook::A_DEFECT,
            "a transaction was planned without a hole map: it is not made. This is a fault of Keyway"
        );
    }
    have_maps
}

fn partition_answers(
    plan: &CommitPlan,
    made: &[Made],
    answers: Vec<CommitAnswer>,
    takes: Option<usize>,
) -> Vec<PartitionAnswer> {
    let partitions = plan.partitions.iter().zip(made).zip(answers);
    let answers = partitions.map(|((part, made), answer)| PartitionAnswer {
        takes: takes.filter(|_| answer == CommitAnswer::TooLarge),
        ..PartitionAnswer::new(part, &made.text, answer)
    });
    answers.collect()
}
