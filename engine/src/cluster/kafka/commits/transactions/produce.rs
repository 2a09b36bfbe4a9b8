//! Produces the messages of one transaction and waits for their delivery reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_core::{Carried, CommitAnswer, Staged};

use super::batches::Batches;
use super::runs::Runs;
use super::staged::{StagedMessages, StagedWrites, topics_of};
use super::{POLL_INTERVAL, Transactor};
use crate::api::dead_letters::DeadLetters;
use crate::api::record::Message;
use crate::base::panics::guarded;
use crate::cluster::jobs::commits::RejectedRecord;
use crate::cluster::jobs::writes::PREFETCH_DISTANCE;
use crate::cluster::kafka::writer::{Messages, Producers};
use crate::cluster::notify::send_error_text;
use crate::cluster::staged::{dead_letter_record, reject_staged};
use crate::kafka::{ClientError, DeliveryReport, DeniedWhat, NotWritten, PurgeScope};

/// The number of records to produce between two polls for delivery reports.
const RECORDS_PER_POLL: usize = 1_000;

/// The timeout of an ACL check. The broker can respond without contacting another one.
const ACL_TIMEOUT: Duration = Duration::from_secs(2);

/// The progress and result of producing one transaction's messages.
pub(super) struct ProduceProgress {
    /// The sequence number of the first record. The others follow in the order of [`StagedWrites::records`].
    pub(super) first: u64,
    /// The number of messages without a delivery report.
    pub(super) in_flight: usize,
    /// The number of enqueued messages without a successful delivery report.
    pub(super) unacknowledged: usize,
    /// The records with a rejected message, by sequence number.
    pub(super) rejected: Vec<(u64, NotWritten)>,
    /// Why the transaction can't be committed, if no record is the cause.
    pub(super) abort_error: Option<ClientError>,
    /// True once a message has failed for another reason than a purge, which only follows another error.
    pub(super) has_failed: bool,
    /// True once a batch has failed, after which librdkafka sends nothing more before the abort.
    is_halted: bool,
    /// The deadline for the delivery reports.
    deadline: Instant,
}

impl Transactor {
    /// Produces the records' messages, in order within each lane. [`Self::end_writes`] must follow.
    pub(super) fn begin_writes(&mut self, writes: &mut StagedWrites) -> ProduceProgress {
        let mut progress = ProduceProgress {
            first: self.state.last_sequence + 1,
            in_flight: 0,
            unacknowledged: 0,
            rejected: Vec::new(),
            abort_error: None,
            has_failed: false,
            is_halted: false,
            deadline: Instant::now(),
        };
        // One message to an unauthorized topic would fail the whole transaction, so topics that were rejected before
        // are checked first.
        let output_topics = self.shared.output_topics();
        let suspects = if output_topics.any_rejects() {
            writes.topics(|topic| output_topics.is_rejecting(topic))
        } else {
            BTreeSet::new()
        };
        self.reject_unauthorized(&mut progress, &suspects, writes);
        self.reject_missing(&mut progress, writes);
        // Discards the end offsets of an aborted transaction.
        self.producers.take_end_offsets();
        self.state.batches.clear_in_flight(false);
        if progress.rejected.is_empty() {
            self.produce(&mut progress, writes);
        }
        progress
    }

    /// Waits for every delivery report.
    pub(super) fn end_writes(&mut self, progress: &mut ProduceProgress, writes: &StagedWrites) {
        progress.wait_for_reports(&mut self.producers, &mut self.state.batches);
        self.state.ends = self.producers.take_end_offsets();
        if progress.rejected.is_empty() && progress.abort_error.is_some() && self.is_denied() {
            self.reject_unauthorized(progress, &writes.topics(|_| true), writes);
        }
        let rejected = progress.rejected.iter().map(|(_, failure)| failure);
        let denied: BTreeMap<_, _> = rejected
            .filter(|failure| failure.error.is_denied())
            .map(|failure| (&failure.topic, &failure.error))
            .collect();
        for (topic, error) in denied {
            self.shared.output_topics().mark_rejecting(topic, error);
        }
    }

    fn produce(&mut self, progress: &mut ProduceProgress, writes: &mut StagedWrites) {
        progress.deadline = Instant::now() + self.transaction_timeout * 2;
        let (origin, stamp) = (writes.origin().clone(), writes.stamp().clone());
        let mut records = Vec::from_iter(writes.records_mut()).into_iter();
        while !records.as_slice().is_empty() && progress.abort_error.is_none() {
            // Without a producer, the first message fails.
            drop(self.producers.poll_layouts(Instant::now()));
            let next = std::iter::from_fn(|| {
                let ahead = records.as_slice().get(2 * PREFETCH_DISTANCE);
                if let Some(Carried::Outputs(message)) = ahead.map(|(staged, _)| &staged.carried) {
                    message.prefetch_shared();
                }
                let (staged, dead_letters) = records.next()?;
                Some(StagedMessages::of(
                    staged,
                    dead_letters,
                    &origin,
                    &self.shared,
                ))
            });
            let chunk = Vec::from_iter(next.take(RECORDS_PER_POLL));
            let mut runs = Runs::default();
            for (position, record) in chunk.iter().enumerate() {
                if let Some(Some(StagedMessages::Outputs(ahead, _))) =
                    chunk.get(position + 2 * PREFETCH_DISTANCE)
                {
                    ahead.prefetch();
                }
                self.state.last_sequence += 1;
                if let Some(record) = record.as_ref().filter(|_| progress.abort_error.is_none()) {
                    self.produce_record(progress, record.messages(), stamp.as_deref(), &mut runs);
                }
            }
            self.flush_runs(progress, &mut runs);
            progress.poll_reports(&mut self.producers, &mut self.state.batches, Duration::ZERO);
        }
        drop(self.producers.poll_layouts(Instant::now()));
    }

