//! Fuzzes the header and shard decoders with corrupted inputs. Needs only the stable toolchain.
//!
//! By default each decoder gets 300,000 inputs. For a long run, use `KEYWAY_FUZZ_INPUTS=10000000 cargo test --release
//! -p keyway-causal --test rules mutations -- --nocapture`. `KEYWAY_FUZZ_SEED` sets another seed.

use std::collections::BTreeMap;

use fastrand::Rng;
use keyway_causal::{Causes, CausesView, Channel, MAX_PARTITION, Shard, ShardError, TopicId};

use crate::common::{at, env_or, offset, topic};

const DEFAULT_INPUTS: u64 = 300_000;

type Corruption = fn(&mut Vec<u8>, &mut Rng);

/// Returns sets of causes in many shapes.
fn sample_cause_sets(random: &mut Rng) -> Vec<Causes> {
    let mut sample_cause_sets = vec![Causes::new()];
    for topics in [1, 2, 3, 5] {
        for partitions in [1, 2, 5, 17, 130] {
            for spread in [1, 100, 1 << 31, i64::MAX - 1] {
                let mut set = Causes::new();
                let far = random.u8(..4) == 0;
                for n in 0..topics {
                    let id = match n {
                        0 => topic(1),
                        n if random.bool() => topic(n),
                        _ => TopicId::new(random.u128(1..).to_be_bytes()).unwrap(),
                    };
                    for partition in 0..partitions {
                        let partition = match random.u8(..8) {
                            0 if far => random.u32(..=MAX_PARTITION),
                            1 => partition + random.u32(..300),
                            _ => partition,
                        };
                        let channel = Channel::new(id, partition).unwrap();
                        set.merge(channel, at(random.i64(0..spread)));
                    }
                }
                sample_cause_sets.push(set);
            }
        }
    }
    sample_cause_sets
}

/// Corrupts a few bytes anywhere, most often near the start.
fn corrupt(value: &mut Vec<u8>, random: &mut Rng) {
    const BOUNDARY_BYTES: [u8; 10] = [0x00, 0x01, 0x02, 0x07, 0x08, 0x10, 0x7f, 0x80, 0xfe, 0xff];
    let len = value.len();
    if len == 0 {
        value.push(random.u8(..));
        return;
    }
    let max = if random.bool() { len } else { len.min(60) };
    let at = random.usize(..max);
    match random.u8(..11) {
        0 => value.truncate(at),
        1 => value.extend((0..random.usize(1..9)).map(|_| random.u8(..))),
        2 => drop(value.remove(at)),
        3 => value.insert(at, *random.choice(&BOUNDARY_BYTES).unwrap()),
        4 => value[at] = *random.choice(&BOUNDARY_BYTES).unwrap(),
        5 => value[at] = random.u8(..),
        // A non-minimal varint, which most decoders would accept.
        6 if value[at] < 0x80 => {
            value[at] |= 0x80;
            value.insert(at + 1, 0);
        }
        // Boundary values for a count, partition or position.
        7 if len >= at + 8 => {
            let number = *random
                .choice(&[-1, i64::MIN, i64::MAX, i64::MAX - 1, 0])
                .unwrap();
            value[at..at + 8].copy_from_slice(&number.to_be_bytes());
        }
        8 if len >= at + 16 => value[at..at + 16].fill(0),
        // Copies a slice of the input to a random index, which duplicates or reorders fields.
        9 => {
            let bytes = random.usize(1..=40).min(len - at);
            let part = value[at..at + bytes].to_vec();
            let to = random.usize(..=len);
            value.splice(to..to, part);
        }
        _ => value[at] ^= 1 << random.u8(..8),
    }
}

/// Corrupts a header's structure: swaps or repeats pairs, and changes counts.
fn corrupt_header(value: &mut Vec<u8>, random: &mut Rng) {
    let pairs_at = 19;
    if value.len() < pairs_at + 18 {
        return corrupt(value, random);
    }
    match random.u8(..4) {
        0 => {
            let pair: Vec<u8> = value[pairs_at..pairs_at + 9].to_vec();
            value.splice(pairs_at..pairs_at, pair);
            value[18] = value[18].wrapping_add(1);
        }
        1 => value[pairs_at..pairs_at + 18].rotate_left(9),
        2 => value[1] = random.u8(..6),
        _ => value[18] = random.u8(..20),
    }
}

