//! Outputs and dead letters, written by themselves or in a transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyway_core::{
    Carried, CommitFinished, DeadLetter, LaneIndex, Sending, Sent, Staged, Transaction,
};

use super::MemoryCluster;
use crate::causal::Stamp;
use crate::dead_letters::{DeadLetters, Letter, Origin};
use crate::hooks::SendError;
use crate::jobs::commits::{
    Refusal, Speed, Transacted, TransactionJob, in_writing_order, letter_of, refuse,
};
use crate::jobs::sends::SendJob;
use crate::jobs::writer::{
    HELD_BACK, LetterJob, OutputsJob, Unsent, WriterReply, fail_attempt, tell, unsent_text,
};
use crate::kafka::{ClientError, NotWritten, TopicPartition};
use crate::output::Output;
use crate::record::{Message, Record};
use crate::testing::letters::TestLetter;
use crate::testing::outputs::TestOutput;

/// The text of an attempt that failed because the test refuses outputs.
const REFUSED: &str = "the test refuses outputs";

impl MemoryCluster {
    /// Writes the outputs of a record, unless the test or the engine refuses one.
    pub(super) fn send(
        &mut self,
        job: OutputsJob,
        failed: &mut BTreeSet<LaneIndex>,
    ) -> WriterReply {
        let OutputsJob {
            sending,
            outputs,
            stamp,
        } = job;
        let observer = Arc::clone(&self.observer);
        let observer = Some(&*observer);
        let lane = sending.at.lane;
        if failed.contains(&lane) {
            let sending = fail_attempt(sending, HELD_BACK, &self.shared, observer);
            return WriterReply::NotSent(sending);
        }
        if let Err(refused) = self.write_outputs(&outputs, Some(&sending.payload), &stamp) {
            let (failure, why) = *refused;
            failed.insert(lane);
            let sending = fail_attempt(sending, &why, &self.shared, observer);
            return WriterReply::Failed {
                sending: Unsent::Outputs(sending),
                failure,
            };
        }
        let Sending {
            at,
            payload,
            update,
            bytes,
            ..
        } = sending;
        payload.end_sends(None, &self.shared);
        tell(observer, &at, payload, &self.shared, |observer, record| {
            observer.done(record);
        });
        WriterReply::Acknowledged {
            sent: vec![Sent { at, update, bytes }],
            healed: outputs
                .iter()
                .map(|output| output.topic().to_string())
                .collect(),
        }
    }

    pub(super) fn write_alone(&mut self, SendJob { request, stamp }: SendJob) {
        self.has_moved = true;
        let written = self.write_outputs(&request.outputs, None, &stamp);
        request.answer(written.map_err(|refused| SendError::of(refused.0)));
    }

    /// Writes outputs up to the first that is refused: those before it are seen, as on Kafka.
    fn write_outputs(
        &mut self,
        outputs: &[Output],
        of: Option<&Message>,
        stamp: &Stamp,
    ) -> Result<(), Refused> {
        for output in outputs {
            let output = self.as_read(output, of, stamp)?;
            self.share(|| output.clone());
            self.log.outputs.push(output);
        }
        Ok(())
    }

    /// Returns an output as its readers would find it, or why it can't be written.
    fn as_read(
        &self,
        output: &Output,
        of: Option<&Message>,
        stamp: &Stamp,
    ) -> Result<TestOutput, Refused> {
        let read = TestOutput::of(output, of, stamp.as_deref()).map_err(|failure| {
            let why = unsent_text(&failure);
            Box::new((failure, why))
        })?;
        match &self.log.refuses_outputs {
            Some(refuses) if refuses(&read) => Err(refused_by_the_test(output.topic())),
            _ => Ok(read),
        }
    }

    /// Makes a record of a message, if the log is shared.
    fn share(&mut self, message: impl FnOnce() -> TestOutput) {
        if self.log.is_shared {
            let now = self.shared.clock().wall_millis();
            let (partition, end) = self.log.records.produce(message(), now);
            self.ends.insert(partition, end);
        }
    }

