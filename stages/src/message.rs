//! The values that logic is called with.

use std::time::{SystemTime, UNIX_EPOCH};

use keyway::Record;
use keyway::decode::Undecodable;

use crate::time::time_of;
use crate::topic::{Codec, Topic};

/// A record of a source topic, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message<K, V> {
    /// The key.
    pub key: K,
    /// The value.
    pub value: V,
    /// The record's timestamp; the start of 1970 if it has none.
    pub time: SystemTime,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
}

impl<K, V> Message<K, V> {
    /// Makes a message for a test that calls logic directly. Partition, offset and time are zero.
    pub fn new(key: K, value: V) -> Self {
        Self {
            key,
            value,
            time: UNIX_EPOCH,
            partition: 0,
            offset: 0,
        }
    }

    /// Sets the time.
    #[must_use]
    pub fn at(self, time: SystemTime) -> Self {
        Self { time, ..self }
    }
}

impl<K: Codec, V: Codec> Topic<K, V> {
    pub(crate) fn read(
        &self,
        record: &Record,
    ) -> Result<Message<K::Output, V::Output>, Undecodable> {
        Ok(Message {
            key: record.key_as(self.key.clone())?,
            value: record.value_as(self.value.clone())?,
            time: record.timestamp().map_or(UNIX_EPOCH, time_of),
            partition: record.partition(),
            offset: record.offset(),
        })
    }
}

/// The call that a key has asked for with [`Step::wake_at`](crate::Step::wake_at).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wake<K> {
    /// The key.
    pub key: K,
    /// The time that was asked for, in whole milliseconds. The call may be later.
    pub time: SystemTime,
}

impl<K> Wake<K> {
    /// Makes a wake, for a test that calls logic directly.
    pub fn new(key: K, time: SystemTime) -> Self {
        Self { key, time }
    }
}

/// The beginning of an interval of [`Stage::ticks`](crate::Stage::ticks).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tick {
    /// The number of whole intervals since 1970. A tick that comes twice has the same number.
    pub number: u64,
    /// The time at which the interval began.
    pub time: SystemTime,
    /// The partition of the topic of ticks.
    pub partition: i32,
}

impl Tick {
    /// Makes a tick of partition 0, for a test that calls logic directly.
    pub fn new(number: u64, time: SystemTime) -> Self {
        Self {
            number,
            time,
            partition: 0,
        }
    }
}
