//! Tests that held records don't block records that may run.

use keyway_core::Mutant;

use crate::bench::{A0, A1, B0, Bench, Committed, Setup, a0, a1, b0};
use crate::case;

/// Returns a member with three partitions, a buffer of one record and one worker.
fn minimal_bench() -> Bench {
    let mut bench = Bench::with(Setup {
        concurrency: 1,
        records: 1,
        ..Setup::default()
    });
    for slot in [A0, A1, B0] {
        bench.assign(slot, &Committed::default());
    }
    bench
}

#[test]
fn no_deadlock_with_one_buffer_and_worker() {
    case(&[Mutant::NoReservedPlace, Mutant::HeldTakesWorker], || {
        let mut bench = minimal_bench();
        // The causal chain, from effect to cause: b0@1, a1@1, a0@1, b0@0, a1@0, a0@0. In each round the effects arrive
        // before their causes.
        for round in 0..20 {
            let before = (round > 0).then_some((b0(), round - 1));
            assert_eq!(bench.deliver(B0, &[(round, &[(a1(), round)])]), 1);
            assert_eq!(bench.deliver(A1, &[(round, &[(a0(), round)])]), 1);
            assert_eq!(bench.deliver(A0, &[(round, before.as_slice())]), 1);
            for slot in [A0, A1, B0] {
                bench.finish(slot, round);
            }
        }
        assert!(bench.core.is_empty());
    });
}

#[test]
fn held_record_takes_no_worker() {
    case(&[Mutant::HeldTakesWorker], || {
        let mut bench = Bench::with(Setup {
            concurrency: 1,
            ..Setup::default()
        });
        for slot in [A0, A1, B0] {
            bench.assign(slot, &Committed::default());
        }
        bench.deliver(B0, &[(0, &[(a0(), 0)])]);
        bench.deliver(A0, &[(0, &[])]);
        assert!(bench.is_running(A0, 0));
        bench.finish(A0, 0);
        assert!(bench.is_running(B0, 0));
    });
}

#[test]
fn records_complete_above_held_base() {
    const RECORDS: i64 = 10_000;
    let mut committed = Committed::default();
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[(b0(), 0)])]);
    for offset in 1..=RECORDS {
        bench.deliver(A0, &[(offset, &[])]);
        bench.finish(A0, offset);
    }
    bench.commit(&mut committed);
    assert_eq!(committed.base(A0), Some(0));
    assert!(committed.is_complete(A0, RECORDS) && !committed.is_complete(A0, 0));
    assert!(!bench.is_running(A0, 0));
    bench.deliver(B0, &[(0, &[])]);
    bench.finish(B0, 0);
    bench.finish(A0, 0);
    bench.commit(&mut committed);
    assert_eq!(committed.base(A0), Some(RECORDS + 1));
}

#[test]
fn failing_cause_holds_only_its_effects() {
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[])]);
    bench.deliver(B0, &[(0, &[(a0(), 0)])]);
    bench.fail(A0, 0);
    for offset in 0..50 {
        bench.deliver(A1, &[(offset, &[])]);
        bench.finish(A1, offset);
        bench.deliver(B0, &[(offset + 1, &[(a1(), offset)])]);
        bench.finish(B0, offset + 1);
        bench.wait(std::time::Duration::from_secs(1));
        bench.fail(A0, 0);
    }
    assert!(!bench.is_running(B0, 0));
    bench.wait(std::time::Duration::from_secs(1));
    bench.finish(A0, 0);
    assert!(bench.is_running(B0, 0));
}

#[test]
fn held_record_is_dropped_with_assignment() {
    let mut bench = Bench::owning_all();
    bench.deliver(B0, &[(0, &[(a0(), 0)])]);
    bench.lose(B0);
    bench.deliver(A0, &[(0, &[])]);
    bench.finish(A0, 0);
    assert_eq!(bench.core.gate().status().held, 0);
    assert!(bench.running().is_empty());
}
