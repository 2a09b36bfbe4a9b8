//! A zero-copy view of a validated header value.
//!
//! ```text
//!     01 | topics | ( topic id:16 | partitions | ( partition | i64 position ) * partitions ) * topics
//! ```
//!
//! The whole value is validated once, and all later code relies on that. So admission and merging always agree on its
//! contents. Nothing is copied, and no allocation is sized by a number in the input.
//!
//! In nearly all headers the partitions are either all below 128 or all above. Then a topic's pairs have the same
//! length, a pair's location does not depend on the previous one, and the CPU can read several in parallel. [`Pair`] is
//! that fast path.

use keyway_offsets::Offset;

use crate::causes::Causes;
use crate::channel::{Channel, Position};
use crate::cursor::Cursor;
use crate::error::{CausesError, Part};
use crate::topic::TopicId;
use crate::varint;

/// The version byte.
pub(crate) const VERSION: u8 = 1;

/// The size in bytes of a topic id.
pub(crate) const TOPIC_BYTES: usize = 16;

/// The size in bytes of an encoded offset.
pub(crate) const POSITION_BYTES: usize = size_of::<i64>();

/// The lowest invalid offset when read as unsigned: 2^63 - 1. All negative offsets are above this value.
const NO_POSITION: u64 = i64::MAX.unsigned_abs();

/// A valid value of the header [`parsley.causes`](crate::HEADER), borrowed. Equal sets of causes have equal values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CausesView<'a> {
    bytes: &'a [u8],
    /// The bytes after the number of topics.
    groups: &'a [u8],
    /// True if, within each topic, all (partition, offset) pairs have the same encoded length.
    is_fixed_width: bool,
}

impl<'a> CausesView<'a> {
    /// Validates a header value.
    ///
    /// # Errors
    /// If it is not exactly what [`Causes::encode`] writes for some set of causes.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, CausesError> {
        Self::parse_and_compare(bytes, |_| &[]).map(|(causes, _)| causes)
    }

    /// Like [`parse`](Self::parse), but also returns true if every cause is below the offset that `ends` gives for its
    /// topic and partition. Parsing and comparing share one pass, so most headers are read only once.
    ///
    /// # Errors
    /// Fails in the same cases as [`parse`](Self::parse).
    pub(crate) fn parse_and_compare<'e>(
        bytes: &'a [u8],
        mut ends: impl FnMut(TopicId) -> &'e [Offset],
    ) -> Result<(Self, bool), CausesError> {
        let mut cursor = Cursor::new(bytes);
        let [version] = cursor.array(Part::Version)?;
        if version != VERSION {
            return Err(CausesError::Version { version });
        }
        let topics = cursor.varint::<31>(Part::TopicCount)?;
        let groups = cursor.rest;
        let (mut is_fixed_width, mut is_below) = (true, true);
        let mut last = [0; TOPIC_BYTES];
        // The loop stops at the end of the input, whatever count the input declares.
        for _ in 0..topics {
            last = next_topic(&mut cursor, &last)?;
            let pairs = check_pairs(&mut cursor, ends(TopicId::valid(last)))?;
            is_fixed_width &= pairs.is_fixed_width;
            is_below &= pairs.all_below_ends;
        }
        match cursor.rest.len() {
            0 => {
                let causes = Self {
                    bytes,
                    groups,
                    is_fixed_width,
                };
                Ok((causes, is_below))
            }
            bytes => Err(CausesError::Trailing {
                offset: cursor.at(),
                bytes,
            }),
        }
    }

    /// Returns the raw header value.
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the topics with their entries, in order.
    pub const fn topics(&self) -> Topics<'a> {
        Topics {
            rest: self.groups,
            is_fixed_width: self.is_fixed_width,
        }
    }

    /// Returns all entries, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Channel, Position)> + use<'a> {
        self.topics().flat_map(|group| {
            let topic = group.topic();
            let entries = group.entries();
            entries.map(move |(partition, position)| (Channel::valid(topic, partition), position))
        })
    }

    /// Merges each entry into `causes`. Returns true if something changed.
    pub fn merge_into(&self, causes: &mut Causes) -> bool {
        let mut has_changed = false;
        for group in self.topics() {
            has_changed |= causes.merge_topic(group.topic(), group.entries(), |_, _| {});
        }
        has_changed
    }
}

