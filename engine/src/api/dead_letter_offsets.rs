//! The offsets of dead letters whose receipts a pruner has yet to keep.
//!
//! A record can be applied and still run out of attempts, as when its COMMIT gets no response. Only its receipt then keeps a
//! replay from applying it again. While the database is down the offsets accumulate, so they are stored as bitmaps.

use std::collections::{BTreeMap, HashMap};

use crate::kafka::TopicPartition;

const WORD_BITS: i64 = u64::BITS as i64;

#[derive(Debug, Default)]
pub(super) struct DeadLetterOffsets(HashMap<TopicPartition, BTreeMap<i64, u64>>);

/// Returns the index of an offset's word, and its bit in that.
fn word_and_bit(offset: i64) -> (i64, u64) {
    (offset / WORD_BITS, 1 << (offset % WORD_BITS))
}

impl DeadLetterOffsets {
    pub(super) fn insert(&mut self, partition: &TopicPartition, offset: i64) {
        let (index, bit) = word_and_bit(offset);
        let words = self.0.entry(partition.clone()).or_default();
        *words.entry(index).or_default() |= bit;
    }

    pub(super) fn remove(&mut self, partition: &TopicPartition, offsets: &[i64]) {
        let Some(words) = self.0.get_mut(partition) else {
            return;
        };
        for (index, bit) in offsets.iter().copied().map(word_and_bit) {
            words.entry(index).and_modify(|word| *word &= !bit);
            if words.get(&index) == Some(&0) {
                words.remove(&index);
            }
        }
    }

    /// Returns the offsets from `start` on, in order.
    pub(super) fn iter_from(
        &self,
        partition: &TopicPartition,
        start: i64,
    ) -> impl Iterator<Item = i64> {
        let words = self.0.get(partition).into_iter();
        let words = words.flat_map(move |words| words.range(start / WORD_BITS..));
        let offsets = words.flat_map(|(index, word)| {
            let bits = (0..WORD_BITS).filter(move |bit| word >> bit & 1 == 1);
            bits.map(move |bit| index * WORD_BITS + bit)
        });
        offsets.filter(move |offset| *offset >= start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_stay_until_removed() {
        let [partition, other] = [0, 1].map(|number| TopicPartition::new("t", number));
        let mut offsets = DeadLetterOffsets::default();
        for offset in [i64::MAX, 64, 0, 63, 64, 65] {
            offsets.insert(&partition, offset);
        }
        let from = |offsets: &DeadLetterOffsets, start| {
            Vec::from_iter(offsets.iter_from(&partition, start))
        };
        assert_eq!(from(&offsets, 0), [0, 63, 64, 65, i64::MAX]);
        assert_eq!(from(&offsets, 65), [65, i64::MAX]);
        assert_eq!(offsets.iter_from(&other, 0).next(), None);

        offsets.remove(&other, &[65]);
        offsets.remove(&partition, &[0, 63, 64, 200]);
        assert_eq!(from(&offsets, 0), [65, i64::MAX]);
        assert_eq!(offsets.0[&partition].len(), 2, "empty words are freed");
    }
}
