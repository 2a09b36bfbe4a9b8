//! A write job: the messages of one record, until each has its delivery report.
//!
//! Unacknowledged messages are resent, and so are later acknowledged messages to the same topic, which would otherwise
//! precede the resent message.

use std::sync::Arc;

use keyway_core::{DeadLetter, Sending, TaskRef};
use smallvec::SmallVec;

use super::Messages;
use crate::api::context::Shared;
use crate::api::dead_letters::{DeadLetters, Origin};
use crate::api::output::PackedOutputs;
use crate::api::record::{Message, Record};
use crate::cluster::causal_header::Stamp;
use crate::cluster::jobs::writes::{DeadLetterJob, Job, OutputsJob};
use crate::kafka::{ClientError, NotWritten, Producer};

/// A job from its first message to its last delivery report.
#[derive(Debug)]
pub(super) struct ActiveJob {
    content: Content,
    /// For each message, whether the broker has acknowledged it.
    is_written: SmallVec<bool, 16>,
    /// The index of the next message to produce.
    next: usize,
    /// The number of messages that librdkafka has not reported yet.
    in_flight: usize,
    blocker: Option<Box<Blocker>>,
    /// True while the job waits in one of the writer's queues.
    pub(super) is_queued: bool,
    /// True if one of its messages was sent after one of a later job of its lane.
    pub(super) is_overtaken: bool,
    /// How often the job was resent for errors that none of its messages caused.
    pub(super) resends: u32,
    /// The job's topics that were failing when it was sent.
    pub(super) failing_topics: Vec<String>,
}

#[derive(Debug)]
enum Content {
    Outputs(OutputsJob),
    DeadLetter(Box<ActiveDeadLetter>),
}

#[derive(Debug)]
struct ActiveDeadLetter {
    at: TaskRef,
    record: Record,
    tries: u32,
    to: DeadLetters,
    origin: Origin,
    stamp: Stamp,
}

/// Why the job currently sends no further message. The most severe reason is kept; on a tie, the earliest.
#[derive(Debug)]
enum Blocker {
    /// A batch was rejected or purged, and none of the job's messages is known to be the cause.
    Batch,
    /// A broker or the producer is temporarily unable to accept a message.
    Delay(NotWritten),
    /// A message was rejected permanently.
    Rejected(NotWritten),
    /// The record's partition was revoked or lost.
    Revoked,
}

/// The outcome of a job with no messages in flight.
#[derive(Debug)]
pub(super) enum JobOutcome {
    /// All messages were acknowledged.
    Written,
    /// Resend the job as soon as there is capacity.
    Again,
    /// Resend the job after a backoff.
    Later(NotWritten),
    /// A message was rejected permanently.
    Rejected(NotWritten),
    /// The record's partition was revoked or lost, and its next owner processes the record again.
    Revoked,
}

/// A finished job's record, to be returned to the core.
pub(super) enum Written {
    Outputs(Sending<Message>),
    DeadLetter(DeadLetter<Message>, DeadLetters),
}

impl Content {
    fn messages(&self) -> Messages<'_> {
        match self {
            Self::Outputs(job) => Messages::Outputs {
                outputs: &job.outputs,
                of: &job.sending.payload,
            },
            Self::DeadLetter(letter) => Messages::DeadLetter {
                record: &letter.record,
                to: &letter.to,
                origin: &letter.origin,
            },
        }
    }

    fn stamp(&self) -> &Stamp {
        match self {
            Self::Outputs(job) => &job.stamp,
            Self::DeadLetter(letter) => &letter.stamp,
        }
    }
}

