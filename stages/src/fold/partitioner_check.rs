//! Detects a source partition whose producers use different partitioners, so that a key's records are split between two
//! states.
//!
//! | producers | records that fit only murmur2 | only CRC32 | neither |
//! |---|---|---|---|
//! | all murmur2 | most | none | none |
//! | murmur2 and CRC32 | many | many | none |
//! | another partitioner, with `n` partitions | `x` by chance | `x` | `(n - 1) x` |

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::partitioner::Partitioner;

/// One offset in this many is sampled. It is prime, so that it does not follow a pattern of producers or markers.
const SAMPLE_INTERVAL: i64 = 7;

/// The min number of samples for each partitioner.
const MIN_SAMPLES: u64 = 5;

/// By how much both counts must exceed what a third partitioner would yield by chance.
const CHANCE_MULTIPLE: u64 = 4;

/// The samples of one partition.
#[derive(Default)]
pub(super) struct PartitionerCheck {
    only_murmur2: AtomicU64,
    only_crc32: AtomicU64,
    neither: AtomicU64,
    is_reported: AtomicBool,
}

impl PartitionerCheck {
    /// Samples a record of `partition`. Returns true once, when the partitioners are found to be mixed.
    #[inline]
    pub(super) fn detects_mix(
        &self,
        key: &[u8],
        offset: i64,
        partition: i32,
        partitions: usize,
    ) -> bool {
        if offset % SAMPLE_INTERVAL != 0
            || partitions < 2
            || self.is_reported.load(Ordering::Relaxed)
        {
            return false;
        }
        let fits =
            |partitioner: Partitioner| partitioner.partition_of(key, partitions) == partition;
        let counter = match (fits(Partitioner::Murmur2), fits(Partitioner::Crc32)) {
            (true, true) => return false,
            (true, false) => &self.only_murmur2,
            (false, true) => &self.only_crc32,
            (false, false) => &self.neither,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let [murmur2, crc32, neither] = [&self.only_murmur2, &self.only_crc32, &self.neither]
            .map(|count| count.load(Ordering::Relaxed));
        let by_chance = neither.div_ceil(partitions as u64 - 1);
        murmur2.min(crc32) >= MIN_SAMPLES + CHANCE_MULTIPLE * by_chance
            && !self.is_reported.swap(true, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many warnings 20,000 records give, whose partitions `choose` picks by record number and key.
    fn warnings(partitions: usize, choose: impl Fn(usize, &[u8]) -> i32) -> usize {
        let mut logs = Vec::from_iter((0..partitions).map(|_| (PartitionerCheck::default(), 0)));
        let warns = |number: &usize| {
            let key = format!("key-{}", number % 999);
            let partition = choose(*number, key.as_bytes());
            let (check, end) = &mut logs[partition as usize];
            *end += 1;
            check.detects_mix(key.as_bytes(), *end, partition, partitions)
        };
        (0..20_000).filter(warns).count()
    }

    #[test]
    fn only_a_mix_warns_and_once_per_partition() {
        for count in [2, 3, 4, 12] {
            for partitioner in [Partitioner::Murmur2, Partitioner::Crc32] {
                assert_eq!(
                    warnings(count, |_, key| partitioner.partition_of(key, count)),
                    0
                );
            }
            assert_eq!(
                warnings(count, |number, _| (number % 999 % count) as i32),
                0
            );
            let of_record = |number: usize| {
                if number < 2_000 {
                    Partitioner::Crc32
                } else {
                    Partitioner::Murmur2
                }
            };
            assert_eq!(
                warnings(count, |number, key| of_record(number)
                    .partition_of(key, count)),
                count
            );
        }
    }
}
