//! Writes outputs and dead letters to the in-memory log, with or without a transaction.

use std::sync::Arc;

use keyway_core::{
    Carried, CommitAnswer, CommitFinished, DeadLetter, Speed, Staged, Transaction, TransactionEnd,
};

use super::MemoryCluster;
use super::interleave::interleave;
use crate::api::dead_letters::{DeadLetters, Origin, OutgoingDeadLetter};
use crate::api::hooks::SendError;
use crate::api::output::{PackedOutput, PackedOutputs};
use crate::api::record::{Message, Record};
use crate::cluster::causal_header::{Stamp, send_stamped};
use crate::cluster::jobs::commits::{RejectedRecord, Transacted, TransactionJob};
use crate::cluster::jobs::writes::{
    DeadLetterJob, HELD_BACK, OutputsJob, SendJob, Unsent, WriterReply,
};
use crate::cluster::notify::{fail_attempt, send_error_text};
use crate::cluster::staged::{dead_letter_record, in_writing_order, reject_staged};
use crate::kafka::{ClientError, NotWritten, TopicPartition};
use crate::testing::letters::TestLetter;
use crate::testing::outputs::TestOutput;

/// The error of an attempt whose outputs the test rejects.
const REJECTION_MESSAGE: &str = "the test refuses outputs";

impl MemoryCluster {
    /// Writes the outputs of a record, unless the test or the engine rejects one.
    pub(super) fn send(&mut self, job: OutputsJob) -> WriterReply {
        let OutputsJob {
            sending,
            outputs,
            stamp,
        } = job;
        let observer = Arc::clone(&self.observer);
        let observer = Some(&*observer);
        let lane = sending.at.lane;
        if !sending.follows {
            self.rejected_lanes.remove(&lane);
        }
        if self.rejected_lanes.contains(&lane) {
            sending.payload.end_sends(Some(HELD_BACK), &self.shared);
            return WriterReply::NotSent(vec![sending]);
        }
        if let Err(refused) = self.write_outputs(&outputs, Some(&sending.payload), &stamp) {
            let (failure, why) = *refused;
            self.rejected_lanes.insert(lane);
            let sending = fail_attempt(sending, &why, &self.shared, observer);
            return WriterReply::Failed {
                sending: Unsent::Outputs(sending),
                failure,
            };
        }
        sending.payload.end_sends(None, &self.shared);
        WriterReply::Acknowledged {
            sent: vec![sending],
            recovered: outputs
                .iter()
                .map(|output| output.topic.to_string())
                .collect(),
        }
    }

    pub(super) fn write_standalone(&mut self, SendJob { request, stamp }: SendJob) {
        self.made_progress = true;
        let written = self.write_outputs(&PackedOutputs::new(&request.outputs), None, &stamp);
        request.set_result(written.map_err(|refused| SendError::of(refused.0)));
    }

    /// Writes outputs up to the first rejected one. Those before it stay visible, as on Kafka.
    fn write_outputs(
        &mut self,
        outputs: &PackedOutputs,
        of: Option<&Message>,
        stamp: &Stamp,
    ) -> Result<(), Rejection> {
        for output in outputs.iter() {
            let output = self.materialize(&output, of, stamp)?;
            self.append_if_shared(|| output.clone());
            self.log.outputs.push(output);
        }
        Ok(())
    }

    /// Returns an output as consumers would see it, or why it can't be written.
    fn materialize(
        &self,
        output: &PackedOutput<'_>,
        of: Option<&Message>,
        stamp: &Stamp,
    ) -> Result<TestOutput, Rejection> {
        let read = send_stamped(output, of, stamp.as_deref(), |message| {
            Ok(TestOutput::of(message))
        })
        .map_err(|failure| {
            let why = send_error_text(&failure);
            Box::new((failure, why))
        })?;
        match &self.log.rejects_outputs {
            Some(refuses) if refuses(&read) => Err(injected_rejection(output.topic)),
            _ => Ok(read),
        }
    }

    /// Appends a message to its topic, if the log is shared.
    fn append_if_shared(&mut self, message: impl FnOnce() -> TestOutput) {
        if self.log.is_shared && !self.writes_to_other_cluster {
            let now = self.shared.clock().wall_millis();
            let (partition, end) = self.log.records.produce(message(), now);
            self.ends.insert(partition, end);
        }
    }

    /// Writes a dead letter, unless the test rejects dead letters.
    pub(super) fn write_dead_letter(&mut self, job: DeadLetterJob) -> WriterReply {
        let DeadLetterJob {
            letter,
            to,
            origin,
            stamp,
        } = job;
        if self.log.rejects_dead_letters {
            return WriterReply::DeadLetterFailed {
                letter,
                topic: to.topic().into(),
                error: ClientError::missing_topic(to.topic()),
            };
        }
        let DeadLetter { at, payload, .. } = letter;
        let record = Record::new(payload, &at, 0, Arc::clone(&self.shared));
        self.append_dead_letter(&record, &to, &origin, &stamp);
        WriterReply::DeadLetterWritten(at)
    }

