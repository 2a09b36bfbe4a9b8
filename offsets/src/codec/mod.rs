//! The hole map codec. It chooses the shortest encoding to write, and decodes all of them.
//!
//! The length of each uncompressed encoding follows from three numbers: offsets, runs and the longest run. So an
//! encoding is built only if it is the shortest, or may be the shortest once compressed.
//!
//! ```text
//!     HoleMap --> MapStats --> the shortest plain form -.
//!                   '-----> compressed candidates ------+--> magic | body --> Base64
//!
//!     Base64 --> magic | body --> (inflate) --> body --> MapBuilder --> HoleMap
//! ```
//!
//! Dense text (15 bits per character) has its own encoding: see [`encode_compact`].

mod bit_set;
mod compact;
mod compressed;
mod encoding;
mod key_offsets;
mod run_length;
mod zstd;

pub use compact::{Bound, Partition, encode_compact};
pub use encoding::Encoding;
pub use key_offsets::encode_progress;

use crate::error::{DecodeError, NotCanonical};
use crate::hole_map::HoleMap;
use crate::offset::{Offset, OffsetRange};
use crate::progress::Progress;
use crate::text::{self, Alphabet};
use encoding::Form;

/// An encoded map as bytes, before Base64 or dense text encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    /// The magic byte and the body. Empty for a caught-up map, and for one that is too wide or has too many holes.
    pub bytes: Vec<u8>,
    /// The chosen encoding.
    pub encoding: Encoding,
}

impl Payload {
    const NOTHING: Self = Self {
        bytes: Vec::new(),
        encoding: Encoding::None,
    };
}

/// An encoded map as an offset metadata string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// The metadata string. Empty for a caught-up map.
    pub text: String,
    /// The chosen encoding.
    pub encoding: Encoding,
}

/// A decoded hole map.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded {
    /// The map. Its base is the committed offset. If the text has key offsets, it is [clipped](Progress::clipped) at the
    /// lowest.
    pub map: HoleMap,
    /// The whole map together with the offsets of deferred keys, if the text has any.
    pub with_key_offsets: Option<Progress>,
    /// The encoding of the text.
    pub encoding: Encoding,
}

impl Decoded {
    /// Returns the whole map, with any key offsets.
    pub fn into_progress(self) -> Progress {
        self.with_key_offsets.unwrap_or_else(|| self.map.into())
    }
}

/// The numbers that determine the length of every uncompressed encoding.
#[derive(Clone, Copy, Debug)]
struct MapStats {
    offsets: u64,
    runs: u64,
    max_run_len: u64,
}

impl MapStats {
    /// Returns the shape of a map that is not caught up.
    fn of(map: &HoleMap) -> Self {
        let mut shape = Self {
            offsets: map.span(),
            runs: 0,
            max_run_len: 0,
        };
        run_length::for_each_run(map, |run| {
            shape.runs += 1;
            shape.max_run_len = shape.max_run_len.max(run);
        });
        shape
    }

    /// Returns the shortest uncompressed encoding and its body length. On a tie, the first in [`Form::ALL`] wins.
    /// `None` if the map is too wide for every encoding.
    fn shortest(&self) -> Option<(Form, usize)> {
        Form::ALL
            .into_iter()
            .filter_map(|form| Some((form, self.body_len(form)?)))
            .min_by_key(|&(_, len)| len)
    }

    /// Returns the uncompressed body length, or `None` if the map overflows the encoding's integers.
    fn body_len(&self, form: Form) -> Option<usize> {
        let len = match form {
            Form::RunLength(width) => {
                (self.max_run_len <= width.max()).then(|| self.runs * width.bytes() as u64)
            }
            Form::BitSet(width) => (self.offsets <= width.max())
                .then(|| width.bytes() as u64 + self.offsets.div_ceil(8) + 1),
        }?;
        usize::try_from(len).ok()
    }
}

/// Encodes `map` in the shortest of Java's encodings. Equal maps give equal texts.
///
/// A map without holes encodes as the empty string. So does a map that is too wide for every encoding, with a span of
/// 2^31 offsets or more; [`plain_text_len`] distinguishes the two cases.
pub fn encode(map: &HoleMap) -> Encoded {
    let payload = encode_payload(map);
    Encoded {
        text: text::write(&payload.bytes),
        encoding: payload.encoding,
    }
}

