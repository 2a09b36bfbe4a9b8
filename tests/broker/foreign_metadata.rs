//! Offset metadata that another program committed to a real broker. By default the engine counts it, logs it and
//! reprocesses from the committed offset. With `BadMetadata::Fail` it stops.

use std::collections::BTreeMap;

use keyway::offsets::Offset;
use keyway::{BadMetadata, StopReason, metrics};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, OffsetRange};
use keyway_tests::telemetry;
use keyway_tests::world::{CLEAN, World};

/// Returns the name of the decode error for this metadata at [`COMMITTED_OFFSET`].
fn decode_error(text: &[u8]) -> Option<&'static str> {
    // The broker stores a string, so invalid UTF-8 comes back as U+FFFD.
    let stored = String::from_utf8_lossy(text);
    let base = Offset::new(COMMITTED_OFFSET).expect("a valid offset");
    keyway_rider::read(base, stored.as_bytes(), DEFAULT_MAX_WINDOW)
        .map
        .err()
        .map(|error| error.name())
}

const COMMITTED_OFFSET: i64 = 3;

const GARBAGE: [u8; 7] = [0xff, 0xfe, 0x80, 0x02, 0xff, 0x33, 0xff];

/// A minimal Base64 encoder.
fn base64(bytes: &[u8]) -> Vec<u8> {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let group = |three: &[u8]| {
        let bits = three
            .iter()
            .fold(0_u32, |bits, &byte| bits << 8 | u32::from(byte))
            << (8 * (3 - three.len()));
        let digit = |at: usize| {
            if at <= three.len() {
                ALPHABET[(bits >> (18 - 6 * at) & 63) as usize]
            } else {
                b'='
            }
        };
        [0, 1, 2, 3].map(digit)
    };
    bytes.chunks(3).flat_map(group).collect()
}

/// Returns undecodable metadata: every possible first byte followed by garbage, both Base64-encoded and raw; invalid
/// UTF-8; and maps that claim 2^31 offsets.
fn undecodable_metadata() -> Vec<Vec<u8>> {
    let with_garbage = |first: u8| [&[first][..], &GARBAGE].concat();
    let maps = (0..=255).map(|first| base64(&with_garbage(first)));
    let raw = (0..=255).map(with_garbage);
    let oversized = [
        &b"e\x7f\xff\xff\xff"[..],
        b"e\x00\x00\x00\x01\x7f\xff\xff\xfe",
        b"o\x7f\xff\xff\xff\xff\x00",
        b"o\x80\x00\x00\x00\xff\x00",
    ];
    let others = [
        &b"\xff\xfe\xfd"[..],
        b"not base64 at all!",
        b"{\"json\":true}",
        b"AQAAAAA=",
    ];
    let oversized = oversized.into_iter().map(base64);
    maps.chain(raw)
        .chain(oversized)
        .chain(others.map(<[u8]>::to_vec))
        .collect()
}

