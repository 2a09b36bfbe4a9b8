//! Tests the tracker's rules, and compares it with a model that stores each offset separately.

use keyway_offsets::{HoleMap, Offset, Received, Tracker};
use proptest::prelude::*;

use crate::common::model::Model;
use crate::common::{map, map_of_runs, offset, range};

fn received(base: i64, offsets: impl IntoIterator<Item = i64>) -> Tracker {
    let mut tracker = Tracker::new(offset(base));
    for at in offsets {
        assert_eq!(tracker.receive(offset(at)), Received::Fresh);
    }
    tracker
}

#[test]
fn new_tracker_is_caught_up() {
    let tracker = Tracker::new(offset(5));
    assert_eq!(
        (tracker.base(), tracker.next(), tracker.highest_complete()),
        (offset(5), offset(5), 4)
    );
    assert!(tracker.is_caught_up());
    assert_eq!(tracker.snapshot(), HoleMap::caught_up(offset(5)));
    assert_eq!(Tracker::new(Offset::ZERO).highest_complete(), -1);
}

#[test]
fn base_stops_at_lowest_incomplete_offset() {
    let mut tracker = received(10, 10..20);
    assert!(tracker.complete(offset(12)) && tracker.complete(offset(15)));
    assert_eq!(tracker.base(), offset(10));
    assert_eq!(tracker.snapshot(), map(10, 15, &[(10, 11), (13, 14)]));
    assert!(tracker.complete(offset(10)) && tracker.complete(offset(11)));
    assert_eq!(
        (tracker.base(), tracker.highest_complete(), tracker.span()),
        (offset(13), 15, 3)
    );
    assert_eq!(tracker.incomplete_received(), 6);
}

/// Regression test: if the bitmap below the base were not rebuilt, offset 10 would stay complete and the base would be
/// 13.
#[test]
fn reopen_works_below_the_base() {
    let mut tracker = received(10, [10, 11, 12, 13, 15]);
    for at in [10, 11, 12, 15] {
        tracker.complete(offset(at));
    }
    assert_eq!(tracker.snapshot(), map(13, 15, &[(13, 13)]));
    tracker.reopen([10, 12, 9, 40].map(offset));
    // Offset 14, which the log skipped, and the offsets that were never received are unchanged.
    assert_eq!(tracker.snapshot(), map(10, 15, &[(10, 10), (12, 13)]));
    assert_eq!(tracker.incomplete_received(), 3);
    tracker.reopen([offset(15)]);
    assert_eq!(tracker.snapshot(), map(10, 14, &[(10, 10), (12, 13)]));
    assert!(tracker.complete(offset(10)) && tracker.complete(offset(12)));
    assert_eq!(tracker.base(), offset(13));
}

/// Regression test: if `complete_below` did nothing, the base would be 15 instead of 30. If the base did not skip gaps
/// in the log, it would be 11 instead of 14.
#[test]
fn skipped_offsets_are_complete() {
    let mut tracker = received(10, [10, 14]);
    // The map omits offsets above the highest completed one.
    assert_eq!(tracker.snapshot(), HoleMap::caught_up(offset(10)));
    tracker.complete(offset(10));
    assert_eq!(tracker.base(), offset(14));
    tracker.complete(offset(14));
    tracker.complete_below(offset(30));
    assert_eq!((tracker.base(), tracker.next()), (offset(30), offset(30)));
    assert!(tracker.is_caught_up());
}

#[test]
fn complete_below_spares_in_flight_offsets() {
    let mut tracker = received(10, [10, 11]);
    tracker.complete_below(offset(11));
    assert!(!tracker.is_complete(offset(10)));
    tracker.complete_below(offset(20));
    assert!(tracker.is_complete(offset(15)) && !tracker.is_complete(offset(11)));
    tracker.complete(offset(11));
    assert_eq!(tracker.snapshot(), map(10, 11, &[(10, 10)]));
    tracker.complete(offset(10));
    assert_eq!(tracker.base(), offset(20));
}