    fn append_dead_letter(
        &mut self,
        record: &Record,
        to: &DeadLetters,
        origin: &Origin,
        stamp: &Stamp,
    ) {
        let wall = self.shared.clock().wall_millis();
        let letter = OutgoingDeadLetter::of(record, to.form(), origin, wall);
        let lineage = record.dead_letter_lineage(stamp.as_deref());
        let letter = TestLetter::of(to.topic(), &letter, stamp.as_deref(), lineage.as_deref());
        self.append_if_shared(|| letter.to_output());
        self.log.dead_letters.push(letter);
        self.observer.dead(record);
    }

    /// Rejects a staged record whose outputs or dead letter can't be written.
    fn reject_staged(&self, staged: &mut Staged<Message>, stamp: &Stamp) -> Option<RejectedRecord> {
        let refused = match &staged.carried {
            Carried::Outputs(message) => message.read_outputs(|outputs| {
                outputs
                    .iter()
                    .find_map(|output| self.materialize(&output, Some(message), stamp).err())
            }),
            Carried::Letter { .. } => self
                .log
                .rejects_dead_letters
                .then(|| injected_rejection("")),
            Carried::Nothing => None,
        };
        let (failure, why) = *refused?;
        let observer = Some(&*self.observer);
        Some(reject_staged(staged, failure, &why, &self.shared, observer))
    }

    /// Commits a transaction, or aborts it if part of it is rejected or belongs to a partition that this member has
    /// `lost`.
    pub(super) fn commit_with_writes(
        &mut self,
        job: TransactionJob,
        lost: Option<&TopicPartition>,
    ) -> Transacted {
        let TransactionJob {
            transaction: Transaction { plan, mut staged },
            names,
            encoding,
            letters,
            origin,
            stamp,
            keeps_staging_order,
        } = job;
        let all = staged.iter_mut().flatten();
        let rejections: Vec<_> = all
            .filter_map(|staged| self.reject_staged(staged, &stamp))
            .collect();
        let before = self.log.outputs.len();
        // A transaction that the test has delayed may reach the broker after its partitions were revoked.
        let is_lost = lost.is_some_and(|lost| names.contains(lost))
            || !self.commit_builder.owned.owns_all(plan.partitions.iter());
        let is_aborted = self.log.pending_aborts > 0;
        self.log.pending_aborts = self.log.pending_aborts.saturating_sub(1);
        self.ends.clear();
        // As with a broker, riders are requested even for a transaction that then fails.
        let built = self.commit_builder.build_metadata(&plan, &names, &encoding);
        let finished = match built.filter(|_| rejections.is_empty() && !is_lost && !is_aborted) {
            Some(built) => {
                let partitions = staged.iter_mut().zip(names.iter().zip(&letters));
                let records = partitions
                    .flat_map(|(staged, of)| staged.iter_mut().map(move |staged| (staged, of)));
                let records =
                    in_writing_order(records, keeps_staging_order).map(|(staged, (name, to))| {
                        (self.output_order.stream(name, staged), (staged, to))
                    });
                for (staged, to) in interleave(&self.log.records, records) {
                    self.write_staged(staged, to.as_ref(), &origin, &stamp);
                }
                self.store_commit(&plan, &names, &built, None)
            }
            None => CommitFinished::aborted(&plan),
        };
        let mut answers = finished.partitions.iter().map(|part| part.answer);
        let is_stored = answers.any(|answer| answer == CommitAnswer::Stored);
        Transacted {
            end: TransactionEnd {
                finished,
                staged,
                speed: if is_stored {
                    Speed::Quick
                } else {
                    Speed::Usual
                },
            },
            rejections,
            recovered: self.log.outputs[before..]
                .iter()
                .map(|output| output.topic.clone())
                .collect(),
            got_no_response: false,
            ends: std::mem::take(&mut self.ends),
        }
    }

    fn write_staged(
        &mut self,
        staged: &mut Staged<Message>,
        to: Option<&DeadLetters>,
        origin: &Origin,
        stamp: &Stamp,
    ) {
        if let Carried::Outputs(message) = &staged.carried {
            // Can't fail: a transaction with a rejected output was aborted above.
            let _ =
                message.read_outputs(|outputs| self.write_outputs(outputs, Some(message), stamp));
        }
        if let (Some(record), Some(to)) = (dead_letter_record(staged, &self.shared), to) {
            self.append_dead_letter(&record, to, origin, stamp);
        }
    }
}

/// Why a message can't be written, and the error message for its record's failed attempt.
type Rejection = Box<(NotWritten, String)>;

fn injected_rejection(topic: &str) -> Rejection {
    let failure = NotWritten::message_error(ClientError::missing_topic(topic), topic);
    Box::new((failure, REJECTION_MESSAGE.to_owned()))
}
