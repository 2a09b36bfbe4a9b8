//! Hole maps in Java's format and in each compact one, alone and beside a rider.

use keyway_offsets::{HoleMap, Limits};
use keyway_rider::{CommitMap, Offer};
use serde_json::{Value, json};

use super::commit::{Commit, orders};
use super::{lines, unhex};

/// Returns the holes as the files have them. A long list is replaced with its length and the FNV-1a checksum of its JSON.
fn holes(map: &HoleMap) -> Value {
    let ranges = map
        .holes()
        .iter()
        .map(|hole| json!([hole.first.get(), hole.last.get()]));
    let ranges = Value::from_iter(ranges);
    if map.holes().len() <= 100 {
        return ranges;
    }
    let sum = ranges
        .to_string()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
            (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
    json!({"ranges": map.holes().len(), "fnv1a": format!("{sum:016x}")})
}

/// Asserts that the commit has the map and the rider that the release's command has shown.
#[track_caller]
fn assert_content(line: &Value) {
    let (commit, shown) = (Commit::stored(&line["line"]), &line["answer"]);
    let progress = commit.progress(&orders(3)).expect("a hole map");
    assert_eq!(holes(progress.map()), shown["incomplete"], "{line}");
    assert_eq!(progress.map().highest(), shown["highest_seen"], "{line}");
    let rider = commit.metadata().rider;
    assert_eq!(rider.name(), shown["rider"]["state"], "{line}");
    assert_eq!(
        rider.bytes(),
        unhex(&shown["rider"]["hex"]).as_deref(),
        "{line}"
    );
}

#[test]
fn java_maps_and_riders_open() {
    lines("commits.jsonl", 19).iter().for_each(assert_content);
}

#[test]
fn compact_maps_open_and_stay_bound() {
    for line in lines("0.1.1/compact.jsonl", 18) {
        assert_content(&line);
        let mut commit = Commit::stored(&line["line"]);
        let is_portable = line["version"] == "C0";
        assert_eq!(commit.progress(&orders(4)).is_ok(), is_portable, "{line}");
        commit.offset += 1;
        assert!(
            commit.progress(&orders(3)).is_err(),
            "another offset: {line}"
        );
    }
}

#[test]
fn compact_map_keeps_its_bytes() {
    let stored = lines("compact.json", 1).remove(0);
    let commit = Commit::stored(&stored);
    let progress = commit.progress(&orders(3)).expect("a hole map");
    assert_eq!(holes(progress.map()), stored["incomplete"]);
    assert_eq!(progress.map().highest(), stored["highest"]);
    assert!(commit.progress(&orders(4)).is_err());
    let written = CommitMap::compact(progress.map(), &Limits::default(), Some(&orders(3)));
    assert_eq!(written.with(&Offer::Nothing).text, commit.text);
}
