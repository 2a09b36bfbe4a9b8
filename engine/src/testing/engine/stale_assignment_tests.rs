//! Assignments with a topic outside the subscription, as a static member gets after a restart.

use std::time::Duration;

use super::rebalance_tests::{MODES, Scripted, tps};
use crate::TopicPartition;
use crate::kafka::SourceEvent::{Assign, Lost, Revoke};
use crate::testing::TestRecord;

fn stale() -> Vec<TopicPartition> {
    vec![TopicPartition::new("dropped", 0)]
}

/// Assigns these partitions of the subscribed topic, and the stale one.
fn assign(member: &mut Scripted, partitions: &[i32]) {
    member.0.log.append(TestRecord::new("dropped", 0).key("k"));
    member.0.log.faults.rebalance_requests = 0;
    member.send(Assign([tps(partitions), stale()].concat()));
}

#[test]
fn stale_partition_is_neither_run_nor_committed() {
    for mode in MODES {
        for (is_eager, partitions) in [
            (true, &[1, 2][..]),
            (false, &[1, 2]),
            (true, &[]),
            (false, &[]),
        ] {
            let mut member = Scripted::new(is_eager, mode);
            assign(&mut member, partitions);
            member.assert_settles_on(partitions);
            assert_eq!(member.0.outputs().len(), partitions.len());
            assert!(member.0.committed("dropped", 0).is_none());
            assert_eq!(member.0.log.faults.rebalance_requests, 1);
        }
    }
}

#[test]
fn rejoins_back_off() {
    let mut member = Scripted::new(true, MODES[0]);
    for backoff_millis in [1_000, 2_000, 4_000] {
        assign(&mut member, &[]);
        member.0.advance(Duration::from_millis(backoff_millis - 1));
        assert_eq!(member.0.log.faults.rebalance_requests, 0);
        member.0.advance(Duration::from_millis(1));
        assert_eq!(member.0.log.faults.rebalance_requests, 1);
    }
}

#[test]
fn rebalance_makes_the_rejoin_needless() {
    for (is_eager, event) in [
        (false, Revoke(stale())),
        (false, Lost(stale())),
        (true, Assign(Vec::new())),
    ] {
        let mut member = Scripted::new(is_eager, MODES[0]);
        assign(&mut member, &[]);
        member.send(event);
        member.assert_settles_on(&[]);
        assert_eq!(member.0.log.faults.rebalance_requests, 0);
    }
}
