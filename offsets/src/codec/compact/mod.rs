//! The compact encoding: a map in little more than its entropy, with a checksum that binds it to its offset and
//! partition.
//!
//! ```text
//!     C0 .. C2 | u32 checksum | range-coded: offsets, holes, then hole, complete, hole, complete, .., hole
//!     |
//!     version 1, and what the checksum binds the map to:
//!     C0  base      C1  base, partition and topic name      C2  base, partition and topic id
//! ```
//!
//! The last complete run is omitted, since its length follows from the other runs. The checksum detects a map that was
//! copied to another partition or offset. Such a map would mark unprocessed records as complete.

mod coder;
mod runs;

use std::fmt;

use self::coder::{Coder, Reader, Writer};
use self::runs::{RunModel, digits};
use super::run_length::for_each_run;
use super::{Encoding, MapBuilder, Payload};
use crate::error::{DecodeError, NotCanonical};
use crate::hole_map::HoleMap;
use crate::offset::Offset;

/// The maximum number of holes in a compact map. Each takes 16 bytes of memory, while periodic holes take almost no
/// text.
const MAX_HOLES: u64 = 1 << 20;

/// The width of the field that holds a number's bit length minus one.
const BIT_LENGTH_FIELD_BITS: u32 = 6;

const CHECKSUM_BYTES: usize = 4;

const HEAD_BYTES: usize = 1 + CHECKSUM_BYTES;

/// The partition that a compact map belongs to.
#[doc(alias = "topic partition")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Partition<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The topic's id, most significant byte first. `None` if the brokers have none or it is not known.
    pub topic_id: Option<[u8; 16]>,
    /// The partition's number.
    pub number: i32,
}

/// The fields that a compact map's checksum covers, which determine where the map is valid.
#[doc(alias = "checksum scope")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bound {
    /// The committed offset only, in any partition.
    Offset = 0xC0,
    /// The committed offset, the partition and the name of its topic.
    TopicName = 0xC1,
    /// The committed offset, the partition and the id of its topic. A recreated topic has a new id.
    TopicId = 0xC2,
}

impl Bound {
    const ALL: [Self; 3] = [Self::Offset, Self::TopicName, Self::TopicId];

    /// Returns the fields that a map's checksum covers, or `None` if `payload` has no checksum.
    pub fn of(payload: &[u8]) -> Option<Self> {
        let first = *payload.first()?;
        let mut all = Self::ALL.into_iter();
        all.find(|bound| first == bound.magic() || first == bound.key_offsets_magic())
    }

    /// Returns the bound that uses all that is known of the partition.
    pub(super) fn strongest(partition: Option<&Partition<'_>>) -> Self {
        match partition {
            None => Self::Offset,
            Some(partition) if partition.topic_id.is_none() => Self::TopicName,
            Some(_) => Self::TopicId,
        }
    }

    pub(super) const fn magic(self) -> u8 {
        self as u8
    }

    /// Returns the magic byte of a payload with key offsets: D0 to D2.
    pub(super) const fn key_offsets_magic(self) -> u8 {
        self.magic() + 0x10
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offset => "offset",
            Self::TopicName => "offset, partition and topic name",
            Self::TopicId => "offset, partition and topic id",
        })
    }
}

/// Returns the checksum of a body, or `None` if `partition` is missing a field that `magic` binds it to.
fn checksum(
    magic: u8,
    partition: Option<&Partition<'_>>,
    committed: Offset,
    body: &[u8],
) -> Option<[u8; CHECKSUM_BYTES]> {
    let bound = Bound::of(&[magic])?;
    let mut sum = crc32c::crc32c(&[magic]);
    let mut add = |bytes: &[u8]| sum = crc32c::crc32c_append(sum, bytes);
    add(&committed.get().to_be_bytes());
    if bound != Bound::Offset {
        let partition = partition?;
        add(&partition.number.to_be_bytes());
        match bound {
            Bound::TopicId => add(&partition.topic_id?),
            _ => add(partition.topic.as_bytes()),
        }
    }
    add(body);
    Some(sum.to_be_bytes())
}

/// Returns the magic byte, the checksum and the body. `magic` must be that of [`Bound::strongest`].
pub(super) fn seal(
    magic: u8,
    partition: Option<&Partition<'_>>,
    committed: Offset,
    body: &[u8],
) -> Vec<u8> {
    let checksum = checksum(magic, partition, committed, body).unwrap_or_default();
    [&[magic][..], &checksum, body].concat()
}