/// If the engine refetched the metadata until it could decode it, few records would run.
#[test]
fn garbage_is_counted_logged_and_ignored() {
    telemetry::keep();
    let texts = undecodable_metadata();
    let partitions = texts.len();
    let world = World::new(partitions as i32);
    // Ten records in each partition, of which three are below the committed offset.
    world.fill(partitions * 10, partitions);
    world.forget(|record| record.offset < COMMITTED_OFFSET);
    let commits: Vec<_> = (0..)
        .zip(&texts)
        .map(|(at, text)| (at, COMMITTED_OFFSET, &text[..]))
        .collect();
    world
        .cluster
        .commit_all_as_other_program(&world.group, &world.topic, &commits)
        .expect("the group has no members");

    let mut expected: BTreeMap<&str, u64> = BTreeMap::new();
    let mut maps = Vec::new();
    for text in &texts {
        match decode_error(text) {
            Some(reason) => *expected.entry(reason).or_default() += 1,
            None => maps.push(text),
        }
    }
    // The byte-per-offset encoding accepts any bytes, and only the value 1 means complete. So this garbage is a valid
    // map with nothing complete.
    assert_eq!(maps, [&base64(&[b"L", &GARBAGE[..]].concat())]);
    for reason in ["bad_text", "unknown_magic", "kafka_streams", "too_large"] {
        assert!(
            expected.contains_key(reason),
            "no test case for {reason}: {expected:?}"
        );
    }
    let counted = |reason: &str| telemetry::counted(metrics::METADATA_DISCARDED, reason);
    let before: BTreeMap<&str, u64> = expected
        .keys()
        .map(|&reason| (reason, counted(reason)))
        .collect();

    let member = world.member("m").start();
    world.until_finished(partitions * 7);
    for (reason, wanted) in &expected {
        assert_eq!(counted(reason) - before[reason], *wanted, "{reason}");
    }
    // Search only once, since the process's log is long.
    let ignored = telemetry::logged(&[&world.topic, "offset=3", "ignoring the offset metadata"]);
    for (partition, text) in texts.iter().enumerate() {
        let Some(reason) = decode_error(text) else {
            continue;
        };
        let reason = format!("reason=\"{reason}\"");
        let named = format!("partition={}-{partition} ", world.topic);
        let is_match = |line: &&String| line.contains(&named) && line.contains(&reason);
        let lines: Vec<_> = ignored.iter().filter(is_match).collect();
        assert_eq!(
            lines.len(),
            1,
            "partition {partition}, {text:x?}, {reason}: {lines:?}"
        );
    }
    member.end();
    world.verify(&CLEAN);
    assert_eq!(world.seen(|seen| seen.started().len()), partitions * 7);
    assert_eq!(world.committed_holes(), vec![(10, 0); partitions]);
}

/// With `BadMetadata::Fail`, undecodable metadata must stop the member.
#[test]
fn fail_policy_stops_with_the_reason() {
    let base = World::new(1);
    base.fill(10, 10);
    let reasons = [
        (b"AQAAAAA=".to_vec(), "kafka_streams"),
        (b"not base64!".to_vec(), "bad_text"),
        (base64(b"?garbage"), "unknown_magic"),
        (base64(b"e\x00\x00\x00\x01\x7f\xff\xff\xfe"), "too_large"),
        (map_up_to(10), "past_log_end"),
    ];
    for (text, expected) in reasons {
        let world = base.another_group();
        world
            .cluster
            .commit_as_other_program(&world.group, &world.topic, 0, COMMITTED_OFFSET, &text)
            .expect("the group has no members");
        let strict = |builder: keyway::Builder| builder.bad_metadata(BadMetadata::Fail);
        match world.member("m").with(strict).start().join_failed() {
            StopReason::BadMetadata {
                partition,
                offset,
                reason,
                ..
            } => {
                assert_eq!((&*partition.topic, partition.partition), (&*world.topic, 0));
                assert_eq!((offset, reason), (COMMITTED_OFFSET, expected));
            }
            other => panic!("{expected}: {other}"),
        }
        assert_eq!(world.seen(|seen| seen.started().len()), 0, "nothing ran");
        assert_eq!(
            world.committed()[0].metadata,
            text,
            "the metadata is unchanged"
        );
    }
}

/// A valid hole map within the log is used under either `BadMetadata` policy.
#[test]
fn valid_foreign_map_is_used() {
    let world = World::new(1);
    world.fill(10, 10);
    world
        .cluster
        .commit_as_other_program(
            &world.group,
            &world.topic,
            0,
            COMMITTED_OFFSET,
            &map_up_to(8),
        )
        .expect("the group has no members");
    let strict = |builder: keyway::Builder| builder.bad_metadata(BadMetadata::Fail);
    let member = world.member("m").with(strict).start();
    world.until_finished(2);
    member.end();
    assert_eq!(world.seen(|seen| seen.started()), [(0, 3), (0, 9)]);
}

/// Returns an encoded map with one hole at the committed offset, otherwise complete up to `highest`.
fn map_up_to(highest: i64) -> Vec<u8> {
    let base = Offset::new(COMMITTED_OFFSET).expect("a valid offset");
    let map = HoleMap::new(base, highest, [OffsetRange::single(base)]).expect("a valid hole map");
    keyway_offsets::encode(&map).text.into_bytes()
}
