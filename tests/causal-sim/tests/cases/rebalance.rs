//! Tests the frontier of a partition's new owner after a rebalance.

use keyway_causal::{Causes, Shard, StampError};
use keyway_core::Mutant;

use crate::bench::{A0, A1, B0, Bench, Committed, a0, a1, b0, position, read, x0};
use crate::case;

/// Returns the commits of a member that has completed a0@2 while a0@0 is still running, and b0@1, whose cause is x0@6.
fn commits_of_previous_owner() -> Committed {
    let mut committed = Committed::default();
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[]), (2, &[])]);
    bench.deliver(B0, &[(1, &[(x0(), 6)])]);
    bench.finish(A0, 2);
    bench.finish(B0, 1);
    bench.commit(&mut committed);
    committed
}

fn stored_frontier_entries(committed: &Committed) -> Vec<(u32, Causes)> {
    let texts = committed.0.iter();
    let shards = texts.filter_map(|(slot, (base, text))| {
        let shard = Shard::decode(read(*base, text).1.bytes()?).ok()?;
        Some((*slot, shard.learned))
    });
    shards.collect()
}

#[test]
fn new_owner_stamps_group_frontier() {
    case(
        &[
            Mutant::OwnHighestLeftOut,
            Mutant::LearnedNotWritten,
            Mutant::OtherShardsIgnored,
        ],
        || {
            let mut bench = Bench::new();
            bench.assign(A1, &commits_of_previous_owner());
            let stamp = bench.stamp();
            assert!(
                stamp.covers(a0(), position(2)),
                "the header covers a record that is complete above the committed offset"
            );
            assert!(stamp.covers(b0(), position(1)));
            assert!(stamp.covers(x0(), position(6)));
        },
    );
}

#[test]
fn new_owner_stamp_needs_no_map() {
    case(&[Mutant::OwnHighestLeftOut], || {
        let mut committed = commits_of_previous_owner();
        committed.strip_maps();
        assert!(!committed.is_complete(A0, 2));
        let mut bench = Bench::new();
        bench.assign(A1, &committed);
        assert!(bench.stamp().covers(a0(), position(2)));
    });
}

#[test]
fn new_owner_keeps_inherited_shard() {
    case(&[Mutant::NoCustody, Mutant::LearnedNotWritten], || {
        let mut committed = commits_of_previous_owner();
        // Each partition gets its own new owner, which sees no new causes and commits.
        for slot in [A0, A1, B0] {
            let mut bench = Bench::new();
            bench.assign(slot, &committed);
            let from = committed.base(slot).unwrap_or_default();
            bench.deliver(slot, &[(from + 10, &[])]);
            bench.finish(slot, from + 10);
            bench.commit(&mut committed);
        }
        let mut bench = Bench::new();
        bench.assign(A1, &committed);
        assert!(bench.stamp().covers(x0(), position(6)));
    });
}

#[test]
fn position_is_stored_in_one_shard_only() {
    let mut committed = commits_of_previous_owner();
    let shards_with_position = |committed: &Committed| {
        let all = stored_frontier_entries(committed).into_iter();
        all.filter(|(_, learned)| learned.covers(x0(), position(6)))
            .count()
    };
    assert_eq!(shards_with_position(&committed), 1);
    let home = stored_frontier_entries(&committed)
        .into_iter()
        .find(|(_, learned)| !learned.is_empty());
    let other = [A0, A1, B0]
        .into_iter()
        .find(|slot| Some(*slot) != home.as_ref().map(|at| at.0));
    let mut bench = Bench::new();
    let other = other.expect("only one of the three partitions stores the entry");
    bench.assign(other, &committed);
    bench.deliver(other, &[(20, &[(x0(), 5)])]);
    bench.finish(other, 20);
    bench.commit(&mut committed);
    assert_eq!(shards_with_position(&committed), 1);
}

#[test]
fn shard_is_committed_without_progress() {
    case(&[Mutant::LearnedNotWritten], || {
        let mut committed = Committed::default();
        let mut bench = Bench::owning_all();
        bench.commit(&mut committed);
        bench.deliver(B0, &[(0, &[(a0(), 0), (x0(), 6)])]);
        bench.commit(&mut committed);
        let all = stored_frontier_entries(&committed);
        assert!(
            all.iter()
                .any(|(_, learned)| learned.covers(x0(), position(6)))
        );
    });
}

#[test]
fn empty_commit_carries_shard() {
    let mut committed = Committed::default();
    Bench::owning_all().commit(&mut committed);
    for (slot, (base, text)) in &committed.0 {
        let rider = read(*base, text).1;
        let shard = rider.bytes().map(Shard::decode);
        assert!(shard.is_some_and(|shard| shard.is_ok()), "{slot}");
    }
    assert_eq!(committed.0.len(), 3);
}

#[test]
fn missing_or_bad_rider_is_a_loss() {
    case(&[Mutant::LostIsEmpty], || {
        let dropped = "ygUA";
        for text in ["", dropped, "!", "AAAA"] {
            let mut committed = commits_of_previous_owner();
            committed.replace(B0, text);
            let mut bench = Bench::new();
            bench.assign(A0, &committed);
            let result = bench.try_stamp();
            assert_eq!(
                result,
                Err(StampError::FrontierLost {
                    topic: "b".to_owned(),
                    channel: b0()
                }),
                "{text:?}"
            );
            // Incoming records still wait for their causes, even though a rider was lost.
            bench.deliver(A0, &[(0, &[]), (3, &[(a0(), 0)])]);
            assert_eq!(bench.running(), [(A0, 0)]);
            bench.finish(A0, 0);
            assert!(bench.is_running(A0, 3));
        }
    });
}

#[test]
fn loss_persists_until_accepted() {
    let mut committed = commits_of_previous_owner();
    committed.replace(B0, "");
    let mut bench = Bench::new();
    bench.assign(B0, &committed);
    bench.deliver(B0, &[(9, &[])]);
    bench.finish(B0, 9);
    bench.commit(&mut committed);
    let mut next = Bench::new();
    next.assign(B0, &committed);
    assert!(
        next.try_stamp().is_err(),
        "the new commit's causal state is still flagged as incomplete"
    );
    let mut setup = crate::bench::Setup::default();
    setup.config.accept_lost_frontier = true;
    let mut accepts = Bench::with(setup);
    accepts.assign(B0, &committed);
    assert!(accepts.try_stamp().is_ok());
}

#[test]
fn partition_without_commit_is_no_loss() {
    let mut committed = commits_of_previous_owner();
    committed.0.remove(&A1);
    let mut bench = Bench::new();
    bench.assign(A1, &committed);
    assert!(bench.stamp().covers(a0(), position(2)));
    assert_eq!(bench.stamp().get(a1()), None);
}