/// Corrupts a shard's structure: the first topic's form byte, and the bytes after it.
fn corrupt_shard(rider: &mut [u8], random: &mut Rng) {
    let at = random.usize(19..50).min(rider.len() - 1);
    match random.u8(..3) {
        0 => rider[at] ^= *random.choice(&[0x40, 0x80, 0x01, 0x20]).unwrap(),
        1 => rider[at] = random.u8(..64),
        _ => *rider.last_mut().unwrap() ^= 1 << random.u8(..8),
    }
}

/// Decodes corrupted inputs, and returns how often each outcome occurred.
fn fuzz_decoder(
    seeds: &[Vec<u8>],
    corrupt_structure: Corruption,
    mut decode: impl FnMut(&[u8]) -> &'static str,
) -> BTreeMap<&'static str, u64> {
    let inputs = env_or("KEYWAY_FUZZ_INPUTS", DEFAULT_INPUTS);
    let seed = env_or("KEYWAY_FUZZ_SEED", 1);
    let mut random = Rng::with_seed(seed);
    let mut outcomes = BTreeMap::new();
    let mut input = Vec::new();
    for _ in 0..inputs {
        input.clear();
        input.extend_from_slice(random.choice(seeds).unwrap());
        let is_structural = random.u8(..3) == 0;
        if is_structural {
            corrupt_structure(&mut input, &mut random);
        }
        for _ in 0..random.u8(..3).max(u8::from(!is_structural)) {
            corrupt(&mut input, &mut random);
        }
        *outcomes.entry(decode(&input)).or_default() += 1;
    }
    println!("{inputs} inputs of seed {seed}: {outcomes:?}");
    outcomes
}

fn assert_all_occurred(outcomes: &BTreeMap<&str, u64>, names: &[&str]) {
    for name in names {
        assert!(
            outcomes.contains_key(name),
            "{name} never occurred: {outcomes:?}"
        );
    }
}

/// Decoding never panics, and accepts only canonical values.
#[test]
fn corrupt_headers_decode_or_fail_cleanly() {
    let sample_cause_sets = sample_cause_sets(&mut Rng::with_seed(1));
    let values: Vec<_> = sample_cause_sets.iter().map(Causes::encode).collect();
    let outcomes = fuzz_decoder(&values, corrupt_header, |value| {
        let view = CausesView::parse(value);
        let causes = Causes::decode(value);
        assert_eq!(view.as_ref().err(), causes.as_ref().err());
        match causes {
            Ok(causes) => {
                assert_eq!(causes.encode(), value);
                assert!(view.unwrap().iter().eq(causes.iter()));
                "ok"
            }
            Err(error) => error.name(),
        }
    });
    assert_all_occurred(
        &outcomes,
        &[
            "ok",
            "version",
            "truncated",
            "trailing",
            "varint_nonminimal",
            "varint_overflow",
            "topic_order",
            "topic_zero",
            "partition_count_zero",
            "partition_order",
            "position_negative",
            "position_reserved",
        ],
    );
}

/// Decoding never panics, and accepts only canonical shards.
#[test]
fn corrupt_shards_decode_or_fail_cleanly() {
    let mut random = Rng::with_seed(2);
    let sample_cause_sets = sample_cause_sets(&mut random);
    let riders: Vec<_> = sample_cause_sets
        .into_iter()
        .map(|learned| {
            let baseline = random.i64(0..1 << 40);
            let highest = random.bool().then(|| at(baseline + random.i64(0..1_000)));
            let shard = Shard {
                topic: topic(9),
                baseline: offset(baseline),
                highest_complete: highest,
                learned,
                is_lossy: random.bool(),
            };
            shard.encode()
        })
        .collect();
    let outcomes = fuzz_decoder(
        &riders,
        |rider, random| corrupt_shard(rider, random),
        |rider| match Shard::decode(rider) {
            Ok(shard) => {
                assert_eq!(shard.encode(), rider);
                assert!(Shard::is_shard(rider));
                "ok"
            }
            Err(ShardError::NotAShard) => "not_a_shard",
            Err(ShardError::Version { .. }) => "version",
            Err(ShardError::Truncated { .. }) => "truncated",
            Err(ShardError::Trailing { .. }) => "trailing",
            Err(ShardError::BadNumber { .. }) => "bad_number",
            Err(ShardError::TopicZero { .. }) => "topic_zero",
            Err(ShardError::NotCanonical { .. }) => "not_canonical",
            Err(error) => panic!("an unexpected kind of error: {error}"),
        },
    );
    assert_all_occurred(
        &outcomes,
        &[
            "ok",
            "not_a_shard",
            "version",
            "truncated",
            "trailing",
            "bad_number",
            "topic_zero",
            "not_canonical",
        ],
    );
}
