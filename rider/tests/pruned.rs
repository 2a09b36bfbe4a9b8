//! The section with the pruned ranges of receipts.

use keyway_offsets::{HoleMap, Limits, Offset, OffsetRange};
use keyway_rider::pruned::{PrunedRange, with_rider};
use keyway_rider::{CommitMap, MapFormat, Offer, Rider, RiderBytes, read};

const VECTOR: &[u8] = b"\x01\0\0\0\x09TTTTTTTTTTTTTTTT\x02\x00\xac\x02\x07\x035/6";

#[test]
fn format_is_as_documented() {
    let range = PrunedRange {
        name: 9,
        topic_id: [b'T'; 16],
        partition: 2,
        is_counter: true,
        start: 0,
        end: 300,
        confirmed_at: 7,
        history: "5/6".to_owned(),
    };
    assert_eq!(PrunedRange::encode_all([&range]), VECTOR);
    assert_eq!(
        PrunedRange::decode_all(&VECTOR.repeat(2)),
        Some(vec![range; 2])
    );
}

#[test]
fn damage_is_rejected() {
    for len in 1..VECTOR.len() {
        assert_eq!(PrunedRange::decode_all(&VECTOR[..len]), None, "{len}");
    }
    let last = VECTOR.len() - 1;
    for (index, byte) in [(0, 2), (last, 0), (last, 0xff)] {
        let mut damaged = VECTOR.to_vec();
        damaged[index] = byte;
        assert_eq!(PrunedRange::decode_all(&damaged), None);
    }
}

#[test]
fn rider_is_replaced_only_where_it_fits() {
    let (limits, base) = (Limits::default(), Offset::new(100).unwrap());
    let with_hole = HoleMap::new(base, 109, [OffsetRange::single(base)]).unwrap();
    let rider = Offer::Rider(RiderBytes::new(vec![1]).unwrap());
    for map in [HoleMap::caught_up(base), with_hole] {
        for offer in [&Offer::Nothing, &Offer::Marker, &rider] {
            let text_in = |format| CommitMap::in_format(format, &map, &limits).with(offer).text;
            let (compact, java) = (text_in(MapFormat::Compact), text_in(MapFormat::Java));
            assert!(java.is_empty() || with_rider(&java, &[2], &limits).is_none());

            let max = CommitMap::compact(&map, &limits, None).max_rider_bytes();
            assert_eq!(with_rider(&compact, &vec![2; max + 1], &limits), None);
            let text = with_rider(&compact, &vec![2; max], &limits).unwrap();
            assert!(text.chars().count() <= limits.cap_chars);
            let metadata = read(base, text.as_bytes(), limits.max_window);
            assert_eq!(metadata.rider, Rider::Present(vec![2; max]));
            assert_eq!(metadata.map.unwrap().map, map);
        }
    }
}
