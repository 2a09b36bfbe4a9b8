//! Tests the compact encoding and dense text: round trips, rejected inputs, and texts that later releases must still
//! decode.

use keyway_offsets::text::Alphabet;
use keyway_offsets::{
    Bound, DecodeError, Decoded, Encoding, HoleMap, Offset, Partition, TextFault, decode_payload,
    encode_compact,
};
use proptest::prelude::*;
use serde::Deserialize;

use crate::common::{PATTERNS, Random, WINDOW, decode, map, map_of_runs, offset, pattern};
use crate::properties::maps;

const PARTITION_WITHOUT_ID: Partition<'_> = Partition {
    topic: "orders",
    topic_id: None,
    number: 3,
};

const PARTITION_WITH_ID: Partition<'_> = Partition {
    topic_id: Some(*b"0123456789abcdef"),
    ..PARTITION_WITHOUT_ID
};

fn read(
    partition: Option<&Partition<'_>>,
    committed: Offset,
    payload: &[u8],
) -> Result<Decoded, DecodeError> {
    decode_payload(Alphabet::Dense, partition, committed, payload, u64::MAX)
}

fn name(result: Result<Decoded, DecodeError>) -> &'static str {
    result.map_or_else(|error| error.name(), |_| "ok")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn map_round_trips(map in maps()) {
        for partition in [None, Some(&PARTITION_WITHOUT_ID), Some(&PARTITION_WITH_ID)] {
            let payload = encode_compact(&map, partition);
            prop_assert_eq!(payload.encoding, Encoding::Compact);
            let decoded = read(partition, map.base(), &payload.bytes).unwrap();
            prop_assert_eq!((&decoded.map, decoded.encoding), (&map, Encoding::Compact));
            let text = Alphabet::Dense.write(&payload.bytes);
            prop_assert_eq!(decode(map.base(), text.as_bytes(), u64::MAX).unwrap().map, map.clone());
        }
    }

    /// Decodes without a partition, which skips the checksum. Random bytes would almost never have a valid checksum.
    #[test]
    fn decoded_bytes_reencode_identically(coded in proptest::collection::vec(any::<u8>(), 0..40)) {
        let payload = [&[0xC1, 0, 0, 0, 0], &coded[..]].concat();
        if let Ok(decoded) = decode_payload(Alphabet::Dense, None, offset(7), &payload, 1 << 20) {
            prop_assert_eq!(&encode_compact(&decoded.map, Some(&PARTITION_WITHOUT_ID)).bytes[5..], &coded);
        }
    }
}

/// Most random bytes are not a valid map, so the test changes one byte of a valid map. The checksum is not verified.
#[test]
fn encoding_is_canonical() {
    let mut random = Random::new(5);
    let mut read_back = 0;
    for _ in 0..20_000 {
        let kind = random.pick(&PATTERNS);
        let map = pattern(kind, 0, 300, 0.1, &mut random);
        let mut payload = encode_compact(&map, Some(&PARTITION_WITHOUT_ID)).bytes;
        let at = 5 + random.below(payload.len() as u64 - 5) as usize;
        payload[at] = random.next() as u8;
        if let Ok(decoded) = read(None, offset(0), &payload) {
            assert_eq!(
                encode_compact(&decoded.map, Some(&PARTITION_WITHOUT_ID)).bytes[5..],
                payload[5..]
            );
            read_back += 1;
        }
    }
    assert!(read_back > 100, "{read_back}");
}

