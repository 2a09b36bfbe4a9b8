//! The state descriptor.

use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::descriptor::{
    FoldMark, FoldState, GatedTopics, StateDescriptor, TopicList, fingerprint, metadata_after_reset,
};
use keyway_rider::{Rider, Sections, read};

use crate::common::{Random, env_or};

fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

fn gated() -> Option<GatedTopics> {
    Some(GatedTopics {
        epoch: 2,
        writer: 7,
        topics: TopicList::Full([0xaabb_ccdd, 1].into()),
    })
}

fn fold(id: Option<[u8; 16]>, mark: Option<FoldMark>) -> Option<FoldState> {
    Some(FoldState {
        name: 9,
        id,
        end: at(300),
        losses: 0,
        mark,
    })
}

fn reset(nonce: u32, has_lost_map: bool) -> Option<FoldMark> {
    Some(FoldMark::Reset {
        from: at(100),
        nonce,
        has_lost_map,
    })
}

#[test]
fn vectors_keep_their_bytes() {
    let short = || gated().map(|it| it.to_short());
    let vectors: [(_, _, &[u8]); 7] = [
        (short(), None, b"\x20\x02\0\0\0\x07\x0b\x90\x7c\x7f"),
        (short(), fold(None, None), b"\x22\0\0\0\x09\xac\x02\0\x02\0\0\0\x07\x0b\x90\x7c\x7f"),
        (gated(), None, b"\x01\x02\0\0\0\x07\x02\0\0\0\x01\xaa\xbb\xcc\xdd"),
        (None, fold(None, reset(5, true)), b"\x4a\0\0\0\x09\xac\x02\0\x64\0\0\0\x05"),
        (None, fold(None, reset(5, false)), b"\x0a\0\0\0\x09\xac\x02\0\x64\0\0\0\x05"),
        (None, fold(None, Some(FoldMark::Removed)), b"\x12\0\0\0\x09\xac\x02\0"),
        (gated(), fold(Some(*b"0123456789abcdef"), None), b"\x07\x02\0\0\0\x07\x02\0\0\0\x01\xaa\xbb\xcc\xdd\0\0\0\x09\xac\x02\x000123456789abcdef"),
    ];
    for (gated, fold, bytes) in vectors {
        let descriptor = StateDescriptor { gated, fold };
        assert_eq!(descriptor.encode().as_deref(), Some(bytes));
        assert_eq!(StateDescriptor::decode(bytes), Some(descriptor));
    }
    assert_eq!(fingerprint(b"123456789"), 0xe306_9283);
}

#[test]
fn only_reserved_flags_allow_further_fields() {
    let descriptor = StateDescriptor {
        gated: gated(),
        fold: None,
    };
    let mut bytes = [&descriptor.encode().unwrap()[..], b"later"].concat();
    assert_eq!(StateDescriptor::decode(&bytes), None);
    bytes[0] |= 0x80;
    assert_eq!(StateDescriptor::decode(&bytes), Some(descriptor));
}

#[test]
fn reset_keeps_only_the_fold_and_its_first_offset() {
    let mut sections = Sections::new(Rider::Present(vec![1]), Some(vec![2]));
    assert_eq!(
        metadata_after_reset(at(100), &Rider::Present(sections.encode()), true, 1),
        None
    );
    sections.descriptor = StateDescriptor {
        gated: gated(),
        fold: fold(None, None),
    }
    .encode();
    let mut rider = Rider::Present(sections.encode());
    for (from, to, nonce) in [(100, 150, 1), (150, 20, 2)] {
        let text = metadata_after_reset(at(from), &rider, nonce == 1, nonce).unwrap();
        rider = read(at(to), text.as_bytes(), DEFAULT_MAX_WINDOW).rider;
        let mut expected = Sections::default();
        expected.descriptor = StateDescriptor {
            gated: None,
            fold: fold(None, reset(nonce, true)),
        }
        .encode();
        assert_eq!(rider, Rider::Present(expected.encode()));
    }
}

fn random_descriptor(random: &mut Random) -> StateDescriptor {
    let [parts, count, id, mark] = [3, 7, 2, 3].map(|end| random.below(end));
    let mut number = || {
        let bits = random.below(63);
        random.below(1 << bits) as i64
    };
    StateDescriptor {
        gated: (parts != 0).then(|| GatedTopics {
            epoch: number() as u32,
            writer: number() as u32,
            topics: match count {
                6 => TopicList::Digest(number() as u32),
                _ => TopicList::Full((0..count).map(|_| number() as u32).collect()),
            },
        }),
        fold: (parts != 1).then(|| FoldState {
            name: number() as u32,
            id: (id == 1).then(|| std::array::from_fn(|_| number() as u8)),
            end: at(number()),
            losses: number() as u32,
            mark: [
                None,
                Some(FoldMark::Removed),
                Some(FoldMark::Reset {
                    from: at(number()),
                    nonce: number() as u32,
                    has_lost_map: number() % 2 == 1,
                }),
            ][mark as usize],
        }),
    }
}

#[test]
fn random_descriptors_round_trip_and_survive_damage() {
    let mut random = Random::new(env_or("KEYWAY_FUZZ_SEED", 1));
    for _ in 0..env_or("KEYWAY_FUZZ_INPUTS", 100_000) {
        let descriptor = random_descriptor(&mut random);
        let mut bytes = descriptor.encode().unwrap();
        assert_eq!(StateDescriptor::decode(&bytes), Some(descriptor));
        let index = random.below(bytes.len() as u64) as usize;
        assert_eq!(StateDescriptor::decode(&bytes[..index]), None);
        bytes[index] = random.below(256) as u8;
        let damaged = StateDescriptor::decode(&bytes);
        if let Some(again) = damaged.as_ref().and_then(StateDescriptor::encode) {
            assert_eq!(StateDescriptor::decode(&again), damaged);
        }
    }
}
