//! The messages that are written for one record: its outputs, or its dead letter.

use crate::api::context::Shared;
use crate::api::dead_letters::{DeadLetters, Origin, OutgoingDeadLetter};
use crate::api::output::PackedOutputs;
use crate::api::record::{Message, Record};
use crate::cluster::causal_header::send_stamped;
use crate::kafka::{NotWritten, Outgoing, Producer};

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

    /// Returns the message at `index` if it has no headers and no timestamp. `stamp` is the causes header, if there is one.
    #[inline]
    pub(crate) fn plain(self, index: usize, stamp: Option<&[u8]>) -> Option<Outgoing<'r>> {
        match (self, stamp) {
            (Self::Outputs { outputs, .. }, None) => outputs.get(index)?.plain(),
            _ => None,
        }
    }

    /// Calls `read` with the message at `index`, which exists.
    ///
    /// # Errors
    /// If it has a reserved header.
    #[inline]
    pub(crate) fn read<T>(
        self,
        index: usize,
        stamp: Option<&[u8]>,
        shared: &Shared,
        read: impl FnOnce(&Outgoing<'_>) -> Result<T, NotWritten>,
    ) -> Result<T, NotWritten> {
        match self {
            Self::Outputs { outputs, of } => {
                let output = outputs.get(index).expect("the index is below `len`");
                send_stamped(&output, Some(of), stamp, read)
            }
            Self::DeadLetter { record, to, origin } => {
                let now = shared.clock().wall_millis();
                let letter = OutgoingDeadLetter::of(record, to.form(), origin, now);
                let lineage = record.dead_letter_lineage(stamp);
                let headers = letter.headers(stamp, lineage.as_deref());
                read(&letter.outgoing(to.topic(), &headers))
            }
        }
    }

    /// Passes the message at `index` to librdkafka, which copies it. Its delivery report carries `number`. If `place` returns
    /// no partition, librdkafka chooses one.
    pub(crate) fn produce(
        self,
        index: usize,
        place: impl FnOnce(&Outgoing<'_>) -> Option<i32>,
        number: u64,
        producer: &Producer,
        stamp: Option<&[u8]>,
        shared: &Shared,
    ) -> Result<(), NotWritten> {
        self.read(index, stamp, shared, |message| {
            let partition = place(message).or(message.partition);
            producer.produce(
                &Outgoing {
                    partition,
                    ..*message
                },
                number,
            )
        })
    }
}
