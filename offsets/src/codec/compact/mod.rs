//! The compact form: a map in few more bytes than its information needs, and a check that binds it to its place.
//!
//! ```text
//!     C0 .. C2 | u32 check | range-coded: offsets, holes, then hole, complete, hole, complete, .., hole
//!     |
//!     version 1, and the place that the check binds the map to:
//!     C0  base      C1  base, partition and topic name      C2  base, partition and topic id
//! ```
//!
//! The last complete run is not written, since its length follows from the others. The check finds a map that was
//! copied to another partition or offset. Such a map would count records as complete that nobody has handled.

mod coder;
mod runs;

use std::fmt;

use self::coder::{Coder, Reader, Writer};
use self::runs::{Lengths, digits};
use super::run_length::for_each_run;
use super::{Encoding, MapBuilder, Payload};
use crate::error::{DecodeError, NotCanonical};
use crate::hole_map::HoleMap;

/// The most holes of a compact map. Each takes 16 bytes of memory, while regular holes take next to no text.
const MOST_HOLES: u64 = 1 << 20;

/// The bits for the number of binary digits after a number's first one.
const DIGITS_BITS: u32 = 6;

const CHECK_BYTES: usize = 4;

const HEAD_BYTES: usize = 1 + CHECK_BYTES;

/// The partition that a compact map belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Partition<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The topic's id, most significant byte first. `None` if the brokers have none or it is not known.
    pub topic_id: Option<[u8; 16]>,
    /// The partition's number.
    pub number: i32,
}

/// The place that a compact map's check binds it to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bound {
    /// The committed offset, wherever that is.
    Offset = 0xC0,
    /// The committed offset, the partition and the name of its topic.
    TopicName = 0xC1,
    /// The committed offset, the partition and the id of its topic. A topic that is deleted and created again has
    /// another id.
    TopicId = 0xC2,
}

impl Bound {
    const ALL: [Self; 3] = [Self::Offset, Self::TopicName, Self::TopicId];

    /// Returns the place that a map is bound to, or `None` if `payload` is not a compact map.
    pub fn of(payload: &[u8]) -> Option<Self> {
        let first = *payload.first()?;
        Self::ALL.into_iter().find(|bound| bound.version() == first)
    }

