//! Tests a gate that follows lineages.

use keyway_causal::{CausalClock, Channel, Reading};
use keyway_core::{Mutant, PartitionSlot};
use keyway_offsets::{HoleMap, OffsetRange};

use crate::bench::{
    A0, A1, B0, Bench, Committed, Payload, RETRY_DELAY, Setup, a0, a1, at, causes, channel, id,
    position,
};
use crate::case;

/// Returns a record that descends from these records. Its sender had also seen `seen`.
fn descendant(ancestors: &[(Channel, i64)], seen: &[(Channel, i64)]) -> Payload {
    let mut lineage = keyway_causal::Lineage::default();
    for (channel, offset) in ancestors {
        let no_headers: [(&str, _); 0] = [];
        lineage
            .add_input(*channel, position(*offset), &no_headers)
            .expect("no header");
    }
    let stamp = causes(&[ancestors, seen].concat());
    let lineage = lineage.encode(&stamp);
    Payload(vec![stamp], lineage)
}

/// Returns a member that follows lineages and owns `slots`, in a group that has committed every partition.
fn follower(setup: Setup, slots: &[u32]) -> (Bench, Committed) {
    let mut committed = Committed::default();
    let mut first = Bench::with(setup.clone());
    for slot in 0..setup.topics.iter().map(|topic| topic.2).sum() {
        first.assign(slot, &committed);
    }
    first.commit(&mut committed);
    let mut bench = Bench::with(setup);
    for slot in slots {
        bench.assign(*slot, &committed);
    }
    (bench, committed)
}

#[test]
fn waits_for_its_ancestors_alone() {
    let (mut bench, _) = follower(Setup::default(), &[A0, A1, B0]);
    bench.deliver(A0, &[(0, &[]), (1, &[]), (2, &[])]);
    bench.deliver(A1, &[(0, &[]), (1, &[])]);
    bench.deliver_payloads(
        B0,
        vec![(0, descendant(&[(a0(), 1), (a1(), 1)], &[(a0(), 2)]))],
    );
    bench.finish(A0, 1);
    assert!(!bench.is_running(B0, 0));
    let awaited = &bench.core.gate().status().heads[0].blockers[0];
    assert_eq!(
        (awaited.channel, awaited.needed_below, awaited.is_exact),
        (a1(), at(2), true)
    );
    bench.finish(A1, 1);
    assert!(bench.is_running(B0, 0));
}

#[test]
fn ancestor_at_or_above_self_means_all_before() {
    for named in [2, 9] {
        let (mut bench, _) = follower(Setup::default(), &[A0, A1, B0]);
        bench.deliver(A0, &[(0, &[]), (1, &[])]);
        bench.deliver_payloads(A0, vec![(2, descendant(&[(a0(), named)], &[]))]);
        bench.finish(A0, 1);
        assert!(!bench.is_running(A0, 2));
        bench.finish(A0, 0);
        assert!(bench.is_running(A0, 2));
    }
}

#[test]
fn oldest_of_many_ancestors_is_awaited() {
    case(&[Mutant::LineageTruncated], || {
        let (mut bench, _) = follower(Setup::default(), &[A0, A1, B0]);
        let ancestors = Vec::from_iter((0..100).map(|offset| (a0(), offset)));
        bench.deliver_payloads(B0, vec![(0, descendant(&ancestors, &[]))]);
        bench.deliver(A0, &[(0, &[])]);
        for offset in 1..100 {
            bench.deliver(A0, &[(offset, &[])]);
            bench.finish(A0, offset);
        }
        assert!(!bench.is_running(B0, 0));
        bench.finish(A0, 0);
        assert!(bench.is_running(B0, 0));
    });
}

#[test]
fn compacted_ancestor_is_not_awaited() {
    case(&[Mutant::CompactedAncestorAwaited], || {
        let (mut bench, _) = follower(Setup::default(), &[A0, A1, B0]);
        let effects = [
            (0, descendant(&[(a0(), 1)], &[])),
            (1, descendant(&[(a0(), 4)], &[])),
        ];
        bench.deliver_payloads(B0, effects.into());
        bench.deliver(A0, &[(0, &[]), (2, &[])]);
        assert!(bench.is_running(B0, 0) && !bench.is_running(B0, 1));
        bench.position_reached(A0, 5);
        assert!(bench.is_running(B0, 1));
    });
}

#[test]
fn foreign_map_releases_descendants_unless_stale() {
    case(&[Mutant::ForeignMapIgnored], || {
        let (mut bench, _) = follower(Setup::default(), &[B0]);
        bench.deliver_payloads(B0, vec![(0, descendant(&[(a0(), 7), (a1(), 0)], &[]))]);
        assert_eq!(bench.core.gate().foreign_waited_for(), [a0(), a1()]);
        let seventh = OffsetRange {
            first: at(7),
            last: at(7),
        };
        let map = |base| HoleMap::caught_up(at(base)).with_complete(seventh);
        let gate = bench.core.gate_mut();
        gate.foreign_committed(a0(), Some(at(3)), Reading::First);
        assert!(!gate.foreign_map(a0(), map(2)));
        bench.report_foreign_commit(a1(), Some(1));
        assert!(!bench.is_running(B0, 0));
        assert!(bench.core.gate_mut().foreign_map(a0(), map(3)));
        assert!(
            !bench.core.gate_mut().foreign_map(a0(), map(3)),
            "unchanged"
        );
        bench.report_foreign_commit(a0(), Some(3));
        assert!(bench.is_running(B0, 0));
    });
}

