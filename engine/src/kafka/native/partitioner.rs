//! librdkafka's murmur2 and CRC32 partitioners.

use std::ffi::c_void;
use std::ptr;

use rdkafka_sys::rd_kafka_topic_t;

/// Returns a key's partition in a topic with this many partitions, as the Java client and the engine's outputs choose
/// it by default (murmur2). Zero partitions count as one.
///
/// ```
/// assert_eq!(keyway::partition_of(b"foobar", 12), 6);
/// ```
#[doc(alias("partitioner", "murmur2"))]
pub fn partition_of(key: &[u8], partitions: u32) -> i32 {
    partition_by(
        rdkafka_sys::rd_kafka_msg_partitioner_murmur2,
        key,
        partitions,
    )
}

/// Returns a key's partition as librdkafka's default partitioner chooses it (CRC32). Zero partitions count as one.
pub fn crc32_partition_of(key: &[u8], partitions: u32) -> i32 {
    partition_by(
        rdkafka_sys::rd_kafka_msg_partitioner_consistent,
        key,
        partitions,
    )
}

type Partitioner = unsafe extern "C" fn(
    *const rd_kafka_topic_t,
    *const c_void,
    usize,
    i32,
    *mut c_void,
    *mut c_void,
) -> i32;

fn partition_by(partitioner: Partitioner, key: &[u8], partitions: u32) -> i32 {
    let count = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
    // SAFETY: both partitioners read the key's bytes and divide by the count. They use neither the topic nor the other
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
