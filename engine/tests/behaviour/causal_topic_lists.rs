//! Which commits of a causal group list its topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use keyway::__private::test_kit;
use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway::testing::TestCluster;
use keyway::{Builder, Causal, ClientConfig, Keyway, Output, Record, StartAt};
use keyway_rider::descriptor::StateDescriptor;

use super::world::SECOND;

const GROUP: &str = "wide";

/// With two partitions each, their lists take just over 64 kB.
const MANY: usize = 90;

fn topic(number: usize) -> String {
    format!("topic-{number:02}")
}

fn builder(topics: usize) -> Builder {
    Keyway::builder(ClientConfig::new())
        .group(GROUP)
        .topics((0..topics).map(topic))
        .start_at(StartAt::Earliest)
        .causal(Causal::default())
        .handler(|_: &Record| vec![Output::to("out")])
}

fn cluster_with(builder: Builder) -> TestCluster {
    let mut cluster = TestCluster::new();
    for number in 0..MANY {
        cluster.create_topic(&topic(number), 2);
    }
    cluster.start(builder).expect("a valid builder");
    cluster.advance(SECOND);
    cluster
}

/// Returns the assigned partitions whose commits have the list. All others must have its short form.
fn holders(cluster: &mut TestCluster) -> Vec<(String, i32)> {
    let engine = cluster.engine(GROUP);
    let partitions = (0..MANY).flat_map(|number| [(topic(number), 0), (topic(number), 1)]);
    let assigned = partitions.filter(|(topic, number)| engine.is_assigned(topic, *number));
    let listing = assigned.filter(|(topic, number)| {
        let commit = engine.committed(topic, *number).expect("a commit");
        let offset = Offset::new(commit.offset).expect("an offset");
        let read = keyway_rider::read(offset, commit.metadata.as_bytes(), DEFAULT_MAX_WINDOW);
        let descriptor = StateDescriptor::of(&read.rider);
        assert!(descriptor.gated.is_some(), "{topic}-{number}");
        descriptor.has_topic_list()
    });
    listing.collect()
}

#[track_caller]
fn two_holders(cluster: &mut TestCluster) -> [(String, i32); 2] {
    let holders: [_; 2] = holders(cluster).try_into().expect("two holders");
    assert_ne!(holders[0].0, holders[1].0);
    holders
}

#[test]
fn small_group_lists_its_topics_everywhere() {
    let mut cluster = cluster_with(builder(MANY - 1));
    assert_eq!(holders(&mut cluster).len(), 2 * (MANY - 1));
}

#[test]
fn list_moves_when_its_holder_leaves() {
    let mut cluster = cluster_with(builder(MANY));
    let [(topic, number), staying] = two_holders(&mut cluster);
    cluster.engine(GROUP).revoke(&topic, number);
    cluster.advance(SECOND);
    assert!(two_holders(&mut cluster).contains(&staying));

    // The rest is small enough again.
    cluster
        .engine(GROUP)
        .revoke(&staying.0, 0)
        .revoke(&staying.0, 1);
    cluster.advance(SECOND);
    assert_eq!(holders(&mut cluster).len(), 2 * MANY - 3);
}

#[test]
fn list_moves_away_from_a_large_rider() {
    let builder =
        builder(MANY).rider(|it| Some(vec![7; if it.offset > 0 { it.max_bytes - 20 } else { 1 }]));
    let mut cluster = cluster_with(builder);
    let [crowded, _] = two_holders(&mut cluster);
    cluster.send(Output::to(crowded.0.as_str()).partition(crowded.1));
    cluster.advance(SECOND);
    assert!(!two_holders(&mut cluster).contains(&crowded));
    let commit = cluster
        .engine(GROUP)
        .committed(&crowded.0, crowded.1)
        .expect("a commit");
    assert!(commit.rider.bytes().expect("a rider").len() > 2_000);
}

#[test]
fn list_without_space_is_given_up() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let builder = builder(MANY).metadata_limit(100).rider(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        None
    });
    let mut cluster = cluster_with(builder);
    cluster.advance(60 * SECOND);
    assert_eq!(holders(&mut cluster), []);
    // Each partition is committed when it is assigned, and again when the group has become large.
    assert!(calls.load(Ordering::Relaxed) < 4 * MANY + 10);
}

#[test]
fn changed_topics_keep_the_frontier_without_a_list() {
    let without_list = |topics| builder(topics).metadata_limit(100);
    let mut cluster = cluster_with(without_list(MANY - 2));
    for topics in [MANY, MANY - 1, MANY - 1, MANY] {
        cluster.engine(GROUP).stop(SECOND).expect("a clean stop");
        let sent = cluster.records("out").len();
        cluster.send(Output::to(topic(0)));
        cluster
            .start(without_list(topics))
            .expect("a valid builder");
        assert_eq!(cluster.advance(SECOND).records("out").len(), sent + 1);
    }
}

#[test]
fn deleted_holder_loses_the_frontier() {
    for deleted in [0..1, 1..2, 0..2] {
        let mut cluster = cluster_with(builder(MANY));
        let holders = two_holders(&mut cluster);
        cluster.engine(GROUP).stop(SECOND).expect("a clean stop");
        for (holder, _) in &holders[deleted] {
            test_kit::recreate_topic(&mut cluster, holder);
        }
        cluster.send(Output::to(topic(MANY - 1)));
        cluster.start(builder(MANY)).expect("a valid builder");
        let error = cluster
            .advance(SECOND)
            .engine(GROUP)
            .ended()
            .expect("it has stopped")
            .expect_err("a lost frontier");
        assert!(
            error.to_string().contains("`rebuild_lost_frontier`"),
            "{error}"
        );
    }
}
