//! The journal of a test: every attempt, and how it ended.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::member::Surroundings;
use crate::as_text::debug_as_text;
use crate::context::RecordId;
use crate::hooks::Stored;
use crate::kafka::TopicPartition;
use crate::observer::Observer;
use crate::record::Record;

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
    /// The time of its begin, on the test's clock.
    pub began: Duration,
    /// The end of the attempt. `None` while it runs, and if a crash cut it off.
    pub outcome: Option<AttemptOutcome>,
}

debug_as_text!(Attempt: id, number, began, outcome; key);

/// The end of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttemptOutcome {
    /// The record is done.
    Done,
    /// The record was passed over.
    Skipped,
    /// The record's dead letter was written; see [`TestEngine::dead_letters`](super::TestEngine::dead_letters).
    DeadLetter,
    /// The attempt failed, asked for another one, or stopped the engine. The text is that of [`Observer::failed`].
    Failed(String),
}

#[derive(Debug, Default)]
struct Entries {
    attempts: Vec<Attempt>,
    /// In the order in which they ended.
    ended: Vec<(RecordId, AttemptOutcome)>,
    /// The latest attempt at each record.
    latest: HashMap<RecordId, usize>,
}

/// The attempts of all members that a test had, one after another.
#[derive(Debug, Default)]
pub(super) struct Journal {
    entries: Mutex<Entries>,
}

impl Journal {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        // No code of the application runs under the lock.
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn attempts(&self) -> Vec<Attempt> {
        self.lock().attempts.clone()
    }

    pub(super) fn ended(&self) -> Vec<(RecordId, AttemptOutcome)> {
        self.lock().ended.clone()
    }

    /// The offsets of the attempts at records of a key.
    pub(super) fn order_of(&self, key: &[u8]) -> Vec<i64> {
        let entries = self.lock();
        let of_key = |attempt: &&Attempt| attempt.key.as_deref() == Some(key);
        let attempts = entries.attempts.iter().filter(of_key);
        attempts.map(|attempt| attempt.id.offset).collect()
    }

    fn began(&self, record: &Record, at: Duration) {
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

    fn end(&self, record: &Record, outcome: AttemptOutcome) {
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
pub(super) struct Scribe {
    pub(super) around: Surroundings,
    pub(super) user: Option<Arc<dyn Observer>>,
    /// Set by a crash: ends of attempts after it are not noted.
    pub(super) dead: AtomicBool,
}

impl Scribe {
    fn user(&self) -> Option<&dyn Observer> {
        self.user.as_deref()
    }

    fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    fn end(&self, record: &Record, outcome: AttemptOutcome, tell: impl FnOnce(&dyn Observer)) {
        if self.is_dead() {
            return;
        }
        self.around.journal.end(record, outcome);
        if let Some(user) = self.user() {
            tell(user);
        }
    }

    fn tell(&self, tell: impl FnOnce(&dyn Observer)) {
        if let Some(user) = self.user() {
            tell(user);
        }
    }
}

impl Observer for Scribe {
    fn started(&self, record: &Record) {
        self.around.journal.began(record, self.around.since_start());
        self.tell(|user| user.started(record));
    }

    fn done(&self, record: &Record) {
        self.end(record, AttemptOutcome::Done, |user| user.done(record));
    }

    fn skipped(&self, record: &Record) {
        self.end(record, AttemptOutcome::Skipped, |user| user.skipped(record));
    }

    fn dead(&self, record: &Record) {
        self.end(record, AttemptOutcome::DeadLetter, |user| user.dead(record));
    }

    fn failed(&self, record: &Record, error: &str) {
        let outcome = AttemptOutcome::Failed(error.to_owned());
        self.end(record, outcome, |user| user.failed(record, error));
    }

    fn restored(&self, partition: &TopicPartition, committed: Option<i64>) {
        self.tell(|user| user.restored(partition, committed));
    }

    fn assigned(&self, partition: &TopicPartition) {
        self.tell(|user| user.assigned(partition));
    }

    fn revoked(&self, partition: &TopicPartition) {
        self.tell(|user| user.revoked(partition));
    }

    fn lost(&self, partition: &TopicPartition) {
        self.tell(|user| user.lost(partition));
    }

    fn left(&self, partition: &TopicPartition) {
        self.tell(|user| user.left(partition));
    }

    fn stored(&self, commit: &Stored<'_>) {
        self.tell(|user| user.stored(commit));
    }

    fn held(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        self.tell(|user| user.held(partition, offset, key));
    }

    fn released(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        self.tell(|user| user.released(partition, offset, key));
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        self.tell(|user| user.committed(partition, offset, metadata));
    }
}
