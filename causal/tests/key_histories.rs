//! The histories of `per_key`: what an output descends from, and how much is remembered.

use keyway_causal::{Channel, KeyHistories, Lineage, Position, TopicId};

fn record(offset: i64) -> Lineage {
    let channel = Channel::new(TopicId::new([1; 16]).unwrap(), 0).unwrap();
    let mut lineage = Lineage::default();
    lineage.add_record(channel, Position::new(offset).unwrap());
    lineage
}

/// Returns each ancestor's offset, and true for a prefix.
fn history(histories: &KeyHistories, keys: &[u64]) -> Vec<(i64, bool)> {
    let lineage = histories.lineage_of(keys);
    let ancestors = lineage.ancestors();
    Vec::from_iter(ancestors.map(|it| (it.position.get(), it.is_prefix)))
}

#[test]
fn keys_have_their_own_records() {
    let histories = KeyHistories::default();
    for offset in 0..5 {
        histories.join(&[offset as u64 % 2], record(offset));
    }
    assert_eq!(history(&histories, &[1]), [(1, false), (3, false)]);
    assert_eq!(history(&histories, &[0, 1]).len(), 5);
    assert_eq!(history(&histories, &[2]), []);
}

#[test]
fn batch_joins_the_histories_of_its_keys() {
    let histories = KeyHistories::default();
    histories.join(&[1], record(0));
    histories.join(&[1, 2], record(1));
    assert_eq!(history(&histories, &[2]), [(0, false), (1, false)]);
}

#[test]
fn floor_covers_forgotten_keys() {
    let histories = KeyHistories::with_generations_of(10);
    for offset in 0..25 {
        histories.join(&[offset as u64], record(offset));
    }
    assert_eq!(history(&histories, &[3]), [(9, true)]);
    assert_eq!(history(&histories, &[10]), [(9, true), (10, false)]);
}

#[test]
fn memory_does_not_grow_with_keys() {
    let histories = KeyHistories::default();
    for offset in 0..200_000 {
        // Every other record has a hot key, which is never forgotten.
        let key = offset as u64 * (offset as u64 % 2);
        histories.join(&[key], record(offset));
        assert!(histories.remembered_keys() <= 4_096);
    }
    assert_eq!(history(&histories, &[0]).len(), 1 + 64);
}
