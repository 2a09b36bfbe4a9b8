//! The restorer: finds out where partitions start, before they are assigned.
//!
//! ```text
//!   before the member joined: topics, and which of them the group had commits of --+
//!                                                 what the group committed --------+--> place --> Restored, or the fault
//!                                                 the log's offsets and epoch -----+              of the metadata
//! ```
//!
//! A question without an answer is asked again for as long as the assignment lasts. A timeout is never taken for
//! "nothing committed". Only text that can't be decoded, or a map that does not fit the log, falls under the policy for
//! bad metadata.

mod first_look;
mod open_job;
mod place;
mod questions;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use keyway_core::{PartitionSlot, Restored};
use keyway_rider::BadMetadata;

use self::first_look::FirstLook;
use self::open_job::OpenJob;
use self::place::{Facts, place};
use crate::kafka::{ClientError, DeniedWhat, GroupClient, TopicPartition};
use crate::member::{Inbound, InboxSender};
use crate::metrics;
use crate::runbook;
use crate::settings::{MapsWithoutEpoch, StartAt};
use crate::stop::StopReason;
use crate::subscription::Subscription;

/// The settings that decide beside the brokers' answers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestorePolicy {
    pub(crate) start: StartAt,
    pub(crate) bad_metadata: BadMetadata,
    pub(crate) maps_without_epoch: MapsWithoutEpoch,
    pub(crate) max_window: u64,
}

/// A job of the restorer.
#[derive(Debug)]
pub(crate) enum RestoreJob {
    /// Find out which of these topics exist, and for which of them the group has commits, before the member joins.
    /// Asked once, and answered under [`FIRST_LOOK`].
    Look(Arc<Subscription>),
    /// Find out where partitions start.
    Place(Assigned),
}

/// Partitions whose start is wanted.
#[derive(Debug)]
pub(crate) struct Assigned {
    /// The id that the answers carry.
    pub(crate) id: u64,
    pub(crate) partitions: Vec<(PartitionSlot, TopicPartition)>,
    /// The offset from which the log of a partition was replaced, for some. 0 if the topic was made anew: then all its
    /// commits belong to the former topic.
    pub(crate) cuts: HashMap<TopicPartition, i64>,
    /// True once nobody wants the answer.
    pub(crate) cancelled: Arc<AtomicBool>,
}

/// The id of the answers that let the member join, or say why it can't yet.
pub(crate) const FIRST_LOOK: u64 = 0;

/// A part of the answers to a job.
#[derive(Debug)]
pub(crate) struct RestoreAnswer {
    pub(crate) id: u64,
    pub(crate) restored: Vec<(PartitionSlot, Result<Found, StopReason>)>,
    /// The reason why other partitions had no answer in the latest round of questions.
    pub(crate) failure: Option<ClientError>,
}

/// The start of a partition.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub(crate) restored: Restored,
    /// The claim that the log has to confirm: it holds records of leader epochs up to this one, up to this offset.
    pub(crate) claim: Option<(i32, i64)>,
    pub(crate) map_discarded: bool,
    /// True if the group reads this partition for the first time, and not from the beginning of its log.
    pub(crate) skips: bool,
}

/// The longest time for one question to the brokers, before it is asked again.
const QUESTION: Duration = Duration::from_secs(10);

/// The time between two rounds of questions, doubled up to the second figure.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The time for which a committed offset, or a map, has to be beyond the end of the log to belong to another log. A new
/// leader may not know its log end yet.
const BEYOND_END: Duration = Duration::from_secs(2);

/// Finds out where partitions start.
pub(crate) struct Restorer {
    pub(crate) group: GroupClient,
    pub(crate) policy: RestorePolicy,
    /// The longest wait for an unanswered commit of the same partitions before their offsets are read. By then
    /// librdkafka has given it up, unless it has found no coordinator. But then nobody would answer the question
    /// either.
    pub(crate) open_commit: Duration,
    pub(crate) inbox: InboxSender,
}

