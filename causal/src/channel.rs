//! The location of a cause: a partition, identified by topic id, and a record's offset in it.

use std::fmt;

use keyway_offsets::Offset;

use crate::topic::TopicId;

/// The highest partition number that Kafka's protocol and the header's format allow.
pub const MAX_PARTITION: u32 = i32::MAX as u32;

/// A topic partition, identified by topic id instead of name. So the partitions of a recreated topic differ from those
/// of the deleted topic.
///
/// Sorted by the bytes of the topic id, then by partition, as in the header.
#[doc(alias = "topic partition")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Channel {
    topic: TopicId,
    partition: u32,
}

impl Channel {
    /// Returns partition `partition` of `topic`, or `None` above `i32::MAX`.
    pub const fn new(topic: TopicId, partition: u32) -> Option<Self> {
        if partition > MAX_PARTITION {
            None
        } else {
            Some(Self { topic, partition })
        }
    }

    /// Like [`Channel::new`], for a partition number as Kafka clients report it. Returns `None` if it is negative.
    pub const fn from_kafka(topic: TopicId, partition: i32) -> Option<Self> {
        // A negative number becomes one above `MAX_PARTITION`.
        Self::new(topic, partition as u32)
    }

    /// Creates a `Channel` from a partition number that was already validated.
    pub(crate) const fn valid(topic: TopicId, partition: u32) -> Self {
        Self { topic, partition }
    }

    /// Returns the topic.
    pub const fn topic(self) -> TopicId {
        self.topic
    }

    /// Returns the partition, at most `i32::MAX`. It may come from an untrusted header, so never size an
    /// allocation by it.
    pub const fn partition(self) -> u32 {
        self.partition
    }
}

impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The offset of a record that is a cause: 0 to 2^63 - 2, so that the next offset is valid too.
#[doc(alias = "offset")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(i64);

impl Position {
    /// The highest offset that a causes header can contain.
    pub const MAX: Self = Self(i64::MAX - 1);

    /// Returns the position `value`, or `None` if it is negative or above [`Position::MAX`].
    pub const fn new(value: i64) -> Option<Self> {
        if value < 0 || value > Self::MAX.0 {
            None
        } else {
            Some(Self(value))
        }
    }

    /// Creates a `Position` from an offset that was already validated.
    pub(crate) const fn valid(value: i64) -> Self {
        Self(value)
    }

    /// Returns `offset - 1`: the last completed record when `offset` is the committed offset. Returns `None` for offset
    /// 0.
    pub const fn before(offset: Offset) -> Option<Self> {
        Self::new(offset.get() - 1)
    }

    /// Returns the offset as the integer that is written to the header.
    pub const fn get(self) -> i64 {
        self.0
    }

    /// Returns this offset plus one: the offset to commit once this record and all earlier records are complete.
    pub fn next(self) -> Offset {
        self.offset().next()
    }

    /// Returns the offset of the record.
    pub fn offset(self) -> Offset {
        // A `Position` is never negative, so the fallback is unreachable.
        Offset::new(self.0).unwrap_or(Offset::ZERO)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
