//! Non-transactional offset commits.
//!
//! ```text
//!   plan --> metadata --> request, response --> request, response --> .. --> one result per partition
//!              ^            | rejected as too large: smaller requests
//!              |            '--> with causal delivery, which can't split a plan: see `causal.rs`
//!              '-- one snapshot, however many requests follow
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use keyway_core::{CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer};

use super::{CommitWork, ReadBack, classify, classify_code, classify_not_sent, count_rejection};
use crate::base::clock::Clock;
use crate::base::replies::Replies;
use crate::base::runbook;
use crate::cluster::commit_builder::CommitBuilder;
use crate::cluster::jobs::commits::{CommitJob, KeepAliveJob, Resend};
use crate::cluster::metadata::encoder::EncodedMetadata;
use crate::cluster::owned::AssignmentId;
use crate::kafka;
use crate::kafka::{ClientError, CommitOffset, GroupClient, NotSent};

/// The thread that commits offsets.
pub(crate) struct Committer {
    pub(crate) group: GroupClient,
    /// The timeout of one commit request.
    pub(crate) timeout: Duration,
    pub(crate) commit_builder: CommitBuilder,
    pub(crate) clock: Clock,
    pub(crate) read_back: ReadBack,
    pub(crate) replies: Replies<CommitWork<CommitFinished>>,
}

/// A partition's commit result, and the error to report if it was not stored.
pub(super) type PartitionOutcome = (CommitAnswer, Option<ClientError>);

/// Outcomes, each with the index of its partition in the plan.
pub(super) type IndexedOutcomes = Vec<(usize, PartitionOutcome)>;

/// Partitions of a commit plan, each with its offset.
#[derive(Default)]
pub(super) struct RequestOffsets<'p> {
    pub(super) assignments: Vec<AssignmentId>,
    pub(super) offsets: Vec<CommitOffset<'p>>,
}

impl<'p> RequestOffsets<'p> {
    pub(super) fn of(
        job: &'p CommitJob,
        encoded: &'p [EncodedMetadata],
        indexes: &[usize],
    ) -> Self {
        let mut parts = Self::default();
        for &at in indexes {
            let plan = &job.plan.partitions[at];
            parts.assignments.push((plan.slot, plan.epoch));
            parts.offsets.push(encoded[at].offset(plan, &job.names[at]));
        }
        parts
    }
}

impl Committer {
    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(mut self, jobs: &Receiver<CommitWork<CommitJob>>) {
        for job in jobs {
            let started = Instant::now();
            let finished = match job {
                CommitWork::Plan(job) => CommitWork::Plan(CommitFinished {
                    plan: job.plan.id,
                    partitions: self.commit(&job),
                    took: started.elapsed(),
                }),
                CommitWork::KeepAlive(mut job) => {
                    self.keep_alive(&mut job);
                    CommitWork::KeepAlive(job)
                }
            };
            if !self.replies.send(finished) {
                return;
            }
        }
    }

    fn keep_alive(&mut self, job: &mut KeepAliveJob) {
        let owned = Arc::clone(&self.commit_builder.owned);
        let mut parts = job.confirmed(&self.group, &owned, self.timeout);
        let proved_at = owned.membership_proved_at();
        self.resend(&mut parts);
        // librdkafka reports one topic's error for the whole request, which masks the coordinator's success for other
        // topics. Reading offsets back does not prove group membership, so resend topic by topic.
        let is_stored = |part: &&mut Resend| part.result == CommitAnswer::Stored;
        let is_masked = parts.len() > 1 && parts.iter().any(is_stored);
        if is_masked && owned.membership_proved_at() == proved_at {
            parts.sort_by(|one, other| one.name.cmp(&other.name));
            for topic in parts.chunk_by_mut(|one, next| one.name.topic == next.name.topic) {
                self.resend(topic);
                let is_down = topic[0].result == CommitAnswer::Unknown;
                if is_down || owned.membership_proved_at() != proved_at {
                    break;
                }
            }
        }
    }

    fn resend(&mut self, resends: &mut [&mut Resend]) {
        let parts = RequestOffsets {
            assignments: resends.iter().map(|part| part.assignment).collect(),
            offsets: resends.iter().map(|part| part.offset()).collect(),
        };
        let outcomes = self.send(&parts, |_| {});
        for (part, (result, error)) in resends.iter_mut().zip(outcomes) {
            part.result = result;
            self.verify(&part.offset(), result);
            let (slot, epoch) = part.assignment;
            self.commit_builder
                .owned
                .record_commit_error(slot, epoch, error);
        }
    }

    fn verify(&mut self, offset: &CommitOffset<'_>, result: CommitAnswer) {
        match result {
            CommitAnswer::Stored => self.read_back.verify(&self.group, offset),
            CommitAnswer::Unknown => self.read_back.postpone(),
            _ => {}
        }
    }

