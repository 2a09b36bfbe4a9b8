//! Writing the messages of one transaction, until each has its delivery report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_core::Staged;

use super::writes::{StagedMessages, Writes, letter_of, refuse, topics_of};
use super::{ASK_AGAIN, Refusal, Transactor};
use crate::dead_letters::DeadLetters;
use crate::jobs::writer::{Batches, Producers, unsent_text};
use crate::kafka::{ClientError, Delivered, DeniedWhat, NotWritten};
use crate::panics::guarded;
use crate::record::Message;

/// The number of records to write before looking at delivery reports.
const LOOK_FOR_REPORTS: u64 = 1_000;

/// The longest wait for a broker's answer about rights. The broker knows them without asking anybody.
const RIGHTS_ANSWER: Duration = Duration::from_secs(2);

/// The messages of one transaction, while they are written and afterwards.
pub(super) struct Writing {
    /// The number of the first record. Those of the others follow in the order of [`Writes::records`].
    pub(super) first: u64,
    /// The number of messages without a delivery report.
    open: usize,
    /// The records with a message that can't be written, by number.
    pub(super) refused: Vec<(u64, NotWritten)>,
    /// The reason why the transaction can't be committed, if no record is to blame.
    pub(super) broken: Option<ClientError>,
    /// True once a batch has failed, after which librdkafka sends nothing more before the abort.
    is_halted: bool,
    /// The time at which the wait for delivery reports ends.
    deadline: Instant,
}

impl Transactor {
    /// Writes the records' messages, those of each lane in their order, and waits for every delivery report.
    pub(super) fn write(&mut self, writes: &mut Writes) -> Writing {
        let topics = &mut self.state.failing_topics;
        if topics.any_missing() {
            let wanted = writes.topics(|_| true);
            topics.look_for_missing(&mut self.producers, |topic| wanted.contains(topic));
        }
        let mut writing = Writing {
            first: self.state.last_number + 1,
            open: 0,
            refused: Vec::new(),
            broken: None,
            is_halted: false,
            deadline: Instant::now(),
        };
        // One message to a topic without rights would fail the whole transaction. So topics that were refused before are
        // checked first.
        let outlets = self.shared.outlets();
        let suspects = match outlets.any_refuse() {
            true => writes.topics(|topic| outlets.has_refused(topic)),
            false => BTreeSet::new(),
        };
        self.refuse_denied(&mut writing, &suspects, writes);
        if writing.refused.is_empty() {
            self.produce(&mut writing, writes);
        }
        if writing.refused.is_empty() && writing.broken.is_some() && self.is_denied() {
            self.refuse_denied(&mut writing, &writes.topics(|_| true), writes);
        }
        let refused = writing.refused.iter().map(|(_, failure)| failure);
        let denied: BTreeMap<_, _> = refused
            .filter(|failure| failure.error.is_denied())
            .map(|failure| (&failure.topic, &failure.error))
            .collect();
        for (topic, error) in denied {
            self.shared.outlets().refuse(topic, error);
        }
        writing
    }

    fn produce(&mut self, writing: &mut Writing, writes: &mut Writes) {
        writing.deadline = Instant::now() + self.transaction_timeout * 2;
        self.state.batches.all_reported(false);
        // Those of an aborted transaction.
        self.producers.take_ends();
        let (origin, stamp) = (writes.origin().clone(), writes.stamp().clone());
        for (staged, letters) in writes.records_mut() {
            self.state.last_number += 1;
            let messages = StagedMessages::of(staged, letters, &origin, &self.shared);
            if let Some(messages) = messages {
                self.produce_record(writing, &messages, stamp.as_deref());
            }
            if writing.broken.is_some() {
                break;
            }
            if self.state.last_number % LOOK_FOR_REPORTS == 0 {
                writing.take_reports(&self.producers, &mut self.state.batches, Duration::ZERO);
            }
        }
        writing.wait_for_reports(&self.producers, &mut self.state.batches);
        self.state.ends = self.producers.take_ends();
    }

    /// Gives the messages of the record with the latest number to librdkafka.
    fn produce_record(
        &mut self,
        writing: &mut Writing,
        messages: &StagedMessages<'_>,
        stamp: Option<&[u8]>,
    ) {
        let (number, batches) = (self.state.last_number, &mut self.state.batches);
        let sizes = messages.read(|messages| messages.sizes().collect::<Vec<_>>());
        for (index, (topic, bytes)) in sizes.iter().enumerate() {
            if batches.is_full_for(topic, *bytes) {
                writing.wait_for_reports(&self.producers, batches);
            }
            if writing.broken.is_some() {
                return;
            }
            let producer = match self.producers.current() {
                Ok(producer) => producer,
                Err(error) => {
                    writing.broken = Some(error);
                    return;
                }
            };
            let produced = messages
                .read(|messages| messages.produce(index, number, producer, stamp, &self.shared));
            match produced {
                Ok(()) => {
                    writing.open += 1;
                    batches.add(topic, *bytes);
                }
                Err(failure) => writing.note(number, failure, batches),
            }
        }
    }

