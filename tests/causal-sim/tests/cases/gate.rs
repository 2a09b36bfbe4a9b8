//! Tests which records the gate holds, and which it lets through.

use keyway_core::Mutant;

use crate::bench::{A0, A1, B0, Bench, Committed, Payload, a0, a1, b0};
use crate::case;

#[test]
fn waits_for_all_offsets_up_to_cause() {
    case(&[Mutant::GateByMembership], || {
        let mut bench = Bench::owning_all();
        bench.deliver(A0, &[(5, &[]), (8, &[])]);
        bench.deliver(B0, &[(0, &[(a0(), 8)])]);
        bench.finish(A0, 8);
        assert!(
            !bench.is_running(B0, 0),
            "offset 5 is still running and may be a cause too"
        );
        bench.finish(A0, 5);
        assert!(bench.is_running(B0, 0));
    });
}

#[test]
fn waits_for_cause_in_own_partition() {
    case(&[Mutant::OwnChannelIgnored], || {
        let mut bench = Bench::owning_all();
        bench.deliver(A0, &[(0, &[]), (1, &[(a0(), 0)])]);
        assert_eq!(bench.running(), [(A0, 0)]);
        bench.finish(A0, 0);
        assert!(bench.is_running(A0, 1));
    });
}

#[test]
fn ignores_own_partition_at_or_above_self() {
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[(a0(), 7)]), (1, &[])]);
    assert!(bench.is_running(A0, 0));
}

#[test]
fn started_cause_is_not_complete() {
    case(&[Mutant::GateOnStarted], || {
        let mut bench = Bench::owning_all();
        bench.deliver(A0, &[(0, &[])]);
        bench.deliver(B0, &[(0, &[(a0(), 0)])]);
        assert_eq!(bench.running(), [(A0, 0)]);
    });
}

#[test]
fn cause_with_unacked_output_is_incomplete() {
    case(&[Mutant::GateOnStarted], || {
        let mut bench = Bench::owning_all();
        bench.deliver(A0, &[(0, &[])]);
        bench.deliver(B0, &[(0, &[(a0(), 0)])]);
        bench.finish_with_output(A0, 0);
        assert!(!bench.is_running(B0, 0));
        bench.acknowledge();
        assert!(bench.is_running(B0, 0));
    });
}

#[test]
fn waits_for_channel_without_commit() {
    case(&[Mutant::UnknownIsSettled, Mutant::ForeignIgnored], || {
        let mut bench = Bench::new();
        bench.assign(B0, &Committed::default());
        bench.deliver(B0, &[(0, &[(a1(), 0)])]);
        assert!(!bench.is_running(B0, 0));
        assert_eq!(bench.core.gate().foreign_waited_for(), [a1()]);
    });
}

#[test]
fn waits_for_nonexistent_partition() {
    let mut bench = Bench::owning_all();
    bench.deliver(B0, &[(0, &[(crate::bench::channel(1, 6), 0)])]);
    assert!(!bench.is_running(B0, 0));
}

#[test]
fn ignores_unconsumed_channel() {
    let mut bench = Bench::owning_all();
    bench.deliver(B0, &[(0, &[(crate::bench::x0(), 1_000)])]);
    assert!(bench.is_running(B0, 0));
}

#[test]
fn foreign_cause_counts_once_committed() {
    case(&[Mutant::ForeignIgnored], || {
        let mut committed = Committed::default();
        let mut other = Bench::new();
        other.assign(A0, &committed);
        other.commit(&mut committed);
        let mut bench = Bench::new();
        bench.assign(B0, &committed);
        bench.deliver(B0, &[(0, &[(a0(), 0)])]);
        other.deliver(A0, &[(0, &[])]);
        other.finish(A0, 0);
        bench.report_foreign_commit(a0(), committed.base(A0));
        assert!(
            !bench.is_running(B0, 0),
            "the cause is finished but not committed"
        );
        other.commit(&mut committed);
        bench.report_foreign_commit(a0(), committed.base(A0));
        assert!(bench.is_running(B0, 0));
    });
}