fn at(committed: i64, partition: Option<&Partition<'_>>, payload: &[u8]) -> &'static str {
    name(read(partition, offset(committed), payload))
}

#[test]
fn checksum_binds_offset_and_partition() {
    let map = map(100, 109, &[(100, 100), (103, 104)]);
    let payload = |partition| encode_compact(&map, partition).bytes;
    let other = |number, topic, id| Partition {
        topic,
        topic_id: id,
        number,
    };
    for partition in [None, Some(&PARTITION_WITHOUT_ID), Some(&PARTITION_WITH_ID)] {
        assert_eq!(at(100, partition, &payload(partition)), "ok");
        assert_eq!(at(101, partition, &payload(partition)), "bad_check");
    }
    for another in [
        other(4, "orders", None),
        other(3, "order", None),
        other(3, "backup.orders", None),
    ] {
        assert_eq!(
            at(100, Some(&another), &payload(Some(&PARTITION_WITHOUT_ID))),
            "bad_check"
        );
        // Without a partition the map is bound to the offset alone.
        assert_eq!(at(100, Some(&another), &payload(None)), "ok");
    }
    let recreated = other(3, "orders", Some([7; 16]));
    assert_eq!(
        at(100, Some(&recreated), &payload(Some(&PARTITION_WITH_ID))),
        "bad_check"
    );
    assert_eq!(
        at(100, Some(&recreated), &payload(Some(&PARTITION_WITHOUT_ID))),
        "ok",
        "the checksum covers only the topic name, which is unchanged"
    );
    assert_eq!(
        at(
            100,
            Some(&PARTITION_WITHOUT_ID),
            &payload(Some(&PARTITION_WITH_ID))
        ),
        "bad_check",
        "the checksum covers the topic id, which the reader does not know"
    );
    assert_eq!(
        at(100, None, &payload(Some(&PARTITION_WITH_ID))),
        "ok",
        "without a partition the checksum is not verified"
    );
    assert_eq!(Bound::of(&payload(None)), Some(Bound::Offset));
    assert_eq!(
        Bound::of(&payload(Some(&PARTITION_WITHOUT_ID))),
        Some(Bound::TopicName)
    );
    assert_eq!(
        Bound::of(&payload(Some(&PARTITION_WITH_ID))),
        Some(Bound::TopicId)
    );
    assert_eq!((Bound::of(b"l\0"), Bound::of(b"")), (None, None));
}

#[test]
fn truncations_and_bit_flips_are_rejected() {
    let mut random = Random::new(9);
    let maps = PATTERNS.map(|kind| pattern(kind, 1 << 40, 2_000, 0.05, &mut random));
    for map in maps
        .into_iter()
        .chain([map_of_runs(0, &[1, 1]), map_of_runs(9, &[1, 1 << 40])])
    {
        let payload = encode_compact(&map, Some(&PARTITION_WITH_ID)).bytes;
        for end in 1..payload.len() {
            let name = name(read(Some(&PARTITION_WITH_ID), map.base(), &payload[..end]));
            assert_eq!(name, if end < 5 { "truncated" } else { "bad_check" });
        }
        for bit in 0..payload.len() * 8 {
            let mut payload = payload.clone();
            payload[bit / 8] ^= 1 << (bit % 8);
            assert!(
                read(Some(&PARTITION_WITH_ID), map.base(), &payload).is_err(),
                "bit {bit}"
            );
        }
        let longer = [&payload[..], &[0]].concat();
        assert_eq!(name(read(None, map.base(), &longer)), "not_canonical");
    }
}

#[test]
fn span_and_hole_limits_are_enforced() {
    let alternating = |holes| map_of_runs(0, &[1, 1].repeat(holes));
    let max = encode_compact(&alternating(1 << 20), None).bytes;
    assert!(max.len() < 30, "{}", max.len());
    let at = |window| decode_payload(Alphabet::Dense, None, offset(0), &max, window);
    assert_eq!(at(1 << 21).unwrap().map.holes().len(), 1 << 20);
    assert_eq!(
        at((1 << 21) - 1),
        Err(DecodeError::TooLarge {
            span: 1 << 21,
            limit: (1 << 21) - 1
        })
    );
    let more = encode_compact(&alternating((1 << 20) + 1), None);
    assert_eq!((more.bytes.len(), more.encoding), (0, Encoding::None));
    // Hand-encodes the map's header: 2^21 + 2 offsets (22 bits), then 2^20 + 1 holes (21 bits).
    let numbers = 21_u128 << 122 | 2 << 101 | 20 << 95 | 1 << 75;
    let payload = [&[0xC1, 0, 0, 0, 0], &numbers.to_be_bytes()[..]].concat();
    assert!(matches!(
        read(None, offset(0), &payload),
        Err(DecodeError::TooManyHoles { .. })
    ));
}

#[test]
fn extreme_maps_round_trip() {
    for map in [
        map_of_runs(i64::MAX - 1, &[1, 1]),
        map_of_runs(i64::MAX, &[1]),
        map_of_runs(0, &[1, i64::MAX]),
        map_of_runs(0, &[i64::MAX, 1]),
        map_of_runs(0, &[5]),
    ] {
        let payload = encode_compact(&map, None).bytes;
        assert_eq!(read(None, map.base(), &payload).unwrap().map, map);
    }
    let caught_up = HoleMap::caught_up(offset(5));
    assert!(encode_compact(&caught_up, None).bytes.is_empty());
    assert_eq!(read(None, offset(5), b"").unwrap().map, caught_up);
}

/// A later release or another program may have written such a text.
#[test]
fn unknown_version_is_unknown_magic() {
    for magic in (0..=0xFF).filter(|magic| !matches!(magic, 0xC0..=0xC2 | 0xD0..=0xD2)) {
        let result = read(None, offset(0), &[magic, 1, 2, 3, 4, 5]);
        assert_eq!(result, Err(DecodeError::UnknownMagic { magic }));
    }
}

#[test]
fn invalid_dense_text_is_bad_text() {
    let error = |text: &[u8]| match decode(offset(0), text, WINDOW) {
        Err(DecodeError::BadText(error)) => error,
        other => panic!("{other:?}"),
    };
    let character = |position, character| TextFault::Character {
        position,
        character,
    };
    assert_eq!(error("\u{4e00}\u{4e00}bAAK".as_bytes()), character(2, 'b'));
    assert_eq!(
        error("\u{4e00}\u{bb80}\u{4e00}".as_bytes()),
        character(1, '\u{bb80}')
    );
    assert_eq!(
        error("\u{4e00}\u{a500}".as_bytes()),
        character(1, '\u{a500}')
    );
    assert_eq!(
        error("\u{4e00}\u{4e01}".as_bytes()),
        character(1, '\u{4e01}'),
        "non-zero trailing bits"
    );
    assert_eq!(
        error(b"\xe4\xb8\x80\xff"),
        TextFault::NotUtf8 {
            position: 3,
            byte: 0xFF
        }
    );
    assert!(
        matches!(error(b"\xff\xfe"), TextFault::Byte { .. }),
        "a text that does not start as dense text is decoded as Base64"
    );
}

#[derive(Debug, Deserialize)]
struct Vector {
    committed: i64,
    highest_seen: i64,
    incomplete: Vec<(i64, i64)>,
    topic: Option<String>,
    topic_id: Option<String>,
    partition: i32,
    text: String,
}

/// Such texts are already committed in consumer groups. A change that fails this test needs a new format version.
#[test]
fn stored_format_is_stable() {
    let lines: Vec<&str> = include_str!("vectors/compact.jsonl").lines().collect();
    assert_eq!(lines.len(), 40);
    for line in lines {
        let vector: Vector = serde_json::from_str(line).unwrap();
        let id = vector
            .topic_id
            .map(|id| hex::decode(id).unwrap().try_into().unwrap());
        let partition = vector.topic.as_ref().map(|topic| Partition {
            topic,
            topic_id: id,
            number: vector.partition,
        });
        let map = map(vector.committed, vector.highest_seen, &vector.incomplete);
        let bytes = Alphabet::Dense.read(vector.text.as_bytes()).unwrap();
        assert_eq!(
            read(partition.as_ref(), map.base(), &bytes).unwrap().map,
            map
        );
        let written = encode_compact(&map, partition.as_ref()).bytes;
        assert_eq!(Alphabet::Dense.write(&written), vector.text, "{line}");
    }
}
