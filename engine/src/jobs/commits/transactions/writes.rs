//! The outputs and dead letters that a transaction carries.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use keyway_core::{Carried, Staged};

use super::Refusal;
use crate::causal::Stamp;
use crate::context::Shared;
use crate::dead_letters::{DeadLetters, Origin};
use crate::jobs::writer::{Messages, note_failure};
use crate::kafka::NotWritten;
use crate::observer::Observer;
use crate::record::{Message, Record};

/// The staged records of a plan, with all that their messages need.
pub(super) struct Writes {
    partitions: Vec<PartitionWrites>,
    origin: Origin,
    stamp: Stamp,
}

/// The staged records of one partition of the plan.
struct PartitionWrites {
    staged: Vec<Staged<Message>>,
    /// The topic for dead letters.
    letters: Option<DeadLetters>,
    /// True if the partition's offset is in the transaction. Otherwise nothing of the partition is written.
    is_included: bool,
}

impl Writes {
    /// Takes the staged records and the dead letters' topic of each partition of the plan, in its order.
    pub(super) fn new(
        staged: Vec<Vec<Staged<Message>>>,
        letters: Vec<Option<DeadLetters>>,
        origin: Origin,
        stamp: Stamp,
    ) -> Self {
        let partitions = staged.into_iter().zip(letters);
        let partitions = partitions.map(|(staged, letters)| PartitionWrites {
            staged,
            letters,
            is_included: false,
        });
        Self {
            partitions: partitions.collect(),
            origin,
            stamp,
        }
    }

    /// Includes the partition at this place of the plan.
    pub(super) fn include(&mut self, index: usize) {
        if let Some(partition) = self.partitions.get_mut(index) {
            partition.is_included = true;
        }
    }

    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(super) fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    /// Returns the records in the order in which they are written, each with the topic for dead letters.
    pub(super) fn records(&self) -> impl Iterator<Item = (&Staged<Message>, Option<&DeadLetters>)> {
        let included = self.partitions.iter().filter(|part| part.is_included);
        let records = included.flat_map(|part| {
            let staged = part.staged.iter();
            staged.map(|staged| (staged, part.letters.as_ref()))
        });
        in_writing_order(records, &self.stamp)
    }

    /// Returns the same records, to be changed.
    pub(super) fn records_mut(
        &mut self,
    ) -> impl Iterator<Item = (&mut Staged<Message>, Option<&DeadLetters>)> {
        let included = self.partitions.iter_mut().filter(|part| part.is_included);
        let records = included.flat_map(|part| {
            let letters = part.letters.as_ref();
            let staged = part.staged.iter_mut();
            staged.map(move |staged| (staged, letters))
        });
        in_writing_order(records, &self.stamp)
    }

    /// Returns the topics that the partition at this place of the plan writes to, some of them several times.
    pub(super) fn topics_of(&self, index: usize) -> impl Iterator<Item = Arc<str>> {
        let partition = self.partitions.get(index);
        partition.into_iter().flat_map(|part| {
            let staged = part.staged.iter();
            staged.flat_map(|staged| topics_of(staged, part.letters.as_ref()))
        })
    }

    /// Returns those of the topics written to that are `wanted`.
    pub(super) fn topics(&self, wanted: impl Fn(&str) -> bool) -> BTreeSet<Arc<str>> {
        let mut topics = BTreeSet::new();
        for (staged, letters) in self.records() {
            for topic in topics_of(staged, letters) {
                if !topics.contains(&topic) && wanted(&topic) {
                    topics.insert(topic);
                }
            }
        }
        topics
    }

    /// Returns the staged records of each partition of the plan.
    pub(super) fn into_staged(self) -> Vec<Vec<Staged<Message>>> {
        let partitions = self.partitions.into_iter();
        partitions.map(|partition| partition.staged).collect()
    }
}

/// Orders the records of a transaction, which come partition by partition. With causal delivery it may hold a record and its
/// cause from another partition, whose outputs have to be written first.
pub(crate) fn in_writing_order<S: Deref<Target = Staged<Message>>, T>(
    mut records: impl Iterator<Item = (S, T)>,
    stamp: &Stamp,
) -> impl Iterator<Item = (S, T)> {
    let mut sorted = Vec::new();
    if stamp.is_some() {
        sorted.extend(&mut records);
        sorted.sort_by_key(|(staged, _)| staged.order());
    }
    sorted.into_iter().chain(records)
}

/// Returns the topic of each message that a record carries.
pub(super) fn topics_of(staged: &Staged<Message>, letters: Option<&DeadLetters>) -> Vec<Arc<str>> {
    match (&staged.carried, letters) {
        (Carried::Outputs(message), _) => message.read_outputs(|outputs| {
            let outputs = outputs.iter();
            outputs.map(|output| Arc::clone(output.topic())).collect()
        }),
        (Carried::Letter { .. }, Some(to)) => vec![to.topic().into()],
        _ => Vec::new(),
    }
}

/// The messages of one staged record.
pub(super) enum StagedMessages<'s> {
    Outputs(&'s Message),
    Letter(Record, &'s DeadLetters, &'s Origin),
}

impl<'s> StagedMessages<'s> {
    /// Returns the messages of a record; `None` if it has none.
    pub(super) fn of(
        staged: &'s mut Staged<Message>,
        letters: Option<&'s DeadLetters>,
        origin: &'s Origin,
        shared: &Arc<Shared>,
    ) -> Option<Self> {
        if let Some(record) = letter_of(staged, shared) {
            // The core asks for no dead letter on a route without a topic for them.
            return letters.map(|to| Self::Letter(record, to, origin));
        }
        match &staged.carried {
            Carried::Outputs(message) => Some(Self::Outputs(message)),
            _ => None,
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(Messages<'_>) -> T) -> T {
        match self {
            Self::Outputs(of) => of.read_outputs(|outputs| read(Messages::Outputs { outputs, of })),
            Self::Letter(record, to, origin) => read(Messages::Letter { record, to, origin }),
        }
    }
}

/// Marks a record whose outputs or dead letter the broker refused. With outputs, its attempt has failed for the reason `why`.
pub(crate) fn refuse(
    staged: &mut Staged<Message>,
    failure: NotWritten,
    why: &str,
    shared: &Arc<Shared>,
    observer: Option<&dyn Observer>,
) -> Refusal {
    staged.refused = true;
    let is_letter = matches!(staged.carried, Carried::Letter { .. });
    let carried = std::mem::replace(&mut staged.carried, Carried::Nothing);
    staged.carried = match carried {
        Carried::Outputs(message) => {
            Carried::Outputs(note_failure(&staged.at, message, why, shared, observer))
        }
        other => other,
    };
    Refusal {
        at: staged.at,
        is_letter,
        failure,
    }
}

/// Returns the record that a staged dead letter is about.
pub(crate) fn letter_of(staged: &mut Staged<Message>, shared: &Arc<Shared>) -> Option<Record> {
    let carried = std::mem::replace(&mut staged.carried, Carried::Nothing);
    let (record, carried) = match carried {
        Carried::Letter { payload, tries } => {
            let message = payload.into_shared();
            let payload = Message::Shared(Arc::clone(&message));
            let record = Message::Shared(message);
            let record = Record::new(record, &staged.at, 0, Arc::clone(shared));
            (Some(record), Carried::Letter { payload, tries })
        }
        other => (None, other),
    };
    staged.carried = carried;
    record
}
