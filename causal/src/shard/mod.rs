//! The shard: the part of a group's frontier that is stored in a partition's offset metadata, as its rider.
//!
//! ```text
//!     CA 05 01 | own topic:16 | baseline | highest + 1 | topics | topic * topics         0 in place of highest + 1: none
//!
//!     01: the version, or 81 if the shard is lossy
//!     topic = topic id:16 | form | [narrow] | partitions | base | positions
//!     form    bits 0 to 5: wide; 0x40: the partitions are a bitmap; 0x80: two widths, and `narrow` is there
//! ```
//!
//! The submodules of the same names encode `partitions` and `positions`. `base` is the lowest position. Every field
//! that is not a single byte or a topic id is a varint (LEB128).
//!
//! A rider is guaranteed only 765 bytes, which would hold 77 entries in the header's format at nine bytes each. But a
//! topic's partitions are adjacent and their offsets are close together, so the common part is written once. Where two
//! encodings are possible the shorter is used, so the format is canonical: equal contents give equal bytes, and any
//! other bytes are rejected.

mod bits;
mod partitions;
mod positions;

use keyway_offsets::Offset;
use keyway_rider::Rider;

use self::partitions::Partitions;
use self::positions::{BitWidths, PackedPositions};
use crate::causes::Causes;
use crate::channel::Position;
use crate::cursor::Cursor;
use crate::error::{Part, ShardError};
use crate::sections::sections_of;
use crate::topic::TopicId;
use crate::varint;
use crate::view::TOPIC_BYTES;

/// The magic bytes of a shard. No text or JSON starts with them.
const MAGIC: [u8; 2] = [0xca, 0x05];

/// The format version, stored after the magic bytes.
const VERSION: u8 = 1;

/// A flag in the version byte: frontier entries that belong in this shard were lost.
const LOSSY_FLAG: u8 = 0x80;

/// The bits of a topic's encoding byte that hold the bit width of its largest offset delta.
const WIDE_WIDTH_MASK: u8 = 0x3f;

/// A flag in a topic's encoding byte: the partition numbers are stored as a bitmap.
const BITMAP_FLAG: u8 = 0x40;

/// A flag in a topic's encoding byte: the offset deltas use two bit widths, narrow and wide.
const TWO_WIDTHS_FLAG: u8 = 0x80;

/// The part of a causal group's frontier that is stored as the rider of one partition's commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shard {
    /// The id of the partition's own topic. It shows whether the topic was recreated since the shard was written.
    pub topic: TopicId,
    /// The group's start offset in the partition. The group was never responsible for records below it.
    pub baseline: Offset,
    /// The highest completed offset of the partition; `None` if no record is complete. After the loss of a shard, it may be
    /// that of a later record.
    pub highest_complete: Option<Position>,
    /// The highest offsets seen in partitions that the group does not consume, and the causes that a co-partitioned group
    /// did not wait for.
    pub learned: Causes,
    /// True if frontier entries were lost and the user has not accepted the loss yet: a commit of this partition, or of
    /// another partition in the group, stored no causal state.
    pub is_lossy: bool,
}

impl Shard {
    /// Returns true if a rider starts with the magic bytes and version of a shard.
    pub fn is_shard(rider: &[u8]) -> bool {
        rider
            .strip_prefix(&MAGIC)
            .and_then(|rest| rest.first())
            .is_some_and(|version| version & !LOSSY_FLAG == VERSION)
    }

    /// Returns the shard in a commit's rider, whether it is the whole rider or a section.
    pub fn of(rider: &Rider) -> Option<Self> {
        Self::decode(&sections_of(rider).shard?).ok()
    }

