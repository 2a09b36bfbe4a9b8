//! Another client commits to a partition that the member owns.

use std::time::Duration;

use keyway_offsets::Offset;

use super::rebalance_tests::{MODES, Scripted, tps};
use crate::kafka::SourceEvent::{Assign, Revoke};
use crate::{CommitMode, TopicPartition};

const STEP: Duration = Duration::from_millis(250);

/// Returns a member that has committed offset 1 of two partitions.
fn member(mode: CommitMode) -> Scripted {
    let mut member = Scripted::new(false, mode);
    member.cluster().group.overlaps_events = false;
    member.send(Assign(tps(&[0, 1])));
    member.assert_settles_on(&[0, 1]);
    member
}

fn commit_as_other(member: &mut Scripted, offset: i64, metadata: &str) {
    let offset = Offset::new(offset).expect("not negative");
    member.0.log.commit(
        &TopicPartition::new("t", 0),
        offset,
        None,
        metadata.to_owned(),
    );
}

/// Returns the time until the member owns exactly these partitions.
#[track_caller]
fn until_owning(member: &mut Scripted, partitions: &[i32]) -> Duration {
    let since = member.0.now();
    while member.owned() != partitions {
        assert!(member.0.advance(STEP).now() - since < Duration::from_secs(60));
    }
    member.0.now() - since
}

#[test]
fn keep_alive_yields_to_a_higher_offset() {
    for mode in MODES {
        let mut member = member(mode);
        commit_as_other(&mut member, 2, "");
        until_owning(&mut member, &[1]);
        let health = format!("{:?}", member.0.status().health);
        assert!(health.contains("another client has committed"), "{health}");
        member.produce();
        member.assert_settles_on(&[0, 1]);
        assert_eq!(
            member.0.outputs().len(),
            3,
            "the other client's record ran again"
        );
    }
}

#[test]
fn keep_alive_rewrites_a_lower_offset() {
    for mode in MODES {
        let mut member = member(mode);
        commit_as_other(&mut member, 0, "other");
        member.assert_settles_on(&[0, 1]);
        assert_eq!((member.0.log.generation, member.0.outputs().len()), (1, 2));
    }
}

#[test]
fn rejoins_back_off() {
    let mut member = member(MODES[0]);
    for (offset, (quiet, backoff)) in (2..).zip([(0, 1), (0, 2), (60, 4), (600, 1)]) {
        member.0.advance(Duration::from_secs(quiet));
        commit_as_other(&mut member, offset, "");
        until_owning(&mut member, &[1]);
        assert_eq!(
            until_owning(&mut member, &[0, 1]),
            Duration::from_secs(backoff)
        );
    }
}

#[test]
fn revoke_makes_the_rejoin_needless() {
    let mut member = member(MODES[0]);
    commit_as_other(&mut member, 1, "other");
    until_owning(&mut member, &[1]);
    member.send(Revoke(tps(&[0])));
    member.assert_settles_on(&[1]);
    assert_eq!(member.0.log.generation, 1);
}
