//! The two common ways to choose a key's partition.

use keyway::__private::crc32_partition_of;
use keyway::partition_of;

/// How producers choose a key's partition. All producers of a fold's source must use the same one, or a key's records
/// are folded into two states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Partitioner {
    /// The default of stages, Java and Kafka Streams. librdkafka calls it `murmur2_random`.
    #[default]
    Murmur2,
    /// The default of librdkafka and the clients built on it, which call it `consistent_random`.
    Crc32,
}

impl Partitioner {
    /// Returns the value of librdkafka's property `partitioner`.
    pub(crate) fn property(self) -> &'static str {
        match self {
            Self::Murmur2 => "murmur2_random",
            Self::Crc32 => "consistent_random",
        }
    }

    pub(crate) fn partition_of(self, key: &[u8], partitions: usize) -> i32 {
        match self {
            Self::Murmur2 => partition_of(key, partitions as u32),
            Self::Crc32 => crc32_partition_of(key, partitions as u32),
        }
    }
}
