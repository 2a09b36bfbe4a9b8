//! Errors from decoding headers and shards. An undecodable header is never treated as absent.

use std::fmt;

use thiserror::Error;

use crate::channel::MAX_PARTITION;
use crate::cursor::ReadError;
use crate::varint;

/// A field of an encoded causes header or shard, named in decoding errors.
#[doc(alias = "field")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Part {
    /// The version.
    Version,
    /// A topic id.
    TopicId,
    /// The number of topics.
    TopicCount,
    /// The number of a topic's partitions.
    PartitionCount,
    /// A partition's number, or the number of partitions skipped before it.
    Partition,
    /// The offset of a cause.
    Position,
    /// The offset at which the group started consuming the partition whose commit stores the shard.
    Baseline,
    /// The highest completed offset of the partition whose commit stores the shard.
    HighestComplete,
    /// The byte that says how a topic's offsets are bit-packed.
    Form,
    /// The lowest of a topic's offsets. The other offsets are stored as deltas from it.
    Base,
    /// The bit-packed offsets of a topic's partitions.
    Positions,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Version => "the version",
            Self::TopicId => "a topic id",
            Self::TopicCount => "the number of topics",
            Self::PartitionCount => "the number of partitions",
            Self::Partition => "a partition",
            Self::Position => "a position",
            Self::Baseline => "the baseline",
            Self::HighestComplete => "the highest complete position",
            Self::Form => "the encoding of the positions",
            Self::Base => "the lowest position",
            Self::Positions => "the positions",
        })
    }
}

/// The error from decoding a record's causes. The header is present and must not be treated as absent: records sent
/// afterwards would be missing these causes.
///
/// Byte offsets are relative to the start of the header value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CausesError {
    /// The record's headers don't follow Kafka's protocol, so none of them can be read.
    #[error("the record's headers can't be read")]
    HeadersUnreadable,
    /// The header value is null. Usually a program tried to delete the header by overwriting it.
    #[error(
        "the value of the header is null: for a record without causes, leave the header out or write 01 00"
    )]
    NullValue,
    /// There is more than one causes header. An intermediary added its own, or copied the record with both.
    #[error(
        "the record has more than one header `parsley.causes`: a program that copies the record must replace the \
         header, not add one"
    )]
    DuplicateHeader,
    /// The format version is unknown. A later release wrote the header, or another program uses the same header name.
    #[error(
        "unknown version 0x{version:02x}, only 0x01 can be read: use the version of Keyway that wrote it"
    )]
    Version {
        /// The version byte that was found.
        version: u8,
    },
    /// The header value ends too early: it was truncated, or a count in it is corrupt.
    #[error(
        "the value is truncated in {part}, which starts at byte {offset}: pass the whole value. If this is the \
         whole value, one of its counts is corrupt"
    )]
    Truncated {
        /// The byte offset of the truncated field.
        offset: usize,
        /// The truncated field.
        part: Part,
    },
    /// The header has trailing bytes: either they were appended, or a count is corrupt.
    #[error(
        "{bytes} extra bytes at byte {offset}: they were appended, or a count before them is corrupt"
    )]
    Trailing {
        /// The offset of the first trailing byte.
        offset: usize,
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// A varint is not minimally encoded, so another program wrote the header.
    #[error(
        "{part} at byte {offset} is not a minimal varint: the program that wrote it has to leave out the trailing \
         zero byte"
    )]
    VarintNonminimal {
        /// The byte offset of the varint.
        offset: usize,
        /// The field that the varint encodes.
        part: Part,
    },
    /// A varint is above 2^31 - 1. Another program wrote the header, or the header is corrupt.
    #[error("{part} at byte {offset} is above {MAX_PARTITION}, the highest number that Kafka uses")]
    VarintOverflow {
        /// The byte offset of the varint.
        offset: usize,
        /// The field that the varint encodes.
        part: Part,
    },
    /// The topics are unsorted or contain a duplicate, so another program wrote the header.
    #[error(
        "the topic id at byte {offset} is not higher than the one before it: the program that wrote it has to sort topic ids as unsigned bytes"
    )]
    TopicOrder {
        /// The byte offset of the topic id.
        offset: usize,
    },
    /// The topic id is zero, which no topic has. The writer did not know the topic's id.
    #[error(
        "the topic id at byte {offset} is zero, which no topic has: the program that wrote it has to look up the topic's id"
    )]
    TopicZero {
        /// The byte offset of the topic id.
        offset: usize,
    },
    /// A topic has no partitions, so another program wrote the header.
    #[error(
        "a topic has no partitions (byte {offset}): the program that wrote it has to leave the topic out"
    )]
    PartitionCountZero {
        /// The byte offset of the count.
        offset: usize,
    },
    /// The partitions are unsorted or contain a duplicate, so another program wrote the header.
    #[error(
        "partition {partition} at byte {offset} is not higher than the one before it: the program that wrote it has to sort partitions by number"
    )]
    PartitionOrder {
        /// The byte offset of the partition.
        offset: usize,
        /// The partition.
        partition: u32,
    },
    /// A cause's offset is negative, such as -1 for "none", so another program wrote the header.
    #[error(
        "the position {position} at byte {offset} is negative: the program that wrote it has to leave the partition out"
    )]
    PositionNegative {
        /// The byte offset of the invalid value.
        offset: usize,
        /// The negative value.
        position: i64,
    },
    /// A cause's offset is 2^63 - 1. Some programs use that value internally as a sentinel, and the producer leaked it
    /// into the header.
    #[error(
        "the position at byte {offset} is {}, which no record has: the program that wrote it has to leave the partition out",
        i64::MAX
    )]
    PositionReserved {
        /// The byte offset of the invalid value.
        offset: usize,
    },
}

