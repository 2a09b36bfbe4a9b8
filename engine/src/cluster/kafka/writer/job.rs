//! A write job: the messages of one record, until each is acknowledged or dropped.

use std::sync::Arc;

use keyway_core::{DeadLetter, TaskRef};

use super::Messages;
use crate::api::context::Shared;
use crate::api::dead_letters::{DeadLetters, Origin};
use crate::api::record::Record;
use crate::cluster::causal_header::Stamp;
use crate::cluster::jobs::writes::{DeadLetterJob, Job, OutputsJob};
use crate::kafka::NotWritten;

#[derive(Debug)]
pub(super) struct ActiveJob {
    pub(super) content: Content,
    /// An older job has the lesser number.
    pub(super) number: u64,
    /// The number of its messages that are queued or in flight.
    pub(super) unfinished: u32,
    /// Set once one of its messages will not be written. Those that are not in flight are then dropped.
    pub(super) failure: Option<JobFailure>,
}

#[derive(Debug)]
pub(super) enum JobFailure {
    Rejected(Box<NotWritten>),
    /// The record's partition was revoked, or an earlier record of its lane was rejected.
    NotSent,
}

#[derive(Debug)]
pub(super) enum Content {
    Outputs(OutputsJob),
    DeadLetter(Box<ActiveDeadLetter>),
}

#[derive(Debug)]
pub(super) struct ActiveDeadLetter {
    pub(super) at: TaskRef,
    pub(super) record: Record,
    pub(super) tries: u32,
    pub(super) to: DeadLetters,
    origin: Origin,
    stamp: Stamp,
}

impl ActiveJob {
    #[inline]
    pub(super) fn new(job: Job, number: u64, shared: &Arc<Shared>) -> Self {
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
            content,
            number,
            unfinished: 0,
            failure: None,
        }
    }

    #[inline]
    pub(super) fn at(&self) -> &TaskRef {
        match &self.content {
            Content::Outputs(job) => &job.sending.at,
            Content::DeadLetter(letter) => &letter.at,
        }
    }

    /// Returns the outputs; none for a dead letter.
    #[inline]
    pub(super) fn outputs(&self) -> Option<&OutputsJob> {
        match &self.content {
            Content::Outputs(job) => Some(job),
            Content::DeadLetter(_) => None,
        }
    }

    /// Returns the messages, and their causes header.
    #[inline]
    pub(super) fn messages(&self) -> (Messages<'_>, Option<&[u8]>) {
        match &self.content {
            Content::Outputs(job) => {
                let (outputs, of) = (&job.outputs, &job.sending.payload);
                (Messages::Outputs { outputs, of }, job.stamp.as_deref())
            }
            Content::DeadLetter(letter) => {
                let (record, to, origin) = (&letter.record, &letter.to, &letter.origin);
                (
                    Messages::DeadLetter { record, to, origin },
                    letter.stamp.as_deref(),
                )
            }
        }
    }
}