impl ActiveJob {
    pub(super) fn of(job: Job, shared: &Arc<Shared>) -> Self {
        let content = match job {
            Job::Outputs(job) => Content::Outputs(job),
            Job::DeadLetter(job) => {
                let DeadLetterJob {
                    letter: DeadLetter { at, payload, tries },
                    to,
                    origin,
                    stamp,
                } = *job;
                let record = Record::new(payload, &at, 0, Arc::clone(shared));
                Content::DeadLetter(Box::new(ActiveDeadLetter {
                    at,
                    record,
                    tries,
                    to,
                    origin,
                    stamp,
                }))
            }
        };
        Self {
            is_written: std::iter::repeat_n(false, content.messages().len()).collect(),
            content,
            next: 0,
            in_flight: 0,
            blocker: None,
            is_queued: false,
            is_overtaken: false,
            resends: 0,
            failing_topics: Vec::new(),
        }
    }

    pub(super) fn at(&self) -> &TaskRef {
        match &self.content {
            Content::Outputs(job) => &job.sending.at,
            Content::DeadLetter(letter) => &letter.at,
        }
    }

    pub(super) fn is_dead_letter(&self) -> bool {
        matches!(self.content, Content::DeadLetter(_))
    }

    /// Returns the outputs; none for a dead letter.
    pub(super) fn output_list(&self) -> Option<&PackedOutputs> {
        match &self.content {
            Content::Outputs(job) => Some(&job.outputs),
            Content::DeadLetter(_) => None,
        }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.content.messages().sizes().map(|(topic, _)| topic)
    }

    /// Returns the topic and the size in bytes of a message.
    pub(super) fn message(&self, index: usize) -> Option<(&str, usize)> {
        self.content.messages().get(index)
    }

    /// Returns the index of the next message to produce; `None` after a failure.
    pub(super) fn next(&mut self) -> Option<usize> {
        if self.blocker.is_some() {
            return None;
        }
        while *self.is_written.get(self.next)? {
            self.next += 1;
        }
        Some(self.next)
    }

    /// Passes the [next](Self::next) message to librdkafka, which copies it.
    pub(super) fn produce(
        &self,
        producer: &Producer,
        number: u64,
        shared: &Shared,
    ) -> Result<(), NotWritten> {
        let stamp = self.content.stamp().as_deref();
        let messages = self.content.messages();
        messages.produce(self.next, number, producer, stamp, shared)
    }

    /// Records that librdkafka has accepted the next message.
    pub(super) fn record_produced(&mut self) {
        self.next += 1;
        self.in_flight += 1;
    }

    /// Handles a message's delivery report.
    pub(super) fn report(&mut self, index: usize, result: Result<(), NotWritten>) {
        self.in_flight = self.in_flight.saturating_sub(1);
        match result {
            Ok(()) => self.is_written[index] = true,
            Err(failure) => self.fail(failure),
        }
    }

    /// Records a delivery failure.
    pub(super) fn fail(&mut self, failure: NotWritten) {
        let blocker = if failure.is_message_error() {
            Blocker::Rejected(failure)
        } else if failure.is_batch_error() || failure.is_neighbour_error() || failure.is_purged() {
            Blocker::Batch
        } else {
            Blocker::Delay(failure)
        };
        self.block(blocker);
    }

    /// Records that the record's partition was revoked or lost.
    pub(super) fn mark_revoked(&mut self) {
        self.block(Blocker::Revoked);
    }

    fn block(&mut self, blocker: Blocker) {
        let before = self.blocker.as_deref().map_or(0, Blocker::severity);
        if blocker.severity() > before {
            self.blocker = Some(Box::new(blocker));
        }
    }

    /// Fails the in-flight messages because their producer was closed.
    pub(super) fn fail_in_flight(&mut self, reason: &ClientError) {
        self.in_flight = 0;
        let unwritten = self
            .topics()
            .zip(&self.is_written)
            .find(|(_, is_written)| !**is_written);
        let topic = unwritten.map_or("", |(topic, _)| topic);
        self.fail(NotWritten::producer_error(reason.clone(), topic));
    }

