//! The outputs and dead letters that a transaction carries.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyway_core::{Carried, Staged};

use crate::api::context::Shared;
use crate::api::dead_letters::{DeadLetters, Origin};
use crate::api::output::PackedOutputs;
use crate::api::record::{Message, Record};
use crate::cluster::causal_header::Stamp;
use crate::cluster::kafka::writer::Messages;
use crate::cluster::staged::{dead_letter_record, in_writing_order};

/// The staged records of a plan, with everything needed to build their messages.
pub(super) struct StagedWrites {
    partitions: Vec<PartitionWrites>,
    origin: Origin,
    stamp: Stamp,
    keeps_staging_order: bool,
}

/// The staged records of one partition of the plan.
struct PartitionWrites {
    staged: Vec<Staged<Message>>,
    /// The dead letter topic.
    dead_letters: Option<DeadLetters>,
    /// True if the partition's offset is in the transaction. Otherwise nothing of the partition is written.
    is_included: bool,
}

impl StagedWrites {
    /// Takes the staged records and the dead letter topic of each partition, in plan order.
    pub(super) fn new(
        staged: Vec<Vec<Staged<Message>>>,
        dead_letters: Vec<Option<DeadLetters>>,
        origin: Origin,
        stamp: Stamp,
        keeps_staging_order: bool,
    ) -> Self {
        let partitions = staged.into_iter().zip(dead_letters);
        let partitions = partitions.map(|(staged, dead_letters)| PartitionWrites {
            staged,
            dead_letters,
            is_included: false,
        });
        Self {
            partitions: partitions.collect(),
            origin,
            stamp,
            keeps_staging_order,
        }
    }

    /// Includes the partition at this index of the plan.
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

    /// Returns the records in write order, each with its dead letter topic.
    pub(super) fn records(&self) -> impl Iterator<Item = (&Staged<Message>, Option<&DeadLetters>)> {
        let included = self.partitions.iter().filter(|part| part.is_included);
        let records = included.flat_map(|part| {
            let staged = part.staged.iter();
            staged.map(|staged| (staged, part.dead_letters.as_ref()))
        });
        in_writing_order(records, self.keeps_staging_order)
    }

    /// Like [`records`](Self::records), but mutable.
    pub(super) fn records_mut(
        &mut self,
    ) -> impl Iterator<Item = (&mut Staged<Message>, Option<&DeadLetters>)> {
        let included = self.partitions.iter_mut().filter(|part| part.is_included);
        let records = included.flat_map(|part| {
            let dead_letters = part.dead_letters.as_ref();
            let staged = part.staged.iter_mut();
            staged.map(move |staged| (staged, dead_letters))
        });
        in_writing_order(records, self.keeps_staging_order)
    }

    /// Returns the topics that the partition at this index of the plan writes to, with duplicates.
    pub(super) fn topics_of(&self, index: usize) -> impl Iterator<Item = Arc<str>> {
        let partition = self.partitions.get(index);
        partition.into_iter().flat_map(|part| {
            let staged = part.staged.iter();
            staged.flat_map(|staged| topics_of(staged, part.dead_letters.as_ref()))
        })
    }

    /// Returns the topics written to that match `wanted`.
    pub(super) fn topics(&self, wanted: impl Fn(&str) -> bool) -> BTreeSet<Arc<str>> {
        let mut topics = BTreeSet::new();
        for (staged, dead_letters) in self.records() {
            for topic in topics_of(staged, dead_letters) {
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

/// Returns the topic of each message that a record carries.
pub(super) fn topics_of(
    staged: &Staged<Message>,
    dead_letters: Option<&DeadLetters>,
) -> Vec<Arc<str>> {
    match (&staged.carried, dead_letters) {
        (Carried::Outputs(message), _) => {
            message.read_outputs(|outputs| outputs.topics().map(Arc::from).collect())
        }
        (Carried::Letter { .. }, Some(to)) => vec![to.topic().into()],
        _ => Vec::new(),
    }
}

/// The messages of one staged record.
pub(super) enum StagedMessages<'s> {
    Outputs(PackedOutputs, &'s Message),
    DeadLetter(Record, &'s DeadLetters, &'s Origin),
}

impl<'s> StagedMessages<'s> {
    /// Returns the messages of a record; `None` if it has none.
    pub(super) fn of(
        staged: &'s mut Staged<Message>,
        dead_letters: Option<&'s DeadLetters>,
        origin: &'s Origin,
        shared: &Arc<Shared>,
    ) -> Option<Self> {
        if let Some(record) = dead_letter_record(staged, shared) {
            // The core requests no dead letter on a route without a dead letter topic.
            return dead_letters.map(|to| Self::DeadLetter(record, to, origin));
        }
        match &staged.carried {
            Carried::Outputs(message) => Some(Self::Outputs(
                message.read_outputs(PackedOutputs::clone),
                message,
            )),
            _ => None,
        }
    }

    pub(super) fn messages(&self) -> Messages<'_> {
        match self {
            Self::Outputs(outputs, of) => Messages::Outputs { outputs, of },
            Self::DeadLetter(record, to, origin) => Messages::DeadLetter { record, to, origin },
        }
    }
}