    /// Passes the messages of the record with the latest sequence number to librdkafka, or adds them to `runs`.
    fn produce_record<'m>(
        &mut self,
        progress: &mut ProduceProgress,
        messages: Messages<'m>,
        stamp: Option<&[u8]>,
        runs: &mut Runs<'m>,
    ) {
        let number = self.state.last_sequence;
        for (index, (topic, bytes)) in messages.sizes().enumerate() {
            if self.state.batches.is_at_limit(topic, bytes) {
                self.flush_runs(progress, runs);
                progress.wait_for_reports(&mut self.producers, &mut self.state.batches);
            }
            if progress.abort_error.is_some() {
                return;
            }
            let plain = messages.plain(index, stamp);
            let produced = if plain.is_some_and(|it| runs.push(&it, number, &mut self.producers)) {
                Ok(())
            } else {
                // Earlier messages of its partition go first.
                self.flush_runs(progress, runs);
                let produced = runs.produce_alone(topic, &mut self.producers, |producer, place| {
                    messages.produce(index, place, number, producer, stamp, &self.shared)
                });
                match produced {
                    Ok(produced) => produced,
                    Err(error) => {
                        progress.abort_error = Some(error);
                        return;
                    }
                }
            };
            match produced {
                Ok(()) => {
                    progress.in_flight += 1;
                    progress.unacknowledged += 1;
                    self.state.batches.add(topic, bytes);
                }
                Err(failure) => progress.record_failure(number, failure, &mut self.state.batches),
            }
        }
    }

    fn flush_runs(&mut self, progress: &mut ProduceProgress, runs: &mut Runs<'_>) {
        for (number, failure) in runs.flush(&mut self.producers) {
            progress.in_flight -= 1;
            progress.unacknowledged -= 1;
            progress.record_failure(number, failure, &mut self.state.batches);
        }
    }

    /// Returns true if the transaction failed because the client is not authorized to write to one of its topics.
    ///
    /// librdkafka has purged the messages by then. It reveals the reason only in the error of an attempt to begin
    /// another transaction.
    fn is_denied(&mut self) -> bool {
        let begin_result = self.producers.current().map(|producer| producer.begin());
        let Ok(Err(rejected)) = begin_result else {
            return false;
        };
        matches!(rejected.error.denied_what(), Some(DeniedWhat::Topic(_)))
    }

    /// Rejects the records that write to an unauthorized topic. `topics` are those to check.
    ///
    /// A coordinator rejects the whole transaction for one such topic, without naming it.
    fn reject_unauthorized(
        &mut self,
        progress: &mut ProduceProgress,
        topics: &BTreeSet<Arc<str>>,
        writes: &StagedWrites,
    ) {
        if topics.is_empty() {
            return;
        }
        let names: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
        let queried = self
            .producers
            .current()
            .and_then(|producer| producer.write_permissions(&names, ACL_TIMEOUT));
        let rights = match queried {
            Ok(rights) => rights,
            Err(error) => {
                tracing::debug!(%error, "could not check the write ACLs of the output topics");
                return;
            }
        };
        let (authorized, unauthorized): (Vec<_>, Vec<_>) =
            rights.iter().partition(|(_, authorized)| *authorized);
        for (topic, _) in authorized {
            self.shared.output_topics().mark_accepting(topic);
        }
        let denied: BTreeSet<&str> = unauthorized
            .iter()
            .map(|(topic, _)| topic.as_str())
            .collect();
        progress.reject_writes_to(&denied, writes, ClientError::topic_unauthorized);
    }

    /// Rejects the records that write to a topic that is still missing.
    ///
    /// A new producer would enqueue their messages, and hold the transaction open for seconds before it rejects them.
    fn reject_missing(&mut self, progress: &mut ProduceProgress, writes: &StagedWrites) {
        let topics = &mut self.state.failing_topics;
        if !topics.any_missing() {
            return;
        }
        let wanted = writes.topics(|_| true);
        let missing = topics.still_missing(&mut self.producers, |topic| wanted.contains(topic));
        let missing = missing.iter().map(String::as_str).collect();
        progress.reject_writes_to(&missing, writes, ClientError::missing_topic);
    }

    /// Marks the records whose messages were rejected, and records the errors for their dead letters.
    pub(super) fn mark_rejected(
        &self,
        writes: &mut StagedWrites,
        first: u64,
        mut failures: Vec<(u64, NotWritten)>,
    ) -> Vec<RejectedRecord> {
        failures.sort_by_key(|(number, _)| *number);
        failures.dedup_by_key(|(number, _)| *number);
        let mut failures = failures.into_iter().peekable();
        let observer = self.commit_builder.observer.as_deref();
        let mark = |((staged, _), number): ((&mut Staged<Message>, Option<&DeadLetters>), u64)| {
            let (_, failure) = failures.next_if(|(failed, _)| *failed == number)?;
            let why = send_error_text(&failure);
            // Observers roll state back on a failure, so skip them if the partition was reassigned: the state may
            // belong to the later assignment.
            let is_late =
                self.shared.stages_done_records() && !self.commit_builder.owned.holds(&staged.at);
            let observer = observer.filter(|_| !is_late);
            Some(reject_staged(staged, failure, &why, &self.shared, observer))
        };
        writes.records_mut().zip(first..).filter_map(mark).collect()
    }

    /// Notifies the observer of dead letters before they become readable. It is notified again if the transaction is
    /// retried.
    pub(super) fn notify_dead_letters(&self, writes: &mut StagedWrites) {
        let Some(observer) = self.commit_builder.observer.as_deref() else {
            return;
        };
        let records = writes.records_mut();
        for record in records.filter_map(|(staged, _)| dead_letter_record(staged, &self.shared)) {
            guarded(|| observer.dead(&record));
        }
    }

    /// Returns the topics that have recovered: they rejected messages earlier, and accepted some in this transaction.
    pub(super) fn recovered_topics(
        &mut self,
        writes: &StagedWrites,
        results: &[CommitAnswer],
    ) -> Vec<String> {
        if self.state.failing_topics.is_empty() {
            return Vec::new();
        }
        let is_stored = |index: &usize| results[*index] == CommitAnswer::Stored;
        let stored = (0..results.len()).filter(is_stored);
        let topics = stored.flat_map(|index| writes.topics_of(index));
        topics
            .filter(|topic| self.state.failing_topics.accept(topic))
            .map(|topic| topic.to_string())
            .collect()
    }
}

