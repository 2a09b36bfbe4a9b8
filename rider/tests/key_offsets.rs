//! Key offsets in the offset metadata, beside a rider.

use keyway_offsets::{HoleMap, KeyOffset, KeySelector, Limits, OffsetRange, Progress};
use keyway_rider::{
    CommitMap, MapFormat, Offer, TextFormat, read, with_complete_for, without_rider,
};

use crate::common::{PARTITION, offset, rider};

const WINDOW: u64 = keyway_offsets::DEFAULT_MAX_WINDOW;

/// Returns the progress of a partition that has reached offset 5,000, except for keys at these offsets.
fn stuck_at(offsets: &[i64]) -> Progress {
    let keys = (0..).zip(offsets).map(|(hash, at)| KeyOffset {
        hash,
        offset: offset(*at),
        remaining: 7,
    });
    Progress::new(
        HoleMap::caught_up(offset(5_000)),
        KeySelector::Key,
        keys.collect(),
    )
}

fn progress_in(committed: i64, text: &str) -> Progress {
    read(offset(committed), text.as_bytes(), WINDOW)
        .into_progress()
        .unwrap()
}

/// The same bytes in Base64 would crash Java's engine.
#[test]
fn text_is_dense_in_both_formats() {
    let progress = stuck_at(&[100, 200]);
    for format in [MapFormat::Compact, MapFormat::Java] {
        let text = CommitMap::of_progress(format, &progress, &Limits::default())
            .with(&rider(9))
            .text;
        assert_eq!(progress_in(100, &text), progress);
        let keyless = read(offset(100), text.as_bytes(), WINDOW);
        assert_eq!(keyless.format, TextFormat::Dense);
        assert_eq!(keyless.map.unwrap().map, HoleMap::caught_up(offset(100)));
        assert_eq!(keyless.rider.bytes().map(<[u8]>::len), Some(9));
    }
}

#[test]
fn key_offsets_and_map_are_omitted_together() {
    let limits = Limits::default().lowered_to(12);
    let map = CommitMap::of_progress(MapFormat::Compact, &stuck_at(&[100, 200, 300]), &limits);
    let commit = map.with(&Offer::Nothing);
    assert!(commit.stripped && commit.text.is_empty(), "{commit:?}");
}

#[test]
fn rewrites_keep_key_offsets() {
    let limits = Limits::default();
    let map = CommitMap::of_progress(MapFormat::Compact, &stuck_at(&[100, 200]), &limits);
    let text = map.with(&rider(9)).text;

    let scrubbed = without_rider(text.as_bytes()).unwrap().unwrap();
    assert_eq!(progress_in(100, &scrubbed), stuck_at(&[100, 200]));

    let first = OffsetRange::single(offset(100));
    let completed =
        with_complete_for(&PARTITION, offset(100), text.as_bytes(), first, &limits).unwrap();
    assert_eq!((completed.map.base(), completed.newly), (offset(101), 1));
    assert_eq!(progress_in(101, &completed.text), stuck_at(&[101, 200]));
}
