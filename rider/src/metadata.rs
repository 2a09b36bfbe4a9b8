//! Decodes a commit's offset metadata. [`Metadata::decode`] is the only reader, for the engine and the `keyway` command.

use keyway_offsets::text::Alphabet;
use keyway_offsets::{Bound, DecodeError, Decoded, Offset, Partition, Progress, decode_payload};
use thiserror::Error;

use crate::envelope::{self, EnvelopeFault};
use crate::rider::Rider;

/// The policy for unusable offset metadata: another program's text, a corrupt map or envelope, or a map that does not
/// match the log.
#[doc(alias = "invalid metadata policy")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum BadMetadata {
    /// Start at the committed offset as if there were no metadata. Records that were complete above it run again. This
    /// is counted, and logged once per partition. A rider next to a corrupt map is still read.
    #[default]
    Ignore,
    /// Stop with a typed error.
    Fail,
}

/// The outer format of a metadata string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TextFormat {
    /// The empty string.
    Empty,
    /// Base64. Any text that is neither empty nor dense is treated as Base64.
    Base64,
    /// Dense text, with 15 bits per character.
    Dense,
}

impl TextFormat {
    /// Returns the name in the output of the `keyway` command.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Base64 => "base64",
            Self::Dense => "dense",
        }
    }
}

/// The error from decoding an offset metadata string.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// The map or its text encoding is corrupt, or the map belongs to another partition or offset.
    #[error(transparent)]
    Map(#[from] DecodeError),
    /// The rider's envelope can't be parsed.
    #[error("bad rider envelope: {0}")]
    Envelope(#[from] EnvelopeFault),
}

impl MetadataError {
    /// Returns the name of the error in the output of the `keyway` command.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Map(error) => error.name(),
            Self::Envelope(EnvelopeFault::Nested) => "nested_envelope",
            Self::Envelope(_) => "bad_envelope",
        }
    }
}

/// The decoded offset metadata of one commit.
#[doc(alias = "offset metadata")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metadata {
    /// The hole map and any key offsets. If it is corrupt, the rider can still be read.
    pub map: Result<Decoded, MetadataError>,
    /// The rider.
    pub rider: Rider,
    /// The outer format of the text.
    pub format: TextFormat,
}

impl Metadata {
    /// Decodes the offset metadata that was committed with the offset `committed`.
    ///
    /// `text` is bytes, since other programs may write metadata that is not UTF-8. The map may span at most `max_window`
    /// offsets. No allocation is sized by a length that the text declares.
    ///
    /// With `partition`, a compact map is rejected unless its checksum proves that it belongs there. If that checksum covers
    /// the topic id, `partition` needs the id too. The rider is read in any case.
    pub fn decode(
        partition: Option<&Partition<'_>>,
        committed: Offset,
        text: &[u8],
        max_window: u64,
    ) -> Self {
        let alphabet = Alphabet::of(text);
        let format = match alphabet {
            _ if text.is_empty() => TextFormat::Empty,
            Alphabet::Base64 => TextFormat::Base64,
            Alphabet::Dense => TextFormat::Dense,
        };
        let of = |map, rider| Self { map, rider, format };
        let payload = match alphabet.read(text) {
            Ok(payload) => payload,
            Err(fault) => return of(Err(DecodeError::BadText(fault).into()), Rider::None),
        };
        let (inner, rider) = match envelope::is_envelope(&payload).then(|| envelope::open(&payload))
        {
            None => (&payload[..], Rider::None),
            Some(Err(fault)) => return of(Err(fault.into()), Rider::Unreadable),
            Some(Ok(([], inner))) => (inner, Rider::Dropped),
            Some(Ok((rider, inner))) => (inner, Rider::Present(rider.to_vec())),
        };
        let map = decode_payload(alphabet, partition, committed, inner, max_window);
        of(map.map_err(MetadataError::from), rider)
    }

    /// Returns the whole hole map, with any key offsets.
    ///
    /// # Errors
    /// If the map is unusable.
    pub fn into_progress(self) -> Result<Progress, MetadataError> {
        self.map.map(Decoded::into_progress)
    }

    /// Returns the rider for a reader that expects one. Text that can't be decoded may have had one.
    pub fn expected_rider(&self) -> Rider {
        use DecodeError::{BadCheck, KafkaStreams, TooLarge, TooManyHoles};
        match (&self.rider, &self.map) {
            // These are intact, and have no envelope.
            (
                Rider::None,
                Err(MetadataError::Map(
                    KafkaStreams { .. } | BadCheck { .. } | TooLarge { .. } | TooManyHoles { .. },
                )),
            ) => Rider::None,
            (Rider::None, Err(_)) => Rider::Unreadable,
            (rider, _) => rider.clone(),
        }
    }
}

/// Decodes the offset metadata that was committed with the offset `committed`: [`Metadata::decode`] for any partition.
pub fn read(committed: Offset, text: &[u8], max_window: u64) -> Metadata {
    Metadata::decode(None, committed, text, max_window)
}

/// Returns the fields that the checksum of the map in `text` covers, or `None` if there is no map with a checksum.
pub fn bound_of(text: &[u8]) -> Option<Bound> {
    let payload = match Alphabet::of(text) {
        Alphabet::Dense => Alphabet::Dense.read(text).ok()?,
        Alphabet::Base64 => return None,
    };
    if envelope::is_envelope(&payload) {
        let (_, inner) = envelope::open(&payload).ok()?;
        return Bound::of(inner);
    }
    Bound::of(&payload)
}