#[test]
fn restored_map_filters_received_offsets() {
    let mut tracker = Tracker::restore(&map(100, 109, &[(100, 100), (103, 104)]));
    assert_eq!(tracker.receive(offset(100)), Received::Fresh);
    assert_eq!(tracker.receive(offset(101)), Received::AlreadyComplete);
    assert_eq!(tracker.receive(offset(99)), Received::AlreadyComplete);
    assert_eq!(tracker.receive(offset(100)), Received::Repeated);
    // The log does not have 103.
    assert_eq!(tracker.receive(offset(104)), Received::Fresh);
    assert_eq!(tracker.snapshot(), map(100, 109, &[(100, 100), (104, 104)]));
    tracker.complete(offset(104));
    tracker.complete(offset(100));
    // The map is complete to its end, beyond the received offsets.
    assert_eq!((tracker.base(), tracker.next()), (offset(110), offset(105)));
    assert_eq!(tracker.receive(offset(109)), Received::AlreadyComplete);
    assert_eq!(tracker.receive(offset(110)), Received::Fresh);
}

#[test]
fn duplicate_or_unknown_complete_is_noop() {
    let mut tracker = received(10, 10..13);
    assert!(tracker.complete(offset(11)));
    let version = tracker.version();
    for at in [11, 9, 0, 13, i64::MAX] {
        assert!(!tracker.complete(offset(at)), "{at}");
    }
    assert_eq!(tracker.version(), version);
}

#[test]
fn max_offset_does_not_overflow() {
    let mut tracker = received(i64::MAX - 2, [i64::MAX - 2, i64::MAX]);
    assert!(tracker.complete(Offset::MAX));
    assert!(tracker.complete(offset(i64::MAX - 2)));
    assert_eq!((tracker.base(), tracker.next()), (Offset::MAX, Offset::MAX));
    assert!(tracker.is_caught_up() && tracker.snapshot().is_caught_up());
    assert!(!tracker.complete(Offset::MAX));
    assert_eq!(tracker.receive(Offset::MAX), Received::Repeated);
}

#[test]
fn offsets_may_jump_any_distance() {
    let mut tracker = received(0, [0, 1 << 31, 1 << 62, i64::MAX - 1]);
    tracker.complete(offset(i64::MAX - 1));
    let holes = [(0, 0), (1 << 31, 1 << 31), (1 << 62, 1 << 62)];
    assert_eq!(tracker.snapshot(), map(0, i64::MAX - 1, &holes));
    tracker.complete(offset(1 << 31));
    tracker.complete(offset(0));
    assert_eq!(tracker.base(), offset(1 << 62));
    tracker.complete(offset(1 << 62));
    assert_eq!(tracker.base(), Offset::MAX);
}

#[test]
fn forged_huge_map_has_bounded_cost() {
    let tracker = Tracker::restore(&map_of_runs(0, &[1 << 62, 1 << 60]));
    assert_eq!(tracker.base(), Offset::ZERO);
    assert!(
        tracker.is_caught_up(),
        "offsets too far above the base are not restored"
    );
}

#[test]
fn wide_maps_restore_exactly() {
    for runs in [
        vec![1, 1 << 31],
        vec![1 << 31, 5],
        vec![4096, 4096, 1, 1 << 24, 3, 1 << 25, 9, 4095],
    ] {
        let map = map_of_runs(77, &runs);
        let tracker = Tracker::restore(&map);
        assert_eq!(tracker.snapshot(), map);
        for hole in map.holes() {
            assert!(!tracker.is_complete(hole.first) && !tracker.is_complete(hole.last));
            assert!(tracker.is_complete(hole.last.next()));
        }
    }
}

#[test]
fn snapshot_omits_trailing_holes() {
    let tracker = Tracker::restore(&map(100, 104, &[(100, 100), (103, 104)]));
    assert_eq!(tracker.snapshot(), map(100, 102, &[(100, 100)]));
    assert_eq!(
        Tracker::restore(&map(9, 9, &[(9, 9)])).snapshot(),
        HoleMap::caught_up(offset(9))
    );
    assert_eq!(map(9, 9, &[(9, 9)]).holes(), [range(9, 9)]);
}

