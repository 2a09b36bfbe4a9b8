//! Client shutdown: records may outlive the source, and dropping never waits for them.

use std::sync::{Arc, mpsc};
use std::thread;

use super::*;
use crate::kafka::close::CloseState;
use crate::kafka::{ClientScope, LeaveOutcome, StaticMember, client_thread};

/// Ends the source with `end`, which must return before the close has begun, and then waits for the close.
///
/// The closer thread gives up on a broker after a while. So this holds the group lock, for which it waits indefinitely.
#[track_caller]
fn end_before_close<T: Send + 'static>(member: Consumer, end: fn(Source) -> T) -> T {
    let Consumer { source, group, .. } = member;
    let watch = source.close_watch();
    let mut result = None;
    let guard = || {
        result = Some(until_returned(
            "ending the source",
            WAIT_TIMEOUT,
            move || end(source),
        ));
        assert_eq!(watch.state(), CloseState::Closing);
        false
    };
    assert!(group.under_lock(guard, |_| Ok(())).is_err());
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
    result.expect("the guard ran under the lock")
}

fn leave_with_timeout(source: Source) -> LeaveOutcome {
    source.leave(Duration::from_millis(100), StaticMember::Stays)
}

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
    until_returned("the drop", WAIT_TIMEOUT, move || drop(source));
    // A drop that had waited for the records would have given up, and leaked the client.
    assert_eq!(watch.state(), CloseState::Closing);
    go.send(())
        .expect("the thread holding the records is running");
    assert_eq!(holder.join().expect("no panic"), 10 + 180 + 2_700);
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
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
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    broker.broker_down(1).expect("down");
    end_before_close(member, drop);
}

#[test]
fn drop_during_rebalance_does_not_hang() {
    let broker = broker(1);
    for strategy in ["range", "cooperative-sticky"] {
        let mut config = properties(&broker);
        config
            .set("partition.assignment.strategy", strategy)
            .set("group.id", strategy);
        let mut member = Consumer::open(&config);
        member.assignment();
        end_before_close(member, drop);
    }
}

#[test]
fn drop_before_connect_does_not_hang() {
    let broker = unreachable_broker();
    let mut member = Consumer::open(&properties(&broker));
    member.poll();
    end_before_close(member, drop);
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
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    broker.broker_down(1).expect("down");
    let outcome = end_before_close(member, leave_with_timeout);
    assert_eq!(outcome, LeaveOutcome::Unfinished);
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
    let outcome = end_before_close(Consumer::reading(&broker), leave_with_timeout);
    assert_eq!(outcome, LeaveOutcome::Unfinished);
}

#[test]
fn scope_waits_for_its_own_clients() {
    let broker = broker(1);
    let source = Consumer::reading(&broker).source;
    let (watch, (release, released)) = (source.close_watch(), mpsc::channel::<()>());
    let [scope, other] = <[Arc<ClientScope>; 2]>::default();
    let owner = move || drop((released.recv(), source));
    scope.enter(|| thread::spawn(client_thread(owner)));
    assert!(!scope.close(Instant::now()));
    assert!(other.close(Instant::now()));
    drop(release);
    assert!(scope.close(Instant::now() + WAIT_TIMEOUT));
    assert_eq!(watch.state(), CloseState::Closed);
}

#[test]
fn scope_skips_client_with_records() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(1);
    let (watch, scope) = (member.source.close_watch(), Arc::<ClientScope>::default());
    scope.adopt(member.source);
    assert!(scope.close(Instant::now()));
    assert_eq!(watch.state(), CloseState::Closing);
    drop(member.records);
    assert!(scope.close(Instant::now() + WAIT_TIMEOUT));
    assert_eq!(watch.state(), CloseState::Closed);
}