    /// Encodes the shard as a rider. Equal shards give equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut rider = Vec::with_capacity(self.encoded_len());
        rider.extend_from_slice(&MAGIC);
        rider.push(VERSION | if self.is_lossy { LOSSY_FLAG } else { 0 });
        rider.extend_from_slice(&self.topic.bytes());
        for number in self.header_varints() {
            varint::write(number, &mut rider);
        }
        for (topic, entries) in self.learned.topics() {
            TopicEncoding::of(topic, entries).write(&mut rider);
        }
        rider
    }

    /// Returns the length of the rider in bytes.
    pub fn encoded_len(&self) -> usize {
        let topics = self.learned.topics();
        MAGIC.len()
            + size_of_val(&VERSION)
            + TOPIC_BYTES
            + self.header_varints().map(varint::len).iter().sum::<usize>()
            + topics
                .map(|(topic, entries)| TopicEncoding::of(topic, entries).len())
                .sum::<usize>()
    }

    /// Decodes a rider.
    ///
    /// # Errors
    /// If the rider is not exactly what [`Shard::encode`] writes. The memory used is bounded by its length: at most
    /// eight entries for each byte.
    pub fn decode(rider: &[u8]) -> Result<Self, ShardError> {
        let mut cursor = Cursor::new(rider);
        cursor.rest = rider.strip_prefix(&MAGIC).ok_or(ShardError::NotAShard)?;
        let [version] = cursor.array(Part::Version)?;
        if version & !LOSSY_FLAG != VERSION {
            return Err(ShardError::Version { version });
        }
        let topic = topic_id(&mut cursor)?;
        let offset = cursor.at();
        let baseline = cursor.varint::<63>(Part::Baseline)?;
        // A 63-bit number is always a valid `i64` and a valid offset.
        let baseline = i64::try_from(baseline).ok().and_then(Offset::new);
        let baseline = baseline.ok_or(ShardError::BadNumber {
            offset,
            part: Part::Baseline,
        })?;
        let highest = cursor.varint::<63>(Part::HighestComplete)?;
        let highest = i64::try_from(highest).ok().and_then(Offset::new);
        let topics = cursor.varint::<31>(Part::TopicCount)?;
        let mut learned = Causes::new();
        let mut last = None;
        for _ in 0..topics {
            let offset = cursor.at();
            let topic = topic_id(&mut cursor)?;
            if last.is_some_and(|last| last >= topic) {
                return Err(ShardError::NotCanonical { offset });
            }
            last = Some(topic);
            learned.push_topic(topic, entries(&mut cursor)?);
        }
        if !cursor.rest.is_empty() {
            return Err(ShardError::Trailing {
                offset: cursor.at(),
                bytes: cursor.rest.len(),
            });
        }
        let shard = Self {
            topic,
            baseline,
            highest_complete: highest.and_then(Position::before),
            learned,
            is_lossy: version & LOSSY_FLAG != 0,
        };
        shard.check_canonical(rider)?;
        Ok(shard)
    }

    /// Returns the three varints after the topic id: the group's start offset, the highest completed offset plus one,
    /// and the number of topics.
    fn header_varints(&self) -> [u64; 3] {
        let highest = self.highest_complete.map_or(0, |highest| {
            // A `Position` is at most 2^63 - 2, so adding one can't overflow.
            highest.next().get().unsigned_abs()
        });
        [
            self.baseline.get().unsigned_abs(),
            highest,
            self.learned.topics().len() as u64,
        ]
    }

    /// Checks that re-encoding the shard gives `rider`.
    fn check_canonical(&self, rider: &[u8]) -> Result<(), ShardError> {
        let written = self.encode();
        if written == rider {
            return Ok(());
        }
        let differs = written
            .iter()
            .zip(rider)
            .position(|(one, other)| one != other);
        let offset = differs.unwrap_or(written.len().min(rider.len()));
        Err(ShardError::NotCanonical { offset })
    }
}

fn topic_id(cursor: &mut Cursor<'_>) -> Result<TopicId, ShardError> {
    let offset = cursor.at();
    TopicId::new(cursor.array(Part::TopicId)?).ok_or(ShardError::TopicZero { offset })
}

/// Reads the entries of a topic.
fn entries(cursor: &mut Cursor<'_>) -> Result<Vec<(u32, Position)>, ShardError> {
    let [form] = cursor.array(Part::Form)?;
    let narrow = if form & TWO_WIDTHS_FLAG != 0 {
        let [narrow] = cursor.array(Part::Form)?;
        Some(narrow.into())
    } else {
        None
    };
    let wide = (form & WIDE_WIDTH_MASK).into();
    let runs = partitions::read(cursor, form & BITMAP_FLAG != 0)?;
    let base = cursor.varint::<63>(Part::Base)?;
    let is_single = matches!(*runs, [(first, last)] if first == last);
    let partitions = runs.into_iter().flat_map(|(first, last)| first..=last);
    positions::read(
        cursor,
        partitions,
        is_single,
        base,
        BitWidths { wide, narrow },
    )
}

/// The chosen encoding of one topic's entries.
struct TopicEncoding<'a> {
    topic: TopicId,
    entries: &'a [(u32, Position)],
    partitions: Partitions,
    packed: PackedPositions,
}

impl<'a> TopicEncoding<'a> {
    fn of(topic: TopicId, entries: &'a [(u32, Position)]) -> Self {
        Self {
            topic,
            entries,
            partitions: Partitions::of(entries),
            packed: PackedPositions::of(entries),
        }
    }

    /// Returns the byte that describes the topic's encoding, and the narrow bit width if two widths are used.
    fn form(&self) -> (u8, Option<u8>) {
        let BitWidths { wide, narrow } = self.packed.widths;
        let bitmap = if self.partitions.is_bitmap {
            BITMAP_FLAG
        } else {
            0
        };
        let two = if narrow.is_some() { TWO_WIDTHS_FLAG } else { 0 };
        // No bit width is above 63, so the casts are lossless.
        (wide as u8 | bitmap | two, narrow.map(|narrow| narrow as u8))
    }

    fn len(&self) -> usize {
        let (form, narrow) = self.form();
        TOPIC_BYTES
            + size_of_val(&form)
            + narrow.map_or(0, |narrow| size_of_val(&narrow))
            + self.partitions.len
            + varint::len(self.packed.base)
            + self.packed.len
    }

    fn write(&self, to: &mut Vec<u8>) {
        let (form, narrow) = self.form();
        to.extend_from_slice(&self.topic.bytes());
        to.push(form);
        to.extend(narrow);
        self.partitions.write(to);
        varint::write(self.packed.base, to);
        self.packed.write(self.entries, to);
    }
}
