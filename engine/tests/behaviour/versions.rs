//! Rollback by offset, without an engine.

use keyway::Versions;

/// Returns a `Versions` store in which each state is ten times its offset.
fn versions() -> Versions<i64> {
    let mut versions = Versions::new();
    for (key, offset) in [(b"a", 1), (b"b", 2), (b"a", 3), (b"a", 5)] {
        versions.put(key, offset, offset * 10);
    }
    versions
}

#[test]
fn roll_back_affects_only_its_key() {
    let mut versions = versions();
    assert_eq!(versions.roll_back(b"a", 6), Some(&50));
    versions.put(b"a", 3, 31);
    assert_eq!(versions.len(), 3);
    assert_eq!(versions.roll_back(b"a", 6), Some(&31));
    assert_eq!(versions.roll_back(b"a", 3), Some(&10));
    assert_eq!(versions.roll_back(b"a", 1), None);
    assert_eq!(versions.roll_back(b"b", 6), Some(&20));
    assert_eq!(versions.roll_back(b"b", 0), None);
    assert!(versions.is_empty());
}

#[test]
fn settle_keeps_latest_complete_version() {
    let mut versions = versions();
    let is_complete = |offset| offset == 1 || offset == 3;
    let covered: Vec<_> = versions
        .covered_by_key(|offset, _| is_complete(offset))
        .collect();
    assert_eq!(covered, [(&b"a"[..], 3, &30)]);
    let mut kept = Vec::new();
    versions.settle(is_complete, |_, offset, state| kept.push((offset, state)));
    assert_eq!((kept, versions.len()), (vec![(3, 30)], 2));
    assert_eq!(versions.roll_back(b"a", 5), None);
}
