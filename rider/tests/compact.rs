//! Tests compact maps and dense text together with riders.

use keyway_offsets::{
    Bound, HoleMap, Limits, OffsetRange, Partition, ThresholdRatio, encode_compact,
};
use keyway_rider::{
    CommitMap, Metadata, NotCompleted, Offer, Rider, Rung, TextFormat, bound_of, read,
    with_complete_for, without_rider,
};

use crate::common::{map_of_bytes, map_of_runs, offset, rider};

const PARTITION: Partition<'_> = Partition {
    topic: "orders",
    topic_id: Some([7; 16]),
    number: 3,
};

const OTHER_PARTITION: Partition<'_> = Partition {
    number: 4,
    ..PARTITION
};

const WINDOW: u64 = 1 << 28;

fn compact(map: &HoleMap, offer: &Offer) -> String {
    CommitMap::compact(map, &Limits::default(), Some(&PARTITION))
        .with(offer)
        .text
}

#[test]
fn rider_round_trips_with_compact_map() {
    let map = map_of_runs(&[1, 4, 3, 12]);
    for offer in [rider(1), rider(700), Offer::Marker, Offer::Nothing] {
        let text = compact(&map, &offer);
        let found = Metadata::decode(Some(&PARTITION), offset(0), text.as_bytes(), WINDOW);
        let expected = match &offer {
            Offer::Rider(rider) => Rider::Present(rider.as_slice().to_vec()),
            Offer::Marker => Rider::Dropped,
            Offer::Nothing => Rider::None,
        };
        assert_eq!((&found.rider, found.format), (&expected, TextFormat::Dense));
        assert_eq!(found.map.unwrap().map, map);
        assert_eq!(bound_of(text.as_bytes()), Some(Bound::TopicId));

        let copied = Metadata::decode(Some(&OTHER_PARTITION), offset(0), text.as_bytes(), WINDOW);
        assert_eq!(copied.map.unwrap_err().name(), "bad_check");
        assert_eq!(copied.rider, expected, "the rider is still read");
        let unchecked = read(offset(0), text.as_bytes(), WINDOW);
        assert_eq!(unchecked.map.unwrap().map, map);

        let bare = without_rider(text.as_bytes()).unwrap();
        let bare = bare.unwrap_or(text);
        assert_eq!(bare, compact(&map, &Offer::Nothing));
    }
}

/// 4,096 characters of fifteen bits are 7,680 bytes, of which an envelope takes 3.
#[test]
fn rider_is_dropped_one_byte_over_capacity() {
    let map = map_of_bytes(0, 2_000);
    let inner = encode_compact(&map, Some(&PARTITION)).bytes.len();
    let commit = CommitMap::compact(&map, &Limits::default(), Some(&PARTITION));
    let capacity = 7_680 - 3 - inner;
    assert_eq!(commit.max_rider_bytes(), capacity);
    for (bytes, rung, chars) in [
        (capacity - 1, Rung::RiderAndMap, 4_096),
        (capacity, Rung::RiderAndMap, 4_096),
        (
            capacity + 1,
            Rung::MarkerAndMap,
            ((inner + 3) * 8).div_ceil(15),
        ),
    ] {
        let text = commit.clone().with(&rider(bytes));
        assert_eq!((text.rung, text.text.chars().count()), (rung, chars));
        assert_eq!(text.inner_chars, (inner * 8).div_ceil(15));
        assert!(!text.blocked && !text.stripped);
    }
}

/// Kafka's protocol limits strings to 32,767 bytes, even if the broker is configured to accept more characters. A dense
/// character takes three bytes.
#[test]
fn dense_text_fits_protocol_string() {
    let limits = Limits::new(1 << 20, ThresholdRatio::default());
    let commit = CommitMap::compact(&map_of_runs(&[1, 4]), &limits, None);
    let max = commit.max_rider_bytes();
    let text = commit.clone().with(&rider(max));
    assert_eq!((text.rung, text.text.len()), (Rung::RiderAndMap, 32_766));
    assert_eq!(commit.with(&rider(max + 1)).rung, Rung::MarkerAndMap);
}

/// A map with 1,048,577 holes exceeds the compact encoding's hole limit, although its periodic holes would encode to
/// almost nothing.
#[test]
fn unencodable_map_blocks_and_is_stripped() {
    let map = map_of_runs(&[1, 1].repeat((1 << 20) + 1));
    let text = CommitMap::compact(&map, &Limits::default(), None).with(&rider(9));
    assert_eq!(
        (text.rung, text.blocked, text.stripped),
        (Rung::RiderOnly, true, true)
    );
}

#[test]
fn completing_keeps_format_and_binding() {
    let map = map_of_runs(&[1, 4, 3, 12]);
    let text = compact(&map, &rider(5));
    let (limits, range) = (Limits::default(), OffsetRange::single(offset(0)));
    let done = with_complete_for(&PARTITION, offset(0), text.as_bytes(), range, &limits).unwrap();
    let found = Metadata::decode(Some(&PARTITION), offset(5), done.text.as_bytes(), WINDOW);
    assert_eq!((found.format, found.rider), (TextFormat::Dense, done.rider));
    assert_eq!(found.map.unwrap().map, done.map);

    let copied = with_complete_for(&OTHER_PARTITION, offset(0), text.as_bytes(), range, &limits);
    assert!(matches!(copied, Err(NotCompleted::Unreadable(_))));
}
