//! The two formats in which a commit stores its hole map, and the limits that follow from each.

use keyway_offsets::Limits;
use keyway_offsets::text::Alphabet;

use crate::commit_text::guaranteed_bytes;
use crate::envelope::HEADER_BYTES;

/// The maximum length of a string in Kafka's protocol, in bytes.
const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// The longest dense text. Each of its characters takes three bytes.
pub(crate) const MAX_DENSE_CHARS: usize = MAX_STRING_BYTES / 3;

/// The format of the hole map in the offset metadata. Readers accept both, whichever is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MapFormat {
    /// Range-coded, in dense text, with a checksum that binds the map to its committed offset. A map that MirrorMaker 2
    /// has copied to a translated offset is rejected. Java's Parallel Consumer can't read it.
    #[default]
    Compact,
    /// The Base64 format of Java's Parallel Consumer. It has no checksum: copied
    /// to a translated offset, it marks the wrong records as complete, and they never run.
    Java,
}

impl MapFormat {
    /// Returns the format's alphabet.
    pub const fn alphabet(self) -> Alphabet {
        match self {
            Self::Compact => Alphabet::Dense,
            Self::Java => Alphabet::Base64,
        }
    }

    /// Returns the limits for a text of this format, given the broker's. They differ only where the broker's cap is
    /// longer than a dense text can be; a rider still has its [`guaranteed_bytes`] above the threshold then.
    pub fn limits(self, broker: &Limits) -> Limits {
        if self == Self::Java || broker.cap_chars <= MAX_DENSE_CHARS {
            return *broker;
        }
        let guaranteed = guaranteed_bytes(&broker.lowered_to(MAX_STRING_BYTES));
        let rider_chars = Alphabet::Dense.chars_of(HEADER_BYTES + guaranteed);
        let limits = broker.lowered_to(MAX_DENSE_CHARS);
        let beside_rider = MAX_DENSE_CHARS.saturating_sub(rider_chars);
        Limits {
            threshold_chars: limits.threshold_chars.min(beside_rider),
            ..limits
        }
    }
}
