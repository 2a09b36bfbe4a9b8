//! Tests marking records as complete in committed offset metadata.

use keyway_offsets::{HoleMap, Limits, OffsetRange, encode};
use keyway_rider::{CommitMap, NotCompleted, Offer, Rider, WithComplete, read, with_complete_for};

use crate::common::{PARTITION, map_of_bytes, map_of_runs, offset, rider, text_of};

fn range(first: i64, last: i64) -> OffsetRange {
    OffsetRange::new(offset(first), offset(last)).unwrap()
}

fn with_complete(map: &HoleMap, offer: &Offer, range: OffsetRange) -> WithComplete {
    let limits = Limits::default();
    let text = CommitMap::new(map, &limits).with(offer).text;
    with_complete_for(&PARTITION, map.base(), text.as_bytes(), range, &limits).unwrap()
}

/// Returns the rider that a reader should find.
fn expected_rider(offer: &Offer) -> Rider {
    match offer {
        Offer::Nothing => Rider::None,
        Offer::Marker => Rider::Dropped,
        Offer::Rider(rider) => Rider::Present(rider.as_slice().to_vec()),
    }
}

#[test]
fn lowest_hole_advances_offset_and_keeps_rider() {
    for offer in [Offer::Nothing, Offer::Marker, rider(1), rider(700)] {
        // Offsets 0, 5 to 7 and 20 are incomplete.
        let map = map_of_runs(&[1, 4, 3, 12, 1, 9]);
        let done = with_complete(&map, &offer, range(0, 0));
        assert_eq!((done.map.base(), done.newly), (offset(5), 1));
        let found = read(offset(5), done.text.as_bytes(), 1 << 20);
        assert_eq!(found.map.unwrap().map.holes(), [range(5, 7), range(20, 20)]);
        assert_eq!(
            (&found.rider, &done.rider),
            (&expected_rider(&offer), &expected_rider(&offer))
        );

        let all = with_complete(&map, &offer, range(0, 20));
        assert_eq!((all.map.base(), all.newly), (offset(30), 5));
        let found = read(offset(30), all.text.as_bytes(), 1 << 20);
        assert_eq!(
            (found.map.unwrap().map.span(), found.rider),
            (0, expected_rider(&offer))
        );
    }
}

#[test]
fn higher_hole_keeps_committed_offset() {
    let map = map_of_runs(&[1, 4, 3, 12, 1, 9]);
    let done = with_complete(&map, &rider(7), range(6, 6));
    assert_eq!((done.map.base(), done.newly), (offset(0), 1));
    assert_eq!(
        done.map.holes(),
        [range(0, 0), range(5, 5), range(7, 7), range(20, 20)]
    );
}

#[test]
fn completing_above_map_leaves_gap_incomplete() {
    let caught_up = HoleMap::caught_up(offset(10));
    let done = with_complete(&caught_up, &Offer::Nothing, range(12, 13));
    assert_eq!(
        (done.map.base(), done.map.highest(), done.newly),
        (offset(10), 13, 2)
    );
    assert_eq!(done.map.holes(), [range(10, 11)]);
    let next = with_complete(&caught_up, &Offer::Nothing, range(10, 10));
    assert_eq!(
        (next.map, &*next.text),
        (HoleMap::caught_up(offset(11)), "")
    );
}

#[test]
fn already_complete_range_is_noop() {
    let map = map_of_runs(&[1, 4]);
    let done = with_complete(&map, &rider(3), range(1, 4));
    assert_eq!((done.newly, done.map), (0, map));
}

#[test]
fn unreadable_text_is_rejected() {
    for text in [
        text_of(b"X\x00\x05abc"),
        text_of(b"n\xff\xff"),
        "not base64!".to_owned(),
    ] {
        let error = with_complete_for(
            &PARTITION,
            offset(3),
            text.as_bytes(),
            range(3, 3),
            &Limits::default(),
        );
        assert!(matches!(error, Err(NotCompleted::Unreadable(_))), "{text}");
    }
}

/// Regression test: if the new metadata were not decoded again to verify it, the call would succeed and lose the rider.
#[test]
fn fails_rather_than_drop_map_or_rider() {
    let limits = Limits::default();
    let map = map_of_bytes(0, 2_304);
    let text = CommitMap::new(&map, &limits).with(&rider(765)).text;
    // A range so far above the map that the text gets longer.
    let far = range(map.highest() + 2_000, map.highest() + 2_000);
    let error = with_complete_for(&PARTITION, offset(0), text.as_bytes(), far, &limits);
    assert!(matches!(
        error,
        Err(NotCompleted::TooLong { cap: 4_096, .. })
    ));
    let alone = encode(&map).text;
    assert!(with_complete_for(&PARTITION, offset(0), alone.as_bytes(), far, &limits).is_ok());
}

/// A map wider than `max_window` can encode to a short text, so a "too long" error would be misleading.
#[test]
fn record_beyond_window_is_too_wide() {
    let limits = Limits::default().with_max_window(100);
    let error =
        with_complete_for(&PARTITION, offset(7), b"", range(107, 107), &limits).unwrap_err();
    assert!(error.to_string().contains("101 offsets"), "{error}");
    assert!(with_complete_for(&PARTITION, offset(7), b"", range(106, 106), &limits).is_ok());
}
