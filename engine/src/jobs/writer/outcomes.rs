//! The end of a job, and what follows from it for the record and its lane.

use std::sync::Arc;

use keyway_core::{Sending, Sent, TaskRef};

use super::job::{Ended, Open, Written};
use super::{
    HELD_BACK, SEND_AGAIN, TELL_AGAIN, Unsent, Writer, WriterReply, fail_attempt, tell, unsent_text,
};
use crate::kafka::{ClientError, NotWritten};
use crate::record::Message;

const ASSIGNMENT_OVER: &str =
    "the record's partition has left this member before its outputs were sent";

impl Writer {
    /// Decides what follows for a job, unless messages of it are still under way.
    pub(super) fn end(&mut self, number: u64) {
        let Some(open) = self.jobs.get_mut(&number) else {
            return;
        };
        let Some(ended) = open.end() else {
            return;
        };
        match ended {
            Ended::Again => {
                open.is_queued = true;
                let next = open.next().and_then(|next| open.message(next));
                match next.map(|(topic, _)| Arc::clone(topic)) {
                    Some(topic) => self.queues.add_crowded(topic, number),
                    None => self.queues.add(number),
                }
            }
            Ended::Later(failure) => self.send_later(number, failure),
            Ended::Written => self.written(number),
            Ended::Refused(failure) => self.refused(number, failure),
            Ended::Left => self.left(number),
        }
    }

    fn remove(&mut self, number: u64) -> Option<Written> {
        self.jobs.remove(&number).map(Open::into_written)
    }

    fn send_later(&mut self, number: u64, failure: NotWritten) {
        let Some(open) = self.jobs.get_mut(&number) else {
            return;
        };
        open.is_queued = true;
        open.repeats = open.repeats.saturating_add(1);
        let (at, is_letter) = (*open.at(), open.is_letter());
        let delay = SEND_AGAIN.delay(&TaskRef {
            attempt: open.repeats,
            ..at
        });
        self.queues.add_after(delay, number);
        // One report is enough for all messages that wait for the same topic.
        let noted_since = self.topics.noted_since(&failure.topic);
        if noted_since.is_none_or(|since| since >= TELL_AGAIN) {
            self.topics.note(&failure.topic);
            let sending = Unsent::Again { at, is_letter };
            self.replies.send(WriterReply::Failed { sending, failure });
        }
    }

    fn written(&mut self, number: u64) {
        if let Some(open) = self.jobs.get_mut(&number) {
            let tried = std::mem::take(&mut open.tried);
            let healed = tried.into_iter().filter(|topic| self.topics.accept(topic));
            self.healed.extend(healed);
        }
        match self.remove(number) {
            Some(Written::Outputs(sending)) => self.outputs_written(sending),
            Some(Written::Letter(letter, _)) => {
                let observer = self.observer.as_deref();
                tell(
                    observer,
                    &letter.at,
                    letter.payload,
                    &self.shared,
                    |observer, record| observer.dead(record),
                );
                self.replies.send(WriterReply::LetterWritten(letter.at));
            }
            None => {}
        }
    }

    fn outputs_written(&mut self, sending: Sending<Message>) {
        let Sending {
            at,
            payload,
            update,
            bytes,
            ..
        } = sending;
        payload.end_sends(None, &self.shared);
        let observer = self.observer.as_deref();
        tell(observer, &at, payload, &self.shared, |observer, record| {
            observer.done(record);
        });
        self.acknowledged.push(Sent { at, update, bytes });
        if let Some(next) = self.behind.sent(at.lane) {
            let number = self.open(next);
            self.queues.add_first(number);
        }
    }

    fn refused(&mut self, number: u64, failure: NotWritten) {
        self.topics.note_missing(&failure);
        match self.remove(number) {
            Some(Written::Outputs(sending)) => {
                self.topics.note(&failure.topic);
                let lane = sending.at.lane;
                let sending = Unsent::Outputs(self.fail(sending, &unsent_text(&failure)));
                self.replies.send(WriterReply::Failed { sending, failure });
                let behind: Vec<_> = self.behind.failed(lane).collect();
                self.not_sent(behind, HELD_BACK);
            }
            Some(Written::Letter(letter, to)) => {
                self.replies.send(WriterReply::LetterFailed {
                    letter,
                    topic: to.topic().into(),
                    error: failure.error,
                });
            }
            None => {}
        }
    }

    /// Gives back a job whose partition has left this member. Its next owner runs the record again.
    fn left(&mut self, number: u64) {
        match self.remove(number) {
            Some(Written::Outputs(sending)) => {
                let behind: Vec<_> = self.behind.failed(sending.at.lane).collect();
                self.not_sent(std::iter::once(sending).chain(behind), ASSIGNMENT_OVER);
            }
            Some(Written::Letter(letter, _)) => {
                let sending = Unsent::LeftLetter(letter);
                let failure = NotWritten::of_the_producer(ClientError::Closed, "");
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
