//! Client shutdown: records may outlive the source, and dropping never waits for them.

use std::sync::mpsc;
use std::thread;

use super::*;
use crate::kafka::close::CloseState;
use crate::kafka::{LeaveOutcome, StaticMember};

/// A bound for calls that must not block: far below librdkafka's timeouts, and far above what a busy machine needs.
const NON_BLOCKING_LIMIT: Duration = Duration::from_secs(2);

#[test]
fn records_outlive_the_source() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 100).expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(100);
    assert_eq!(member.source.live_records(), 100);
    member.records.truncate(60);
    assert_eq!(member.source.live_records(), 60);

    let Consumer {
        source,
        group,
        records,
        ..
    } = member;
    let watch = source.close_watch();
    drop(source);
    assert_eq!(watch.wait(Duration::from_millis(300)), CloseState::Closing);
    for (number, record) in records.iter().enumerate() {
        assert_eq!(record.value(), Some(number.to_string().as_bytes()));
    }
    assert_eq!(group.live_records(), 60);
    drop(records);
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
}

#[test]
fn last_record_drops_on_another_thread() {
    drop_with_live_records();
}

/// Returns how long the drop took.
fn drop_with_live_records() -> Duration {
    let broker = broker(1);
    broker
        .produce_numbered(TOPIC, 0, 0, 1_000)
        .expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(1_000);
    let Consumer {
        source, records, ..
    } = member;
    let watch = source.close_watch();
    let (go, wait) = mpsc::channel::<()>();
    let holder = thread::spawn(move || {
        wait.recv().expect("the signal to continue");
        let bytes: usize = records
            .iter()
            .filter_map(NativeRecord::value)
            .map(<[u8]>::len)
            .sum();
        drop(records);
        bytes
    });
    let began = Instant::now();
    drop(source);
    let took = began.elapsed();
    // A drop that had waited for the records would have given up, and leaked the client.
    assert_eq!(watch.state(), CloseState::Closing);
    go.send(())
        .expect("the thread holding the records is running");
    assert_eq!(holder.join().expect("no panic"), 10 + 180 + 2_700);
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
    took
}

#[test]
fn records_stay_readable_after_leak() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    let mut member = Consumer::open_with(&properties(&broker), |config| {
        config.close_timeout = Duration::from_millis(50);
    });
    member.take_assignment(|_| 0);
    member.until_records(1);
    let Consumer {
        source, records, ..
    } = member;
    let watch = source.close_watch();
    drop(source);
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Leaked);
    assert_eq!(records[0].value(), Some(&b"0"[..]));
    drop(records);
    assert_eq!(watch.state(), CloseState::Leaked);
}

#[test]
fn drop_does_not_wait_for_dead_broker() {
    drop_with_dead_broker();
}

/// Returns how long the drop took.
fn drop_with_dead_broker() -> Duration {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    let watch = member.source.close_watch();
    broker.broker_down(1).expect("down");
    let began = Instant::now();
    drop(member);
    let took = began.elapsed();
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
    took
}

#[test]
fn drop_during_rebalance_does_not_hang() {
    drop_during_rebalance();
}

/// Returns how long the slowest drop took.
fn drop_during_rebalance() -> Duration {
    let broker = broker(1);
    let mut longest = Duration::ZERO;
    for strategy in ["range", "cooperative-sticky"] {
        let mut config = properties(&broker);
        config
            .set("partition.assignment.strategy", strategy)
            .set("group.id", strategy);
        let mut member = Consumer::open(&config);
        member.assignment();
        let watch = member.source.close_watch();
        let began = Instant::now();
        drop(member);
        longest = longest.max(began.elapsed());
        assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed, "{strategy}");
    }
    longest
}

#[test]
fn drop_before_connect_does_not_hang() {
    drop_before_connect();
}

/// Returns how long the drop took.
fn drop_before_connect() -> Duration {
    let broker = unreachable_broker();
    let mut member = Consumer::open(&properties(&broker));
    member.poll();
    let watch = member.source.close_watch();
    let began = Instant::now();
    drop(member);
    let took = began.elapsed();
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
    took
}

#[test]
fn graceful_leave_releases_partitions() {
    for (strategy, instance, static_member) in [
        ("range", None, StaticMember::Stays),
        ("cooperative-sticky", None, StaticMember::Leaves),
        ("range", Some("i"), StaticMember::Leaves),
        ("cooperative-sticky", Some("i"), StaticMember::Stays),
    ] {
        let broker = broker(2);
        broker.produce_numbered(TOPIC, 0, 0, 100).expect("produced");
        let mut config = properties(&broker);
        config.set("partition.assignment.strategy", strategy);
        if let Some(instance) = instance {
            config.set("group.instance.id", instance);
        }
        let mut member = Consumer::open(&config);
        member.take_assignment(|_| 0);
        member.until_records(1);
        let Consumer {
            source,
            group,
            records,
            ..
        } = member;
        let watch = source.close_watch();
        let outcome = source.leave(WAIT_TIMEOUT, static_member);
        assert_eq!(outcome, LeaveOutcome::Left, "{strategy} {instance:?}");
        assert_eq!(group.membership(), None);
        drop(records);
        assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
    }
}

#[test]
fn leave_times_out_on_dead_broker() {
    leave_with_dead_broker();
}

/// Returns how long the call took.
fn leave_with_dead_broker() -> Duration {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    broker.broker_down(1).expect("down");
    let Consumer { source, .. } = member;
    let watch = source.close_watch();
    let began = Instant::now();
    source.leave(Duration::from_millis(200), StaticMember::Stays);
    let took = began.elapsed();
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
    took
}

#[test]
#[ignore = "costs"]
fn calls_return_at_once() {
    let took = drop_with_live_records();
    assert!(
        took < NON_BLOCKING_LIMIT,
        "drop_with_live_records: {took:?}"
    );
    let took = drop_with_dead_broker();
    assert!(took < NON_BLOCKING_LIMIT, "drop_with_dead_broker: {took:?}");
    let took = drop_during_rebalance();
    assert!(took < NON_BLOCKING_LIMIT, "drop_during_rebalance: {took:?}");
    let took = drop_before_connect();
    assert!(took < NON_BLOCKING_LIMIT, "drop_before_connect: {took:?}");
    let took = leave_with_dead_broker();
    assert!(
        took < NON_BLOCKING_LIMIT,
        "leave_with_dead_broker: {took:?}"
    );
}

#[test]
fn open_rejects_unknown_property() {
    let mut config = ClientConfig::new();
    config
        .set("test.mock.num.brokers", "1")
        .set("group.id", "g")
        .set("no.such.property", "1");
    let prepared =
        prepare(&config, Prefetch::default()).expect("only librdkafka checks property names");
    let opened = Source::open(&SourceConfig::new(prepared.client));
    let error = opened
        .map(drop)
        .expect_err("librdkafka knows its properties");
    assert!(error.to_string().contains("no.such.property"), "{error}");
}

/// librdkafka never responds to a group call that races with the end of its close. Here the group lock stands in for one.
#[test]
fn leave_is_bounded_while_a_call_hangs() {
    let broker = broker(1);
    let Consumer { source, group, .. } = Consumer::reading(&broker);
    let watch = source.close_watch();
    let (left, outcome) = mpsc::channel();
    let guard = || {
        thread::spawn(move || {
            left.send(source.leave(Duration::from_millis(100), StaticMember::Stays))
        });
        assert_eq!(
            outcome.recv_timeout(WAIT_TIMEOUT),
            Ok(LeaveOutcome::Unfinished)
        );
        false
    };
    assert!(group.under_lock(guard, |_| Ok(())).is_err());
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
}
