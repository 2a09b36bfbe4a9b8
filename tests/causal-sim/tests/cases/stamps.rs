//! Tests which causes the header of an outgoing record includes.

use keyway_causal::Causes;
use keyway_core::Mutant;

use crate::bench::{A0, A1, B0, Bench, Committed, a0, a1, b0, position, x0};
use crate::case;

fn offset_in(stamp: &Causes, channel: keyway_causal::Channel) -> Option<i64> {
    stamp.get(channel).map(|position| position.get())
}

#[test]
fn stamp_includes_running_records() {
    case(
        &[Mutant::StampWithoutRunning, Mutant::StampByWatermark],
        || {
            let mut bench = Bench::owning_all();
            bench.deliver(A0, &[(0, &[])]);
            bench.deliver(B0, &[(3, &[])]);
            bench.finish_with_output(A0, 0);
            assert_eq!(offset_in(&bench.stamp(), b0()), Some(3));
        },
    );
}

#[test]
fn stamp_uses_highest_started_offset() {
    case(&[Mutant::StampByWatermark], || {
        let mut bench = Bench::owning_all();
        bench.deliver(A0, &[(0, &[]), (1, &[])]);
        bench.finish(A0, 1);
        assert_eq!(offset_in(&bench.stamp(), a0()), Some(1));
    });
}

#[test]
fn stamp_includes_causes_of_held_records() {
    case(&[Mutant::NoMergeOnReceipt], || {
        let mut bench = Bench::owning_all();
        bench.deliver(B0, &[(0, &[(a0(), 4), (x0(), 9)])]);
        assert!(!bench.is_running(B0, 0));
        let stamp = bench.stamp();
        assert_eq!(
            (offset_in(&stamp, a0()), offset_in(&stamp, x0())),
            (Some(4), Some(9))
        );
        assert_eq!(
            offset_in(&stamp, b0()),
            None,
            "the held record has not started"
        );
    });
}

#[test]
fn later_lower_position_is_ignored() {
    case(&[Mutant::MergeTakesLatest], || {
        let mut bench = Bench::owning_all();
        bench.deliver(B0, &[(0, &[(x0(), 9)]), (1, &[(x0(), 2)])]);
        assert_eq!(offset_in(&bench.stamp(), x0()), Some(9));
    });
}

#[test]
fn header_of_skipped_record_is_merged() {
    case(&[Mutant::SkippedNotMerged], || {
        let mut committed = Committed::default();
        let mut first = Bench::owning_all();
        // Record 1 is complete while record 0 is not.
        first.deliver(A0, &[(0, &[]), (1, &[])]);
        first.finish(A0, 1);
        first.commit(&mut committed);
        let mut bench = Bench::new();
        bench.assign(A0, &committed);
        // The record is redelivered to a member that has not seen its causes.
        bench.deliver(A0, &[(0, &[]), (1, &[(x0(), 5)])]);
        assert!(!bench.is_running(A0, 1), "the record is already complete");
        assert_eq!(offset_in(&bench.stamp(), x0()), Some(5));
    });
}

#[test]
fn send_is_not_a_cause_of_next_send() {
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[])]);
    bench.finish_with_output(A0, 0);
    let before = bench.stamp();
    bench.acknowledge();
    assert_eq!(before, bench.stamp());
}

#[test]
fn stamp_omits_undelivered_offsets() {
    let mut committed = Committed::default();
    let mut bench = Bench::new();
    bench.assign_at(A0, &committed, 50);
    bench.assign(A1, &committed);
    bench.position_reached(A0, 60);
    bench.commit(&mut committed);
    assert!(bench.stamp().is_empty());
    bench.deliver(A1, &[(3, &[])]);
    assert_eq!(
        bench.stamp().iter().collect::<Vec<_>>(),
        [(a1(), position(3))]
    );
}

#[test]
fn unconsumed_channel_is_propagated() {
    let mut bench = Bench::owning_all();
    bench.deliver(B0, &[(0, &[(x0(), 7)])]);
    bench.finish_with_output(B0, 0);
    assert_eq!(offset_in(&bench.stamp(), x0()), Some(7));
}

#[test]
fn no_stamp_before_group_is_read() {
    assert!(Bench::new().try_stamp().is_err());
}
