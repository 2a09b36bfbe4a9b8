//! Rollback by offset, without an engine.

use keyway::Versions;

/// Returns versions whose states are ten times their offsets.
fn versions() -> Versions<i64> {
    let mut versions = Versions::new();
    for (key, offset) in [(b"a", 1), (b"b", 2), (b"a", 3), (b"a", 5)] {
        versions.put(key, offset, offset * 10);
    }
    versions
}

#[test]
fn a_record_finds_the_state_before_it_and_leaves_other_keys_alone() {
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
fn a_commit_with_holes_settles_the_latest_complete_version() {
    let mut versions = versions();
    let is_complete = |offset| offset == 1 || offset == 3;
    let covered: Vec<_> = versions.covered(is_complete).collect();
    assert_eq!(covered, [(&b"a"[..], 3, &30)]);
    let mut kept = Vec::new();
    versions.settle(is_complete, |_, offset, state| kept.push((offset, state)));
    assert_eq!((kept, versions.len()), (vec![(3, 30)], 2));
    assert_eq!(versions.roll_back(b"a", 5), None);
}
