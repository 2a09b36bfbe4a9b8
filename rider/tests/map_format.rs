//! Tests the map format that the engine writes: its checksum over the committed offset, and its capacity compared with
//! Java's format.

use keyway_offsets::{Bound, HoleMap, Limits, OffsetRange, Partition, ThresholdRatio};
use keyway_rider::{
    CommitMap, MapFormat, Offer, Rung, TextFormat, bound_of, guaranteed_bytes, most_bytes, read,
    with_complete_for,
};

use crate::common::{Random, map_of_bytes, map_of_runs, offset, rider};

const WINDOW: u64 = 1 << 28;

fn compact(map: &HoleMap, limits: &Limits) -> CommitMap {
    CommitMap::in_format(MapFormat::Compact, map, limits)
}

/// Returns holes that repeat a pattern of 40 runs. zstd finds the repetition, and the range coder does not.
fn periodic(periods: usize) -> HoleMap {
    let mut random = Random::new(1);
    let pattern: Vec<i64> = (0..40).map(|_| 1 + random.below(7) as i64).collect();
    map_of_runs(&pattern.repeat(periods))
}

#[test]
fn shifted_map_is_rejected() {
    let map = map_of_runs(&[1, 4, 3, 12]);
    let text = compact(&map, &Limits::default()).with(&rider(5)).text;
    assert_eq!(bound_of(text.as_bytes()), Some(Bound::Offset));
    let at = |committed| read(offset(committed), text.as_bytes(), WINDOW);
    assert_eq!(at(0).map.unwrap().map, map);
    assert_eq!(at(1).map.unwrap_err().name(), "bad_check");
    assert_eq!(at(1).rider, at(0).rider);
}

#[test]
fn completing_keeps_the_offset_binding() {
    let limits = Limits::default();
    let partition = Partition {
        topic: "orders",
        topic_id: Some([7; 16]),
        number: 3,
    };
    let range = OffsetRange::single(offset(5));
    for map in [map_of_runs(&[1, 4, 3, 12]), HoleMap::caught_up(offset(0))] {
        let text = compact(&map, &limits).with(&rider(5)).text;
        let done = with_complete_for(&partition, offset(0), text.as_bytes(), range, &limits);
        assert_eq!(bound_of(done.unwrap().text.as_bytes()), Some(Bound::Offset));
    }
}

#[test]
fn compact_fits_whatever_java_fits() {
    let maps = [
        HoleMap::caught_up(offset(0)),
        map_of_runs(&[1, 4]),
        map_of_bytes(0, 2_304),
        map_of_bytes(0, 3_072),
        map_of_bytes(0, 19_000),
        periodic(450),
        periodic(2_000),
    ];
    for cap in [8, 24, 512, 4_096, 12_000, 32_767] {
        let limits = Limits::new(cap, ThresholdRatio::default());
        for map in &maps {
            let (java, encoded) = (CommitMap::new(map, &limits), compact(map, &limits));
            let case = format!("cap {cap}, span {}", map.span());
            assert!(java.is_stripped() || !encoded.is_stripped(), "{case}");
            assert!(encoded.max_rider_bytes() <= most_bytes(&limits), "{case}");

            let bytes = java.max_rider_bytes();
            if bytes > 0 && java.is_stripped() == encoded.is_stripped() {
                assert!(encoded.max_rider_bytes() >= bytes, "{case}");
                let text = encoded.clone().with(&rider(bytes));
                assert_eq!(text.rung, java.with(&rider(bytes)).rung, "{case}");
                assert!(text.text.chars().count() <= cap, "{case}");
                assert!(text.text.len() <= 32_767, "{case}");
            }

            let shard = most_bytes(&limits);
            let text = encoded.giving_way_to(shard).with(&rider(shard));
            assert!(text.rung.has_rider(), "{case}");
        }
    }
}

#[test]
fn java_format_is_last_resort() {
    let limits = Limits::default();
    let format_of = |map: &HoleMap, offer: &Offer| {
        let text = compact(map, &limits).with(offer);
        assert!(matches!(text.rung, Rung::Map | Rung::RiderAndMap));
        read(offset(0), text.text.as_bytes(), WINDOW).format
    };
    assert_eq!(format_of(&periodic(450), &rider(765)), TextFormat::Dense);
    assert_eq!(format_of(&periodic(450), &rider(2_900)), TextFormat::Base64);
    assert_eq!(
        format_of(&periodic(2_000), &Offer::Nothing),
        TextFormat::Base64
    );
}

#[test]
fn guaranteed_bytes_fit_above_the_threshold() {
    for cap in [24, 512, 4_096, 10_922, 10_923, 27_000, 32_767] {
        let broker = Limits::new(cap, ThresholdRatio::default());
        let format = MapFormat::Compact;
        let (limits, alphabet) = (format.limits(&broker), format.alphabet());
        let map = alphabet.bytes_within(limits.threshold_chars);
        let text = alphabet.chars_of(3 + guaranteed_bytes(&broker) + map);
        assert!(text <= limits.cap_chars, "cap {cap}");
    }
}