/// Returns the body of a non-empty `payload`. If `partition` is `None`, a checksum that needs the partition is not
/// verified.
pub(super) fn unseal<'p>(
    encoding: Encoding,
    payload: &'p [u8],
    partition: Option<&Partition<'_>>,
    committed: Offset,
) -> Result<&'p [u8], DecodeError> {
    let magic = payload[0];
    let bound = Bound::of(payload).ok_or(DecodeError::UnknownMagic { magic })?;
    let Some((head, body)) = payload.split_first_chunk::<HEAD_BYTES>() else {
        return Err(DecodeError::Truncated {
            form: encoding.name(),
            needed: CHECKSUM_BYTES as u64,
            actual: payload.len() - 1,
        });
    };
    let is_checked = partition.is_some() || bound == Bound::Offset;
    let checksum = checksum(magic, partition, committed, body);
    if is_checked && checksum.is_none_or(|checksum| checksum != head[1..]) {
        return Err(DecodeError::BadCheck { bound });
    }
    Ok(body)
}

/// Returns the compact bytes of `map`, for a text of [`Alphabet::Dense`](crate::text::Alphabet::Dense). Equal maps of
/// one partition have equal bytes.
///
/// The checksum covers the topic's id, or its name if the id is not known. Without a partition, the checksum covers
/// only the committed offset.
///
/// The bytes are empty for a caught-up map, as with [`encode_payload`](super::encode_payload), and for a map with more
/// than 1,048,576 holes.
pub fn encode_compact(map: &HoleMap, partition: Option<&Partition<'_>>) -> Payload {
    if map.is_caught_up() || map.holes().len() as u64 > MAX_HOLES {
        return Payload::NOTHING;
    }
    let magic = Bound::strongest(partition).magic();
    Payload {
        bytes: seal(magic, partition, map.base(), &write(map)),
        encoding: Encoding::Compact,
    }
}

/// Decodes a compact map from a non-empty `payload`.
pub(super) fn read(
    payload: &[u8],
    partition: Option<&Partition<'_>>,
    map: &mut MapBuilder,
) -> Result<(), DecodeError> {
    let coded = unseal(Encoding::Compact, payload, partition, map.base)?;
    let mut coder = Reader::new(coded);
    read_runs(&mut coder, map)?;
    if coder.is_canonical() {
        Ok(())
    } else {
        Err(DecodeError::NotCanonical(NotCanonical::Coding))
    }
}

fn read_runs(coder: &mut Reader<'_>, map: &mut MapBuilder) -> Result<(), DecodeError> {
    const INVALID: DecodeError = DecodeError::NotCanonical(NotCanonical::Coding);
    let offsets = code_positive_integer(coder, 1);
    map.extend(offsets)?;
    let holes = code_positive_integer(coder, 1);
    if holes > MAX_HOLES {
        return Err(DecodeError::TooManyHoles {
            holes,
            limit: MAX_HOLES,
        });
    }
    if holes > offsets.div_ceil(2) {
        return Err(INVALID);
    }
    let mut runs = RemainingRuns::new(offsets, holes);
    let mut at = 0;
    loop {
        let end = at + runs.hole(coder, 0).ok_or(INVALID)?;
        map.hole(at, end);
        if runs.holes == 0 {
            return Ok(());
        }
        at = end + runs.complete(coder, 0).ok_or(INVALID)?;
    }
}

fn write(map: &HoleMap) -> Vec<u8> {
    let mut coder = Writer::new();
    let holes = map.holes().len() as u64;
    code_positive_integer(&mut coder, map.span());
    code_positive_integer(&mut coder, holes);
    let mut runs = RemainingRuns::new(map.span(), holes);
    let mut is_hole = true;
    for_each_run(map, |run| {
        if is_hole {
            runs.hole(&mut coder, run);
        } else if runs.holes > 0 {
            runs.complete(&mut coder, run);
        }
        is_hole = !is_hole;
    });
    coder.finish()
}

/// Codes a positive number of any size.
fn code_positive_integer(coder: &mut impl Coder, value: u64) -> u64 {
    let digits_after_first = coder.bits(digits(value) as u64 - 1, BIT_LENGTH_FIELD_BITS) as u32;
    1 << digits_after_first | coder.bits(value, digits_after_first)
}

/// The runs that remain to be coded.
#[derive(Debug)]
struct RemainingRuns {
    offsets: u64,
    holes: u64,
    incomplete: RunModel,
    complete: RunModel,
}

impl RemainingRuns {
    /// Returns the runs of a map with `holes` holes. `holes` must be at least 1, and `offsets` must leave room for a
    /// complete offset between any two holes.
    fn new(offsets: u64, holes: u64) -> Self {
        Self {
            offsets,
            holes,
            incomplete: RunModel::with_expected_length(1),
            complete: RunModel::with_expected_length((offsets - holes) / holes),
        }
    }

    fn hole(&mut self, coder: &mut impl Coder, length: u64) -> Option<u64> {
        self.holes -= 1;
        let max = self.offsets - 2 * self.holes;
        let length = self.incomplete.code(coder, length, max)?;
        self.offsets -= length;
        Some(length)
    }

    /// Codes the complete run before a hole.
    fn complete(&mut self, coder: &mut impl Coder, length: u64) -> Option<u64> {
        let max = self.offsets - (2 * self.holes - 1);
        let length = self.complete.code(coder, length, max)?;
        self.offsets -= length;
        Some(length)
    }
}