    const fn version(self) -> u8 {
        self as u8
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

/// Returns the check of a map at `base`, or `None` if `partition` lacks what `bound` needs.
fn check(
    bound: Bound,
    partition: Option<&Partition<'_>>,
    base: i64,
    coded: &[u8],
) -> Option<[u8; CHECK_BYTES]> {
    let mut sum = crc32c::crc32c(&[bound.version()]);
    let mut add = |bytes: &[u8]| sum = crc32c::crc32c_append(sum, bytes);
    add(&base.to_be_bytes());
    if bound != Bound::Offset {
        let partition = partition?;
        add(&partition.number.to_be_bytes());
        match bound {
            Bound::TopicId => add(&partition.topic_id?),
            _ => add(partition.topic.as_bytes()),
        }
    }
    add(coded);
    Some(sum.to_be_bytes())
}

/// Returns the compact bytes of `map`, for a text of [`Alphabet::Dense`](crate::text::Alphabet::Dense). Equal maps of
/// one partition have equal bytes.
///
/// The map is bound to the topic's id, or to its name if the id is not known. Without a partition it is bound to its
/// offset alone.
///
/// The bytes are empty for a caught-up map, as with [`encode_payload`](super::encode_payload), and for a map with more
/// than 1,048,576 holes.
pub fn encode_compact(map: &HoleMap, partition: Option<&Partition<'_>>) -> Payload {
    let mut payload = Payload {
        bytes: Vec::new(),
        encoding: Encoding::None,
    };
    if map.is_caught_up() || map.holes().len() as u64 > MOST_HOLES {
        return payload;
    }
    let bound = match partition {
        None => Bound::Offset,
        Some(partition) if partition.topic_id.is_none() => Bound::TopicName,
        Some(_) => Bound::TopicId,
    };
    let coded = write(map);
    // Never `None`, since the bound was chosen by what is known.
    if let Some(check) = check(bound, partition, map.base().get(), &coded) {
        payload.bytes = Vec::with_capacity(HEAD_BYTES + coded.len());
        payload.bytes.push(bound.version());
        payload.bytes.extend_from_slice(&check);
        payload.bytes.extend_from_slice(&coded);
        payload.encoding = Encoding::Compact;
    }
    payload
}

/// Reads a compact map from `payload`, which must not be empty. If `partition` is `None`, a check that needs the
/// partition is skipped.
pub(super) fn read(
    payload: &[u8],
    partition: Option<&Partition<'_>>,
    map: &mut MapBuilder,
) -> Result<(), DecodeError> {
    let magic = payload[0];
    let bound = Bound::of(payload).ok_or(DecodeError::UnknownMagic { magic })?;
    let Some((head, coded)) = payload.split_first_chunk::<HEAD_BYTES>() else {
        return Err(DecodeError::Truncated {
            form: Encoding::Compact.name(),
            needed: CHECK_BYTES as u64,
            actual: payload.len() - 1,
        });
    };
    let is_checked = partition.is_some() || bound == Bound::Offset;
    let check = check(bound, partition, map.base.get(), coded);
    if is_checked && check.is_none_or(|check| check != head[1..]) {
        return Err(DecodeError::BadCheck { bound });
    }
    let mut coder = Reader::new(coded);
    read_runs(&mut coder, map)?;
    if coder.is_exact() {
        Ok(())
    } else {
        Err(DecodeError::NotCanonical(NotCanonical::Coding))
    }
}

fn read_runs(coder: &mut Reader<'_>, map: &mut MapBuilder) -> Result<(), DecodeError> {
    const FAULT: DecodeError = DecodeError::NotCanonical(NotCanonical::Coding);
    let offsets = number(coder, 1);
    map.extend(offsets)?;
    let holes = number(coder, 1);
    if holes > MOST_HOLES {
        return Err(DecodeError::TooManyHoles {
            holes,
            limit: MOST_HOLES,
        });
    }
    if holes > offsets.div_ceil(2) {
        return Err(FAULT);
    }
    let mut runs = Runs::new(offsets, holes);
    let mut at = 0;
    loop {
        let end = at + runs.hole(coder, 0).ok_or(FAULT)?;
        map.hole(at, end);
        if runs.holes == 0 {
            return Ok(());
        }
        at = end + runs.complete(coder, 0).ok_or(FAULT)?;
    }
}

fn write(map: &HoleMap) -> Vec<u8> {
    let mut coder = Writer::new();
    let holes = map.holes().len() as u64;
    number(&mut coder, map.span());
    number(&mut coder, holes);
    let mut runs = Runs::new(map.span(), holes);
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

/// Codes a number from 1 up, with no assumption about its size.
fn number(coder: &mut impl Coder, value: u64) -> u64 {
    let digits_after_first = coder.bits(digits(value) as u64 - 1, DIGITS_BITS) as u32;
    1 << digits_after_first | coder.bits(value, digits_after_first)
}

/// The runs that are not coded yet.
#[derive(Debug)]
struct Runs {
    offsets: u64,
    holes: u64,
    incomplete: Lengths,
    complete: Lengths,
}

impl Runs {
    /// Returns the runs of a map with `holes` holes. `holes` must be at least 1, and `offsets` must leave room for a
    /// complete offset between any two holes.
    fn new(offsets: u64, holes: u64) -> Self {
        Self {
            offsets,
            holes,
            incomplete: Lengths::about(1),
            complete: Lengths::about((offsets - holes) / holes),
        }
    }

    fn hole(&mut self, coder: &mut impl Coder, length: u64) -> Option<u64> {
        self.holes -= 1;
        let most = self.offsets - 2 * self.holes;
        let length = self.incomplete.code(coder, length, most)?;
        self.offsets -= length;
        Some(length)
    }

    /// Codes the complete offsets in front of a hole.
    fn complete(&mut self, coder: &mut impl Coder, length: u64) -> Option<u64> {
        let most = self.offsets - (2 * self.holes - 1);
        let length = self.complete.code(coder, length, most)?;
        self.offsets -= length;
        Some(length)
    }
}