    /// Writes a dead letter, unless the test refuses them.
    pub(super) fn write_letter(&mut self, job: LetterJob) -> WriterReply {
        let LetterJob {
            letter,
            to,
            origin,
            stamp,
        } = job;
        if self.log.refuses_letters {
            return WriterReply::LetterFailed {
                letter,
                topic: to.topic().into(),
                error: ClientError::missing_topic(to.topic()),
            };
        }
        let DeadLetter { at, payload, .. } = letter;
        let record = Record::new(payload, &at, 0, Arc::clone(&self.shared));
        self.bury(&record, &to, &origin, &stamp);
        WriterReply::LetterWritten(at)
    }

    fn bury(&mut self, record: &Record, to: &DeadLetters, origin: &Origin, stamp: &Stamp) {
        let wall = self.shared.clock().wall_millis();
        let letter = Letter::of(record, to.form(), origin, wall);
        let letter = TestLetter::of(to.topic(), &letter, stamp.as_deref());
        self.share(|| letter.to_output());
        self.log.letters.push(letter);
        self.observer.dead(record);
    }

    /// Refuses a record of a transaction whose outputs or dead letter can't be written.
    fn refuse(&self, staged: &mut Staged<Message>, stamp: &Stamp) -> Option<Refusal> {
        let refused = match &staged.carried {
            Carried::Outputs(message) => message.read_outputs(|outputs| {
                outputs
                    .iter()
                    .find_map(|output| self.as_read(output, Some(message), stamp).err())
            }),
            Carried::Letter { .. } => self.log.refuses_letters.then(|| refused_by_the_test("")),
            Carried::Nothing => None,
        };
        let (failure, why) = *refused?;
        let observer = Some(&*self.observer);
        Some(refuse(staged, failure, &why, &self.shared, observer))
    }

    /// Commits a transaction, or aborts it if a part of it is refused or of a partition that this member has `lost`.
    pub(super) fn commit_with_writes(
        &mut self,
        job: TransactionJob,
        lost: Option<&TopicPartition>,
    ) -> Transacted {
        let TransactionJob {
            transaction: Transaction { plan, mut staged },
            names,
            letters,
            origin,
            stamp,
        } = job;
        let all = staged.iter_mut().flatten();
        let refusals: Vec<_> = all
            .filter_map(|staged| self.refuse(staged, &stamp))
            .collect();
        let before = self.log.outputs.len();
        // A held transaction may come after its partitions were given back.
        let is_lost = lost.is_some_and(|lost| names.contains(lost))
            || !self.composer.owned.holds_all(plan.partitions.iter());
        let is_aborted = self.log.aborts > 0;
        self.log.aborts = self.log.aborts.saturating_sub(1);
        self.ends.clear();
        let finished = match refusals.is_empty() && !is_lost && !is_aborted {
            true => {
                let partitions = staged.iter_mut().zip(&letters);
                let records = partitions
                    .flat_map(|(staged, to)| staged.iter_mut().map(move |staged| (staged, to)));
                for (staged, to) in in_writing_order(records, &stamp) {
                    self.write_staged(staged, to.as_ref(), &origin, &stamp);
                }
                self.store(&plan, &names, None)
            }
            false => CommitFinished::aborted(&plan),
        };
        Transacted {
            finished,
            staged,
            refusals,
            healed: self.log.outputs[before..]
                .iter()
                .map(|output| output.topic.clone())
                .collect(),
            speed: Speed::Usual,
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
            // Checked before: a transaction with a refused output is aborted.
            let _ =
                message.read_outputs(|outputs| self.write_outputs(outputs, Some(message), stamp));
        }
        if let (Some(record), Some(to)) = (letter_of(staged, &self.shared), to) {
            self.bury(&record, to, origin, stamp);
        }
    }
}

/// The reason why a message can't be written, and the text of the failed attempt at its record.
type Refused = Box<(NotWritten, String)>;

fn refused_by_the_test(topic: &str) -> Refused {
    let failure = NotWritten::of_the_message(ClientError::missing_topic(topic), topic);
    Box::new((failure, REFUSED.to_owned()))
}
