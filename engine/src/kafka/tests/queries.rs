//! Cluster queries.

use super::*;
use crate::kafka::close::CloseState;
use crate::kafka::{ClientError, DeniedWhat, LogRange};

#[test]
fn returns_log_ranges() {
    let broker = broker(3);
    broker.produce_numbered(TOPIC, 1, 0, 12).expect("produced");
    let member = Consumer::reading(&broker);
    let ranges = member
        .group
        .log_range(&[tp(1), tp(0)], WAIT_TIMEOUT)
        .expect("a response");
    assert_eq!(
        ranges,
        [
            (tp(1), Ok(LogRange { start: 0, end: 12 })),
            (tp(0), Ok(LogRange { start: 0, end: 0 }))
        ]
    );
}

#[test]
fn queries_a_thousand_partitions() {
    let broker = broker(1_000);
    let member = Consumer::open(&properties(&broker));
    let partitions: Vec<_> = (0..1_000).map(tp).collect();
    let ranges = member
        .group
        .log_range(&partitions, WAIT_TIMEOUT)
        .expect("a response");
    assert_eq!(ranges.len(), 1_000);
    assert!(
        ranges
            .iter()
            .all(|(_, range)| *range == Ok(LogRange { start: 0, end: 0 }))
    );
    let committed = member
        .group
        .committed(&partitions, WAIT_TIMEOUT)
        .expect("a response");
    assert!(
        committed
            .iter()
            .all(|(_, c)| c.as_ref().is_ok_and(|c| c.offset.is_none()))
    );
}

#[test]
fn missing_partition_is_an_error() {
    let broker = broker(1);
    let mut config = properties(&broker);
    config.set("allow.auto.create.topics", "false");
    let member = Consumer::open(&config);
    let missing = TopicPartition::new(TOPIC, 77);
    let ranges = member.group.log_range(&[missing, tp(0)], WAIT_TIMEOUT);
    let is_denied = match &ranges {
        Ok(ranges) => matches!(
            &ranges[0].1,
            Err(ClientError::Denied {
                what: DeniedWhat::MissingTopic(_),
                ..
            })
        ),
        Err(error) => matches!(error, ClientError::Denied { .. }),
    };
    assert!(is_denied, "{ranges:?}");
}

#[test]
fn queries_fail_after_close() {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    let (group, watch) = (member.group.clone(), member.source.close_watch());
    drop(member);
    watch.wait(WAIT_TIMEOUT);
    assert_eq!(
        group.committed(&[tp(0)], WAIT_TIMEOUT),
        Err(ClientError::Closed)
    );
    assert_eq!(
        group.log_range(&[tp(0)], WAIT_TIMEOUT),
        Err(ClientError::Closed)
    );
    assert_eq!(group.membership(), None);
}

#[test]
fn timed_out_queries_do_not_block_close() {
    let broker = broker(3);
    let member = Consumer::reading(&broker);
    let watch = member.source.close_watch();
    broker.broker_down(1).expect("down");
    let partitions = [tp(0), tp(1), tp(2)];
    let soon = Duration::from_millis(50);
    for _ in 0..3 {
        let ranges = member.group.log_range(&partitions, soon);
        assert!(query_failed(&ranges), "{ranges:?}");
        assert!(query_failed(&member.group.offsets_for_time(
            &partitions,
            1,
            soon
        )));
        assert!(member.group.committed(&partitions, soon).is_err());
    }
    // Timed-out queries must not block closing either when the broker is back and its responses arrive too late.
    broker
        .set_round_trip(1, Duration::from_millis(300))
        .expect("slow");
    broker.broker_up(1).expect("up");
    for _ in 0..3 {
        drop(member.group.log_range(&partitions, soon));
        drop(member.group.committed(&partitions, soon));
    }
    drop(member);
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
}

#[test]
fn offsets_for_time_succeeds() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 3).expect("produced");
    let member = Consumer::reading(&broker);
    let never = member
        .group
        .offsets_for_time(&[tp(0)], i64::MAX, WAIT_TIMEOUT)
        .expect("a response");
    let always = member
        .group
        .offsets_for_time(&[tp(0)], 1, WAIT_TIMEOUT)
        .expect("a response");
    // The mock broker has no timestamps, but it must respond without an error.
    assert!(
        never[0].1.is_ok() && always[0].1.is_ok(),
        "{never:?} {always:?}"
    );
}

/// Returns true if the query failed, as a whole or for every partition.
fn query_failed<T>(response: &Result<crate::kafka::group::PerPartition<T>, ClientError>) -> bool {
    response
        .as_ref()
        .map_or(true, |all| all.iter().all(|(_, one)| one.is_err()))
}

/// Each query needs a callback on librdkafka's main thread, and concurrent ones share their trigger queue.
#[test]
fn concurrent_offset_queries_all_return() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 3).expect("produced");
    let member = Consumer::open(&properties(&broker));
    let group = &member.group;
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..25 {
                    let ranges = group.log_range(&[tp(0)], WAIT_TIMEOUT).expect("a response");
                    assert_eq!(ranges[0].1.as_ref().map(|range| range.end), Ok(3));
                }
            });
        }
    });
}