#[test]
fn uncommitted_cause_reruns_after_crash() {
    case(&[Mutant::ForeignIgnored], || {
        let mut committed = Committed::default();
        let mut crashed = Bench::new();
        crashed.assign(A0, &committed);
        crashed.commit(&mut committed);
        crashed.deliver(A0, &[(0, &[])]);
        crashed.finish(A0, 0);
        drop(crashed);
        let mut bench = Bench::new();
        bench.assign(B0, &committed);
        bench.deliver(B0, &[(0, &[(a0(), 0)])]);
        assert!(!bench.is_running(B0, 0));
        bench.assign(A0, &committed);
        bench.deliver(A0, &[(0, &[])]);
        assert_eq!(bench.running(), [(A0, 0)]);
        bench.finish(A0, 0);
        assert!(bench.is_running(B0, 0));
    });
}

#[test]
fn offset_gaps_are_settled() {
    // Markers, aborted batches and compacted ranges are never received.
    let mut bench = Bench::owning_all();
    bench.deliver(B0, &[(0, &[(a0(), 7)])]);
    bench.deliver(A0, &[(0, &[])]);
    bench.finish(A0, 0);
    assert!(!bench.is_running(B0, 0), "offset 7 is still unknown");
    bench.deliver(A0, &[(8, &[])]);
    assert!(
        bench.is_running(B0, 0),
        "offset 8 arrived, so offsets 1 to 7 hold no records"
    );
}

#[test]
fn position_does_not_settle_running_records() {
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[]), (3, &[])]);
    bench.deliver(B0, &[(0, &[(a0(), 5)])]);
    bench.finish(A0, 0);
    bench.position_reached(A0, 9);
    assert!(!bench.is_running(B0, 0), "offset 3 is still running");
    bench.finish(A0, 3);
    assert!(bench.is_running(B0, 0));
}

#[test]
fn status_shows_cause_beyond_log_end() {
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[])]);
    bench.deliver(B0, &[(0, &[(a0(), 4)])]);
    bench.finish(A0, 0);
    let status = bench.core.gate().status();
    assert_eq!(status.held, 1);
    let blocker = &status.heads[0].blockers[0];
    assert_eq!((blocker.channel, blocker.needed_below.get()), (a0(), 5));
    assert_eq!((blocker.settled_below.get(), blocker.is_exact), (1, false));
    bench.deliver(A0, &[(4, &[])]);
    bench.finish(A0, 4);
    assert!(bench.is_running(B0, 0));
}

#[test]
fn offsets_below_group_start_are_settled() {
    let none = Committed::default();
    let mut bench = Bench::new();
    bench.assign_at(A0, &none, 10);
    bench.assign(B0, &none);
    bench.deliver(B0, &[(0, &[(a0(), 9)]), (1, &[(a0(), 10)])]);
    assert!(bench.is_running(B0, 0) && !bench.is_running(B0, 1));
}

#[test]
fn held_records_never_time_out() {
    let mut bench = Bench::owning_all();
    bench.deliver(B0, &[(0, &[(a0(), 0)])]);
    bench.wait(std::time::Duration::from_secs(1_000_000));
    assert!(!bench.is_running(B0, 0));
}

#[test]
fn record_without_header_starts_at_once() {
    let mut bench = Bench::owning_all();
    bench.deliver_payloads(B0, vec![(0, Payload::default())]);
    assert!(bench.is_running(B0, 0));
}

#[test]
fn looped_back_output_waits_for_its_source() {
    case(&[Mutant::GateOnStarted], || {
        let mut bench = Bench::owning_all();
        bench.deliver(A0, &[(0, &[])]);
        bench.finish_with_output(A0, 0);
        let stamp: Vec<_> = bench
            .stamp()
            .iter()
            .map(|(of, at)| (of, at.get()))
            .collect();
        assert_eq!(stamp, [(a0(), 0)]);
        bench.deliver(A0, &[(1, &stamp)]);
        assert!(!bench.is_running(A0, 1));
        bench.acknowledge();
        assert!(bench.is_running(A0, 1));
    });
}

#[test]
fn independent_records_run_concurrently() {
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[]), (1, &[])]);
    bench.deliver(A1, &[(0, &[])]);
    bench.deliver(B0, &[(0, &[(crate::bench::x0(), 3)])]);
    assert_eq!(bench.running().len(), 4);
    // Two effects of one cause may run at the same time too.
    bench.deliver(A1, &[(1, &[(b0(), 0)]), (2, &[(b0(), 0)])]);
    bench.finish(B0, 0);
    assert!(bench.is_running(A1, 1) && bench.is_running(A1, 2));
}
