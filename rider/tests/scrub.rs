//! Tests removing the rider from offset metadata.

use keyway_offsets::{DEFAULT_MAX_WINDOW, Limits, encode};
use keyway_rider::{CommitMap, EnvelopeFault, Offer, read, without_rider as remove_rider};

use crate::common::{Random, bytes_of, map_of_bytes, map_of_runs, offset, rider, text_of};

fn without_rider(text: &str) -> Result<Option<String>, EnvelopeFault> {
    remove_rider(text.as_bytes())
}

#[test]
fn map_bytes_are_preserved() {
    let limits = Limits::default();
    for map in [
        map_of_runs(&[1, 1]),
        map_of_runs(&[3, 900, 1, 7]),
        map_of_bytes(0, 2_000),
    ] {
        for offer in [rider(1), rider(700), Offer::Marker] {
            let text = CommitMap::new(&map, &limits).with(&offer).text;
            let scrubbed = without_rider(&text).unwrap().unwrap();
            assert_eq!(scrubbed, encode(&map).text);
        }
    }
}

#[test]
fn rider_only_text_becomes_empty() {
    for bytes in [&[b'X', 0, 1, 7][..], &[b'X', 0, 0]] {
        let scrubbed = without_rider(&text_of(bytes)).unwrap().unwrap();
        assert_eq!(scrubbed, "");
    }
}

#[test]
fn text_without_envelope_is_unchanged() {
    let map = encode(&map_of_runs(&[1, 1])).text;
    for text in [
        &map[..],
        "",
        "not base64 at all!",
        &text_of(b"?unknown"),
        "AQAAAAA=",
    ] {
        assert_eq!(without_rider(text), Ok(None), "{text}");
    }
    assert_eq!(remove_rider(b"\xff\xfe"), Ok(None));
}

#[test]
fn corrupt_map_is_kept() {
    let inner = [b'n', 0xff, 0xff];
    let text = text_of(&[&[b'X', 0, 2, 7, 8], &inner[..]].concat());
    let scrubbed = without_rider(&text).unwrap().unwrap();
    assert_eq!(bytes_of(&scrubbed), inner);
    let error = read(offset(0), text.as_bytes(), DEFAULT_MAX_WINDOW)
        .map
        .unwrap_err();
    let again = read(offset(0), scrubbed.as_bytes(), DEFAULT_MAX_WINDOW);
    assert_eq!(again.map, Err(error), "the new text gives the same error");
}

#[test]
fn bad_envelope_is_an_error() {
    for (bytes, error) in [
        (&b"X"[..], EnvelopeFault::Header { bytes: 1 }),
        (
            b"X\x00\x05abc",
            EnvelopeFault::Rider {
                announced: 5,
                present: 3,
            },
        ),
        (b"X\x00\x01aX\x00\x00", EnvelopeFault::Nested),
    ] {
        assert_eq!(without_rider(&text_of(bytes)), Err(error));
    }
}

#[test]
fn removal_is_idempotent() {
    let mut random = Random::new(7);
    for _ in 0..5_000 {
        let length = random.below(40) as usize;
        let mut bytes: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
        // Make most inputs envelopes with a plausible length.
        if length > 3 && random.below(4) > 0 {
            bytes[..3].copy_from_slice(&[b'X', 0, random.below(40) as u8]);
        }
        if let Ok(Some(scrubbed)) = without_rider(&text_of(&bytes)) {
            assert_eq!(without_rider(&scrubbed), Ok(None), "{bytes:x?}");
            assert!(scrubbed.len() < text_of(&bytes).len());
        }
    }
}