impl ProduceProgress {
    /// Returns true if messages await their delivery reports, and none has failed.
    pub(super) fn is_pending(&self) -> bool {
        self.in_flight > 0 && self.rejected.is_empty() && self.abort_error.is_none()
    }

    /// Rejects the records that write to one of these topics.
    fn reject_writes_to(
        &mut self,
        topics: &BTreeSet<&str>,
        writes: &StagedWrites,
        error: fn(&str) -> ClientError,
    ) {
        if topics.is_empty() {
            return;
        }
        for ((staged, dead_letters), number) in writes.records().zip(self.first..) {
            let mut written = topics_of(staged, dead_letters).into_iter();
            if let Some(topic) = written.find(|topic| topics.contains(&**topic)) {
                let failure = NotWritten::message_error(error(&topic), &topic);
                self.rejected.push((number, failure));
            }
        }
    }

    /// Waits for all delivery reports. librdkafka reports on every message before the deadline.
    fn wait_for_reports(&mut self, producers: &mut Producers, batches: &mut Batches) {
        while self.in_flight > 0 {
            if self.is_halted {
                // Batches behind a rejected one are requeued, and would only be reported when they time out.
                producers.purge(PurgeScope::Queued);
            }
            self.poll_reports(producers, batches, POLL_INTERVAL);
            if Instant::now() >= self.deadline {
                self.abort_error.get_or_insert(ClientError::timed_out());
                return;
            }
        }
        batches.clear_in_flight(self.abort_error.is_none() && self.rejected.is_empty());
    }

    fn poll_reports(
        &mut self,
        producers: &mut Producers,
        batches: &mut Batches,
        timeout: Duration,
    ) {
        self.apply_reports(producers.poll(timeout), batches);
    }

    pub(super) fn apply_reports(&mut self, reports: Vec<DeliveryReport>, batches: &mut Batches) {
        for DeliveryReport { number, result, .. } in reports {
            // Ignores a late report from an earlier transaction.
            if number < self.first {
                continue;
            }
            self.in_flight = self.in_flight.saturating_sub(1);
            match result {
                Ok(()) => self.unacknowledged = self.unacknowledged.saturating_sub(1),
                Err(failure) => {
                    self.is_halted |= !failure.error.is_denied();
                    self.record_failure(number, *failure, batches);
                }
            }
        }
    }

    fn record_failure(&mut self, number: u64, failure: NotWritten, batches: &mut Batches) {
        batches.record_delivery_failure(&failure.topic, &failure);
        self.has_failed |= !failure.is_purged();
        if failure.is_message_error() {
            self.rejected.push((number, failure));
        } else {
            self.abort_error.get_or_insert(failure.error);
        }
    }
}
