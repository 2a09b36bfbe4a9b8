//! Dead letters on their way between the core and the writer.

use std::sync::Arc;

use keyway_core::{DeadLetter, TaskRef, Timestamp};

use super::Member;
use crate::cluster::Cluster;
use crate::dead_letters::Origin;
use crate::floods::{Line, log};
use crate::jobs::writer::{Job, LetterJob};
use crate::kafka::ClientError;
use crate::record::Message;
use crate::runbook;

impl<C: Cluster> Member<C> {
    pub(super) fn write_letter(&mut self, letter: DeadLetter<Message>, now: Timestamp) {
        let Some(to) = self.slots.dead_letters(letter.at.slot) else {
            // The core writes no dead letter for a route without a topic for them.
            tracing::error!(
                ?letter,
                runbook = runbook::A_DEFECT,
                "a dead letter has no topic: it is not written"
            );
            return;
        };
        self.slots.note_death(letter.at.slot, &letter.payload);
        let Some(stamp) = self.stamp(now) else {
            return self.core.dead_letter_failed(letter, now);
        };
        let origin = self.origin();
        self.state.carrying.writes.push(Job::Letter(LetterJob {
            letter,
            to,
            origin,
            stamp,
        }));
    }

    /// Returns the author of a dead letter: this member, as its group knows it.
    pub(super) fn origin(&self) -> Origin {
        Origin {
            group: Arc::clone(&self.group_id),
            member: self.cluster.member().map(|member| member.id.into()),
        }
    }

    pub(super) fn letter_written(&mut self, at: TaskRef, now: Timestamp) {
        self.note_letter(&at, self.failed_key(&at), now);
        self.core.dead_letter_written(at, now);
    }

    /// Returns the key of a record that has failed, if keys are shown.
    pub(super) fn failed_key(&self, at: &TaskRef) -> Option<String> {
        self.core.failed_key(at).map(str::to_owned)
    }

    /// Logs that a dead letter was written.
    pub(super) fn note_letter(&mut self, at: &TaskRef, key: Option<String>, now: Timestamp) {
        self.state.letter_error = None;
        log!(
            self.slots.is_news(Line::DeadLetter, at, &self.shared, now),
            warn,
            topic = &*self.slots.partition(at.slot).topic,
            partition = %self.slots.partition(at.slot),
            offset = at.offset.get(),
            key,
            attempts = at.attempt,
            runbook = runbook::DEAD_LETTERS,
            "the record became a dead letter: no further attempt is made"
        );
    }

    /// Returns why dead letters without an acknowledgement could not be written, and since when.
    pub(super) fn letter_error(
        &self,
        core: &keyway_core::Status,
    ) -> Option<&(ClientError, Timestamp)> {
        let mut parts = core.partitions.iter();
        let is_open = parts.any(|part| part.letters_out + part.letters_waiting > 0);
        self.state.letter_error.as_ref().filter(|_| is_open)
    }

    pub(super) fn letter_failed(
        &mut self,
        letter: DeadLetter<Message>,
        topic: &str,
        error: ClientError,
        now: Timestamp,
    ) {
        let key = letter.payload.logged_key(&self.shared);
        self.note_letter_error(&letter.at, key, topic, error, now);
        self.core.dead_letter_failed(letter, now);
    }

    /// Logs that the dead letter of this record can't be written, and keeps the reason for the status.
    pub(super) fn note_letter_error(
        &mut self,
        at: &TaskRef,
        key: Option<String>,
        topic: &str,
        error: ClientError,
        now: Timestamp,
    ) {
        let latest = error.to_string();
        let floods = self.shared.floods();
        log!(
            floods.is_news(Line::LetterRefused, topic, &latest, now),
            error,
            topic = &*self.slots.partition(at.slot).topic,
            partition = %self.slots.partition(at.slot),
            offset = at.offset.get(),
            key,
            to = topic,
            %error,
            runbook = runbook::DEAD_LETTERS_BLOCKED,
            "a dead letter can't be written: trying again until it can. Its key waits"
        );
        let since = self
            .state
            .letter_error
            .take()
            .map_or(now, |(_, since)| since);
        self.state.letter_error = Some((error, since));
    }
}
