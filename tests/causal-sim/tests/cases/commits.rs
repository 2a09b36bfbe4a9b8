//! Tests that commits form a consistent cut (no effect is committed without its cause), and what happens if a commit is
//! only partly stored.

use keyway_causal::{CausalStop, Reading};
use keyway_core::{CommitAnswer, Mutant, StopCause, mutated};

use crate::bench::{A0, A1, B0, Bench, Committed, a0, at};
use crate::case;

/// Returns a member that has finished the cause a0@0 and its effect b0@0, with neither committed.
fn cause_and_effect_done(committed: &mut Committed) -> Bench {
    let mut bench = Bench::owning_all();
    bench.commit(committed);
    bench.deliver(A0, &[(0, &[])]);
    bench.deliver(B0, &[(0, &[(a0(), 0)])]);
    bench.finish(A0, 0);
    bench.finish(B0, 0);
    bench
}

/// Returns true unless the effect is committed without its cause.
fn is_consistent_cut(committed: &Committed) -> bool {
    committed.is_complete(A0, 0) || !committed.is_complete(B0, 0)
}

#[test]
fn commit_of_effect_includes_its_cause() {
    case(&[Mutant::SplitCut], || {
        let mut committed = Committed::default();
        let mut bench = cause_and_effect_done(&mut committed);
        bench.plan(Some(&[B0]));
        bench.respond(&mut committed, |_| CommitAnswer::Stored);
        drop(bench);
        assert!(is_consistent_cut(&committed));
    });
}

#[test]
fn backoff_of_one_partition_delays_all() {
    case(&[Mutant::SplitCut], || {
        let mut committed = Committed::default();
        let mut bench = cause_and_effect_done(&mut committed);
        bench.plan(None);
        // If the whole commit is rejected, a backoff starts. If only part were rejected, that part would be retried
        // immediately.
        bench.respond(&mut committed, |_| CommitAnswer::Repeat);
        bench.deliver(A1, &[(0, &[])]);
        bench.finish(A1, 0);
        assert!(bench.plan(None).is_none());
    });
}

#[test]
fn torn_commit_is_resent_immediately() {
    case(&[Mutant::TornCutStays], || {
        let mut committed = Committed::default();
        let mut bench = cause_and_effect_done(&mut committed);
        bench.plan(None);
        bench.respond(&mut committed, |slot| match slot {
            A0 => CommitAnswer::Repeat,
            _ => CommitAnswer::Stored,
        });
        assert!(
            !is_consistent_cut(&committed),
            "the partly stored commit has the effect without its cause"
        );
        let rest = bench
            .plan
            .as_ref()
            .expect("the rejected partition is committed again");
        assert!(rest.partitions.iter().any(|part| part.slot.0 == A0));
        bench.respond(&mut committed, |_| CommitAnswer::Stored);
        assert!(is_consistent_cut(&committed));
    });
}

#[test]
fn unrepairable_torn_commit_stops_member() {
    case(&[Mutant::TornCutStays], || {
        for answer in [
            CommitAnswer::Superseded,
            CommitAnswer::MemberLost,
            CommitAnswer::Denied,
        ] {
            let mut committed = Committed::default();
            let mut bench = cause_and_effect_done(&mut committed);
            bench.plan(None);
            bench.respond(&mut committed, |slot| match slot {
                A0 => answer,
                _ => CommitAnswer::Stored,
            });
            assert!(
                matches!(bench.core_stop, Some(StopCause::CutTorn { .. })),
                "{answer:?}"
            );
        }
    });
}

#[test]
fn failed_revoke_commit_restores_the_rest() {
    case(&[Mutant::NoDemotion], || {
        let mut committed = Committed::default();
        let mut bench = cause_and_effect_done(&mut committed);
        bench.core.revoking(keyway_core::PartitionSlot(A0));
        bench.plan(None);
        bench.respond(&mut committed, |_| CommitAnswer::Superseded);
        assert!(!bench.core.is_clean(keyway_core::PartitionSlot(A0)));
        bench.core.revoked(keyway_core::PartitionSlot(A0));
        if !mutated(Mutant::NoDemotion) {
            for slot in [A1, B0] {
                bench.assign(slot, &committed);
            }
        }
        bench.wait(std::time::Duration::from_secs(3_600));
        bench.commit(&mut committed);
        assert!(
            is_consistent_cut(&committed),
            "the effect is committed without its cause"
        );
    });
}

#[test]
fn successful_revoke_commit_keeps_the_rest() {
    let mut committed = Committed::default();
    let mut bench = cause_and_effect_done(&mut committed);
    bench.core.revoking(keyway_core::PartitionSlot(A0));
    bench.plan(None);
    bench.respond(&mut committed, |_| CommitAnswer::Stored);
    assert!(bench.core.is_clean(keyway_core::PartitionSlot(A0)));
    assert!(committed.is_complete(A0, 0) && committed.is_complete(B0, 0));
}

#[test]
fn late_commit_overwriting_newer_is_repaired() {
    case(
        &[Mutant::AmbiguousNeedsOne, Mutant::AmbiguousIsStored],
        || {
            let slot = keyway_core::PartitionSlot(A0);
            let mut committed = Committed::default();
            let mut bench = cause_and_effect_done(&mut committed);
            bench.plan(None);
            let late = bench.pending_commits();
            assert!(
                bench.plan_again().is_none(),
                "only one commit may be in flight"
            );
            bench.respond(&mut committed, |_| CommitAnswer::Unknown);
            bench.deliver(A0, &[(1, &[])]);
            bench.finish(A0, 1);
            bench.wait(std::time::Duration::from_secs(1));
            bench.respond(&mut committed, |_| CommitAnswer::Stored);
            assert_eq!(committed.base(A0), Some(2));
            committed.0.extend(late.0);
            assert_eq!(committed.base(A0), Some(1));
            assert!(
                !bench.core.is_clean(slot),
                "the broker may still have the older commit"
            );
            bench.wait(std::time::Duration::from_secs(1));
            bench.commit(&mut committed);
            assert_eq!(committed.base(A0), Some(2));
            assert!(bench.core.is_clean(slot));
        },
    );
}

#[test]
fn confirmed_offset_decrease_stops_member() {
    let mut bench = Bench::new();
    bench.assign(B0, &Committed::default());
    bench.report_foreign_commit(a0(), Some(9));
    bench.report_foreign_commit(a0(), Some(4));
    assert_eq!(bench.stop, None, "the response may be stale");
    assert_eq!(bench.core.gate().suspects().collect::<Vec<_>>(), [a0()]);
    bench
        .core
        .gate_mut()
        .foreign_committed(a0(), Some(at(4)), Reading::Again);
    bench.execute_actions();
    let decreased = CausalStop::CommittedWentDown {
        topic: "a".to_owned(),
        channel: a0(),
        from: 9,
        to: 4,
    };
    assert_eq!(bench.stop, Some(decreased));
}

#[test]
fn stale_response_does_not_stop_member() {
    let mut bench = Bench::new();
    bench.assign(B0, &Committed::default());
    bench.report_foreign_commit(a0(), Some(9));
    bench.report_foreign_commit(a0(), Some(4));
    bench
        .core
        .gate_mut()
        .foreign_committed(a0(), Some(at(9)), Reading::Again);
    bench.execute_actions();
    assert_eq!(
        (bench.stop, bench.core.gate().suspects().count()),
        (None, 0)
    );
}