    /// Returns true if the transaction failed because there is no right to write to one of its topics.
    ///
    /// librdkafka has discarded the messages then. It tells the reason only to an attempt to begin another transaction, which
    /// fails.
    fn is_denied(&mut self) -> bool {
        let begun = self.producers.current().map(|producer| producer.begin());
        let Ok(Err(refused)) = begun else {
            return false;
        };
        matches!(refused.error.denied_what(), Some(DeniedWhat::Topic(_)))
    }

    /// Refuses the records that write to a topic without the right to. `topics` are those to check.
    ///
    /// A coordinator refuses the whole transaction for one such topic, and does not tell which.
    fn refuse_denied(
        &mut self,
        writing: &mut Writing,
        topics: &BTreeSet<Arc<str>>,
        writes: &Writes,
    ) {
        if topics.is_empty() {
            return;
        }
        let names: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
        let asked = self
            .producers
            .current()
            .and_then(|producer| producer.rights_to_write(&names, RIGHTS_ANSWER));
        let rights = match asked {
            Ok(rights) => rights,
            Err(error) => {
                tracing::debug!(%error, "no answer about the rights to write to topics");
                return;
            }
        };
        let (may, may_not): (Vec<_>, Vec<_>) = rights.iter().partition(|(_, may)| *may);
        for (topic, _) in may {
            self.shared.outlets().take_again(topic);
        }
        let denied: BTreeSet<&str> = may_not.iter().map(|(topic, _)| topic.as_str()).collect();
        for ((staged, letters), number) in writes.records().zip(writing.first..) {
            let mut topics = topics_of(staged, letters).into_iter();
            if let Some(topic) = topics.find(|topic| denied.contains(&**topic)) {
                let failure = NotWritten::of_the_message(ClientError::no_right_to(&topic), &topic);
                writing.refused.push((number, failure));
            }
        }
    }

    /// Marks the records whose messages were refused, and notes the errors for their dead letters.
    pub(super) fn mark_refused(
        &self,
        writes: &mut Writes,
        first: u64,
        mut failures: Vec<(u64, NotWritten)>,
    ) -> Vec<Refusal> {
        failures.sort_by_key(|(number, _)| *number);
        failures.dedup_by_key(|(number, _)| *number);
        let mut failures = failures.into_iter().peekable();
        let observer = self.composer.observer.as_deref();
        let mark = |((staged, _), number): ((&mut Staged<Message>, Option<&DeadLetters>), u64)| {
            let (_, failure) = failures.next_if(|(failed, _)| *failed == number)?;
            let why = unsent_text(&failure);
            // Observers roll state back at a failure, and by now that may be the state of a later assignment.
            let is_late = self.shared.keeps_done() && !self.composer.owned.holds(&staged.at);
            let observer = observer.filter(|_| !is_late);
            Some(refuse(staged, failure, &why, &self.shared, observer))
        };
        writes.records_mut().zip(first..).filter_map(mark).collect()
    }

    /// Tells the observer of dead letters before anybody can read them. It hears of one again if the transaction is repeated.
    pub(super) fn tell_letters(&self, writes: &mut Writes) {
        let Some(observer) = self.composer.observer.as_deref() else {
            return;
        };
        let records = writes.records_mut();
        for record in records.filter_map(|(staged, _)| letter_of(staged, &self.shared)) {
            guarded(|| observer.dead(&record));
        }
    }
}

impl Writing {
    /// Waits for all delivery reports. librdkafka gives each message one before the deadline.
    fn wait_for_reports(&mut self, producers: &Producers, batches: &mut Batches) {
        while self.open > 0 {
            if self.is_halted {
                // Batches behind a refused one are queued again, and would get their reports only with their timeout.
                producers.discard_queued();
            }
            self.take_reports(producers, batches, ASK_AGAIN);
            if Instant::now() >= self.deadline {
                self.broken.get_or_insert(ClientError::no_answer());
                return;
            }
        }
        batches.all_reported(self.broken.is_none() && self.refused.is_empty());
    }

    fn take_reports(&mut self, producers: &Producers, batches: &mut Batches, timeout: Duration) {
        for Delivered { number, result } in producers.poll(timeout) {
            // A late report of an earlier transaction has no meaning any more.
            if number < self.first {
                continue;
            }
            self.open = self.open.saturating_sub(1);
            if let Err(failure) = result {
                self.is_halted |= !failure.error.is_denied();
                self.note(number, failure, batches);
            }
        }
    }

    fn note(&mut self, number: u64, failure: NotWritten, batches: &mut Batches) {
        batches.not_written(&failure.topic, &failure);
        match failure.is_of_the_message() {
            true => self.refused.push((number, failure)),
            false => {
                self.broken.get_or_insert(failure.error);
            }
        }
    }
}
