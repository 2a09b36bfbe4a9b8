//! librdkafka's choice of a partition for a key.

use std::ptr;

/// Returns the partition of a key in a topic with so many partitions, as Java's clients and the engine's outputs choose it by
/// default (murmur2). No partitions count as one.
///
/// ```
/// assert_eq!(keyway::partition_of(b"foobar", 12), 6);
/// ```
pub fn partition_of(key: &[u8], partitions: u32) -> i32 {
    let count = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
    // SAFETY: it reads the key's bytes and divides by the count. It uses neither the topic nor the other two pointers.
    unsafe {
        rdkafka_sys::rd_kafka_msg_partitioner_murmur2(
            ptr::null(),
            key.as_ptr().cast(),
            key.len(),
            count,
            ptr::null_mut(),
            ptr::null_mut(),
        )
    }
}