#[derive(Clone, Debug)]
enum Step {
    /// Skips this many offsets, then receives the next one.
    Receive(i64),
    /// Receives the offset at this distance from the next expected offset. The offset may be a duplicate.
    ReceiveAt(i64),
    /// Completes the in-flight offset at this index, modulo their number.
    Complete(usize),
    CompleteAt(i64),
    CompleteBelow(i64),
    /// Reopens every n-th offset that was completed since the restart.
    Reopen(usize),
    /// Commits, crashes and restores.
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        12 => Just(Step::Receive(0)),
        2 => (0..9_i64).prop_map(Step::Receive),
        1 => (0..9_000_i64).prop_map(Step::Receive),
        1 => (-40..5_i64).prop_map(Step::ReceiveAt),
        12 => any::<usize>().prop_map(Step::Complete),
        1 => (-40..40_i64).prop_map(Step::CompleteAt),
        1 => (-40..40_i64).prop_map(Step::CompleteBelow),
        1 => (1..40_usize).prop_map(Step::Reopen),
        1 => Just(Step::Restart),
    ];
    proptest::collection::vec(step, 1..200)
}

/// Bases at the edges of words and chunks.
fn bases() -> impl Strategy<Value = i64> {
    prop_oneof![
        Just(0),
        0..200_i64,
        4000..4200_i64,
        Just(1 << 40),
        Just(1 << 62)
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn tracker_matches_model(base in bases(), steps in steps()) {
        let start = HoleMap::caught_up(offset(base));
        let (mut tracker, mut model) = (Tracker::restore(&start), Model::restore(&start));
        let mut completed: Vec<i64> = Vec::new();
        for step in steps {
            let (version, before) = (tracker.version(), tracker.snapshot());
            let mut reopened = false;
            let at = |distance: i64| (model.next() + distance).max(0);
            match step {
                Step::Receive(skipped) => {
                    let at = at(skipped);
                    prop_assert_eq!(tracker.receive(offset(at)), model.receive(at));
                }
                Step::ReceiveAt(distance) => {
                    let at = at(distance);
                    prop_assert_eq!(tracker.receive(offset(at)), model.receive(at));
                }
                Step::Complete(share) => {
                    let in_flight = model.in_flight();
                    if let Some(&at) = in_flight.iter().nth(share % in_flight.len().max(1)) {
                        prop_assert!(tracker.complete(offset(at)) && model.complete(at));
                        completed.push(at);
                    }
                }
                Step::CompleteAt(distance) => {
                    let at = at(distance);
                    let is_new = model.complete(at);
                    prop_assert_eq!(tracker.complete(offset(at)), is_new);
                    completed.extend(is_new.then_some(at));
                }
                Step::Reopen(share) => {
                    let (again, kept) = std::mem::take(&mut completed)
                        .into_iter()
                        .partition(|at| (*at as usize).is_multiple_of(share));
                    let again: Vec<i64> = again;
                    completed = kept;
                    reopened = !again.is_empty();
                    tracker.reopen(again.iter().copied().map(offset));
                    model.reopen(&again);
                }
                Step::CompleteBelow(distance) => {
                    let at = at(distance);
                    tracker.complete_below(offset(at));
                    model.complete_below(at);
                }
                Step::Restart => {
                    tracker = Tracker::restore(&before);
                    model = Model::restore(&before);
                    completed.clear();
                    prop_assert_eq!(tracker.snapshot(), before);
                    continue;
                }
            }
            let map = tracker.snapshot();
            prop_assert_eq!(&map, &model.snapshot());
            prop_assert!(reopened || map.base() >= before.base(), "the base decreased");
            prop_assert_eq!(tracker.version() == version, map == before);
            prop_assert_eq!(tracker.base(), map.base());
            prop_assert_eq!(tracker.highest_complete(), map.highest());
            prop_assert_eq!(tracker.highest_complete(), map.highest_complete());
            prop_assert_eq!(tracker.span(), map.span());
            prop_assert_eq!(tracker.next().get(), model.next());
            prop_assert_eq!(tracker.incomplete_received(), model.in_flight().len() as u64);
            prop_assert_eq!(tracker.is_caught_up(), model.in_flight().is_empty() && map.is_caught_up());
            for near in -70..5 {
                let near = (model.next() + near).max(0);
                prop_assert_eq!(tracker.is_complete(offset(near)), model.is_complete(near));
            }
        }
    }
}
