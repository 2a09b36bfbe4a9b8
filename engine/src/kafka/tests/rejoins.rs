//! Rejoins that librdkafka starts while a rebalance event awaits its response.

use super::*;
use crate::kafka::{ClientError, CommitOffset, CommitResponse, NotSent};

/// A subscribed topic that does not exist at first.
const LATE_TOPIC: &str = "refunds";

fn consumer(broker: &MockBroker, strategy: &str) -> Consumer {
    let mut config = properties(broker);
    config.set("partition.assignment.strategy", strategy);
    Consumer::subscribed(&config, &[TOPIC, LATE_TOPIC], |_| {})
}

/// Makes librdkafka notice a new topic, as its periodic refresh would.
fn change_metadata(broker: &MockBroker, member: &mut Consumer) {
    member.events.clear();
    broker.create_topic(LATE_TOPIC, 1).expect("a topic");
    member.group.topics(WAIT_TIMEOUT).expect("a listing");
}

#[test]
fn rejoin_is_reported_and_blocks_commits() {
    let broker = broker(1);
    let mut member = consumer(&broker, "range");
    member.assignment();
    let first = member.group.membership();
    change_metadata(&broker, &mut member);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while member.group.membership() == first {
        assert!(Instant::now() < deadline, "no new generation");
        std::thread::sleep(Duration::from_millis(10));
    }
    let offsets = [CommitOffset {
        tp: tp(0),
        offset: 0,
        leader_epoch: None,
        metadata: "",
    }];
    let commit = |member: &Consumer| member.group.commit(&offsets, WAIT_TIMEOUT, || true);
    assert_eq!(commit(&member), CommitResponse::NotSent(NotSent::Guard));

    let assigned = member.assignment();
    member.events.retain(|event| {
        !matches!(
            event,
            SourceEvent::Error(_) | SourceEvent::PartitionError { .. }
        )
    });
    assert_eq!(
        member.events,
        [SourceEvent::Rejoined, SourceEvent::Assign(assigned)]
    );
    // Releasing the earlier partitions is no response to the new event.
    member.source.unassign(&[tp(0)]).expect("unassign");
    member.take_assignment(|_| 0);
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    member.until_records(1);
    assert!(commit(&member).has_stored());
}

#[test]
fn revoke_may_name_unaccepted_partitions() {
    let broker = broker(2);
    let mut member = consumer(&broker, "cooperative-sticky");
    let assigned = member.assignment();
    member.source.assign(&[]).expect("assign");
    assert_eq!(member.source.unassign(&assigned), Ok(()));
}

#[test]
fn rejoin_during_cooperative_revoke_is_fatal() {
    let broker = broker(2);
    let mut first = consumer(&broker, "cooperative-sticky");
    first.take_assignment(|_| 0);
    let _second = consumer(&broker, "cooperative-sticky");
    first.until("a revoke", |first| {
        first
            .events
            .iter()
            .any(|event| matches!(event, SourceEvent::Revoke(_)))
    });
    change_metadata(&broker, &mut first);
    let fatal = SourceEvent::Error(ClientError::stuck_in_rebalance());
    first.until("the error", |first| first.events.contains(&fatal));
    assert!(first.events.contains(&SourceEvent::Rejoined));
}
