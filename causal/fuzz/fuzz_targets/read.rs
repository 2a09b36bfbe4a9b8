//! Fuzz target: decodes arbitrary bytes as a causes header, as a lineage and as a shard (the causal state stored in a commit).
//!
//! Any input that decodes must re-encode to the same bytes. Merging it a second time must not change the target.

#![no_main]

use keyway_causal::{Causes, CausesView, LINEAGE_HEADER, Lineage, Shard};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    header(data);
    lineage(data);
    shard(data);
});

fn header(value: &[u8]) {
    let (view, causes) = (CausesView::parse(value), Causes::decode(value));
    assert_eq!(view.as_ref().err(), causes.as_ref().err());
    let (Ok(view), Ok(causes)) = (view, causes) else { return };
    assert_eq!(causes.encode(), value);
    assert_eq!(causes.encoded_len(), value.len());
    assert!(view.iter().eq(causes.iter()));
    let mut merged = Causes::new();
    assert_eq!(view.merge_into(&mut merged), !causes.is_empty());
    assert!(!view.merge_into(&mut merged) && !merged.merge_all(&causes));
    assert_eq!(merged, causes);
}

/// The first byte is the length of the stamp, and the lineage's entries follow it. The fuzzer could not guess the binding.
fn lineage(data: &[u8]) {
    let Some((&length, rest)) = data.split_first() else { return };
    let Some((stamp, entries)) = rest.split_at_checked(length.into()) else { return };
    let Ok(view) = CausesView::parse(stamp) else { return };
    let find = |value: &[u8]| Lineage::find([(LINEAGE_HEADER, Some(value))], &view);
    let _ = find(entries);
    let mut value = Lineage::default().encode(stamp).unwrap();
    value.pop();
    value.extend(entries);
    let Ok(Some(lineage)) = find(&value) else { return };
    let causes = Causes::from(view);
    assert!(lineage.ancestors().all(|it| causes.covers(it.channel, it.position)));
    assert!(lineage.ancestors().count() <= entries.len() / 2);
    let canonical = lineage.encode(stamp).unwrap();
    assert!(canonical.len() <= value.len());
    assert_eq!(find(&canonical), Ok(Some(lineage)));
}

fn shard(rider: &[u8]) {
    let Ok(shard) = Shard::decode(rider) else { return };
    assert_eq!(shard.encode(), rider);
    assert_eq!(shard.encoded_len(), rider.len());
    assert!(Shard::is_shard(rider));
}
