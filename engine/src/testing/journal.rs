//! The journal of a test: every attempt, and how it ended.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::member::TestEnv;
use crate::api::context::RecordId;
use crate::api::hooks::Stored;
use crate::api::observer::Observer;
use crate::api::record::Record;
use crate::base::debug_text::debug_as_text;
use crate::kafka::TopicPartition;

/// One attempt at a record; from [`TestEngine::attempts`](super::TestEngine::attempts).
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The record.
    pub id: RecordId,
    /// The record's key.
    pub key: Option<Vec<u8>>,
    /// The number of the attempt, from 1 for the first since the partition was assigned.
    pub number: u32,
    /// When the attempt began, on the test clock.
    pub began: Duration,
    /// The attempt's outcome. `None` while it runs or waits for outputs, if a crash interrupted it, and if its record runs
    /// again because an earlier one of its key does.
    pub outcome: Option<AttemptOutcome>,
}

debug_as_text!(Attempt: id, number, began, outcome; key);

/// The outcome of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttemptOutcome {
    /// The record is done.
    Done,
    /// The record was skipped.
    Skipped,
    /// The record's dead letter was written; see [`TestEngine::dead_letters`](super::TestEngine::dead_letters).
    DeadLetter,
    /// The attempt failed, requested a retry, or stopped the engine. The text is that of [`Observer::failed`].
    Failed(String),
}

#[derive(Debug, Default)]
struct JournalEntries {
    attempts: Vec<Attempt>,
    /// The outcomes of finished attempts, in the order in which they ended.
    ended: Vec<(RecordId, AttemptOutcome)>,
    /// The index in `attempts` of each record's latest attempt.
    latest: HashMap<RecordId, usize>,
}

/// The attempts of a test, across all restarts of its member.
#[derive(Debug, Default)]
pub(super) struct Journal {
    entries: Mutex<JournalEntries>,
}

impl Journal {
    fn lock(&self) -> MutexGuard<'_, JournalEntries> {
        // No code of the application runs under the lock.
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn attempts(&self) -> Vec<Attempt> {
        self.lock().attempts.clone()
    }

    pub(super) fn ended(&self) -> Vec<(RecordId, AttemptOutcome)> {
        self.lock().ended.clone()
    }

    /// Returns the record offset of each attempt for this key.
    pub(super) fn order_of(&self, key: &[u8]) -> Vec<i64> {
        let entries = self.lock();
        let of_key = |attempt: &&Attempt| attempt.key.as_deref() == Some(key);
        let attempts = entries.attempts.iter().filter(of_key);
        attempts.map(|attempt| attempt.id.offset).collect()
    }

    fn record_start(&self, record: &Record, at: Duration) {
        let id = record.id();
        let mut entries = self.lock();
        let index = entries.attempts.len();
        entries.latest.insert(id.clone(), index);
        entries.attempts.push(Attempt {
            id,
            key: record.key().map(<[u8]>::to_vec),
            number: record.attempt(),
            began: at,
            outcome: None,
        });
    }

    fn record_outcome(&self, record: &Record, outcome: AttemptOutcome) {
        let id = record.id();
        let mut entries = self.lock();
        let latest = entries.latest.get(&id).copied();
        if let Some(attempt) = latest.and_then(|index| entries.attempts.get_mut(index)) {
            attempt.outcome = Some(outcome.clone());
        }
        entries.ended.push((id, outcome));
    }
}

/// Writes the journal for one member, and passes every call on to the application's observer.
pub(super) struct JournalObserver {
    pub(super) env: TestEnv,
    pub(super) user: Option<Arc<dyn Observer>>,
    /// Set by a crash; later attempt outcomes are not recorded.
    pub(super) crashed: AtomicBool,
}

impl JournalObserver {
    fn user(&self) -> Option<&dyn Observer> {
        self.user.as_deref()
    }

    fn has_crashed(&self) -> bool {
        self.crashed.load(Ordering::Relaxed)
    }

    fn record_outcome(
        &self,
        record: &Record,
        outcome: AttemptOutcome,
        notify_user: impl FnOnce(&dyn Observer),
    ) {
        if self.has_crashed() {
            return;
        }
        self.env.journal.record_outcome(record, outcome);
        if let Some(user) = self.user() {
            notify_user(user);
        }
    }

    fn notify_user(&self, notify_user: impl FnOnce(&dyn Observer)) {
        if let Some(user) = self.user() {
            notify_user(user);
        }
    }
}

impl Observer for JournalObserver {
    fn started(&self, record: &Record) {
        self.env
            .journal
            .record_start(record, self.env.since_start());
        self.notify_user(|user| user.started(record));
    }

    fn done(&self, record: &Record) {
        self.record_outcome(record, AttemptOutcome::Done, |user| user.done(record));
    }

    fn skipped(&self, record: &Record) {
        self.record_outcome(record, AttemptOutcome::Skipped, |user| user.skipped(record));
    }

    fn dead(&self, record: &Record) {
        self.record_outcome(record, AttemptOutcome::DeadLetter, |user| user.dead(record));
    }

    fn failed(&self, record: &Record, error: &str) {
        let outcome = AttemptOutcome::Failed(error.to_owned());
        self.record_outcome(record, outcome, |user| user.failed(record, error));
    }

    fn restored(&self, partition: &TopicPartition, committed: Option<i64>) {
        self.notify_user(|user| user.restored(partition, committed));
    }

    fn assigned(&self, partition: &TopicPartition) {
        self.notify_user(|user| user.assigned(partition));
    }

    fn revoked(&self, partition: &TopicPartition) {
        self.notify_user(|user| user.revoked(partition));
    }

    fn lost(&self, partition: &TopicPartition) {
        self.notify_user(|user| user.lost(partition));
    }

    fn left(&self, partition: &TopicPartition) {
        self.notify_user(|user| user.left(partition));
    }

    fn stored(&self, commit: &Stored<'_>) {
        self.notify_user(|user| user.stored(commit));
    }

    fn held(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        self.notify_user(|user| user.held(partition, offset, key));
    }

    fn released(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        self.notify_user(|user| user.released(partition, offset, key));
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        self.notify_user(|user| user.committed(partition, offset, metadata));
    }
}
