//! Tests that the shard encoding is lossless, canonical and compact.

use fastrand::Rng;
use keyway_causal::{Causes, Channel, MAX_PARTITION, Part, Shard, ShardError, TopicId};

use crate::common::{at, bytes, causes, offset, topic};

/// The rider capacity that is always available next to a hole map: `keyway_rider::guaranteed_bytes`.
const GUARANTEED_BYTES: usize = 765;

const PARTITIONS: u32 = 130;
const TOPICS: u32 = 4;

fn shard(learned: Causes) -> Shard {
    Shard {
        topic: topic(0xee),
        baseline: offset(0),
        highest_complete: None,
        learned,
        is_lossy: false,
    }
}

/// Returns four topics with unrelated ids.
fn topics() -> Vec<TopicId> {
    let mut random = Rng::with_seed(7);
    let ids = (0..TOPICS).map(|_| TopicId::new(random.u128(..).to_be_bytes()).unwrap());
    ids.collect()
}

/// Returns entries for `channels` partitions of four topics. Within a topic, the offsets differ by less than 2^`bits`.
fn learned(channels: u32, bits: u32, partition: impl Fn(u32) -> u32) -> Causes {
    let mut random = Rng::with_seed(bits.into());
    let topics = topics();
    let entries = (0..channels).map(|n| {
        let topic = topics[(n % TOPICS) as usize];
        let channel = Channel::new(topic, partition(n / TOPICS)).unwrap();
        // Use a base with the longest possible varint.
        let base = if bits < 63 { 1 << 62 } else { 0 };
        (channel, at(base + random.i64(0..(1 << bits.min(62)))))
    });
    entries.collect()
}

/// Returns a shard whose own fields have the longest possible encoding.
fn max_size_shard(learned: Causes) -> Shard {
    Shard {
        topic: topics()[0],
        baseline: offset(i64::MAX),
        highest_complete: Some(at(i64::MAX - 1)),
        learned,
        is_lossy: false,
    }
}

/// Returns the maximum number of partitions whose entries fit in the guaranteed rider capacity.
fn max_channels(bits: u32, partition: impl Fn(u32) -> u32 + Copy) -> u32 {
    let fits = |channels: &u32| {
        max_size_shard(learned(*channels, bits, partition)).encoded_len() <= GUARANTEED_BYTES
    };
    (1..2_000).take_while(fits).last().unwrap()
}

fn assert_round_trip(shard: &Shard) {
    let rider = shard.encode();
    assert_eq!(rider.len(), shard.encoded_len());
    assert!(Shard::is_shard(&rider));
    assert_eq!(Shard::decode(&rider).as_ref(), Ok(shard));
}

/// 130 partitions fit in the guaranteed rider capacity, for any start offset and highest completed offset,
/// and for offsets that differ by up to 2^32 within a topic.
#[test]
fn many_channels_fit_guaranteed_rider() {
    for bits in [0, 1, 16, 24, 32] {
        let shard = max_size_shard(learned(PARTITIONS, bits, |n| n));
        assert!(
            shard.encoded_len() <= GUARANTEED_BYTES,
            "{bits}: {}",
            shard.encoded_len()
        );
        assert_round_trip(&shard);
    }
}

/// A member sees only every second or third partition if other members own the rest.
#[test]
fn many_sparse_channels_fit() {
    let mut random = Rng::with_seed(3);
    let mut some: Vec<u32> = (0..100).collect();
    random.shuffle(&mut some);
    some.truncate(40);
    some.sort_unstable();
    for partition in [
        &(|n: u32| 2 * n) as &dyn Fn(u32) -> u32,
        &|n: u32| 3 * n,
        &|n| some[n as usize],
    ] {
        let shard = max_size_shard(learned(PARTITIONS, 32, partition));
        assert!(
            shard.encoded_len() <= GUARANTEED_BYTES,
            "{}",
            shard.encoded_len()
        );
        assert_round_trip(&shard);
    }
}

/// Checks the numbers in the README.
#[test]
fn shard_is_denser_than_header() {
    let header = (1..200).take_while(|&n| learned(n, 32, |n| n).encoded_len() <= GUARANTEED_BYTES);
    assert_eq!(header.last(), Some(77));
    let capacities = [
        (16, 305),
        (24, 203),
        (32, 152),
        (37, PARTITIONS),
        (48, 102),
        (62, 80),
    ];
    for (bits, channels) in capacities {
        let max = max_channels(bits, |n| n);
        assert!(max >= channels, "{bits}: {max}");
    }
}