    fn commit(&mut self, job: &CommitJob) -> Vec<PartitionAnswer> {
        let Some(mut encoded) =
            self.commit_builder
                .build_metadata(&job.plan, &job.names, &job.encoding)
        else {
            return CommitFinished::aborted(&job.plan).partitions;
        };
        let changed = Vec::from_iter((0..encoded.len()).filter(|at| !encoded[*at].is_unchanged));
        let outcomes = if is_causal(&job.plan) {
            self.send_causal(job, &mut encoded, &changed)
        } else {
            self.send_parts(job, &encoded, &changed)
        };
        let mut outcomes = BTreeMap::from_iter(outcomes);
        let parts = job.plan.partitions.iter().zip(&job.names).zip(&encoded);
        let results = parts.enumerate().map(|(at, ((part, name), encoded))| {
            let (result, error) = if encoded.is_unchanged {
                (CommitAnswer::Unchanged, None)
            } else {
                outcomes
                    .remove(&at)
                    .unwrap_or((CommitAnswer::Unknown, None))
            };
            let offset = encoded.offset(part, name);
            if result == CommitAnswer::Stored {
                self.commit_builder
                    .record_stored(&job.plan, part, encoded, &offset);
            }
            self.verify(&offset, result);
            self.commit_builder
                .owned
                .record_commit_error(part.slot, part.epoch, error);
            PartitionAnswer::new(part, &encoded.text, result)
        });
        results.collect()
    }

    /// Sends the partitions at these indexes of the plan.
    pub(super) fn send_parts(
        &self,
        job: &CommitJob,
        encoded: &[EncodedMetadata],
        indexes: &[usize],
    ) -> IndexedOutcomes {
        let outcomes = self.send(&RequestOffsets::of(job, encoded, indexes), count_errors);
        indexes.iter().copied().zip(outcomes).collect()
    }

    /// Sends the offsets sequentially, in as many requests as their size requires.
    ///
    /// After a request times out, the remaining offsets are not sent, since a coordinator responds in order. They are
    /// also not sent after an error that would affect them too. `count_response` is called with each response that is
    /// classified.
    fn send(
        &self,
        parts: &RequestOffsets<'_>,
        count_response: fn(&kafka::CommitResponse),
    ) -> Vec<PartitionOutcome> {
        let all = parts.offsets.len();
        let mut outcomes = Vec::with_capacity(all);
        while outcomes.len() < all {
            let from = outcomes.len();
            let count = self.group.count_fitting(&parts.offsets[from..]);
            let request = &parts.offsets[from..from + count];
            let response = self.request(&parts.assignments[from..from + count], request);
            match response.common_error() {
                Some(code) if self.group.is_too_large(request, code) => continue,
                None if response.has_stored() => self.group.record_accepted(),
                _ => {}
            }
            count_response(&response);
            let (classified, for_remaining) = classify_response(&response, count);
            outcomes.extend(classified);
            if let Some(outcome) = for_remaining {
                outcomes.resize(all, outcome);
            }
        }
        outcomes
    }

    pub(super) fn request(
        &self,
        assignments: &[AssignmentId],
        offsets: &[CommitOffset<'_>],
    ) -> kafka::CommitResponse {
        let (owned, sent_at) = (&self.commit_builder.owned, self.clock.now());
        let guard = || owned.owns_each(assignments.iter().copied());
        let response = self.group.commit(offsets, self.timeout, guard);
        if response.proves_membership() {
            owned.prove_membership(sent_at);
        }
        response
    }
}

/// Counts the errors of a response in the metrics.
pub(super) fn count_errors(response: &kafka::CommitResponse) {
    match response {
        kafka::CommitResponse::Responded(results) => {
            let errors = results.iter().filter_map(|result| classify(&result.code));
            errors.for_each(|(_, label)| count_rejection(label));
        }
        kafka::CommitResponse::TimedOut(_) => count_rejection("no_answer"),
        kafka::CommitResponse::NotSent(_) => count_rejection("not_sent"),
        kafka::CommitResponse::OlderInDoubt => {}
    }
}

/// Returns true for a causal delivery plan, which must be committed atomically.
fn is_causal(plan: &CommitPlan) -> bool {
    plan.partitions.iter().any(|part| part.shard.is_some())
}

/// Returns the result for each of a request's `partitions`, and the result for all remaining ones if they must not be
/// sent.
pub(super) fn classify_response(
    response: &kafka::CommitResponse,
    partitions: usize,
) -> (Vec<PartitionOutcome>, Option<PartitionOutcome>) {
    match response {
        kafka::CommitResponse::Responded(results) => {
            let classified = results
                .iter()
                .map(|result| (classify_code(&result.tp, &result.code), result.error()));
            let classified: Vec<PartitionOutcome> = classified.collect();
            let all_same = response.common_error().is_some();
            let common_index = results.iter().position(|result| {
                result.is_member_error() || (all_same && result.is_unclassified())
            });
            let for_remaining = common_index.map(|at| classified[at].clone());
            (classified, for_remaining)
        }
        kafka::CommitResponse::TimedOut(code) => {
            tracing::warn!(
                code = code.as_ref().map(tracing::field::display),
                partitions,
                runbook = runbook::COMMIT_OVERDUE,
                "a commit timed out: it may still be stored"
            );
            let error = Some(ClientError::timed_out());
            let unknown = (CommitAnswer::Unknown, error.clone());
            let not_sent = (CommitAnswer::Repeat, error);
            (vec![unknown; partitions], Some(not_sent))
        }
        kafka::CommitResponse::OlderInDoubt => {
            tracing::debug!(
                "a commit was stored, but an older one that timed out may still overwrite it"
            );
            let error = Some(ClientError::commit_in_doubt());
            (vec![(CommitAnswer::Unknown, error); partitions], None)
        }
        kafka::CommitResponse::NotSent(why) => {
            let outcome = (classify_not_sent(why), why.error());
            let is_request_error = matches!(why, NotSent::Guard | NotSent::Refused(_));
            let for_remaining = (!is_request_error).then(|| outcome.clone());
            (vec![outcome; partitions], for_remaining)
        }
    }
}
