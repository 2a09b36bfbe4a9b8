//! Tests decoding arbitrary metadata strings.

use keyway_offsets::text::Alphabet;
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Limits, encode};
use keyway_rider::{
    CommitMap, EnvelopeFault, InvalidRider, MAX_RIDER_BYTES, Metadata, MetadataError, Offer, Rider,
    RiderBytes, TextFormat, read,
};

use crate::common::{Random, bytes_of, env_or, map_of_runs, offset, rider, text_of};

fn read_payload(bytes: &[u8]) -> Metadata {
    read(offset(0), text_of(bytes).as_bytes(), DEFAULT_MAX_WINDOW)
}

fn error_and_rider(bytes: &[u8]) -> (&'static str, Rider) {
    let metadata = read_payload(bytes);
    (metadata.map.unwrap_err().name(), metadata.rider)
}

/// The payload of a map with one hole below one complete offset.
const MAP_PAYLOAD: [u8; 5] = [b'n', 0, 1, 0, 1];

#[test]
fn each_rider_state_decodes() {
    let inner = bytes_of(&encode(&map_of_runs(&[1, 1])).text);
    for (bytes, rider, holes) in [
        (inner.clone(), Rider::None, 1),
        ([&[b'X', 0, 0][..], &inner].concat(), Rider::Dropped, 1),
        (
            [&[b'X', 0, 2, 7, 8][..], &inner].concat(),
            Rider::Present(vec![7, 8]),
            1,
        ),
        (vec![b'X', 0, 1, 7], Rider::Present(vec![7]), 0),
        (vec![b'X', 0, 0], Rider::Dropped, 0),
    ] {
        let metadata = read_payload(&bytes);
        assert_eq!(
            (metadata.rider, metadata.format),
            (rider, TextFormat::Base64)
        );
        assert_eq!(metadata.map.unwrap().map.holes().len(), holes);
    }
    let empty = read(offset(5), b"", DEFAULT_MAX_WINDOW);
    assert_eq!(
        (empty.rider, empty.format),
        (Rider::None, TextFormat::Empty)
    );
    assert_eq!(empty.map.unwrap().map, HoleMap::caught_up(offset(5)));
}

#[test]
fn bad_envelopes_give_typed_errors() {
    for (bytes, expected) in [
        (&b"X"[..], EnvelopeFault::Header { bytes: 1 }),
        (b"X\x00", EnvelopeFault::Header { bytes: 2 }),
        (
            b"X\x00\x01",
            EnvelopeFault::Rider {
                announced: 1,
                present: 0,
            },
        ),
        (
            b"X\xff\xff12345",
            EnvelopeFault::Rider {
                announced: 65_535,
                present: 5,
            },
        ),
        (b"X\x00\x01rX\x00\x00", EnvelopeFault::Nested),
        (b"X\x00\x00X", EnvelopeFault::Nested),
    ] {
        let metadata = read_payload(bytes);
        assert_eq!(metadata.map, Err(MetadataError::Envelope(expected)));
        assert_eq!(metadata.rider, Rider::Unreadable);
    }
    assert_eq!(error_and_rider(b"X\x00\x01").0, "bad_envelope");
    assert_eq!(error_and_rider(b"X\x00\x00X").0, "nested_envelope");
}

#[test]
fn rider_survives_corrupt_map() {
    for (inner, name) in [
        (&b"n\x00\x05\x00"[..], "truncated"),
        (b"Q", "unknown_magic"),
        (b"\x01abc", "kafka_streams"),
        (b"l\x00\x02\x02\x00\x09", "trailing"),
        (b"J\x00\x00", "bad_zstd"),
    ] {
        let bytes = [b"X\x00\x02hi", inner].concat();
        assert_eq!(
            error_and_rider(&bytes),
            (name, Rider::Present(b"hi".to_vec()))
        );
        let marked = [b"X\x00\x00", inner].concat();
        assert_eq!(error_and_rider(&marked), (name, Rider::Dropped));
        let text = text_of(&bytes);
        let found = read(offset(0), text.as_bytes(), DEFAULT_MAX_WINDOW);
        assert_eq!(found.expected_rider(), Rider::Present(b"hi".to_vec()));
    }
}

