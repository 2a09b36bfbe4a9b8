//! Key offsets: their meaning, their bytes, and damaged texts.

use std::collections::BTreeMap;

use keyway_offsets::text::Alphabet;
use keyway_offsets::{
    DecodeError, Decoded, Encoding, HoleMap, KeyOffset, KeySelector, Offset, Partition, Progress,
    Received, Tracker, decode_payload, encode_progress,
};

use crate::common::{Random, WINDOW, decode, map, offset, range};
use crate::mutations::{corrupt, env_or};

const PARTITION: Partition<'_> = Partition {
    topic: "t",
    topic_id: None,
    number: 3,
};

fn key(name: &str, at: i64) -> KeyOffset {
    KeyOffset {
        hash: KeySelector::hash(name.as_bytes()),
        offset: offset(at),
        remaining: 490,
    }
}

fn by_key(map: HoleMap, keys: &[KeyOffset]) -> Progress {
    Progress::new(map, KeySelector::Key, keys.to_vec())
}

fn tenant_lanes(tenant: KeySelector, lanes: u16) -> KeySelector {
    let tenant = tenant.into();
    KeySelector::TenantLanes { tenant, lanes }
}

fn read(committed: Offset, bytes: &[u8]) -> Result<Progress, DecodeError> {
    decode_payload(Alphabet::Dense, None, committed, bytes, WINDOW).map(Decoded::into_progress)
}

/// Decodes a body under D1 without a partition, which skips the checksum.
fn read_body(body: &str) -> Result<Progress, DecodeError> {
    let bytes = hex::decode(format!("d100000000{}", body.replace(' ', ""))).unwrap();
    read(offset(100), &bytes)
}

/// Returns a progress over the offsets 100 to 199, with up to four of the keys `0` to `3` deferred.
fn random_progress(random: &mut Random) -> Progress {
    let base = 100 + random.below(50) as i64;
    let holes = (base..190).filter(|at| *at == base || random.chance(0.1));
    let holes: Vec<_> = holes.map(|at| (at, at)).collect();
    let map = if random.chance(0.3) {
        HoleMap::caught_up(offset(base))
    } else {
        map(base, 199, &holes)
    };
    let keys =
        (0..random.below(6)).map(|n| key(&(n % 4).to_string(), 100 + random.below(110) as i64));
    let keys = keys.collect();
    let selectors = [
        KeySelector::Key,
        KeySelector::Header("tenant".into()),
        KeySelector::KeyPrefix("::".into()),
        tenant_lanes(KeySelector::Key, 1),
        tenant_lanes(KeySelector::Header("tenant".into()), 16),
        tenant_lanes(KeySelector::KeyPrefix("/".into()), u16::MAX),
    ];
    Progress::new(map, random.pick(&selectors).clone(), keys)
}

#[test]
fn frozen_vectors() {
    let stuck = by_key(HoleMap::caught_up(offset(5_000)), &[key("bad", 100)]);
    let with = |selector| {
        let keys = vec![key("a", 100), key("", 103)];
        Progress::new(map(102, 109, &[(102, 102), (105, 106)]), selector, keys)
    };
    for (progress, partition, bytes) in [
        (stuck, None, "d0fdd3dff200a4260100f7c170336e83ce9aea03"),
        (
            with(KeySelector::Header("tenant".into())),
            Some(&PARTITION),
            "d1313a8565010674656e616e74020200e6c632b61e964e1fea03032d06800538d394c2ea03c08b711ecc0c02f4",
        ),
        (
            with(KeySelector::KeyPrefix(":".into())),
            None,
            "d043fe753f02013a020200e6c632b61e964e1fea03032d06800538d394c2ea03c08b711ecc0c02f4",
        ),
        (
            with(tenant_lanes(KeySelector::KeyPrefix(":".into()), 16)),
            None,
            "d0ec4596a50302013a10020200e6c632b61e964e1fea03032d06800538d394c2ea03c08b711ecc0c02f4",
        ),
    ] {
        assert_eq!(
            hex::encode(encode_progress(&progress, partition).bytes),
            bytes
        );
        assert_eq!(
            read(offset(100), &hex::decode(bytes).unwrap()),
            Ok(progress)
        );
    }
}

#[test]
fn key_offset_overrides_the_map() {
    let progress = by_key(
        map(104, 109, &[(104, 104)]),
        &[key("bad", 102), key("", 107)],
    );
    let incomplete = |key: Option<&[u8]>| -> Vec<i64> {
        let all = 100..=110;
        all.filter(|at| !progress.is_complete(offset(*at), key))
            .collect()
    };
    assert_eq!(progress.committed(), offset(102));
    assert_eq!(incomplete(Some(b"bad")), Vec::from_iter(102..=110));
    assert_eq!(incomplete(Some(b"")), [104, 107, 108, 109, 110]);
    assert_eq!(incomplete(Some(b"good")), [104, 110]);
    assert_eq!(incomplete(None), [104, 110]);
}

