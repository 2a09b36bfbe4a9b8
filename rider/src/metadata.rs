//! Decodes a commit's offset metadata. All readers use this module: the engine's restore, the `keyway` command and
//! [`decode_rider`].

use keyway_offsets::text::Alphabet;
use keyway_offsets::{
    Bound, DEFAULT_MAX_WINDOW, DecodeError, Decoded, Encoding, Offset, Partition, Progress,
    decode_progress,
};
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
pub struct Metadata {
    /// The hole map, up to the lowest key offset if there is one. If it is corrupt, the rider can still be read.
    pub map: Result<Decoded, MetadataError>,
    /// The rider.
    pub rider: Rider,
    /// The outer format of the text.
    pub format: TextFormat,
}

impl Metadata {
    /// Returns the rider for a reader that expects one. Text that can't be decoded may have had one.
    #[doc(hidden)]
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

/// Decodes the offset metadata that was committed with the offset `committed`.
///
/// `text` is bytes, since other programs may write metadata that is not UTF-8. The map may span at most `max_window`
/// offsets. No allocation is sized by a length that the text declares.
///
/// A compact map that was copied from another partition is accepted here. [`read_for`] rejects it.
pub fn read(committed: Offset, text: &[u8], max_window: u64) -> Metadata {
    read_checked(None, committed, text, max_window)
}

/// Like [`read`], but rejects a compact map whose checksum does not prove that it belongs to `partition`. The rider is
/// still read.
///
/// [`bound_of`] shows whether the checksum covers the topic id. If so, the map is rejected unless `partition` has the
/// id.
pub fn read_for(
    partition: &Partition<'_>,
    committed: Offset,
    text: &[u8],
    max_window: u64,
) -> Metadata {
    read_checked(Some(partition), committed, text, max_window)
}

/// Returns the hole map of a commit together with its key offsets. [`read`] and [`read_for`] have no keys, so they
/// return the map only up to the lowest key offset.
///
/// # Errors
/// If [`read_for`] finds the map unusable or, without a `partition`, [`read`] does.
pub fn read_progress(
    partition: Option<&Partition<'_>>,
    committed: Offset,
    text: &[u8],
    max_window: u64,
) -> Result<Progress, MetadataError> {
    let (decoded, _) = decode_text(partition, committed, text, max_window);
    decoded.map(|(progress, _)| progress)
}

pub(crate) fn read_checked(
    partition: Option<&Partition<'_>>,
    committed: Offset,
    text: &[u8],
    max_window: u64,
) -> Metadata {
    let (decoded, rider) = decode_text(partition, committed, text, max_window);
    Metadata {
        map: decoded.map(|(progress, encoding)| Decoded {
            map: progress.clipped(),
            encoding,
        }),
        rider,
        format: match Alphabet::of(text) {
            _ if text.is_empty() => TextFormat::Empty,
            Alphabet::Base64 => TextFormat::Base64,
            Alphabet::Dense => TextFormat::Dense,
        },
    }
}

fn decode_text(
    partition: Option<&Partition<'_>>,
    committed: Offset,
    text: &[u8],
    max_window: u64,
) -> (Result<(Progress, Encoding), MetadataError>, Rider) {
    let alphabet = Alphabet::of(text);
    let payload = match alphabet.read(text) {
        Ok(payload) => payload,
        Err(fault) => return (Err(DecodeError::BadText(fault).into()), Rider::None),
    };
    let (inner, rider) = match envelope::is_envelope(&payload).then(|| envelope::open(&payload)) {
        None => (&payload[..], Rider::None),
        Some(Err(fault)) => return (Err(fault.into()), Rider::Unreadable),
        Some(Ok(([], inner))) => (inner, Rider::Dropped),
        Some(Ok((rider, inner))) => (inner, Rider::Present(rider.to_vec())),
    };
    let decoded = decode_progress(alphabet, partition, committed, inner, max_window);
    (decoded.map_err(MetadataError::from), rider)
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

/// Returns the rider of a commit.
///
/// # Errors
/// Under [`BadMetadata::Fail`], if any part of the text can't be decoded. Under [`BadMetadata::Ignore`] there is no
/// error: an envelope around a corrupt map still yields its rider, and other text that can't be decoded gives
/// [`Rider::Unreadable`]. Kafka Streams' metadata has no rider.
pub fn decode_rider(
    committed: Offset,
    text: &[u8],
    policy: BadMetadata,
) -> Result<Rider, MetadataError> {
    let metadata = read(committed, text, DEFAULT_MAX_WINDOW);
    let rider = metadata.expected_rider();
    match (metadata.map, policy) {
        (Err(error), BadMetadata::Fail) => Err(error),
        _ => Ok(rider),
    }
}