#[test]
fn skipped_causes_survive_a_restart() {
    case(&[Mutant::NarrowedNotStored], || {
        let (mut bench, mut committed) = follower(Setup::default(), &[A0, B0]);
        bench.deliver(A0, &[(0, &[])]);
        bench.deliver_payloads(B0, vec![(0, descendant(&[(a0(), 0)], &[(a1(), 50)]))]);
        bench.finish(A0, 0);
        bench.finish(B0, 0);
        bench.commit(&mut committed);
        let mut next = Bench::new();
        next.assign(A0, &committed);
        assert!(next.stamp().covers(a1(), position(50)));
    });
}

#[test]
fn whole_stamp_applies_if_a_shard_could_overflow() {
    case(&[Mutant::NarrowedBeyondShard], || {
        for (partitions, fits) in [(20, true), (300, false)] {
            let setup = Setup {
                topics: vec![("a", id(1), partitions), ("b", id(2), 1)],
                cap_chars: 800,
                config: keyway_causal::CausalConfig {
                    shard_budget: 590,
                    ..Default::default()
                },
                ..Setup::default()
            };
            let (mut bench, mut committed) = follower(setup, &[partitions]);
            let seen =
                (0..partitions).map(|number| (channel(1, number), i64::from(number) * 1_000_003));
            let record = descendant(&[], &Vec::from_iter(seen));
            bench.deliver_payloads(partitions, vec![(0, record)]);
            assert_eq!(bench.is_running(partitions, 0), fits);
            let fallbacks = bench.core.gate().status().lineage_fallbacks;
            assert_eq!(fallbacks.shard_full, u64::from(!fits));
            if fits {
                bench.commit(&mut committed);
            }
            assert!(bench.try_stamp().is_ok());
        }
    });
}

#[test]
fn whole_stamp_applies_before_the_first_commit() {
    let mut bench = Bench::owning_all();
    let mut clock = CausalClock::new().with_lineage();
    clock.record_sent(a0(), position(1));
    let mut headers: Vec<(&str, Vec<u8>)> = Vec::new();
    clock.stamp_onto(&mut headers).expect("no reserved header");
    bench.deliver(A0, &[(0, &[]), (1, &[])]);
    bench.deliver_payloads(
        B0,
        vec![(
            0,
            Payload(vec![clock.stamp()], headers.pop().map(|it| it.1)),
        )],
    );
    bench.finish(A0, 1);
    assert!(!bench.is_running(B0, 0));
    assert_eq!(
        bench.core.gate().blockers(PartitionSlot(B0), at(0))[0].channel,
        a0()
    );
}

/// Returns a member whose record `A0@0` keeps failing after its output was rejected. Its descendant `B0@0` and the
/// unrelated `A1@1` have finished since, and `A1@0` before it.
fn after_rejection() -> (Bench, Committed) {
    let setup = Setup {
        is_transactional: true,
        ..Setup::default()
    };
    let (mut bench, mut committed) = follower(setup, &[A0, A1, B0]);
    bench.deliver(A0, &[(0, &[])]);
    bench.deliver(A1, &[(0, &[])]);
    bench.deliver_payloads(B0, vec![(0, descendant(&[(a0(), 0)], &[]))]);
    bench.stage(A1, 0);
    bench.commit(&mut committed);
    bench.stage(A0, 0);
    bench.stage(B0, 0);
    bench.plan(None);
    bench.reject_output(A0, 0);
    bench.deliver_payloads(A1, vec![(1, descendant(&[], &[(a0(), 0)]))]);
    bench.stage(A1, 1);
    for _ in 0..3 {
        bench.wait(RETRY_DELAY);
        bench.fail(A0, 0);
        bench.commit(&mut committed);
        assert_eq!(complete(&committed), [true, false, false, true]);
    }
    (bench, committed)
}

fn complete(committed: &Committed) -> [bool; 4] {
    [(A1, 0), (A0, 0), (B0, 0), (A1, 1)].map(|(slot, offset)| committed.is_complete(slot, offset))
}

/// Checks that the descendant runs again once its ancestor is committed, and not while that is staged.
fn assert_descendant_follows_commit(bench: &mut Bench, committed: &mut Committed) {
    assert_eq!(bench.running(), []);
    bench.commit(committed);
    assert_eq!(complete(committed), [true, true, false, true]);
    bench.stage(B0, 0);
    bench.commit(committed);
    assert_eq!(complete(committed), [true; 4]);
}

#[test]
fn rejection_holds_descendant_until_success() {
    let (mut bench, mut committed) = after_rejection();
    bench.wait(RETRY_DELAY);
    bench.stage(A0, 0);
    assert_descendant_follows_commit(&mut bench, &mut committed);
}

#[test]
fn rejection_holds_descendant_until_given_up() {
    let (mut bench, mut committed) = after_rejection();
    bench.give_up(A0, 0);
    assert_descendant_follows_commit(&mut bench, &mut committed);
}

/// No seed is replayed for these mutants, so a new one needs a case in this file.
#[cfg(feature = "mutants")]
#[test]
fn each_lineage_mutant_has_a_case() {
    for mutant in Mutant::LINEAGE {
        let call = format!("case(&[Mutant::{mutant:?}]");
        assert!(include_str!("lineages.rs").contains(&call), "{mutant:?}");
    }
}
