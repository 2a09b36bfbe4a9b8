//! Outputs on their way between the core and the writer.

use std::time::Duration;

use keyway_core::{Sending, Sent, TaskRef, Timestamp};

use super::Member;
use crate::cluster::Cluster;
use crate::floods::{Line, log};
use crate::jobs::writer::{HELD_BACK, Job, Unsent, WriterReply, fail_attempt, unsent_text};
use crate::kafka::{ClientError, NotWritten};
use crate::record::Message;
use crate::runbook;

/// Most topics whose refusals are kept.
const MOST_SEND_ERRORS: usize = 64;

/// The time for which a refusal is kept after the last output to the same topic.
const FORGOTTEN: Duration = Duration::from_secs(300);

/// The reason why outputs could not be sent to a topic.
#[derive(Debug)]
pub(super) struct SendError {
    pub(super) error: ClientError,
    pub(super) since: Timestamp,
    last: Timestamp,
}

impl SendError {
    pub(super) fn is_recent(&self, now: Timestamp) -> bool {
        now.since(self.last) < FORGOTTEN
    }
}

impl<C: Cluster> Member<C> {
    /// Returns the latest refusal of each topic that refuses outputs.
    pub(super) fn send_errors(&self, now: Timestamp) -> impl Iterator<Item = &SendError> {
        let errors = self.state.send_errors.values();
        errors.filter(move |error| error.is_recent(now))
    }

    pub(super) fn send_outputs(&mut self, sending: Sending<Message>, now: Timestamp) {
        if sending.held_back {
            drop(sending.payload.take_outputs());
            let observer = self.observer.as_deref();
            let sending = fail_attempt(sending, HELD_BACK, &self.shared, observer);
            return self.core.outputs_not_sent(sending, now);
        }
        if self.shared.stages_outputs() {
            return self.refuse_outputs(sending, now);
        }
        let Some(stamp) = self.stamp(now) else {
            drop(sending.payload.take_outputs());
            return self.core.outputs_not_sent(sending, now);
        };
        self.state
            .carrying
            .writes
            .push(Job::outputs(sending, stamp));
    }

    /// Fails the attempt at a record whose outputs go to a topic that refuses them. Other outputs of a transactional
    /// member go with its transactions.
    fn refuse_outputs(&mut self, sending: Sending<Message>, now: Timestamp) {
        let outputs = sending.payload.take_outputs();
        let Some(failure) = self.shared.outlets().refusal(&outputs) else {
            // The topic takes outputs again by now: they are made anew.
            return self.core.outputs_not_sent(sending, now);
        };
        let text = unsent_text(&failure);
        let observer = self.observer.as_deref();
        let sending = fail_attempt(sending, &text, &self.shared, observer);
        self.outputs_failed(Unsent::Outputs(sending), failure, now);
    }

    pub(super) fn take_writer_reply(&mut self, reply: WriterReply, now: Timestamp) {
        match reply {
            WriterReply::Acknowledged { sent, healed } => {
                self.outputs_acknowledged(sent, &healed, now);
            }
            WriterReply::Failed { sending, failure } => self.outputs_failed(sending, failure, now),
            WriterReply::NotSent(sending) => self.core.outputs_not_sent(sending, now),
            WriterReply::LetterWritten(at) => self.letter_written(at, now),
            WriterReply::LetterFailed {
                letter,
                topic,
                error,
            } => self.letter_failed(letter, &topic, error, now),
        }
    }

    /// Notes acknowledged outputs. The topics in `healed` had refused some before.
    fn outputs_acknowledged(&mut self, acknowledged: Vec<Sent>, healed: &[String], now: Timestamp) {
        for topic in healed {
            self.state.send_errors.remove(topic);
        }
        for sent in acknowledged {
            self.core.outputs_acknowledged(sent, now);
        }
    }

    fn outputs_failed(&mut self, unsent: Unsent, failure: NotWritten, now: Timestamp) {
        match unsent {
            Unsent::Outputs(sending) => {
                let key = sending.payload.logged_key(&self.shared);
                self.note_send_error(&sending.at, key, failure, now);
                self.core.outputs_failed(sending, now);
            }
            Unsent::Again { at, is_letter } if is_letter => {
                self.note_letter_error(
                    &at,
                    self.failed_key(&at),
                    &failure.topic,
                    failure.error,
                    now,
                );
            }
            Unsent::Again { at, .. } => {
                let (key, latest) = (self.failed_key(&at), failure.error.to_string());
                let floods = self.shared.floods();
                log!(
                    floods.is_news(Line::Unsent, &failure.topic, &latest, now),
                    warn,
                    topic = &*self.slots.partition(at.slot).topic,
                    partition = %self.slots.partition(at.slot),
                    offset = at.offset.get(),
                    key,
                    to = failure.topic,
                    error = %failure.error,
                    runbook = runbook::OUTPUTS_REFUSED,
                    "outputs can't be sent at the moment: trying again until they can"
                );
                self.keep_send_error(failure, now);
            }
            Unsent::LeftLetter(letter) => self.core.dead_letter_failed(letter, now),
        }
    }

    /// Logs that outputs of this record can't be sent, and keeps the reason for the status.
    pub(super) fn note_send_error(
        &mut self,
        at: &TaskRef,
        key: Option<String>,
        failure: NotWritten,
        now: Timestamp,
    ) {
        let NotWritten { error, topic, .. } = &failure;
        let latest = error.to_string();
        let floods = self.shared.floods();
        log!(
            floods.is_news(Line::Refused, topic, &latest, now),
            warn,
            topic = &*self.slots.partition(at.slot).topic,
            partition = %self.slots.partition(at.slot),
            offset = at.offset.get(),
            key,
            attempt = at.attempt,
            to = topic,
            %error,
            runbook = runbook::OUTPUTS_REFUSED,
            "outputs can't be sent: the attempt at their record has failed"
        );
        self.keep_send_error(failure, now);
    }

    /// Shows the refusal in the status until the topic takes an output, or nothing is sent there for a while.
    fn keep_send_error(&mut self, failure: NotWritten, now: Timestamp) {
        let NotWritten { error, topic, .. } = failure;
        let errors = &mut self.state.send_errors;
        errors.retain(|_, error| error.is_recent(now));
        let since = errors.get(&topic).map_or(now, |error| error.since);
        if errors.len() < MOST_SEND_ERRORS || errors.contains_key(&topic) {
            let last = now;
            errors.insert(topic, SendError { error, since, last });
        }
    }
}
