//! Decodes arbitrary bytes, both as an offset metadata string and as the payload of one.
//!
//! The first eight bytes are the committed offset. Every decoded map must survive a round trip.

#![no_main]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyway_offsets::text::Alphabet;
use keyway_offsets::{DecodeError, Decoded, Encoding, Offset, decode_payload, encode, encode_progress, plain_text_len};
use libfuzzer_sys::fuzz_target;

const WINDOW: u64 = 1 << 20;

fuzz_target!(|data: &[u8]| {
    let Some((head, rest)) = data.split_first_chunk() else { return };
    let Some(committed) = Offset::new(i64::from_be_bytes(*head)) else { return };
    check(committed, rest);
    check(committed, STANDARD.encode(rest).as_bytes());
    check(committed, Alphabet::Dense.write(rest).as_bytes());
});

/// Decodes a text without a rider.
fn decode(committed: Offset, text: &[u8], max_window: u64) -> Result<Decoded, DecodeError> {
    let alphabet = Alphabet::of(text);
    let payload = alphabet.read(text).map_err(DecodeError::BadText)?;
    decode_payload(alphabet, None, committed, &payload, max_window)
}

fn check(committed: Offset, text: &[u8]) {
    let Ok(decoded) = decode(committed, text, WINDOW) else { return };
    let map = decoded.map.clone();
    assert!(map.span() <= WINDOW && map.base() == committed);
    if matches!(decoded.encoding, Encoding::Compact | Encoding::KeyOffsets) {
        let bytes = Alphabet::Dense.read(text).expect("the text was already decoded");
        let progress = decoded.into_progress();
        assert_eq!(encode_progress(&progress, None).bytes[5..], bytes[5..], "the encoding is canonical");
        return;
    }
    let encoded = encode(&map);
    assert!(encoded.text.len() <= plain_text_len(&map));
    let again = decode(committed, encoded.text.as_bytes(), WINDOW).expect("an encoded map decodes");
    assert_eq!(again.map, map);
    assert_eq!(again.encoding, encoded.encoding);
}
