//! Handles the outcome of a write job for its record and its lane.

use std::sync::Arc;

use keyway_core::{Sending, TaskRef};

use super::job::{ActiveJob, JobOutcome, Written};
use super::queues::JobId;
use super::{RESEND_BACKOFF, Writer};
use crate::api::record::Message;
use crate::cluster::jobs::writes::{HELD_BACK, Unsent, WriterReply};
use crate::cluster::notify::{acknowledge, fail_attempt, notify_observer, send_error_text};
use crate::kafka::{ClientError, NotWritten};

const PARTITION_REVOKED: &str =
    "the record's partition was revoked or lost before its outputs were sent";

impl Writer {
    /// Handles a job's outcome, unless it still has messages in flight.
    pub(super) fn end(&mut self, id: JobId) {
        let Some(active) = self.jobs.get_mut(id.key) else {
            return;
        };
        let Some(ended) = active.end() else {
            return;
        };
        match ended {
            JobOutcome::Again | JobOutcome::Later(_) if !self.owned.may_write(active.at()) => {
                self.revoked(id);
            }
            JobOutcome::Again => {
                active.is_queued = true;
                let next = active.next().and_then(|next| active.message(next));
                match next.map(|(topic, _)| Arc::from(topic)) {
                    Some(topic) => self.queues.add_blocked(topic, id),
                    None => self.queues.add(id),
                }
            }
            JobOutcome::Later(failure) => self.send_later(id, failure),
            JobOutcome::Written => self.written(id),
            JobOutcome::Rejected(failure) => self.rejected(id, failure),
            JobOutcome::Revoked => self.revoked(id),
        }
    }

    fn remove(&mut self, id: JobId) -> Option<Written> {
        self.jobs.try_remove(id.key).map(ActiveJob::into_written)
    }

    fn send_later(&mut self, id: JobId, failure: NotWritten) {
        let Some(active) = self.jobs.get_mut(id.key) else {
            return;
        };
        active.is_queued = true;
        active.resends = active.resends.saturating_add(1);
        let delay = RESEND_BACKOFF.delay(&TaskRef {
            attempt: active.resends,
            ..*active.at()
        });
        self.queues.add_after(delay, id);
        if self.topics.is_report_due(&failure.topic) {
            self.report_delay(id, failure);
        }
    }

    /// Reports that a job's messages are delayed, and are still being retried.
    pub(super) fn report_delay(&mut self, id: JobId, failure: NotWritten) {
        let active = &self.jobs[id.key];
        let (at, is_dead_letter) = (*active.at(), active.is_dead_letter());
        self.topics.record_failure(&failure.topic);
        let sending = Unsent::Again { at, is_dead_letter };
        self.replies.send(WriterReply::Failed { sending, failure });
    }

    fn written(&mut self, id: JobId) {
        let Some(mut active) = self.jobs.try_remove(id.key) else {
            return;
        };
        let failing_topics = std::mem::take(&mut active.failing_topics).into_iter();
        self.recovered
            .extend(failing_topics.filter(|topic| self.topics.accept(topic)));
        let is_overtaken = active.is_overtaken;
        match active.into_written() {
            Written::Outputs(sending) => self.outputs_written(sending, is_overtaken),
            Written::DeadLetter(letter, _) => {
                let observer = self.observer.as_deref();
                notify_observer(
                    observer,
                    &letter.at,
                    letter.payload,
                    &self.shared,
                    |observer, record| observer.dead(record),
                );
                self.replies.send(WriterReply::DeadLetterWritten(letter.at));
            }
        }
    }

    fn outputs_written(&mut self, sending: Sending<Message>, is_overtaken: bool) {
        let (lane, observer) = (sending.at.lane, self.observer.as_deref());
        self.acknowledged
            .push(acknowledge(sending, is_overtaken, &self.shared, observer));
        if let Some(next) = self.lanes.sent(lane) {
            self.new_jobs.push_front(next);
        }
    }

    fn rejected(&mut self, id: JobId, failure: NotWritten) {
        self.topics.record_missing(&failure);
        match self.remove(id) {
            Some(Written::Outputs(sending)) => {
                self.topics.record_failure(&failure.topic);
                let lane = sending.at.lane;
                let sending = Unsent::Outputs(self.fail(sending, &send_error_text(&failure)));
                self.replies.send(WriterReply::Failed { sending, failure });
                let queued: Vec<_> = self.lanes.failed(lane).collect();
                self.not_sent(queued, HELD_BACK);
            }
            Some(Written::DeadLetter(letter, to)) => {
                self.replies.send(WriterReply::DeadLetterFailed {
                    letter,
                    topic: to.topic().into(),
                    error: failure.error,
                });
            }
            None => {}
        }
    }

    /// Returns a job whose partition was revoked or lost. The next owner processes the record again.
    fn revoked(&mut self, id: JobId) {
        match self.remove(id) {
            Some(Written::Outputs(sending)) => {
                let queued: Vec<_> = self.lanes.failed(sending.at.lane).collect();
                self.not_sent(std::iter::once(sending).chain(queued), PARTITION_REVOKED);
            }
            Some(Written::DeadLetter(letter, _)) => {
                let sending = Unsent::RevokedDeadLetter(letter);
                let failure = NotWritten::producer_error(ClientError::Closed, "");
                self.replies.send(WriterReply::Failed { sending, failure });
            }
            None => {}
        }
    }

    fn not_sent(&self, unsent: impl IntoIterator<Item = Sending<Message>>, why: &str) {
        for sending in unsent {
            let sending = self.fail(sending, why);
            self.replies.send(WriterReply::NotSent(sending));
        }
    }

    fn fail(&self, sending: Sending<Message>, error: &str) -> Sending<Message> {
        fail_attempt(sending, error, &self.shared, self.observer.as_deref())
    }
}
