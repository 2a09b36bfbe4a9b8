//! Divides the memory budget between librdkafka and the engine.
//!
//! ```text
//!   4 of 16   one fetch from each broker, uncompressed (`fetch_size.rs`)
//!   3 of 16   buffered records, as the core counts them
//!   3 of 16   beyond those, one large record for each partition that has none
//!   1 of 16   in-flight outputs
//!   5 of 16   librdkafka's prefetch, the rest of each batch that a record keeps in memory, the allocator's reserve, and the
//!             engine's own tables
//! ```
//!
//! Few members have large records, so transactions borrow half of that share for their staged records and outputs. The
//! allocator keeps more than twice what they borrow, so all of it would exceed the budget.
//!
//! These shares don't depend on the number of partitions. Within the last, the prefetch grows with it (`fetch_size.rs`).

use keyway_core::BufferConfig;

use crate::kafka::NativeRecord;

/// The default memory budget, 256 MiB: enough for a prefetch that keeps the fetcher busy and for half a million small
/// records.
pub const DEFAULT_MEMORY_BUDGET: usize = 256 << 20;

/// The minimum memory budget. Below this the buffers would not hold a few producer batches.
pub const MIN_MEMORY_BUDGET: usize = 16 << 20;

/// The bytes that a buffered record costs beside its key, value and headers: librdkafka's message and the core's task.
pub(crate) const RECORD_OVERHEAD: usize = 512;

/// Returns the size of a record as the buffers count it.
#[inline]
pub(crate) fn buffered_bytes(record: &NativeRecord) -> u32 {
    let bytes = record.payload_bytes() + record.header_bytes() + RECORD_OVERHEAD;
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// How many bytes of fetched records may wait to enter the core, per free byte in its buffers. They are whole batches
/// and need no table entries, so they may use 6/16 of the budget as well as the buffers' 3/16: nine
/// parts for every three.
pub(crate) const EARLY_BYTES_PER_FREE_BYTE: usize = 3;

const KIB: usize = 1 << 10;

/// librdkafka's maximum for `queued.max.messages.kbytes`: 2 GiB, the prefetch share of a 256 GiB budget.
pub(super) const MAX_QUEUED_KIB: u32 = 2_097_151;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryBudget(pub(crate) usize);

impl MemoryBudget {
    /// Returns `queued.max.messages.kbytes`. A pause discards the prefetch, so it is a ninth of what a partition processes
    /// between two pauses.
    pub(crate) fn prefetch_kib(self) -> u32 {
        (self.0 / 128 / KIB).min(MAX_QUEUED_KIB as usize) as u32
    }

    /// Returns the memory for the fetches in flight.
    pub(crate) fn fetch_share(self) -> u64 {
        self.0 as u64 / 4
    }

    pub(crate) fn buffers(self) -> BufferConfig {
        let total_bytes = self.0 / 16 * 3;
        let total_records = total_bytes / RECORD_OVERHEAD;
        let defaults = BufferConfig::default();
        BufferConfig {
            partition_records: defaults.partition_records.min(total_records / 2),
            partition_bytes: total_bytes / 2,
            total_records,
            total_bytes,
            output_bytes: self.0 / 16,
            loan_bytes: total_bytes / 2,
        }
    }
}