#[test]
fn selectors_fall_back_to_the_key() {
    let header = KeySelector::Header("tenant".into());
    let tenant = |name: &str| (name == "tenant").then_some(&b"acme"[..]);
    assert_eq!(header.select(Some(b"k"), tenant), Some(&b"acme"[..]));
    assert_eq!(header.select(Some(b"k"), |_| None), Some(&b"k"[..]));
    assert_eq!(header.select(None, |_| None), None);
    let prefix = KeySelector::KeyPrefix("::".into());
    for (key, selected) in [
        ("acme::1::2", "acme"),
        ("a:b", "a:b"),
        ("::1", ""),
        ("", ""),
    ] {
        assert_eq!(
            prefix.select(Some(key.as_bytes()), tenant),
            Some(selected.as_bytes())
        );
    }
}

#[test]
fn tenant_lane_hashes_are_frozen() {
    let by_header = tenant_lanes(KeySelector::Header("tenant".into()), 16);
    let by_prefix = tenant_lanes(KeySelector::KeyPrefix("/".into()), 16);
    let hash = |selector: &KeySelector, key: Option<&str>, tenant: Option<&str>| {
        let tenant = tenant.map(str::as_bytes);
        selector.hash_of_record(offset(35), key.map(str::as_bytes), |_| tenant)
    };
    // XXH3-64 of `a` is e6c632b61e964e1f, and of the empty string 2d06800538d394c2.
    assert_eq!(
        hash(&by_header, Some(""), Some("a")),
        Some(0xe6c6_32b6_1e96_0002)
    );
    assert_eq!(
        hash(&by_header, Some("a"), Some("")),
        Some(0x2d06_8005_38d3_000f)
    );
    assert_eq!(
        hash(&by_header, None, Some("a")),
        Some(0xe6c6_32b6_1e96_0003)
    );
    assert_eq!(
        hash(&by_header, Some("a"), None),
        Some(0xe6c6_32b6_1e96_4e1f)
    );
    assert_eq!(hash(&by_header, None, None), None);
    assert_eq!(
        hash(&by_prefix, Some("a"), None),
        Some(0xe6c6_32b6_1e96_000f)
    );
    assert_eq!(hash(&by_prefix, None, Some("a")), None);
}

#[test]
fn tenant_lanes_need_the_whole_record() {
    let lane = KeyOffset {
        hash: 0xe6c6_32b6_1e96_0002,
        ..key("", 102)
    };
    let selector = tenant_lanes(KeySelector::Header("tenant".into()), 16);
    let progress = Progress::new(HoleMap::caught_up(offset(110)), selector, vec![lane]);
    for (at, tenant, is_deferred) in [(101, "a", false), (102, "a", true), (102, "b", false)] {
        let found = progress.deferring_record(offset(at), Some(b""), |_| Some(tenant.as_bytes()));
        assert_eq!(found.is_some(), is_deferred);
        assert_eq!(progress.is_complete(offset(at), Some(b"")), at < 102);
    }
}

#[test]
fn derived_progress_loses_no_record() {
    let mut random = Random::new(1);
    for _ in 0..500 {
        let progress = random_progress(&mut random);
        let cut = 95 + random.below(115) as i64;
        let completed = range(cut, cut + random.below(5) as i64);
        let bytes = encode_progress(&progress, None).bytes;
        assert_eq!(read(progress.committed(), &bytes).as_ref(), Ok(&progress));
        let text = Alphabet::Dense.write(&bytes);
        let keyless = decode(progress.committed(), text.as_bytes(), WINDOW).unwrap();
        assert_eq!(keyless.map, progress.clipped());
        assert_eq!(keyless.map.base(), progress.committed());
        assert_eq!(
            keyless.encoding == Encoding::KeyOffsets,
            !progress.key_offsets().is_empty()
        );
        let below = progress.clip_below(offset(cut));
        let above = progress.clip_above(offset(cut));
        let more = progress.with_complete(completed);
        for (at, name) in (95..215).flat_map(|at| [b"0", b"3", b"9"].map(|name| (offset(at), name)))
        {
            let is_in = |progress: &Progress| {
                let deferring = progress.deferring_record(at, Some(name), |_| None);
                progress.map().is_complete(at) && deferring.is_none()
            };
            let was = is_in(&progress);
            assert!(was || !keyless.map.is_complete(at));
            assert_eq!(is_in(&below), was || at.get() < cut);
            assert_eq!(is_in(&above), was && at.get() < cut);
            assert!(completed.contains(at) || is_in(&more) == was);
            assert!(!was || is_in(&more));
        }
    }
}

