//! Fuzzes the decoder with corrupted texts. Needs only the stable toolchain.
//!
//! By default it decodes 200,000 texts. For a long run, use `KEYWAY_FUZZ_INPUTS=10000000 cargo test --release -p
//! keyway-offsets --test rules mutations`. `KEYWAY_FUZZ_SEED` sets another seed.

use std::collections::BTreeMap;

use keyway_offsets::text::Alphabet;
use keyway_offsets::{DecodeError, Decoded, Encoding, Offset, Partition, encode, encode_compact};

use crate::common::{PATTERNS, Random, decode, map_of_runs, offset, pattern, text_of, zstd_frame};

const DEFAULT_INPUTS: u64 = 200_000;
const WINDOW: u64 = 1 << 20;

pub(crate) fn env_or(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// A partition for compact maps. They are decoded without it, which skips the checksum, so that corrupted maps reach
/// the range decoder.
const PARTITION: Partition<'_> = Partition {
    topic: "t",
    topic_id: None,
    number: 0,
};

/// Returns valid texts in every encoding.
fn seeds(random: &mut Random) -> Vec<String> {
    let mut texts = vec![
        String::new(),
        text_of(b'L', &[0, 1, 1, 0, 1]),
        text_of(0xEE, &zstd_frame(&[0; 99])),
    ];
    for kind in PATTERNS {
        for (span, share) in [(20, 0.2), (300, 0.1), (3_000, 0.02), (40_000, 0.001)] {
            let map = pattern(kind, 0, span, share, random);
            texts.push(encode(&map).text);
            let compact = [Some(&PARTITION), Some(&PARTITION), None];
            let compact = compact.map(|partition| encode_compact(&map, partition).bytes);
            texts.extend(compact.map(|bytes| Alphabet::Dense.write(&bytes)));
            let runs: Vec<u64> = crate::common::runs_of(&map);
            let short: Vec<u8> = runs
                .iter()
                .flat_map(|&run| (run as u16).to_be_bytes())
                .collect();
            let wide: Vec<u8> = runs
                .iter()
                .flat_map(|&run| (run as u32).to_be_bytes())
                .collect();
            texts.push(text_of(b'e', &wide));
            texts.push(text_of(b'n', &short));
            texts.push(text_of(b'p', &zstd_frame(&wide)));
            texts.push(text_of(b'J', &zstd_frame(&short)));
        }
    }
    let bits = [
        &40_u32.to_be_bytes()[..],
        &[0xFE, 0xFF, 0xA4, 0x31, 0x8F, 0],
    ]
    .concat();
    texts.extend([text_of(b'o', &bits), text_of(b's', &zstd_frame(&bits))]);
    texts.extend([
        text_of(b'l', &bits[2..]),
        text_of(b'a', &zstd_frame(&bits[2..])),
    ]);
    texts.push(encode(&map_of_runs(0, &[1, 1 << 19])).text);
    texts
}

pub(crate) fn corrupt(bytes: &mut Vec<u8>, random: &mut Random) {
    const BOUNDARY_BYTES: [u8; 8] = [0x00, 0x01, 0x7F, 0x80, 0xFE, 0xFF, 0x28, b'J'];
    let len = bytes.len() as u64;
    let at = random.below(len.max(1)) as usize;
    match random.below(9) {
        0 => bytes.truncate(at),
        1 => bytes.extend((0..=random.below(9)).map(|_| random.next() as u8)),
        2 if len > 0 => {
            bytes.remove(at);
        }
        3 => bytes.insert(at.min(bytes.len()), *random.pick(&BOUNDARY_BYTES)),
        4 if len > 0 => bytes[at] = *random.pick(&BOUNDARY_BYTES),
        5 if len > 0 => bytes[at] = random.next() as u8,
        6 if len > 0 => bytes[0] = *random.pick(b"lonaJespL\xEEX\x01\x02"),
        7 if len >= 5 => bytes[1..5].copy_from_slice(
            random
                .pick(&[i32::MAX, i32::MIN, -1, 0, 1 << 20])
                .to_be_bytes()
                .as_slice(),
        ),
        _ if len > 0 => bytes[at] ^= 1 << random.below(8),
        _ => {}
    }
}

/// Corrupts the text, its payload bytes, or the content of a compressed body.
fn mutate(text: &str, random: &mut Random) -> Vec<u8> {
    let times = 1 + random.below(3);
    if random.below(4) == 0 {
        let mut text = text.as_bytes().to_vec();
        (0..times).for_each(|_| corrupt(&mut text, random));
        return text;
    }
    let alphabet = Alphabet::of(text.as_bytes());
    let mut bytes = alphabet.read(text.as_bytes()).unwrap();
    if bytes
        .first()
        .is_some_and(|magic| b"asJp\xEE".contains(magic))
        && random.below(2) == 0
    {
        if let Ok(mut body) = zstd::bulk::decompress(&bytes[1..], 1 << 20) {
            (0..times).for_each(|_| corrupt(&mut body, random));
            bytes.truncate(1);
            bytes.extend(zstd_frame(&body));
        }
    } else {
        (0..times).for_each(|_| corrupt(&mut bytes, random));
    }
    alphabet.write(&bytes).into_bytes()
}

/// Checks a decoded map.
fn check(decoded: &Decoded, text: &[u8], committed: Offset) {
    let map = &decoded.map;
    assert_eq!(map.base(), committed);
    assert!(map.span() <= WINDOW);
    assert_eq!(map.is_caught_up(), map.span() == 0);
    if decoded.encoding == Encoding::Compact {
        // The bytes after the version and checksum are canonical.
        let bytes = Alphabet::Dense.read(text).unwrap();
        assert_eq!(encode_compact(map, None).bytes[5..], bytes[5..]);
    }
    let text = encode(map).text;
    assert_eq!(
        &decode(committed, text.as_bytes(), WINDOW).unwrap().map,
        map
    );
}

#[test]
fn corrupt_texts_decode_or_fail_cleanly() {
    let inputs = env_or("KEYWAY_FUZZ_INPUTS", DEFAULT_INPUTS);
    let seed = env_or("KEYWAY_FUZZ_SEED", 1);
    let mut random = Random::new(seed);
    let texts = seeds(&mut random);
    let mut outcomes: BTreeMap<&str, u64> = BTreeMap::new();
    for _ in 0..inputs {
        let text = mutate(random.pick(&texts).as_str(), &mut random);
        let committed = match random.below(4) {
            0 => 0,
            1 => i64::MAX - random.below(2_000) as i64,
            _ => random.below(1 << 40) as i64,
        };
        let committed = offset(committed);
        let result = decode(committed, &text, WINDOW);
        *outcomes
            .entry(result.as_ref().map_or_else(DecodeError::name, |_| "ok"))
            .or_default() += 1;
        if let Ok(decoded) = result {
            check(&decoded, &text, committed);
        }
    }
    println!("{inputs} inputs of seed {seed}: {outcomes:?}");
    // Every outcome must occur often enough; otherwise the mutations miss parts of the decoder.
    for name in [
        "ok",
        "bad_text",
        "unknown_magic",
        "kafka_streams",
        "truncated",
        "trailing",
        "bad_length",
        "bad_run",
        "bad_zstd",
        "too_large",
        "not_canonical",
        "bad_check",
    ] {
        assert!(
            outcomes
                .get(name)
                .is_some_and(|&count| count > inputs / 10_000),
            "{name}: {outcomes:?}"
        );
    }
}
