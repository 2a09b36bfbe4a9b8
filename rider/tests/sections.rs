//! Riders with sections.

use keyway_rider::{Rider, Sections};

use crate::common::{Random, env_or};

fn with_checksum(body: &[u8]) -> Vec<u8> {
    let checked = [b"KWS\x01", body].concat();
    [&checked[..], &crc32c::crc32c(&checked).to_be_bytes()].concat()
}

fn both() -> Sections {
    Sections::new(Rider::Present(b"hi".to_vec()), Some(vec![0xca]))
}

#[test]
fn format_is_as_documented() {
    assert_eq!(both().encode(), with_checksum(b"\x01\x02hi\x02\x01\xca"));
    assert_eq!(
        Sections::new(Rider::Dropped, None).encode(),
        with_checksum(b"\x01\x00")
    );
}

#[test]
fn unknown_kinds_are_skipped() {
    let rider = with_checksum(b"\x01\x02hi\x02\x01\xca\x06\x01x\xff\x00");
    assert_eq!(Sections::decode(&rider), Some(both()));
}

#[test]
fn wrong_structure_is_a_plain_rider() {
    let bodies: [&[u8]; 6] = [
        b"\x00\x00",
        b"\x01",
        b"\x01\x02h",
        b"\x01\x80\x00",
        b"\x02\x00\x01\x00",
        b"\x01\x00\x01\x00",
    ];
    for body in bodies {
        assert_eq!(Sections::decode(&with_checksum(body)), None, "{body:?}");
    }
}

#[test]
fn any_damage_makes_a_plain_rider() {
    let rider = both().encode();
    for bit in 0..rider.len() * 8 {
        let mut damaged = rider.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(Sections::decode(&damaged), None);
        assert_eq!(Sections::decode(&rider[..bit / 8]), None);
    }
}

#[test]
fn max_section_bytes_is_exact() {
    for shard in [22, 127, 128] {
        let encoded = |len| {
            Sections::new(Rider::Present(vec![1; len]), Some(vec![2; shard]))
                .encode()
                .len()
        };
        for capacity in 0..400 {
            let max = Sections::max_section_bytes(capacity, [shard]);
            assert!((max == 0 || encoded(max) <= capacity) && encoded(max + 1) > capacity);
        }
    }
}

/// Fuzzes the decoder behind its checksum. `KEYWAY_FUZZ_INPUTS` sets the number of inputs, and `KEYWAY_FUZZ_SEED` another seed.
#[test]
fn random_sections_decode_or_are_plain() {
    let mut random = Random::new(env_or("KEYWAY_FUZZ_SEED", 1));
    let inputs = env_or("KEYWAY_FUZZ_INPUTS", 100_000);
    let mut decoded = 0;
    for _ in 0..inputs {
        let alphabet = [4, 256][random.below(2) as usize];
        let body: Vec<u8> = (0..random.below(12))
            .map(|_| random.below(alphabet) as u8)
            .collect();
        if let Some(sections) = Sections::decode(&with_checksum(&body)) {
            assert_eq!(Sections::decode(&sections.encode()), Some(sections));
            decoded += u64::from(!body.is_empty());
        }
    }
    assert!(decoded >= inputs / 200, "{decoded}");
}