/// One offset far from the others, as caused by a hot key or a new partition, must not widen every entry.
#[test]
fn outlier_costs_one_bit_per_entry() {
    let even = max_size_shard(learned(PARTITIONS, 20, |n| n));
    let mut uneven = even.clone();
    for topic in topics() {
        let ahead = Channel::new(topic, 0).unwrap();
        uneven.learned.merge(ahead, at(i64::MAX - 1));
    }
    let more = uneven.encoded_len() - even.encoded_len();
    let max = PARTITIONS.div_ceil(8) + TOPICS * 9;
    assert!(more <= max as usize, "{more}");
    assert!(uneven.encoded_len() <= GUARANTEED_BYTES);
    assert_round_trip(&uneven);
}

/// A partition with no frontier entries to store still commits its topic id and start offset.
#[test]
fn empty_shard_has_topic_and_baseline() {
    let shard = shard(causes(&[]));
    let expected = bytes(&format!("ca05 01 {} 00 00 00", shard.topic));
    assert_eq!(shard.encode(), expected);
    assert_round_trip(&shard);
    assert_round_trip(&max_size_shard(causes(&[])));
}

/// Checks the example in the README.
#[test]
fn encoding_matches_readme_example() {
    let shard = Shard {
        topic: topic(0xee),
        baseline: offset(100),
        highest_complete: Some(at(299)),
        learned: causes(&[
            (1, 0, 1_000),
            (1, 1, 1_007),
            (1, 2, 1_002),
            (2, 0, 5),
            (2, 2, 5),
            (2, 4, 5),
            (2, 6, 300),
            (3, 9, 7),
        ]),
        is_lossy: false,
    };
    let expected = "ca0501 000000000000000000000000000000ee 64 ac02 03
        00000000000000000000000000000001 03    01 00 02 e807 1d00
        00000000000000000000000000000002 c9 00 00 01 2a 05   1938
        00000000000000000000000000000003 40    09 00    07";
    assert_eq!(hex::encode(shard.encode()), hex::encode(bytes(expected)));
    assert_round_trip(&shard);
}

/// Returns a rider with the given hex-encoded topics and no completed offset.
fn rider(topics: &str) -> Vec<u8> {
    bytes(&format!("ca0501 {} 00 00 {topics}", topic(0xee)))
}

#[test]
fn non_canonical_shards_are_rejected() {
    let one = topic(1);
    let two = topic(2);
    for (topics, case) in [
        (
            format!("02 {two} 40 00 00 07 {one} 40 00 00 07"),
            "topics in descending order",
        ),
        (
            format!("02 {one} 40 00 00 07 {one} 40 01 00 07"),
            "a duplicate topic",
        ),
        (
            format!("01 {one} 00 01 00 00 07"),
            "runs where the bitmap is shorter",
        ),
        (
            format!("01 {one} 41 00 01 01 07 40"),
            "a bitmap where the runs are equally short",
        ),
        (format!("01 {one} 01 02 00 00 00 00 07 40"), "adjacent runs"),
        (
            format!("01 {one} 41 00 02 2a 00 07 00"),
            "a bitmap with a byte too many",
        ),
        (
            format!("01 {one} 02 01 00 01 07 10"),
            "a bit width that is larger than needed",
        ),
        (
            format!("01 {one} 01 01 00 01 07 c0"),
            "a base that is not the lowest offset",
        ),
        (
            format!("01 {one} 01 01 00 01 07 41"),
            "non-zero padding bits after the last offset",
        ),
        (
            format!("01 {one} 81 00 01 00 01 07 60"),
            "two bit widths where a single width is equally short",
        ),
        (
            format!("01 {one} 41 00 00 07 00"),
            "a non-zero bit width for a single offset",
        ),
    ] {
        let rider = rider(&topics);
        let error = Shard::decode(&rider).unwrap_err();
        assert!(
            matches!(error, ShardError::NotCanonical { .. }),
            "{case}: {error:?}"
        );
    }
    let valid = rider(&format!("01 {one} 01 01 00 01 07 40"));
    assert_eq!(
        Shard::decode(&valid),
        Ok(shard(causes(&[(1, 0, 7), (1, 1, 8)])))
    );
}

