//! Decodes arbitrary bytes, both as an offset metadata string and as the payload of one.
//!
//! The first eight bytes are the committed offset. Every decoded map and rider must survive a round trip, and so must
//! the map after its rider is removed.

#![no_main]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyway_offsets::text::Alphabet;
use keyway_offsets::{Limits, Offset, ThresholdRatio};
use keyway_rider::ledger::Ledger;
use keyway_rider::{CommitMap, Offer, Rider, RiderBytes, Sections, read, without_rider};
use libfuzzer_sys::fuzz_target;

const WINDOW: u64 = 1 << 20;

fuzz_target!(|data: &[u8]| {
    let Some((head, rest)) = data.split_first_chunk() else { return };
    let Some(committed) = Offset::new(i64::from_be_bytes(*head)) else { return };
    check_sections(rest);
    if let Some(ledger) = Ledger::decode(rest) {
        assert_eq!(Ledger::decode(&ledger.encode(usize::MAX)), Some(ledger));
    }
    check(committed, rest);
    check(committed, STANDARD.encode(rest).as_bytes());
    check(committed, Alphabet::Dense.write(rest).as_bytes());
});

/// Decodes the bytes as the sections of a rider, with a valid checksum.
fn check_sections(body: &[u8]) {
    let mut rider = [b"KWS\x01", body].concat();
    rider.extend(crc32c::crc32c(&rider).to_be_bytes());
    if let Some(sections) = Sections::decode(&rider) {
        assert_eq!(Sections::decode(&sections.encode()), Some(sections));
    }
}

fn check(committed: Offset, text: &[u8]) {
    let found = read(committed, text, WINDOW);
    if let Ok(Some(bare)) = without_rider(text) {
        let again = read(committed, bare.as_bytes(), WINDOW);
        assert_eq!((again.rider, &again.map), (Rider::None, &found.map));
    }
    let Ok(decoded) = found.map else { return };
    let offer = match &found.rider {
        Rider::Present(bytes) => Offer::Rider(RiderBytes::new(bytes.clone()).expect("a decoded rider is valid")),
        Rider::Dropped => Offer::Marker,
        _ => Offer::Nothing,
    };
    let limits = Limits::new(1 << 24, ThresholdRatio::default()).with_max_window(WINDOW);
    let text = CommitMap::new(&decoded.map, &limits).with(&offer).text;
    let again = read(committed, text.as_bytes(), WINDOW);
    assert_eq!(again.rider, found.rider);
    assert_eq!(again.map.expect("an encoded map decodes").map, decoded.map);
}