#[test]
fn completing_the_first_record_advances_its_key() {
    let map = HoleMap::caught_up(offset(200));
    let progress = by_key(map.clone(), &[key("a", 100), key("b", 150)]);
    assert_eq!(
        progress.with_complete(range(150, 150)),
        by_key(map, &[key("a", 100), key("b", 151)])
    );
}

#[test]
fn moved_text_fails_the_checksum() {
    let progress = by_key(HoleMap::caught_up(offset(200)), &[key("a", 100)]);
    let bytes = encode_progress(&progress, None).bytes;
    assert_eq!(read(offset(99), &bytes).unwrap_err().name(), "bad_check");
    let bytes = encode_progress(&progress, Some(&PARTITION)).bytes;
    let other = Partition {
        number: 4,
        ..PARTITION
    };
    let decoded = decode_payload(Alphabet::Dense, Some(&other), offset(100), &bytes, WINDOW);
    assert_eq!(decoded.unwrap_err().name(), "bad_check");
}

#[test]
fn invalid_bodies_are_rejected() {
    let (a, b) = ("0000000000000001", "0000000000000002");
    assert!(read_body(&format!("00 05 02 00{a}01 00{b}01")).is_ok());
    for (body, error) in [
        ("00 05 00".to_owned(), "not_canonical"),
        (format!("04 05 01 00{a}01"), "unknown_selector"),
        (format!("03 04 10 05 01 00{a}01"), "unknown_selector"),
        // Nested tenants, no lane, and too many.
        (format!("03 03 00 10 10 05 01 00{a}01"), "not_canonical"),
        ("03".repeat(100_000), "not_canonical"),
        (format!("03 00 00 05 01 00{a}01"), "not_canonical"),
        (format!("03 00 808004 05 01 00{a}01"), "not_canonical"),
        (format!("01 00 05 01 00{a}01"), "not_canonical"),
        (format!("01 01ff 05 01 00{a}01"), "not_canonical"),
        (format!("00 8500 01 00{a}01"), "not_canonical"),
        (format!("00 ffffffffffffffff7f 01 00{a}01"), "not_canonical"),
        (
            format!("00 05 01 00{a}ffffffffffffffffff02"),
            "not_canonical",
        ),
        // Out of order, repeated, above the committed offset, and at the end of the map.
        (format!("00 05 02 00{b}01 00{a}01"), "not_canonical"),
        (format!("00 05 02 00{a}01 01{a}01"), "not_canonical"),
        (format!("00 05 01 01{a}01"), "not_canonical"),
        (format!("00 05 02 00{a}01 05{b}01"), "not_canonical"),
        (format!("00 05 01 00{a}01 d0"), "not_canonical"),
        (format!("00 05 ffffffff0f 00{a}01"), "truncated"),
    ] {
        assert_eq!(
            read_body(&body).map_err(|error| error.name()),
            Err(error),
            "{body}"
        );
    }
}

#[test]
fn mutations_decode_canonically_or_fail() {
    let inputs = env_or("KEYWAY_FUZZ_INPUTS", 50_000);
    let mut random = Random::new(env_or("KEYWAY_FUZZ_SEED", 1));
    let mut outcomes = BTreeMap::new();
    for _ in 0..inputs {
        let progress = random_progress(&mut random);
        let mut bytes = encode_progress(&progress, Some(&PARTITION)).bytes;
        (0..=random.below(2)).for_each(|_| corrupt(&mut bytes, &mut random));
        let result = read(progress.committed(), &bytes);
        let outcome = result.as_ref().map_or_else(DecodeError::name, |_| "ok");
        *outcomes.entry(outcome).or_insert(0) += 1;
        if let Some(decoded) = result.ok().filter(|_| !bytes.is_empty()) {
            assert_eq!(encode_progress(&decoded, None).bytes[5..], bytes[5..]);
        }
    }
    for name in [
        "ok",
        "truncated",
        "not_canonical",
        "unknown_selector",
        "bad_check",
    ] {
        assert!(
            outcomes.get(name) > Some(&(inputs / 1_000)),
            "{name}: {outcomes:?}"
        );
    }
}

#[test]
fn excluded_offsets_are_gaps_until_completed() {
    let mut tracker = Tracker::new(offset(0));
    for at in 0..6 {
        assert_eq!(tracker.receive(offset(at)), Received::Fresh);
    }
    tracker.complete(offset(2));
    tracker.exclude([0, 4].map(offset));
    assert_eq!(tracker.snapshot(), map(1, 2, &[(1, 1)]));
    assert_eq!(tracker.incomplete_received(), 3);
    tracker.extend_to(offset(4));
    assert_eq!(tracker.snapshot(), map(1, 4, &[(1, 1), (3, 3)]));
}