#[test]
fn only_undecodable_text_may_have_had_a_rider() {
    let rider_of = |text: &[u8]| read(offset(0), text, DEFAULT_MAX_WINDOW).expected_rider();
    for text in [&b""[..], b"AQ==", b"bAAK5gMA"] {
        assert_eq!(rider_of(text), Rider::None, "{text:?}");
    }
    for text in [&b"not base64!"[..], b"\xff\xfe", b"WQAA", b"bAAK"] {
        assert_eq!(rider_of(text), Rider::Unreadable, "{text:?}");
        // The command shows what is there.
        assert_eq!(read(offset(0), text, DEFAULT_MAX_WINDOW).rider, Rider::None);
    }
    let nested = text_of(b"X\x00\x00X");
    assert_eq!(rider_of(nested.as_bytes()), Rider::Unreadable);
}

#[test]
fn empty_or_oversized_rider_is_rejected() {
    assert_eq!(RiderBytes::new(vec![]), Err(InvalidRider::Empty));
    let bytes = MAX_RIDER_BYTES + 1;
    assert_eq!(
        RiderBytes::new(vec![0; bytes]),
        Err(InvalidRider::TooLong { bytes })
    );
    assert!(RiderBytes::new(vec![0; MAX_RIDER_BYTES]).is_ok());
}

/// Fuzzes the reader with corrupted texts. `KEYWAY_FUZZ_INPUTS` sets their number, and `KEYWAY_FUZZ_SEED` another seed.
#[test]
fn corrupt_texts_decode_or_fail_cleanly() {
    let inputs = env_or("KEYWAY_FUZZ_INPUTS", 100_000);
    let limits = Limits::default();
    let mut random = Random::new(env_or("KEYWAY_FUZZ_SEED", 1));
    let texts: Vec<Vec<u8>> = [1, 5, 300]
        .into_iter()
        .flat_map(|bytes| {
            let map = map_of_runs(&[1, 3, 2, 40]);
            let offers = [rider(bytes), Offer::Marker, Offer::Nothing];
            offers.map(|offer| bytes_of(&CommitMap::new(&map, &limits).with(&offer).text))
        })
        .collect();
    let mut names = std::collections::BTreeSet::new();
    for _ in 0..inputs {
        let mut bytes = texts[random.below(texts.len() as u64) as usize].clone();
        for _ in 0..=random.below(3) {
            let at = random.below(bytes.len() as u64) as usize;
            match random.below(5) {
                0 => bytes.truncate(at.max(1)),
                1 => bytes.insert(at, b'X'),
                2 => bytes[at] = random.next() as u8,
                3 => bytes[at] ^= 1 << random.below(8),
                _ => bytes[at % 3] = random.next() as u8,
            }
        }
        // The same bytes as dense text. Its maps use another encoding, but its envelopes are the same.
        let dense = Alphabet::Dense.write(&bytes);
        let dense = read(offset(0), dense.as_bytes(), DEFAULT_MAX_WINDOW);
        let found = read_payload(&bytes);
        assert_eq!(dense.rider, found.rider);
        match found.map {
            Err(error) => names.insert(error.name()),
            Ok(decoded) => {
                // Anything that decodes must survive a round trip.
                let offer = match &found.rider {
                    Rider::Present(bytes) => Offer::Rider(RiderBytes::new(bytes.clone()).unwrap()),
                    Rider::Dropped => Offer::Marker,
                    _ => Offer::Nothing,
                };
                let again = CommitMap::new(&decoded.map, &limits).with(&offer).text;
                let again = read(offset(0), again.as_bytes(), DEFAULT_MAX_WINDOW);
                assert_eq!(
                    (again.map.unwrap().map, again.rider),
                    (decoded.map, found.rider)
                );
                names.insert("ok")
            }
        };
    }
    for name in [
        "ok",
        "nested_envelope",
        "bad_envelope",
        "unknown_magic",
        "bad_run",
    ] {
        assert!(names.contains(name), "{name}: {names:?}");
    }
}

#[test]
fn max_length_envelope_decodes() {
    let bytes = [
        &[b'X', 0xff, 0xff][..],
        &vec![9; MAX_RIDER_BYTES],
        &MAP_PAYLOAD,
    ]
    .concat();
    let metadata = read_payload(&bytes);
    assert_eq!(metadata.rider.bytes().unwrap().len(), MAX_RIDER_BYTES);
    assert_eq!(metadata.map.unwrap().map.span(), 2);
}