/// Returns the bytes that [`encode`] puts into the text.
pub fn encode_payload(map: &HoleMap) -> Payload {
    if map.is_caught_up() {
        return Payload::NOTHING;
    }
    let shape = MapStats::of(map);
    let Some((form, len)) = shape.shortest() else {
        return Payload::NOTHING;
    };
    let (encoding, body) = match compressed::shortest(map, &shape, len) {
        Some((form, frame)) => (form.compressed(), frame),
        None => (form.plain(), write_body(map, form, len)),
    };
    let mut bytes = Vec::with_capacity(1 + body.len());
    bytes.extend(encoding.magic());
    bytes.extend_from_slice(&body);
    Payload { bytes, encoding }
}

/// Returns the length of the shortest uncompressed text of `map` in characters. The text of [`encode`] is never longer.
/// Nothing is encoded, so the cost grows only with the number of holes.
///
/// Returns `usize::MAX` for a map that is too wide for every encoding.
pub fn plain_text_len(map: &HoleMap) -> usize {
    if map.is_caught_up() {
        return 0;
    }
    MapStats::of(map)
        .shortest()
        .map_or(usize::MAX, |(_, len)| text::chars_of(1 + len))
}

fn write_body(map: &HoleMap, form: Form, len: usize) -> Vec<u8> {
    match form {
        Form::RunLength(width) => run_length::write(map, width, len),
        Form::BitSet(width) => bit_set::write(map, width, len),
    }
}

/// Decodes the hole map that was committed with the offset `committed`, from the bytes of a text in `alphabet`: those of
/// [`encode_payload`], [`encode_compact`] or [`encode_progress`]. `keyway-rider` reads whole texts, which may have a rider.
///
/// The map may span at most `max_window` offsets. No allocation is sized by a length that the payload declares.
///
/// With `partition`, a compact map is rejected unless its checksum proves that it belongs to that partition. A map that
/// is bound to a topic id is therefore rejected if `partition` has no id. Java's encodings have no checksum.
///
/// # Errors
/// If the payload is not exactly one map in a known encoding, or with [`DecodeError::BadCheck`] on a checksum mismatch.
pub fn decode_payload(
    alphabet: Alphabet,
    partition: Option<&Partition<'_>>,
    committed: Offset,
    payload: &[u8],
    max_window: u64,
) -> Result<Decoded, DecodeError> {
    if alphabet == Alphabet::Dense && key_offsets::starts(payload) {
        let progress = key_offsets::read(payload, partition, committed, max_window)?;
        return Ok(Decoded {
            map: progress.clipped(),
            with_key_offsets: Some(progress),
            encoding: Encoding::KeyOffsets,
        });
    }
    let mut map = MapBuilder::new(committed, max_window);
    let encoding = match payload.split_first() {
        None => Encoding::None,
        Some(_) if alphabet == Alphabet::Dense => {
            compact::read(payload, partition, &mut map)?;
            Encoding::Compact
        }
        Some((&magic, body)) => {
            let encoding = Encoding::from_magic(magic)?;
            if encoding.is_compressed() {
                let inflated = zstd::decompress(body, encoding.max_body_len(map.limit))?;
                read_body(encoding, &inflated, &mut map)?;
            } else {
                read_body(encoding, body, &mut map)?;
            }
            encoding
        }
    };
    Ok(Decoded {
        map: map.finish()?,
        with_key_offsets: None,
        encoding,
    })
}

fn read_body(encoding: Encoding, body: &[u8], map: &mut MapBuilder) -> Result<(), DecodeError> {
    match encoding.form() {
        Some(Form::RunLength(width)) => run_length::read(encoding.name(), body, width, map),
        Some(Form::BitSet(width)) => bit_set::read(encoding.name(), body, width, map),
        None => read_byte_array(body, map),
    }
}

