//! Commits of offsets without outputs.
//!
//! ```text
//!   plan --> texts --> request, answer --> request, answer --> .. --> one answer for each partition
//!              ^            | refused for its size: smaller requests
//!              |            '--> with causal delivery, which can't split a plan: again without hole maps
//!              '-- one snapshot, however many requests follow
//! ```

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use keyway_core::{
    CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer, PartitionPlan, PlannedRider,
};
use keyway_offsets::HoleMap;

use super::{Composer, judge_code, judge_not_sent, refused};
use crate::kafka::{self, ClientError, CommitOffset, GroupClient, NotSent, TopicPartition};
use crate::replies::Replies;
use crate::riders::Made;
use crate::runbook;

/// A plan with the names of its partitions, in the plan's order.
#[derive(Debug)]
pub(crate) struct CommitJob {
    pub(crate) plan: CommitPlan,
    pub(crate) names: Vec<TopicPartition>,
}

/// The thread that commits offsets.
pub(crate) struct Committer {
    pub(crate) group: GroupClient,
    /// The longest wait for the answer to one request.
    pub(crate) timeout: Duration,
    pub(crate) composer: Composer,
    pub(crate) replies: Replies<CommitFinished>,
}

/// The answer for a partition, and the error to show if it was not stored.
type Verdict = (CommitAnswer, Option<ClientError>);

/// The partitions of a plan that need a commit, each with its offset.
#[derive(Default)]
struct Parts<'p> {
    plans: Vec<&'p PartitionPlan>,
    offsets: Vec<CommitOffset<'p>>,
}

impl<'p> Parts<'p> {
    fn of(job: &'p CommitJob, made: &'p [Made]) -> Self {
        let mut parts = Self::default();
        for ((plan, name), made) in job.plan.partitions.iter().zip(&job.names).zip(made) {
            if !made.is_unchanged {
                parts.plans.push(plan);
                parts.offsets.push(made.offset(plan, name));
            }
        }
        parts
    }
}

impl Committer {
    /// Runs the thread, until the sender of its jobs is dropped.
    pub(crate) fn run(mut self, jobs: &Receiver<CommitJob>) {
        for job in jobs {
            let started = Instant::now();
            let partitions = self.commit(&job);
            let finished = CommitFinished {
                plan: job.plan.id,
                partitions,
                took: started.elapsed(),
            };
            if !self.replies.send(finished) {
                return;
            }
        }
    }

    fn commit(&mut self, job: &CommitJob) -> Vec<PartitionAnswer> {
        let mut made = self.composer.compose(&job.plan, &job.names);
        let verdicts = match is_cut(&job.plan) {
            true => self.send_cut(job, &mut made),
            false => self.send(&Parts::of(job, &made)),
        };
        let mut verdicts = verdicts.into_iter();
        let parts = job.plan.partitions.iter().zip(&job.names).zip(&made);
        let answers = parts.map(|((part, name), made)| {
            let (answer, error) = match made.is_unchanged {
                true => (CommitAnswer::Unchanged, None),
                false => verdicts.next().unwrap_or((CommitAnswer::Unknown, None)),
            };
            if answer == CommitAnswer::Stored {
                let offset = made.offset(part, name);
                self.composer.note_stored(&job.plan, part, made, &offset);
            }
            self.composer
                .owned
                .note_refusal(part.slot, part.epoch, error);
            PartitionAnswer::new(part, &made.text, answer)
        });
        answers.collect()
    }

    /// Sends the offsets in as many requests as their size needs, one after the other.
    ///
    /// The rest is not sent after a request without an answer, since a coordinator answers in order. Nor is it after an error
    /// that would concern it too.
    fn send(&self, parts: &Parts<'_>) -> Vec<Verdict> {
        let all = parts.offsets.len();
        let mut verdicts = Vec::with_capacity(all);
        while verdicts.len() < all {
            let from = verdicts.len();
            let count = self.group.fitting(&parts.offsets[from..]);
            let request = &parts.offsets[from..from + count];
            let answer = self.request(&parts.plans[from..from + count], request);
            match answer.refused_with() {
                Some(code) if self.group.is_too_large(request, code) => continue,
                None if answer.has_stored() => self.group.note_taken(),
                _ => {}
            }
            let (judged, of_the_rest) = judge(&answer, count);
            verdicts.extend(judged);
            if let Some(verdict) = of_the_rest {
                verdicts.resize(all, verdict);
            }
        }
        verdicts
    }

