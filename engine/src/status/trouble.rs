//! The things that need an operator's look.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Exhausted;

use crate::kafka::TopicPartition;
use crate::runbook;

/// The time after which a failing key is bad. Most failures heal within their first few retries.
const BAD_AFTER: Duration = Duration::from_secs(60);

/// Something that needs a look, in [`Status::troubles`](crate::Status::troubles). Fields that do not apply to its kind are empty.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Trouble {
    /// Its kind.
    pub kind: TroubleKind,
    /// The time for which it has lasted.
    pub lasting: Duration,
    /// The topic of its records, of its route, or the one that refuses outputs.
    pub topic: Option<Arc<str>>,
    /// The partitions of that topic: one for a record, maybe more if they fall behind.
    pub partitions: Vec<i32>,
    /// The offset of its record.
    pub offset: Option<i64>,
    /// The key of a record that has failed, only with [`Builder::log_keys`](crate::Builder::log_keys).
    pub key: Option<Arc<str>>,
    /// The latest error.
    pub error: Option<String>,
    /// The number of records that wait because of it.
    pub behind: Option<u64>,
    /// The number of the attempt that failed last.
    pub attempt: Option<u32>,
    /// The most attempts, if there is a limit.
    pub attempts: Option<u32>,
    /// The time until the next attempt or probe is due; `None` while one runs.
    pub next_attempt: Option<Duration>,
    /// The record's fate after its last attempt, if there is a limit.
    pub then: Option<Exhausted>,
    /// The sum of the delays until then.
    pub then_in: Option<Duration>,
    /// The offsets by which partitions fall behind each second.
    pub growth: Option<f64>,
}

/// The kind of a [`Trouble`]. Kinds are ordered, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TroubleKind {
    /// A right, a credential or a topic is missing, or commits are refused.
    Denied,
    /// A route starts nothing but probes.
    CircuitOpen,
    /// The next records of a partition can't be read.
    Unreadable,
    /// Dead letters can't be written.
    DeadLettersBlocked,
    /// A topic refuses outputs.
    OutputsRefused,
    /// A record stays incomplete after its last attempt.
    OnHold,
    /// Records wait because the hole map is too long.
    MapFull,
    /// The records of some partitions are done later and later.
    FallsBehind,
    /// A call has lasted longer than [`Route::stuck_after`](crate::Route::stuck_after).
    CallHangs,
    /// The first record of a key has failed, and is tried again.
    KeyFails,
}

impl TroubleKind {
    /// Returns the name, the anchor and the sentence.
    fn words(self) -> [&'static str; 3] {
        use runbook::*;
        match self {
            Self::Denied => ["denied", DENIED, "an access is denied"],
            Self::CircuitOpen => ["circuit_open", CIRCUIT_OPEN, "a circuit is open"],
            Self::Unreadable => ["unreadable", UNREADABLE, "records can't be read"],
            Self::DeadLettersBlocked => [
                "dead_letters_blocked",
                DEAD_LETTERS_BLOCKED,
                "dead letters are blocked",
            ],
            Self::OutputsRefused => ["outputs_refused", OUTPUTS_REFUSED, "outputs are refused"],
            Self::OnHold => ["on_hold", ON_HOLD, "a record is on hold"],
            Self::MapFull => ["map_full", MAP_FULL, "a hole map is full"],
            Self::FallsBehind => ["falls_behind", FALLS_BEHIND, "partitions fall behind"],
            Self::CallHangs => ["call_hangs", A_CALL_HANGS, "a call hangs"],
            Self::KeyFails => ["key_fails", A_KEY_FAILS, "a key fails"],
        }
    }

    /// Returns its name in the status's JSON, such as `key_fails`.
    pub fn name(self) -> &'static str {
        self.words()[0]
    }

    /// Returns the anchor in `docs/runbook.md` that says what to do.
    pub fn runbook(self) -> &'static str {
        self.words()[1]
    }
}

impl fmt::Display for TroubleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words()[2])
    }
}

impl Trouble {
    pub(crate) fn new(kind: TroubleKind, lasting: Duration) -> Self {
        Self {
            kind,
            lasting,
            topic: None,
            partitions: Vec::new(),
            offset: None,
            key: None,
            error: None,
            behind: None,
            attempt: None,
            attempts: None,
            next_attempt: None,
            then: None,
            then_in: None,
            growth: None,
        }
    }

    /// Names the record.
    pub(crate) fn at(self, partition: &TopicPartition, offset: i64) -> Self {
        Self {
            topic: Some(Arc::clone(&partition.topic)),
            partitions: vec![partition.partition],
            offset: Some(offset),
            ..self
        }
    }

    /// Sets the error.
    pub(crate) fn because(self, error: impl fmt::Display) -> Self {
        let error = Some(error.to_string());
        Self { error, ..self }
    }

    /// Returns the partition, if the trouble is about one.
    pub fn partition(&self) -> Option<TopicPartition> {
        match self.partitions[..] {
            [only] => Some(TopicPartition::new(self.topic.clone()?, only)),
            _ => None,
        }
    }

    /// Returns true if it is unlikely to pass by itself: `bad` in the JSON, where the others are `warn`.
    pub fn is_bad(&self) -> bool {
        match self.kind {
            TroubleKind::KeyFails => self.lasting >= BAD_AFTER,
            kind => kind <= TroubleKind::OnHold,
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)?;
        match (&self.topic, &self.partitions[..], self.offset) {
            (Some(topic), [partition], Some(offset)) => write!(f, ": {topic}/{partition}/{offset}"),
            (Some(topic), ..) => write!(f, ": {topic}"),
            (None, ..) => Ok(()),
        }
    }
}
