//! Cache prefetching for records and outputs. The addresses are only hints, so a change in librdkafka's layout costs speed at worst.

use super::NativeRecord;

const CACHE_LINE: usize = 64;

/// librdkafka allocates a message inside an operation (`rd_kafka_op_t`), all of which is read when it is destroyed.
/// These are the bytes of the operation before the message, and the size of the part that a message uses.
const OPERATION_HEADER_BYTES: usize = 128;
const OPERATION_BYTES: usize = 448;

impl NativeRecord {
    /// Prefetches the message.
    #[inline]
    pub(crate) fn prefetch(&self) {
        let operation = self
            .message()
            .cast::<u8>()
            .wrapping_sub(OPERATION_HEADER_BYTES);
        for offset in (0..OPERATION_BYTES).step_by(CACHE_LINE) {
            prefetch(operation.wrapping_add(offset));
        }
    }

    /// Prefetches the key and the start of the value, which follows it.
    #[inline]
    pub(crate) fn prefetch_payload(&self) {
        if let Some(bytes) = self.key().or_else(|| self.value()) {
            prefetch(bytes.as_ptr());
            prefetch(bytes.as_ptr().wrapping_add(CACHE_LINE));
        }
    }
}

/// Prefetches the start of a value.
#[inline]
pub(crate) fn prefetch_value<T: ?Sized>(value: &T) {
    const MAX_BYTES: usize = 4 * CACHE_LINE;
    for offset in (0..size_of_val(value).min(MAX_BYTES)).step_by(CACHE_LINE) {
        prefetch(std::ptr::from_ref(value).cast::<u8>().wrapping_add(offset));
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 CPU has SSE, and a prefetch never faults, whatever the address.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) };
}

/// Stable Rust has no prefetch for other architectures.
#[cfg(not(target_arch = "x86_64"))]
fn prefetch(_: *const u8) {}