    /// Returns the outcome; `None` while messages are in flight or the job is queued.
    ///
    /// A resent job resumes at its first unacknowledged message.
    pub(super) fn end(&mut self) -> Option<JobOutcome> {
        if self.in_flight > 0 || self.is_queued {
            return None;
        }
        Some(match self.blocker.take().map(|blocker| *blocker) {
            None => JobOutcome::Written,
            Some(Blocker::Revoked) => JobOutcome::Revoked,
            Some(Blocker::Rejected(failure)) => JobOutcome::Rejected(failure),
            Some(Blocker::Batch) => {
                self.rewind();
                JobOutcome::Again
            }
            Some(Blocker::Delay(failure)) => {
                self.rewind();
                JobOutcome::Later(failure)
            }
        })
    }

    fn rewind(&mut self) {
        self.next = 0;
        let mut again = Vec::new();
        for ((topic, _), is_written) in self.content.messages().sizes().zip(&mut self.is_written) {
            match again.contains(&topic) {
                true => *is_written = false,
                false if !*is_written => again.push(topic),
                false => {}
            }
        }
    }

    /// Consumes the job, and returns its record for the core.
    pub(super) fn into_written(self) -> Written {
        match self.content {
            Content::Outputs(job) => Written::Outputs(job.sending),
            Content::DeadLetter(letter) => {
                let ActiveDeadLetter {
                    at,
                    record,
                    tries,
                    to,
                    ..
                } = *letter;
                let (payload, _) = record.into_parts();
                Written::DeadLetter(DeadLetter { at, payload, tries }, to)
            }
        }
    }
}

impl Blocker {
    fn severity(&self) -> u8 {
        match self {
            Blocker::Batch => 1,
            Blocker::Delay(_) => 2,
            Blocker::Rejected(_) => 3,
            Blocker::Revoked => 4,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job_for(topics: &[&str]) -> ActiveJob {
        let payload =
            crate::kafka::NativeRecord::synthetic(crate::kafka::RecordParts::new("t", 0, 0)).into();
        let at = TaskRef {
            offset: keyway_offsets::Offset::ZERO,
            epoch: keyway_core::Epoch(1),
            slot: keyway_core::PartitionSlot(0),
            lane: keyway_core::LaneIndex(0),
            bytes: 0,
            attempt: 1,
        };
        let sending = Sending {
            at,
            payload,
            update: None,
            bytes: 0,
            held_back: false,
        };
        let outputs = PackedOutputs::new(&Vec::from_iter(
            topics.iter().map(|topic| crate::Output::to(*topic)),
        ));
        let job = Job::Outputs(OutputsJob {
            sending,
            outputs,
            stamp: None,
        });
        ActiveJob {
            next: topics.len(),
            in_flight: topics.len(),
            ..ActiveJob::of(job, &Arc::new(Shared::new(Arc::default())))
        }
    }

    fn resent(active: &mut ActiveJob) -> Vec<usize> {
        let mut again = Vec::new();
        while let Some(next) = active.next() {
            again.push(next);
            active.next += 1;
        }
        again
    }

    /// If only the failed message were resent, message 3 would precede message 1 in topic `b`.
    #[test]
    fn resend_keeps_order_within_topic() {
        let mut active = job_for(&["a", "b", "a", "b", "c"]);
        let delay = || NotWritten::producer_error(ClientError::timed_out(), "b");
        for (index, result) in [
            (4, Ok(())),
            (0, Ok(())),
            (1, Err(delay())),
            (3, Ok(())),
            (2, Ok(())),
        ] {
            assert!(active.end().is_none(), "a message is in flight");
            active.report(index, result);
        }
        assert!(matches!(active.end(), Some(JobOutcome::Later(_))));
        assert_eq!(resent(&mut active), [1, 3]);
    }

    #[test]
    fn one_rejected_message_fails_the_job() {
        let mut active = job_for(&["a", "b", "c"]);
        let error = ClientError::message_too_large;
        active.report(0, Err(NotWritten::producer_error(error(), "a")));
        active.report(1, Err(NotWritten::message_error(error(), "b")));
        active.report(2, Err(NotWritten::producer_error(error(), "c")));
        let Some(JobOutcome::Rejected(failure)) = active.end() else {
            panic!("{active:?}");
        };
        assert_eq!(failure.topic, "b");
    }
}