impl CausesError {
    /// Returns the name of the error in the output of the `keyway` command.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::HeadersUnreadable => "headers_unreadable",
            Self::NullValue => "null_value",
            Self::DuplicateHeader => "duplicate_header",
            Self::Version { .. } => "version",
            Self::Truncated { .. } => "truncated",
            Self::Trailing { .. } => "trailing",
            Self::VarintNonminimal { .. } => "varint_nonminimal",
            Self::VarintOverflow { .. } => "varint_overflow",
            Self::TopicOrder { .. } => "topic_order",
            Self::TopicZero { .. } => "topic_zero",
            Self::PartitionCountZero { .. } => "partition_count_zero",
            Self::PartitionOrder { .. } => "partition_order",
            Self::PositionNegative { .. } => "position_negative",
            Self::PositionReserved { .. } => "position_reserved",
        }
    }
}

impl From<ReadError> for CausesError {
    fn from(error: ReadError) -> Self {
        let ReadError { kind, offset, part } = error;
        match kind {
            varint::Error::Truncated => Self::Truncated { offset, part },
            varint::Error::Nonminimal => Self::VarintNonminimal { offset, part },
            varint::Error::Overflow => Self::VarintOverflow { offset, part },
        }
    }
}

/// The error from decoding a rider as a [`Shard`](crate::Shard). The causal state that the commit stored is then lost,
/// and must not be treated as empty.
///
/// Byte offsets are relative to the start of the rider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ShardError {
    /// The rider was written by the application, before the group used causal delivery.
    #[error("the rider does not start with a shard's magic bytes: something else wrote it")]
    NotAShard,
    /// The format version is unknown: a later release wrote the rider.
    #[error(
        "unknown shard version {version}, only version 1 can be read: use the version of Keyway that wrote it"
    )]
    Version {
        /// The version byte.
        version: u8,
    },
    /// The rider ends too early. It was truncated, or a count is corrupt.
    #[error(
        "the shard is truncated in {part}, which starts at byte {offset}: pass the whole rider. If this is the \
         whole rider, one of its counts is corrupt"
    )]
    Truncated {
        /// The byte offset of the truncated field.
        offset: usize,
        /// The truncated field.
        part: Part,
    },
    /// The rider has trailing bytes: either they were appended, or a count is corrupt.
    #[error(
        "{bytes} extra bytes at byte {offset}: they were appended, or a count before them is corrupt"
    )]
    Trailing {
        /// The offset of the first trailing byte.
        offset: usize,
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// A varint is not minimally encoded, or is out of range for its field. The rider is corrupt.
    #[error("{part} at byte {offset} is not a valid number: the shard is corrupt")]
    BadNumber {
        /// The byte offset of the varint.
        offset: usize,
        /// The field that the varint encodes.
        part: Part,
    },
    /// The topic id is zero, which no topic has. The shard is corrupt.
    #[error("the topic id at byte {offset} is zero, which no topic has: the shard is corrupt")]
    TopicZero {
        /// The byte offset of the topic id.
        offset: usize,
    },
    /// The shard decodes, but is not in canonical form. It is corrupt, or another program wrote it.
    #[error(
        "the shard is not in canonical form (first difference at byte {offset}): it is corrupt, or another program \
         wrote it"
    )]
    NotCanonical {
        /// The offset of the first byte that differs from the canonical form.
        offset: usize,
    },
}

impl From<ReadError> for ShardError {
    fn from(error: ReadError) -> Self {
        let ReadError { kind, offset, part } = error;
        match kind {
            varint::Error::Truncated => Self::Truncated { offset, part },
            varint::Error::Nonminimal | varint::Error::Overflow => Self::BadNumber { offset, part },
        }
    }
}
