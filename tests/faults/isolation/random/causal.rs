//! A causal group, with or without transactions. The oracle of `faults/causal` checks its order, commits and stamps.

use keyway_tests::cluster::Cluster;
use keyway_tests::random::Random;
use keyway_tests::world::Protocol;

use super::plan::{LEASE_MILLIS, MAX_POLL_INTERVAL, MEMBERS};
use super::timeline::{Slots, Timeline};
use crate::causal::chains::Forum;
use crate::causal::members::Members;
use crate::causal::oracle::StoredCommit;
use crate::causal::{Mode, observe_round};

pub(super) fn run(cluster: &Cluster, protocol: Protocol, mut random: Random, timeline: Timeline) {
    let mode = Mode {
        is_transactional: random.pick(&[false, true]),
        has_rider: true,
        has_write_timeouts: true,
        ..Mode::default()
    };
    println!("  causal: {mode:?}");
    let forum = Forum::new(cluster);
    let mut members = Members::new(&forum, protocol, mode, &mut random);
    if protocol == Protocol::Consumer {
        members.arguments.push(format!("--lease={LEASE_MILLIS}ms"));
        members.arguments.push(format!("-X{MAX_POLL_INTERVAL}"));
    }
    for _ in 0..=MEMBERS {
        members.add_slot();
    }
    let group = members.group.clone();
    let read_commits = || {
        let commits = cluster.current_commits(&group)?.into_iter();
        let commits = commits.map(|(topic, commit)| StoredCommit {
            topic: forum.topics.find(&topic).expect("a consumed topic"),
            partition: commit.partition,
            offset: commit.offset,
            metadata: String::from_utf8(commit.metadata).expect("text"),
        });
        Some(commits.collect())
    };
    let counts = observe_round(&forum, &mut members, &mut random, read_commits, |members| {
        timeline.follow(members);
    });
    let counts = counts.unwrap_or_else(|violations| panic!("{violations}"));
    println!("  causal: {counts:?}");
    assert!(
        counts.foreign_waits > 0 && counts.partition_moves > 0 && counts.learned_causes > 0,
        "the scenario was not exercised: {counts:?}"
    );
}

impl Slots for Members<'_> {
    fn start(&mut self, slot: usize) {
        Members::start(self, slot);
    }

    fn kill(&mut self, slot: usize) {
        Members::kill(self, slot);
    }

    fn leave(&mut self, slot: usize) {
        Members::leave(self, slot);
    }

    fn leave_during_outage(&mut self, slot: usize) {
        Members::leave_during_outage(self, slot);
    }

    fn until_balanced(&mut self, _: &[usize]) {
        Members::until_balanced(self);
    }
}
