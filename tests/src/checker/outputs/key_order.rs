//! Checks at-least-once outputs. They may repeat, as in `1 2 3 2 3`, but none may pass an earlier one of its key in its
//! partition, as the first 3 of `1 3 2 3` does.

use std::collections::{BTreeMap, BTreeSet};

use super::{Input, Source};
use crate::cluster::Received;

/// Counts what happened to the order of outputs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyOrder {
    /// Outputs that were written before the first copy of an earlier output of their key, in the same partition.
    pub passed: usize,
    /// Inputs without an output.
    pub lost: usize,
    /// Keys whose last output in a partition is not their newest there.
    pub old_ends: usize,
    /// Outputs that name no input with their key.
    pub foreign: usize,
    /// Further copies of an output in its partition. They are no violation.
    pub repeated: usize,
}

impl KeyOrder {
    /// Compares outputs whose values are [`Source`]s with the inputs and their keys. The outputs of each partition have to be
    /// in the order of their offsets.
    pub fn of(inputs: &BTreeMap<Input, Vec<u8>>, outputs: &[Received]) -> Self {
        let mut order = Self::default();
        let mut sequences = BTreeMap::<_, Vec<Input>>::new();
        for output in outputs {
            let key = output.key.as_deref().unwrap_or_default();
            let text = String::from_utf8_lossy(output.value.as_deref().unwrap_or_default());
            match text.parse() {
                Ok(Source { input, .. }) if inputs.get(&input).is_some_and(|its| its == key) => {
                    let sequence = sequences.entry((key, output.partition));
                    sequence.or_default().push(input);
                }
                _ => order.foreign += 1,
            }
        }
        for sequence in sequences.values() {
            order.add(sequence);
        }
        order.lost = inputs.len() - BTreeSet::from_iter(sequences.values().flatten()).len();
        order
    }

    /// Compares the outputs of one key in one partition with those that it should have. A newer output is greater.
    pub fn of_key<T: Ord>(expected: &[T], written: &[T]) -> Self {
        let (expected, found) = (BTreeSet::from_iter(expected), BTreeSet::from_iter(written));
        let mut order = Self {
            lost: expected.difference(&found).count(),
            foreign: found.difference(&expected).count(),
            ..Self::default()
        };
        order.add(written);
        order
    }

    /// Returns true if the outputs have no violation.
    pub fn is_kept(&self) -> bool {
        self.passed + self.lost + self.old_ends + self.foreign == 0
    }

    fn add<T: Ord>(&mut self, written: &[T]) {
        let mut unwritten = BTreeSet::from_iter(written);
        self.old_ends += usize::from(written.last() != unwritten.last().copied());
        for output in written {
            self.repeated += usize::from(!unwritten.remove(output));
            self.passed += usize::from(unwritten.first().is_some_and(|first| *first < output));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the counts in the order of their fields.
    fn counts(order: KeyOrder) -> [usize; 5] {
        let (passed, lost, old_ends) = (order.passed, order.lost, order.old_ends);
        [passed, lost, old_ends, order.foreign, order.repeated]
    }

    #[test]
    fn counts_each_violation() {
        for (written, expected) in [
            (&[1, 2, 3][..], [0, 0, 0, 0, 0]),
            (&[1, 2, 3, 2, 3], [0, 0, 0, 0, 2]),
            (&[1, 3, 2, 3], [1, 0, 0, 0, 1]),
            (&[2, 3, 1, 2, 3], [2, 0, 0, 0, 2]),
            (&[1, 3], [0, 1, 0, 0, 0]),
            (&[], [0, 3, 0, 0, 0]),
            (&[1, 2, 3, 2], [0, 0, 1, 0, 1]),
            (&[1, 2, 3, 4], [0, 0, 0, 1, 0]),
        ] {
            let order = KeyOrder::of_key(&[1, 2, 3], written);
            assert_eq!(counts(order), expected, "{written:?}");
            assert_eq!(order.is_kept(), expected[..4] == [0; 4], "{written:?}");
        }
    }

    #[test]
    fn order_is_per_key_and_partition() {
        let keys = (0..).zip("aaab".bytes());
        let inputs = BTreeMap::from_iter(keys.map(|(offset, key)| ((0, offset), vec![key])));
        let check = |written: [(i32, &str, i64); 4]| {
            let outputs = written.map(|(partition, key, input)| Received {
                partition,
                offset: 0,
                key: Some(key.into()),
                value: Some(format!("0 {input} member").into()),
                headers: Vec::new(),
                timestamp: None,
            });
            counts(KeyOrder::of(&inputs, &outputs))
        };
        let moved = [(0, "b", 3), (1, "a", 2), (0, "a", 0), (0, "a", 1)];
        assert_eq!(check(moved), [0; 5]);
        let swapped = [(0, "b", 3), (1, "a", 2), (0, "a", 1), (0, "a", 0)];
        assert_eq!(check(swapped), [1, 0, 1, 0, 0]);
        let wrong_key = [(0, "a", 0), (0, "a", 1), (0, "a", 2), (0, "a", 3)];
        assert_eq!(check(wrong_key), [0, 1, 0, 1, 0]);
    }
}