    /// Sends all offsets of a causal plan in one request, whatever its size. A part of them could be an effect without its
    /// cause.
    ///
    /// If the request is too large, it is sent once more without the hole maps, which causal delivery does not need.
    fn send_cut(&mut self, job: &CommitJob, made: &mut Vec<Made>) -> Vec<Verdict> {
        let parts = Parts::of(job, made);
        if parts.offsets.is_empty() {
            return Vec::new();
        }
        let answer = self.request(&parts.plans, &parts.offsets);
        let is_too_large = |offsets: &[CommitOffset<'_>], answer: &kafka::CommitAnswer| {
            let code = answer.refused_with();
            code.is_some_and(|code| self.group.may_be_for_size(offsets, code))
        };
        if !is_too_large(&parts.offsets, &answer) {
            return judge(&answer, parts.offsets.len()).0;
        }
        *made = self.compose_without_maps(job);
        let parts = Parts::of(job, made);
        let answer = self.request(&parts.plans, &parts.offsets);
        let (mut verdicts, _) = judge(&answer, parts.offsets.len());
        if let Some(code) = answer.refused_with() {
            let error = ClientError::Transient {
                code: code.clone(),
                text: format!(
                    "causal delivery commits {} partitions in one request, and the coordinator refuses its {} bytes: raise `max.message.bytes` of the topic __consumer_offsets, or start more members",
                    parts.offsets.len(),
                    self.group.request_bytes(&parts.offsets),
                ),
            };
            for (_, why) in &mut verdicts {
                *why = Some(error.clone());
            }
        }
        verdicts
    }

    fn compose_without_maps(&mut self, job: &CommitJob) -> Vec<Made> {
        let mut plan = job.plan.clone();
        for part in &mut plan.partitions {
            part.map = HoleMap::caught_up(part.map.base());
        }
        let mut made = self.composer.compose(&plan, &job.names);
        for (made, part) in made.iter_mut().zip(&job.plan.partitions) {
            made.text.stripped = !part.map.is_caught_up();
        }
        made
    }

    fn request(
        &self,
        plans: &[&PartitionPlan],
        offsets: &[CommitOffset<'_>],
    ) -> kafka::CommitAnswer {
        let owned = Arc::clone(&self.composer.owned);
        self.group.commit(offsets, self.timeout, || {
            owned.holds_all(plans.iter().copied())
        })
    }
}

/// Returns true for a plan of causal delivery, which has to be committed as a whole.
fn is_cut(plan: &CommitPlan) -> bool {
    let mut riders = plan.partitions.iter().map(|part| &part.rider);
    riders.any(|rider| matches!(rider, PlannedRider::Gate(_)))
}

/// Returns the verdict for each of a request's `partitions`, and the one for all that follow if they must not be sent.
fn judge(answer: &kafka::CommitAnswer, partitions: usize) -> (Vec<Verdict>, Option<Verdict>) {
    match answer {
        kafka::CommitAnswer::Answered(results) => {
            let judged = results
                .iter()
                .map(|result| (judge_code(&result.tp, &result.code), result.error()));
            let judged: Vec<Verdict> = judged.collect();
            let all_alike = answer.refused_with().is_some();
            let of_all = results.iter().position(|result| {
                result.is_of_the_member() || (all_alike && result.is_unexplained())
            });
            let of_the_rest = of_all.map(|at| judged[at].clone());
            (judged, of_the_rest)
        }
        kafka::CommitAnswer::NoAnswer(code) => {
            tracing::warn!(
                code = code.as_ref().map(tracing::field::display),
                partitions,
                runbook = runbook::COMMIT_OVERDUE,
                "no answer to a commit: it may still be stored"
            );
            refused("no_answer");
            let error = Some(ClientError::no_answer());
            let unknown = (CommitAnswer::Unknown, error.clone());
            let not_sent = (CommitAnswer::Repeat, error);
            (vec![unknown; partitions], Some(not_sent))
        }
        kafka::CommitAnswer::OlderOpen => {
            tracing::debug!(
                "a commit was stored, but an older one without an answer may still replace it"
            );
            let error = Some(ClientError::open_commit());
            (vec![(CommitAnswer::Unknown, error); partitions], None)
        }
        kafka::CommitAnswer::NotSent(why) => {
            refused("not_sent");
            let verdict = (judge_not_sent(why), why.error());
            let is_of_the_request = matches!(why, NotSent::Guard | NotSent::Refused(_));
            let of_the_rest = (!is_of_the_request).then(|| verdict.clone());
            (vec![verdict; partitions], of_the_rest)
        }
    }
}
