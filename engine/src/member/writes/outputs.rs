//! Passes outputs from the core and the application to the writer, and tracks which topics reject them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use keyway_causal::StampError;
use keyway_core::{Epoch, PartitionSlot, Sending, TaskRef, Timestamp};
use keyway_offsets::{Offset, Progress};

use super::Writes;
use crate::api::hooks::{SendError, SendRequest};
use crate::api::record::Message;
use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::causal_header::Stamp;
use crate::cluster::jobs::writes::{HELD_BACK, Job, SendJob, Unsent};
use crate::cluster::notify::{fail_attempt, send_error_text};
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
    fn on_retrying(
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

    /// Returns a record's outputs if they go to the cluster. Otherwise passes the record to the ordered stream, or reports it
    /// to the core as failed or not sent.
    pub(crate) fn admit_outputs(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        sending: Sending<Message>,
        now: Timestamp,
    ) -> Option<Sending<Message>> {
        if let Some(stream) = &mut self.stream {
            stream.send(core, cx, sending, now);
            return None;
        }
        if sending.held_back {
            drop(sending.payload.take_outputs());
            let sending = fail_attempt(sending, HELD_BACK, &cx.shared, cx.observer());
            core.outputs_not_sent(sending, now);
            return None;
        }
        if cx.shared.stages_outputs() {
            self.reject_outputs(core, cx, sending, now);
            return None;
        }
        Some(sending)
    }

    /// Queues a record's outputs for the next [`Writes::flush`].
    pub(crate) fn queue_outputs(&mut self, sending: Sending<Message>, stamp: Stamp) {
        self.batch.push(Job::outputs(sending, stamp));
    }

    /// In transactional mode, fails the attempt of a record whose output topic is known to reject messages. All other outputs
    /// are sent in transactions and never get here.
    fn reject_outputs(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        sending: Sending<Message>,
        now: Timestamp,
    ) {
        let outputs = sending.payload.take_outputs();
        let Some(failure) = cx.shared.output_topics().cached_rejection(&outputs) else {
            // The topic accepts outputs again, so rerun the handler to produce them.
            return core.outputs_not_sent(sending, now);
        };
        let sending = fail_attempt(
            sending,
            &send_error_text(&failure),
            &cx.shared,
            cx.observer(),
        );
        self.on_write_failed(core, cx, Unsent::Outputs(sending), failure, now);
    }

    pub(super) fn on_write_failed(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        unsent: Unsent,
        failure: NotWritten,
        now: Timestamp,
    ) {
        match unsent {
            Unsent::Outputs(sending) => {
                let key = sending.payload.logged_key(&cx.shared);
                self.output_errors
                    .on_rejected(cx, &sending.at, key.as_deref(), failure, now);
                core.outputs_failed(sending, now);
            }
            Unsent::Again { at, is_dead_letter } if is_dead_letter => {
                let NotWritten { error, topic, .. } = failure;
                self.dead_letter_errors.on_write_error(
                    cx,
                    &at,
                    core.failed_key(&at),
                    &topic,
                    error,
                    now,
                );
            }
            Unsent::Again { at, .. } => {
                self.output_errors
                    .on_retrying(cx, &at, core.failed_key(&at), failure, now);
            }
            Unsent::RevokedDeadLetter(letter) => core.dead_letter_failed(letter, now),
        }
    }

    /// Queues outputs that the application sends without an input record.
    pub(crate) fn queue_standalone(&mut self, request: SendRequest) {
        self.standalone.push(request);
    }

    /// Adds the causal header to the queued standalone outputs, and sends them. With causal delivery, the group's
    /// causes are known only after the first assignment, so the outputs stay queued while `expects_assignment` is true.
    pub(crate) fn send_standalone(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        expects_assignment: bool,
    ) {
        if self.standalone.is_empty() {
            return;
        }
        let gate = core.gate_mut().as_causal_mut();
        let stamp = gate.map(|gate| gate.stamp()).transpose();
        if matches!(stamp, Err(StampError::NotRead)) && expects_assignment {
            return;
        }
        for request in self.standalone.drain(..) {
            match stamp.clone() {
                Ok(stamp) => cluster.send_standalone(SendJob { request, stamp }),
                Err(_) => request.set_result(Err(SendError::NoCauses)),
            }
        }
    }
}
