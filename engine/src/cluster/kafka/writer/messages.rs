//! The messages that are written for one record: its outputs, or its dead letter.

use crate::api::context::Shared;
use crate::api::dead_letters::{DeadLetters, Origin, OutgoingDeadLetter};
use crate::api::output::PackedOutputs;
use crate::api::record::{Message, Record};
use crate::cluster::causal_header::send_stamped;
use crate::kafka::{NotWritten, Producer};

/// The messages that are written for one record.
#[derive(Clone, Copy)]
pub(crate) enum Messages<'r> {
    Outputs {
        outputs: &'r PackedOutputs,
        of: &'r Message,
    },
    /// The record's dead letter, which is a single message.
    DeadLetter {
        record: &'r Record,
        to: &'r DeadLetters,
        origin: &'r Origin,
    },
}

impl<'r> Messages<'r> {
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Outputs { outputs, .. } => outputs.len(),
            Self::DeadLetter { .. } => 1,
        }
    }

    /// Returns the topic and the size in bytes of the message at `index`.
    pub(crate) fn get(self, index: usize) -> Option<(&'r str, usize)> {
        match self {
            Self::Outputs { outputs, .. } => outputs
                .get(index)
                .map(|output| (output.topic, output.size())),
            Self::DeadLetter { record, to, .. } => {
                (index == 0).then(|| (to.topic(), record.size()))
            }
        }
    }

    /// Returns the topic and the size in bytes of each message, in order.
    pub(crate) fn sizes(self) -> impl Iterator<Item = (&'r str, usize)> + use<'r> {
        (0..).map_while(move |index| self.get(index))
    }

    /// Passes the message at `index` to librdkafka, which copies it. Its delivery report carries `number`.
    ///
    /// `stamp` is the causes header, if causal delivery is enabled.
    pub(crate) fn produce(
        self,
        index: usize,
        number: u64,
        producer: &Producer,
        stamp: Option<&[u8]>,
        shared: &Shared,
    ) -> Result<(), NotWritten> {
        match self {
            Self::Outputs { outputs, of } => {
                let Some(output) = outputs.get(index) else {
                    return Ok(());
                };
                send_stamped(&output, Some(of), stamp, |message| {
                    producer.produce(message, number)
                })
            }
            Self::DeadLetter { record, to, origin } => {
                let now = shared.clock().wall_millis();
                let letter = OutgoingDeadLetter::of(record, to.form(), origin, now);
                let lineage = record.dead_letter_lineage(stamp);
                let headers = letter.headers(stamp, lineage.as_deref());
                producer.produce(&letter.outgoing(to.topic(), &headers), number)
            }
        }
    }
}