/// The entries of one topic in a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicCauses<'a> {
    topic: TopicId,
    count: usize,
    pairs: &'a [u8],
}

impl<'a> TopicCauses<'a> {
    /// Returns the topic.
    pub const fn topic(&self) -> TopicId {
        self.topic
    }

    /// Returns the number of the topic's partitions in the header, at least one.
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    /// Returns the topic's (partition, offset) pairs, sorted by partition.
    pub const fn entries(&self) -> Entries<'a> {
        Entries { rest: self.pairs }
    }
}

/// See [`CausesView::topics`].
#[derive(Clone, Debug)]
pub struct Topics<'a> {
    rest: &'a [u8],
    is_fixed_width: bool,
}

impl<'a> Iterator for Topics<'a> {
    type Item = TopicCauses<'a>;

    #[inline]
    fn next(&mut self) -> Option<TopicCauses<'a>> {
        let (&topic, rest) = self.rest.split_first_chunk()?;
        let (count, rest) = varint::read::<31>(rest).ok()?;
        let count = usize::try_from(count).ok()?;
        let mut entries = Entries { rest };
        entries.next()?;
        let bytes = if self.is_fixed_width {
            count * (rest.len() - entries.rest.len())
        } else {
            for _ in 1..count {
                entries.next()?;
            }
            rest.len() - entries.rest.len()
        };
        let (pairs, rest) = rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(TopicCauses {
            topic: TopicId::valid(topic),
            count,
            pairs,
        })
    }
}

/// See [`TopicCauses::entries`].
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    rest: &'a [u8],
}

impl Iterator for Entries<'_> {
    type Item = (u32, Position);

    #[inline]
    fn next(&mut self) -> Option<(u32, Position)> {
        let (partition, rest) = varint::read::<31>(self.rest).ok()?;
        let (&position, rest) = rest.split_first_chunk()?;
        self.rest = rest;
        // `parse` has already checked that the partition and the offset are in range.
        Some((
            partition as u32,
            Position::valid(i64::from_be_bytes(position)),
        ))
    }
}

/// The result of validating a topic's (partition, offset) pairs.
struct PairsInfo {
    /// True if all pairs have the same encoded length.
    is_fixed_width: bool,
    /// True if every offset is below its partition's limit; see [`CausesView::parse_and_compare`].
    all_below_ends: bool,
}

/// Validates a topic's (partition, offset) pairs.
#[inline]
fn check_pairs(cursor: &mut Cursor<'_>, ends: &[Offset]) -> Result<PairsInfo, CausesError> {
    let offset = cursor.at();
    let count = cursor.varint::<31>(Part::PartitionCount)?;
    if count == 0 {
        return Err(CausesError::PartitionCountZero { offset });
    }
    let all_below_ends = match cursor.rest {
        [..varint::CONTINUATION_BIT, ..] => Pair::<1>::check(cursor, count, ends),
        _ => Pair::<2>::check(cursor, count, ends),
    };
    match all_below_ends {
        Some(all_below_ends) => Ok(PairsInfo {
            is_fixed_width: true,
            all_below_ends,
        }),
        None => check_one_by_one(cursor, count, ends),
    }
}

/// A (partition, offset) pair whose partition varint takes `PARTITION` bytes: one or two.
struct Pair<const PARTITION: usize>;

impl<const PARTITION: usize> Pair<PARTITION> {
    const BYTES: usize = PARTITION + POSITION_BYTES;
    /// The lowest partition number with this encoded length.
    const MIN_PARTITION: i32 = if PARTITION == 1 { 0 } else { 1 << 7 };

