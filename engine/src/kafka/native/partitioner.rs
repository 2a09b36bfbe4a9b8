//! librdkafka's partitioners.

use std::ffi::c_void;
use std::ptr;

use rdkafka_sys::{self as sys, rd_kafka_topic_t};

/// Returns a key's partition in a topic with this many partitions, as the Java client and the engine's outputs choose
/// it by default (murmur2). Zero partitions count as one.
///
/// ```
/// assert_eq!(keyway::partition_of(b"foobar", 12), 6);
/// ```
#[doc(alias("partitioner", "murmur2"))]
pub fn partition_of(key: &[u8], partitions: u32) -> i32 {
    partition_by(sys::rd_kafka_msg_partitioner_murmur2, key, partitions)
}

/// Returns a key's partition as librdkafka's default partitioner chooses it (CRC32). Zero partitions count as one.
pub fn crc32_partition_of(key: &[u8], partitions: u32) -> i32 {
    partition_by(sys::rd_kafka_msg_partitioner_consistent, key, partitions)
}

/// A value of the property `partitioner`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Partitioner {
    /// `None` for `random`.
    hash: Option<Hash>,
    /// A shorter key may go to any partition. A missing key is shorter than an empty one.
    min_key_len: Option<usize>,
}

impl Partitioner {
    /// librdkafka has validated the name.
    pub(crate) fn named(name: &str) -> Self {
        let (hash, min_key_len): (Option<Hash>, _) = match name.trim() {
            "consistent" => (Some(sys::rd_kafka_msg_partitioner_consistent), None),
            "consistent_random" => (Some(sys::rd_kafka_msg_partitioner_consistent), Some(1)),
            "murmur2" => (Some(sys::rd_kafka_msg_partitioner_murmur2), None),
            "murmur2_random" => (Some(sys::rd_kafka_msg_partitioner_murmur2), Some(0)),
            "fnv1a" => (Some(sys::rd_kafka_msg_partitioner_fnv1a), None),
            "fnv1a_random" => (Some(sys::rd_kafka_msg_partitioner_fnv1a), Some(0)),
            _ => (None, None),
        };
        Self { hash, min_key_len }
    }

    /// Returns a key's partition; `None` if any will do.
    #[inline]
    pub(crate) fn partition_of(self, key: Option<&[u8]>, partitions: u32) -> Option<i32> {
        let hash = self
            .hash
            .filter(|_| key.map(<[u8]>::len) >= self.min_key_len)?;
        Some(partition_by(hash, key.unwrap_or_default(), partitions))
    }
}

type Hash = unsafe extern "C" fn(
    *const rd_kafka_topic_t,
    *const c_void,
    usize,
    i32,
    *mut c_void,
    *mut c_void,
) -> i32;

fn partition_by(partitioner: Hash, key: &[u8], partitions: u32) -> i32 {
    let count = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
    // SAFETY: these partitioners read the key's bytes and divide by the count. They use neither the topic nor the other
    // two pointers.
    unsafe {
        partitioner(
            ptr::null(),
            key.as_ptr().cast(),
            key.len(),
            count,
            ptr::null_mut(),
            ptr::null_mut(),
        )
    }
}