#[test]
fn errors_report_byte_offset() {
    let one = topic(1);
    let bad = |offset, part| ShardError::BadNumber { offset, part };
    let truncated = |offset, part| ShardError::Truncated { offset, part };
    for (rider, expected) in [
        (vec![], ShardError::NotAShard),
        (b"hello".to_vec(), ShardError::NotAShard),
        (bytes("ca"), ShardError::NotAShard),
        (bytes("ca05"), truncated(2, Part::Version)),
        (bytes("ca0502"), ShardError::Version { version: 2 }),
        (bytes("ca0501 00"), truncated(3, Part::TopicId)),
        (
            bytes(&format!("ca0501 {}", "00".repeat(16))),
            ShardError::TopicZero { offset: 3 },
        ),
        (
            bytes(&format!("ca0501 {one}")),
            truncated(19, Part::Baseline),
        ),
        (
            bytes(&format!("ca0501 {one} 8000")),
            bad(19, Part::Baseline),
        ),
        (
            bytes(&format!("ca0501 {one} 00 ffffffffffffffffff01")),
            bad(20, Part::HighestComplete),
        ),
        (
            rider("00 00"),
            ShardError::Trailing {
                offset: 22,
                bytes: 1,
            },
        ),
        (rider("01"), truncated(22, Part::TopicId)),
        (rider(&format!("01 {one}")), truncated(38, Part::Form)),
        (rider(&format!("01 {one} 81")), truncated(39, Part::Form)),
        (
            rider(&format!("01 {one} 01")),
            truncated(39, Part::PartitionCount),
        ),
        (
            rider(&format!("01 {one} 01 00")),
            bad(39, Part::PartitionCount),
        ),
        (
            rider(&format!("01 {one} 41 00 05 01")),
            truncated(41, Part::Partition),
        ),
        (
            rider(&format!("01 {one} 40 ffffffff0f")),
            bad(39, Part::Partition),
        ),
        (
            rider(&format!("01 {one} 41 ffffffff07 01 01 07 40")),
            bad(45, Part::Partition),
        ),
        (
            rider(&format!("01 {one} 01 01 00 ffffffff07")),
            truncated(46, Part::Base),
        ),
        (
            rider(&format!("01 {one} 01 01 01 ffffffff07")),
            bad(40, Part::Partition),
        ),
        (
            rider(&format!("01 {one} 00 01 00 01 07")),
            bad(43, Part::Form),
        ),
        (
            rider(&format!("01 {one} 81 01 01 00 01 07 40")),
            bad(44, Part::Form),
        ),
        (
            rider(&format!("01 {one} 01 01 00 07 07")),
            truncated(43, Part::Positions),
        ),
        (
            rider(&format!("01 {one} 40 00 00 ffffffffffffffff7f")),
            bad(50, Part::Positions),
        ),
    ] {
        let error = Shard::decode(&rider).unwrap_err();
        assert_eq!(error, expected, "{rider:02x?}");
        assert!(!error.to_string().is_empty());
    }
}

#[test]
fn is_shard_checks_magic_and_version() {
    assert!(Shard::is_shard(&[0xca, 0x05, 1]));
    for rider in [
        &b""[..],
        b"hello",
        &[0xca],
        &[0xca, 0x05],
        &[0xca, 0x05, 2],
        &[1, 0],
    ] {
        assert!(!Shard::is_shard(rider), "{rider:02x?}");
    }
}

/// The input declares a run of 2^31 partitions in seven bytes, but holds no offsets for them. Decoding must not reserve
/// memory for the declared count.
#[test]
fn declared_counts_are_not_allocated() {
    let all = "01 00 ffffffff07";
    for form in ["00", "01", "80 00", "81 00", "bf 00"] {
        let zeros = "00".repeat(700);
        let rider = rider(&format!("01 {} {form} {all} 00 {zeros}", topic(1)));
        assert!(Shard::decode(&rider).is_err());
    }
    let far = shard(causes(&[(1, 0, 1), (1, MAX_PARTITION, i64::MAX - 1)]));
    assert!(far.encoded_len() < 70);
    assert_round_trip(&far);
}

/// Lost frontier entries are flagged in the version byte, so the flag takes no extra space.
#[test]
fn lossy_flag_round_trips() {
    let whole = max_size_shard(learned(PARTITIONS, 32, |n| n));
    let lossy = Shard {
        is_lossy: true,
        ..whole.clone()
    };
    assert_eq!(lossy.encoded_len(), whole.encoded_len());
    assert_ne!(lossy.encode(), whole.encode());
    assert_round_trip(&lossy);
}
