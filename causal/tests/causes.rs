//! Tests merging and reading sets of causes.

use keyway_causal::{CausalClock, Causes, CausesView, HEADER, MAX_PARTITION};

use crate::common::{at, causes, channel, topic};

/// Merging keeps the higher offset of a partition.
#[test]
fn merge_keeps_higher_position() {
    let mut set = Causes::new();
    assert!(set.merge(channel(1, 0), at(7)));
    assert!(!set.merge(channel(1, 0), at(7)));
    assert!(!set.merge(channel(1, 0), at(6)));
    assert_eq!(set.get(channel(1, 0)), Some(at(7)));
    assert!(set.merge(channel(1, 0), at(8)));
    assert_eq!(set, causes(&[(1, 0, 8)]));
}

#[test]
fn merge_takes_max_per_channel() {
    let own = causes(&[(1, 0, 5), (1, 1, 5), (3, 7, 5)]);
    for (other, expected) in [
        (causes(&[]), own.clone()),
        (own.clone(), own.clone()),
        (causes(&[(1, 0, 4), (3, 7, 0)]), own.clone()),
        (
            causes(&[(1, 1, 6)]),
            causes(&[(1, 0, 5), (1, 1, 6), (3, 7, 5)]),
        ),
        (
            causes(&[(1, 0, 9), (1, 1, 1)]),
            causes(&[(1, 0, 9), (1, 1, 5), (3, 7, 5)]),
        ),
        (
            causes(&[(3, 6, 1), (3, 8, 1)]),
            causes(&[(1, 0, 5), (1, 1, 5), (3, 6, 1), (3, 7, 5), (3, 8, 1)]),
        ),
        (
            causes(&[(0xff, 0, 1), (2, 3, 1), (2, 0, 1), (1, 9, 1)]),
            causes(&[
                (1, 0, 5),
                (1, 1, 5),
                (1, 9, 1),
                (2, 0, 1),
                (2, 3, 1),
                (3, 7, 5),
                (0xff, 0, 1),
            ]),
        ),
    ] {
        let (mut by_set, mut by_header) = (own.clone(), own.clone());
        let value = other.encode();
        let header = CausesView::parse(&value).unwrap();
        let has_changed = expected != own;
        assert_eq!(by_set.merge_all(&other), has_changed, "{other:?}");
        assert_eq!(header.merge_into(&mut by_header), has_changed, "{other:?}");
        assert_eq!((&by_set, &by_header), (&expected, &expected));
    }
}

#[test]
fn entry_covers_lower_positions() {
    let set = causes(&[(1, 3, 7)]);
    assert!(set.covers(channel(1, 3), at(7)) && set.covers(channel(1, 3), at(0)));
    assert!(!set.covers(channel(1, 3), at(8)));
    for other in [
        channel(1, 2),
        channel(1, 4),
        channel(2, 3),
        channel(1, MAX_PARTITION),
    ] {
        assert!(!set.covers(other, at(0)), "{other}");
    }
}

#[test]
fn iteration_is_sorted_by_channel() {
    let set = causes(&[(2, 0, 4), (1, 300, 2), (1, 2, 1)]);
    let entries: Vec<_> = set.iter().collect();
    assert_eq!(
        entries,
        [
            (channel(1, 2), at(1)),
            (channel(1, 300), at(2)),
            (channel(2, 0), at(4))
        ]
    );
    let topics: Vec<_> = set.topics().collect();
    assert_eq!(
        topics,
        [
            (topic(1), &[(2, at(1)), (300, at(2))][..]),
            (topic(2), &[(0, at(4))][..])
        ]
    );
    let value = set.encode();
    let header = CausesView::parse(&value).unwrap();
    let lengths: Vec<_> = header
        .topics()
        .map(|group| (group.topic(), group.entries().count()))
        .collect();
    assert_eq!(lengths, [(topic(1), 2), (topic(2), 1)]);
    assert!(header.iter().eq(entries));
}

/// Checks the reference sizes: 26 bytes for a topic's first partition, and 9 for each further one.
#[test]
fn encoded_len_matches_encoding() {
    let mut set = Causes::new();
    let mut expected = 2;
    assert_eq!(set.encoded_len(), expected);
    for partition in 0..130 {
        set.merge(channel(1, partition), at(1));
        expected += match partition {
            0 => 26,
            // At 128 partitions, the varint for the partition count needs a second byte.
            127 => 10,
            128.. => 10,
            _ => 9,
        };
        assert_eq!(
            (set.encoded_len(), set.encode().len()),
            (expected, expected)
        );
    }
}

/// Looks up offsets by partition, including the highest possible partition number. A partition without an entry gives
/// `None`.
#[test]
fn sparse_partitions_stay_compact() {
    let set = causes(&[(1, 0, 1), (1, MAX_PARTITION, 2), (1, 1, 3)]);
    assert_eq!(set.get(channel(1, MAX_PARTITION)), Some(at(2)));
    assert_eq!(set.get(channel(1, 1)), Some(at(3)));
    assert_eq!(set.get(channel(1, 2)), None);
    assert_eq!(set.encoded_len(), 2 + 26 + 9 + 13);
}

#[test]
fn clock_stamps_records_and_their_causes() {
    let mut clock = CausalClock::default();
    let header = causes(&[(1, 0, 9), (2, 4, 3)]).encode();
    clock
        .observe(channel(1, 0), at(5), [(HEADER, Some(header.as_slice()))])
        .unwrap();
    clock.observe(channel(3, 1), at(0), [("a", None)]).unwrap();
    assert_eq!(
        clock.stamp(),
        causes(&[(1, 0, 9), (2, 4, 3), (3, 1, 0)]).encode()
    );
    assert_eq!(format!("{clock:?}"), "CausalClock(3 channels)");
}

/// The clock must not observe a record with an undecodable header, since outgoing headers would omit that record's
/// causes.
#[test]
fn undecodable_header_leaves_clock_unchanged() {
    let mut clock = CausalClock::default();
    for value in [
        None,
        Some(&b""[..]),
        Some(&[1, 0, 0][..]),
        Some(&[2, 0][..]),
    ] {
        assert!(
            clock
                .observe(channel(1, 0), at(5), [(HEADER, value)])
                .is_err()
        );
    }
    let empty: Option<&[u8]> = Some(&[1, 0]);
    assert!(
        clock
            .observe(channel(1, 0), at(5), [(HEADER, empty); 2])
            .is_err()
    );
    assert_eq!(clock.stamp(), [1, 0]);
}

#[test]
fn clock_resumes_and_absorbs() {
    let stamp = causes(&[(1, 0, 9), (2, 4, 3)]).encode();
    let mut clock = CausalClock::resume(&stamp).unwrap();
    assert_eq!(clock.stamp(), stamp);
    assert!(CausalClock::resume(b"").is_err());
    clock.absorb(&CausalClock::resume(&causes(&[(1, 0, 1), (1, 1, 1)]).encode()).unwrap());
    assert_eq!(
        clock.stamp(),
        causes(&[(1, 0, 9), (1, 1, 1), (2, 4, 3)]).encode()
    );
}
