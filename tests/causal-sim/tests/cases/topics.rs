//! Tests topics that are subscribed, unsubscribed, deleted and recreated.

use keyway_causal::{CausalStop, Causes, Channel};

use crate::bench::{A0, A1, B0, Bench, Committed, Setup, a0, b0, channel, id, position, x0};

/// Returns the commits of a member that consumes only topic `a` and has seen b0@4.
fn commits_before_subscribing() -> Committed {
    let mut committed = Committed::default();
    let mut bench = Bench::with(Setup {
        topics: vec![("a", id(1), 2)],
        ..Setup::default()
    });
    bench.assign(A0, &committed);
    bench.assign(A1, &committed);
    bench.deliver(A0, &[(0, &[(b0(), 4)])]);
    bench.finish(A0, 0);
    bench.commit(&mut committed);
    committed
}

/// Returns why the member stops if the engine finds that effects of these records have run.
fn join(bench: &mut Bench, channel: Channel, delivered: i64) -> Option<CausalStop> {
    let gate = bench.core.gate_mut();
    gate.join(&Causes::from_iter([(channel, position(delivered))]));
    gate.take_stop()
}

#[test]
fn subscribing_after_effects_is_rejected() {
    let mut bench = Bench::new();
    bench.assign(A0, &commits_before_subscribing());
    assert_eq!(
        bench.stop, None,
        "a shard also names causes that were only received"
    );
    let joined = CausalStop::ChannelJoined {
        topic: "b".to_owned(),
        channel: b0(),
        position: position(4),
    };
    assert_eq!(join(&mut bench, b0(), 4), Some(joined));
}

#[test]
fn owned_consumed_or_unsubscribed_partition_does_not_join() {
    let mut bench = Bench::new();
    bench.assign(A0, &commits_before_subscribing());
    assert_eq!(join(&mut bench, a0(), 4), None);
    assert_eq!(join(&mut bench, x0(), 4), None);
    bench.report_foreign_commit(b0(), Some(5));
    assert_eq!(join(&mut bench, b0(), 4), None);
    assert!(join(&mut bench, b0(), 5).is_some());
}

#[test]
fn unsubscribed_channel_stays_in_stamp() {
    let mut committed = Committed::default();
    let mut bench = Bench::owning_all();
    bench.deliver(B0, &[(3, &[])]);
    bench.finish(B0, 3);
    bench.commit(&mut committed);
    let mut narrower = Bench::with(Setup {
        topics: vec![("a", id(1), 2), ("b2", id(7), 1)],
        ..Setup::default()
    });
    // The commit of `b` is still read, although the group no longer consumes that topic.
    narrower.read_group(&Committed::default());
    let (base, text) = committed.0[&B0].clone();
    let group = [keyway_causal::GroupPartition {
        topic: "b".to_owned(),
        partition: 0,
        committed: base,
        rider: crate::bench::read(base, &text).1,
    }];
    narrower.core.gate_mut().read_commits(&group);
    assert!(narrower.stamp().covers(b0(), position(3)));
}

#[test]
fn recreated_topic_stops_member() {
    let mut committed = Committed::default();
    Bench::owning_all().commit(&mut committed);
    let mut bench = Bench::with(Setup {
        topics: vec![("a", id(1), 2), ("b", id(5), 1)],
        ..Setup::default()
    });
    bench.assign(A0, &committed);
    let is_expected = matches!(
        &bench.stop,
        Some(CausalStop::TopicReplaced { name, before, now })
            if name == "b" && *before == id(2) && *now == id(5)
    );
    assert!(is_expected, "{:?}", bench.stop);
}

#[test]
fn deleted_topic_releases_waiters() {
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[(b0(), 4), (x0(), 2)])]);
    assert!(!bench.is_running(A0, 0));
    bench.core.gate_mut().topic_deleted(id(2));
    bench.core.poll_gate(Default::default());
    bench.execute_actions();
    assert!(bench.is_running(A0, 0));
    let stamp = bench.stamp();
    assert_eq!(stamp.get(b0()), None);
    assert!(stamp.covers(x0(), position(2)));
}

#[test]
fn inaccessible_topic_is_not_deleted() {
    // Without access to the topic's metadata the gate gets no deletion event, so the entry stays.
    let mut committed = Committed::default();
    let secret = channel(8, 3);
    let mut bench = Bench::owning_all();
    bench.deliver(A0, &[(0, &[(secret, 11)])]);
    bench.finish(A0, 0);
    bench.commit(&mut committed);
    for slot in [A0, A1, B0] {
        let mut bench = Bench::new();
        bench.assign(slot, &committed);
        bench.commit(&mut committed);
        assert!(bench.stamp().covers(secret, position(11)));
    }
}

#[test]
fn cause_with_old_topic_id_is_ignored() {
    let mut bench = Bench::owning_all();
    // Topic `a` was recreated; its old topic id was 6.
    bench.deliver(B0, &[(0, &[(channel(6, 0), 100)])]);
    assert!(bench.is_running(B0, 0));
    assert!(bench.stamp().covers(channel(6, 0), position(100)));
    assert_eq!(bench.stamp().get(a0()), None);
}