    /// Fast path: validates the next `count` pairs, provided that all have this length, are sorted and are valid.
    /// Returns whether all their offsets are below `ends`. On `None`, the caller falls back to reading the pairs one by
    /// one.
    #[inline]
    fn check(cursor: &mut Cursor<'_>, count: u64, ends: &[Offset]) -> Option<bool> {
        let bytes = usize::try_from(count).ok()?.checked_mul(Self::BYTES)?;
        let (pairs, rest) = cursor.rest.split_at_checked(bytes)?;
        let (mut all_below_ends, mut before) = (true, Self::MIN_PARTITION - 1);
        #[expect(
            clippy::chunks_exact_to_as_chunks,
            reason = "a generic constant can't be a const argument"
        )]
        for pair in pairs.chunks_exact(Self::BYTES) {
            let (partition, position) = pair.split_at(PARTITION);
            // The result is negative, or below `MIN_PARTITION`, if the bytes are not a varint of this length. So one
            // comparison catches every error.
            let partition = match *partition {
                [low, high] => (i32::from(low) - Self::MIN_PARTITION) | i32::from(high as i8) << 7,
                _ => i32::from(partition[0] as i8),
            };
            if partition <= before {
                return None;
            }
            before = partition;
            let position = u64::from_be_bytes(*position.first_chunk()?);
            if !is_below(partition as u32, position, ends) {
                if position >= NO_POSITION {
                    return None;
                }
                all_below_ends = false;
            }
        }
        cursor.rest = rest;
        Some(all_below_ends)
    }
}

/// The slow path of [`check_pairs`]: handles pairs of any length, and finds the exact error.
fn check_one_by_one(
    cursor: &mut Cursor<'_>,
    count: u64,
    ends: &[Offset],
) -> Result<PairsInfo, CausesError> {
    let (mut first, mut all_below_ends) = (None, true);
    // A partition is at most 2^31 - 1, so the number after it does not overflow.
    let mut min_partition = 0;
    for _ in 0..count {
        let partition = cursor.varint::<31>(Part::Partition)? as u32;
        let position = u64::from_be_bytes(cursor.array(Part::Position)?);
        if partition < min_partition || position >= NO_POSITION {
            return Err(pair_error(
                cursor.at(),
                partition,
                min_partition,
                position as i64,
            ));
        }
        first.get_or_insert(partition);
        min_partition = partition + 1;
        all_below_ends &= is_below(partition, position, ends);
    }
    let bytes = |partition: u32| varint::len(partition.into());
    Ok(PairsInfo {
        is_fixed_width: bytes(first.unwrap_or_default()) == bytes(min_partition - 1),
        all_below_ends,
    })
}

#[inline]
fn is_below(partition: u32, position: u64, ends: &[Offset]) -> bool {
    let end = ends.get(partition as usize);
    end.is_some_and(|end| position < end.get() as u64)
}

/// Returns the next topic id, which has to be above `last`.
fn next_topic(
    cursor: &mut Cursor<'_>,
    last: &[u8; TOPIC_BYTES],
) -> Result<[u8; TOPIC_BYTES], CausesError> {
    let offset = cursor.at();
    let topic = cursor.array(Part::TopicId)?;
    if u128::from_be_bytes(topic) > u128::from_be_bytes(*last) {
        Ok(topic)
    } else if topic == [0; TOPIC_BYTES] {
        Err(CausesError::TopicZero { offset })
    } else {
        Err(CausesError::TopicOrder { offset })
    }
}

/// Returns the error for the pair that ends at `end`.
#[cold]
fn pair_error(end: usize, partition: u32, min_partition: u32, position: i64) -> CausesError {
    let offset = end - POSITION_BYTES;
    if partition < min_partition {
        let offset = offset - varint::len(partition.into());
        CausesError::PartitionOrder { offset, partition }
    } else if position < 0 {
        CausesError::PositionNegative { offset, position }
    } else {
        CausesError::PositionReserved { offset }
    }
}
