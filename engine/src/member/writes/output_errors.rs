//! Tracks which topics reject outputs, and which records wait for them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use keyway_core::{Epoch, PartitionSlot, TaskRef, Timestamp};
use keyway_offsets::{Offset, Progress};

use super::Writes;
use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;
use crate::kafka::{ClientError, NotWritten};
use crate::member::context::Context;
use crate::member::gate::EngineCore;

/// The max number of topics whose errors are kept.
const MAX_ERROR_TOPICS: usize = 64;

/// How long an error is kept after the last output to its topic.
const ERROR_TTL: Duration = Duration::from_secs(300);

/// The errors of topics that reject outputs. Each is kept until its topic accepts an output or the error expires, and is
/// shown while one of its records is incomplete.
#[derive(Default)]
pub(super) struct OutputErrors(BTreeMap<String, TopicError>);

#[derive(Debug)]
pub(crate) struct TopicError {
    pub(crate) error: ClientError,
    /// True if the writer retries after this error, which then affects all keys.
    is_retried: bool,
    pub(crate) first_at: Timestamp,
    last_at: Timestamp,
    /// The incomplete records whose outputs have failed, by assignment.
    records: HashMap<(PartitionSlot, Epoch), BTreeSet<Offset>>,
}

impl TopicError {
    /// Returns true if this error fails the attempts of the record at `offset`.
    pub(crate) fn fails(&self, slot: PartitionSlot, offset: Offset) -> bool {
        let mut records = self.records.iter();
        !self.is_retried && records.any(|(at, offsets)| at.0 == slot && offsets.contains(&offset))
    }

    fn is_recent(&self, now: Timestamp) -> bool {
        now.since(self.last_at) < ERROR_TTL
    }
}

impl OutputErrors {
    pub(super) fn recent(&self, now: Timestamp) -> impl Iterator<Item = (&str, &TopicError)> {
        let recent = self
            .0
            .iter()
            .filter(move |(_, entry)| entry.is_recent(now) && !entry.records.is_empty());
        recent.map(|(topic, entry)| (topic.as_str(), entry))
    }

    /// Removes the errors of topics that accept outputs again.
    pub(super) fn clear_topics(&mut self, topics: &[String]) {
        for topic in topics {
            self.0.remove(topic);
        }
    }

    /// Records that a transaction has completed this record.
    pub(super) fn on_committed(&mut self, at: &TaskRef) {
        for entry in self.0.values_mut() {
            if let Some(offsets) = entry.records.get_mut(&(at.slot, at.epoch)) {
                offsets.remove(&at.offset);
            }
        }
    }

    /// Logs and keeps an error that fails the record's attempt.
    pub(super) fn on_rejected(
        &mut self,
        cx: &Context,
        at: &TaskRef,
        key: Option<&str>,
        failure: NotWritten,
        now: Timestamp,
    ) {
        let NotWritten { error, topic, .. } = &failure;
        let partition = cx.slots.partition(at.slot);
        let limiter = cx.shared.log_limiter();
        log!(
            limiter.should_log(LineKind::OutputRejected, topic, &error.to_string(), now),
            warn,
            topic = &*partition.topic,
            %partition,
            offset = at.offset.get(),
            key,
            attempt = at.attempt,
            to = topic,
            %error,
            runbook = runbook::OUTPUTS_REFUSED,
            "outputs can't be sent: this fails the record's attempt"
        );
        self.insert(at, failure, false, now);
    }

    /// Logs and keeps an error after which the writer retries by itself.
    pub(super) fn on_retrying(
        &mut self,
        cx: &Context,
        at: &TaskRef,
        key: Option<&str>,
        failure: NotWritten,
        now: Timestamp,
    ) {
        let NotWritten { error, topic, .. } = &failure;
        let partition = cx.slots.partition(at.slot);
        let limiter = cx.shared.log_limiter();
        log!(
            limiter.should_log(LineKind::Unsent, topic, &error.to_string(), now),
            warn,
            topic = &*partition.topic,
            %partition,
            offset = at.offset.get(),
            key,
            to = topic,
            %error,
            runbook = runbook::OUTPUTS_REFUSED,
            "outputs can't be sent at the moment: retrying"
        );
        self.insert(at, failure, true, now);
    }

    fn insert(&mut self, at: &TaskRef, failure: NotWritten, is_retried: bool, now: Timestamp) {
        let NotWritten { error, topic, .. } = failure;
        self.0.retain(|_, entry| entry.is_recent(now));
        let (first_at, mut records) = match self.0.remove(&topic) {
            Some(known) => (known.first_at, known.records),
            None => (now, HashMap::new()),
        };
        records
            .entry((at.slot, at.epoch))
            .or_default()
            .insert(at.offset);
        if self.0.len() < MAX_ERROR_TOPICS {
            self.0.insert(
                topic,
                TopicError {
                    error,
                    is_retried,
                    first_at,
                    last_at: now,
                    records,
                },
            );
        }
    }
}

/// A deferred key's failed record is no hole. It is the offset from which that key is read again.
fn is_incomplete(progress: &Progress, offset: Offset) -> bool {
    !progress.map().is_complete(offset)
        || progress
            .key_offsets()
            .iter()
            .any(|key| key.offset == offset)
}

impl Writes {
    /// Removes the output errors that have expired, and from the others the records that are complete or revoked.
    pub(crate) fn prune_output_errors(&mut self, core: &EngineCore, cx: &Context, now: Timestamp) {
        let errors = &mut self.output_errors.0;
        errors.retain(|_, entry| entry.is_recent(now));
        for entry in errors.values_mut() {
            entry.records.retain(|&(slot, epoch), offsets| {
                if cx.slots.epoch(slot) != Some(epoch) {
                    return false;
                }
                // The core's progress includes staged records, whose transaction may still abort.
                if !cx.shared.stages_outputs() {
                    let progress = core.progress(slot);
                    offsets.retain(|offset| is_incomplete(&progress, *offset));
                }
                !offsets.is_empty()
            });
        }
    }
}