impl Restorer {
    /// Runs the thread, until the sender of its jobs is dropped.
    pub(crate) fn run(self, jobs: &Receiver<RestoreJob>) {
        let mut first_look = FirstLook::default();
        let mut open: Vec<OpenJob> = Vec::new();
        loop {
            let wait = open.iter().map(|job| job.next_at).min();
            let job = match wait {
                None => jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(at) => jobs.recv_deadline(at),
            };
            match job {
                Ok(RestoreJob::Place(job)) => open.push(OpenJob::new(job)),
                Ok(RestoreJob::Look(subscription)) => match self.look(&subscription, jobs) {
                    Some(look) => first_look = look,
                    None => return,
                },
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            open.retain(|job| !job.job.cancelled.load(Ordering::Relaxed));
            for job in &mut open {
                if job.next_at <= Instant::now() {
                    self.ask(job, &first_look);
                }
                let restored = job.take_answers();
                for (_, name, _) in &restored {
                    first_look.note_had(name);
                }
                let restored = restored.into_iter();
                if !self.tell(RestoreAnswer {
                    id: job.job.id,
                    restored: restored.map(|(slot, _, found)| (slot, found)).collect(),
                    failure: job.failure.take(),
                }) {
                    return;
                }
            }
            open.retain(|job| !job.unanswered.is_empty() || !job.answers.is_empty());
        }
    }

    /// Sends an answer, unless it is empty. Returns false if the member has ended.
    fn tell(&self, answer: RestoreAnswer) -> bool {
        let is_news = !answer.restored.is_empty() || answer.failure.is_some();
        !is_news || self.inbox.send(Inbound::Restored(answer))
    }

    /// Takes the first look, and tries again until it has an answer. Returns `None` if the engine has ended.
    fn look(&self, subscription: &Subscription, jobs: &Receiver<RestoreJob>) -> Option<FirstLook> {
        let mut backoff = BACKOFF.0;
        loop {
            let look = match self.policy.start {
                // Every partition is read from its beginning, new or not.
                StartAt::Earliest => Ok(FirstLook::default()),
                StartAt::Latest | StartAt::Timestamp(_) => {
                    FirstLook::take(&self.group, subscription)
                }
            };
            let (look, failure) = match look {
                Ok(look) => (Some(look), None),
                Err(error) => (None, Some(error)),
            };
            let answer = RestoreAnswer {
                id: FIRST_LOOK,
                restored: Vec::new(),
                failure,
            };
            if !self.inbox.send(Inbound::Restored(answer)) {
                return None;
            }
            if look.is_some() {
                return look;
            }
            // The member asks nothing else before it has joined.
            match jobs.recv_timeout(backoff) {
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) | Ok(_) => backoff = (backoff * 2).min(BACKOFF.1),
            }
        }
    }

    /// Asks one round of questions.
    fn ask(&self, job: &mut OpenJob, first_look: &FirstLook) {
        job.next_at = Instant::now() + job.backoff;
        job.backoff = (job.backoff * 2).min(BACKOFF.1);
        let names: Vec<_> = job
            .unanswered
            .iter()
            .map(|(_, name)| name.clone())
            .collect();
        // An open commit could be stored after the question. The partitions would begin from the commit before it, and
        // their next commit would go back behind it.
        if job.since.elapsed() < self.open_commit && self.group.has_open_commit(&names) {
            job.failure = Some(ClientError::open_commit());
            return;
        }
        let unanswered = std::mem::take(&mut job.unanswered);
        let facts = self.facts(&names, &job.job.cuts, first_look);
        if let Err(error) = &facts {
            tracing::warn!(
                %error,
                partitions = names.len(),
                runbook = runbook::RESTORING,
                "the committed offsets could not be read: trying again"
            );
            job.failure = Some(error.clone());
        }
        let mut facts = facts.unwrap_or_default();
        job.missing = 0;
        for (slot, name) in unanswered {
            let fact = facts.remove(&name);
            job.missing += usize::from(matches!(&fact, Some(Err(error)) if is_missing(error)));
            let answer = match fact {
                Some(Ok(facts)) => self.place(&name, &facts, job.since.elapsed() >= BEYOND_END),
                Some(Err(error)) => {
                    tracing::debug!(partition = %name, %error, "the start of the partition could not be found out: trying again");
                    job.failure = Some(error);
                    None
                }
                None => None,
            };
            match answer {
                Some(answer) => job.answers.push((slot, name, answer)),
                None => job.unanswered.push((slot, name)),
            }
        }
        // A question that took its whole time needs no further wait.
        job.next_at = job.next_at.max(Instant::now());
    }

    /// Decides where a partition starts, logs and counts what is discarded. Returns `None` to ask again.
    fn place(
        &self,
        partition: &TopicPartition,
        facts: &Facts,
        settled: bool,
    ) -> Option<Result<Found, StopReason>> {
        let place = place(facts, &self.policy);
        if place.ends_early && !settled {
            return None;
        }
        let has_metadata = !facts.committed.metadata.is_empty();
        let is_of_another_log = has_metadata && place.restored.committed.is_none();
        let found = Found {
            map_discarded: place.discarded.is_some() || is_of_another_log,
            skips: place.restored.committed.is_none()
                && place.restored.start.get() > facts.range.start,
            restored: place.restored,
            claim: place.claim,
        };
        if let Some(from) = place.cut {
            tracing::warn!(
                topic = &*partition.topic,
                %partition,
                committed = facts.committed.offset,
                %from,
                runbook = runbook::LOG_CUT_OFF,
                "the log was cut off, or its topic was deleted and made again: reading from here, whatever was committed"
            );
        }
        let Some(discarded) = place.discarded else {
            return Some(Ok(found));
        };
        let offset = facts.committed.offset.unwrap_or_default();
        if self.policy.bad_metadata == BadMetadata::Fail {
            return Some(Err(StopReason::BadMetadata {
                partition: partition.clone(),
                offset,
                reason: discarded.reason,
                detail: discarded.detail,
            }));
        }
        metrics::count_one(metrics::METADATA_DISCARDED, discarded.reason);
        tracing::warn!(
            topic = &*partition.topic,
            %partition,
            offset,
            reason = discarded.reason,
            detail = discarded.detail,
            runbook = runbook::METADATA_DISCARDED,
            "the metadata beside the committed offset is ignored: records above the offset run again, also those that were complete"
        );
        Some(Ok(found))
    }
}

/// Returns true if the answer for a partition has to wait until somebody creates its topic.
fn is_missing(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Denied {
            what: DeniedWhat::MissingTopic(_),
            ..
        }
    )
}