/// Decodes the byte array encoding: one byte per offset. As in Java, 1 is complete and anything else incomplete.
///
/// Java writes this encoding only in its tests, since it is never the shortest. So there is no encoder for it here.
fn read_byte_array(body: &[u8], map: &mut MapBuilder) -> Result<(), DecodeError> {
    const COMPLETE: u8 = 1;
    map.extend(body.len() as u64)?;
    let mut at = 0;
    for run in body.chunk_by(|a, b| (*a == COMPLETE) == (*b == COMPLETE)) {
        let end = at + run.len() as u64;
        if run[0] != COMPLETE {
            map.hole(at, end);
        }
        at = end;
    }
    Ok(())
}

/// Collects the holes of a map during decoding.
#[derive(Debug)]
struct MapBuilder {
    base: Offset,
    /// The maximum span in offsets: `max_window`, or the offsets remaining up to [`Offset::MAX`] if fewer.
    limit: u64,
    span: u64,
    holes: Vec<OffsetRange>,
}

impl MapBuilder {
    fn new(base: Offset, max_window: u64) -> Self {
        let above = Offset::MAX.position() - base.position() + 1;
        Self {
            base,
            limit: max_window.min(above),
            span: 0,
            holes: Vec::new(),
        }
    }

    /// Adds `offsets` offsets to the span.
    fn extend(&mut self, offsets: u64) -> Result<(), DecodeError> {
        let span = self.span.saturating_add(offsets);
        if span > self.limit {
            return Err(DecodeError::TooLarge {
                span,
                limit: self.limit,
            });
        }
        self.span = span;
        Ok(())
    }

    /// Appends the hole `first..end`, given as indices within the span. Holes must be added in order.
    fn hole(&mut self, first: u64, end: u64) {
        debug_assert!(first < end && end <= self.span);
        let base = self.base.position();
        self.holes.push(OffsetRange {
            first: Offset::from_position(base + first),
            last: Offset::from_position(base + end - 1),
        });
    }

    fn finish(self) -> Result<HoleMap, DecodeError> {
        let begins_complete = self.holes.first().is_none_or(|hole| hole.first > self.base);
        if self.span > 0 && begins_complete {
            return Err(DecodeError::NotCanonical(NotCanonical::BaseComplete));
        }
        Ok(HoleMap::from_sorted(
            self.base,
            self.base.position() + self.span,
            self.holes,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shortest(offsets: u64, runs: u64, max_run_len: u64) -> Option<(Encoding, usize)> {
        let shape = MapStats {
            offsets,
            runs,
            max_run_len,
        };
        shape.shortest().map(|(form, len)| (form.plain(), len))
    }

    #[test]
    fn ties_follow_preference_order() {
        // Two-byte runs take 2 x 4 = 8 bytes, and tie with the short bit set at 2 + 5 + 1.
        assert_eq!(shortest(40, 4, 10), Some((Encoding::RunLength, 8)));
        assert_eq!(shortest(32, 4, 10), Some((Encoding::BitSet, 7)));
        // A run that overflows two bytes leaves only the four-byte encodings, which tie: runs take 4 x 2000 bytes, the
        // bit set 4 + 7995 + 1.
        assert_eq!(
            shortest(63_960, 2000, 32_768),
            Some((Encoding::RunLengthV2, 8000))
        );
        assert_eq!(
            shortest(63_952, 2000, 32_768),
            Some((Encoding::BitSetV2, 7999))
        );
        // Two-byte runs take 2 x 4050 bytes, and tie with the wide bit set at 4 + 8095 + 1.
        assert_eq!(
            shortest(64_760, 4050, 32_767),
            Some((Encoding::RunLength, 8100))
        );
    }

    #[test]
    fn encodings_stop_at_integer_limits() {
        let wide = u64::from(i32::MAX.unsigned_abs());
        assert_eq!(shortest(wide, 1, wide), Some((Encoding::RunLengthV2, 4)));
        assert_eq!(
            shortest(wide + 1, 2, wide),
            Some((Encoding::RunLengthV2, 8))
        );
        assert_eq!(shortest(wide + 1, 1, wide + 1), None);
        assert_eq!(shortest(u64::MAX >> 1, 2, u64::MAX >> 2), None);
    }
}
