//! Real topics that grow, appear, disappear or have their own routes, and records with null or empty keys and values.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use keyway::{NotReady, Record, Route, StartAt, Status};
use keyway_tests::cluster;
use keyway_tests::event_log::Kind;
use keyway_tests::proxy::{METADATA, OFFSET_FETCH, Proxy, SYNC_GROUP};
use keyway_tests::world::{CLEAN, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

#[test]
fn added_partitions_are_consumed() {
    for protocol in [Protocol::Cooperative, Protocol::Consumer] {
        let world = World::new(1);
        world.fill(100, 10);
        let member = world.member("m").protocol(protocol).start();
        world.until_finished(100);
        world.cluster.add_partitions(&world.topic, 3);
        // Produced before the member discovers the partitions. `Earliest` must still read them all.
        world.fill(300, 30);
        world.until_finished(400);
        member.end();
        world.verify(&CLEAN);
        assert_eq!(
            world.seen(|seen| seen.count(Kind::Revoked, "m")),
            3,
            "partitions are only revoked at shutdown"
        );
    }
}

#[test]
fn new_topic_matching_pattern_is_consumed() {
    for protocol in Protocol::ALL {
        let world = World::new(1);
        world.fill(10, 10);
        let pattern = format!("{}(-more)?", world.topic);
        let member = world.member("m").protocol(protocol).topics(&[]);
        let member = member
            .with(move |builder| builder.topic_pattern(&pattern))
            .start();
        world.until_finished(10);
        let (more, other) = (
            format!("{}-more", world.topic),
            format!("{}-more-of-it", world.topic),
        );
        for topic in [&other, &more] {
            world.cluster.create_topic(topic, 1, &[]);
            world.cluster.produce(
                topic,
                (0..10).map(|n| (Some(0), Some(format!("key-{n}")), "value")),
            );
        }
        world.until_finished(20);
        member.end();
        let topics: BTreeSet<_> = world.seen(|seen| {
            seen.events()
                .iter()
                .map(|event| event.topic.clone())
                .collect()
        });
        assert!(
            topics.contains(&more) && !topics.contains(&other),
            "{protocol:?}: {topics:?}"
        );
        assert_eq!(world.cluster.committed(&world.group, &more)[0].offset, 10);
    }
}

#[test]
fn route_has_own_handler_and_concurrency() {
    let world = World::new(1);
    world.fill(20, 20);
    let special = world.cluster.unique("special");
    world.cluster.create_topic(&special, 1, &[]);
    world.cluster.produce(
        &special,
        (0..20).map(|n| (Some(0), Some(format!("key-{n}")), "value")),
    );
    let handled: Arc<Mutex<Vec<String>>> = Arc::default();
    let (own, seen) = (special.clone(), Arc::clone(&handled));
    let own_handler = move |record: &Record| {
        seen.lock()
            .expect("an unpoisoned lock")
            .push(record.topic().to_owned());
    };
    // The default route's only worker is blocked, so the other topic must have its own.
    world.hold(|_, _| true);
    let member = world
        .member("m")
        .with(move |builder| {
            builder
                .topic(&own, Route::handler(own_handler).concurrency(1))
                .concurrency(1)
        })
        .start();
    world.until_finished(20);
    assert_eq!(
        *handled.lock().expect("an unpoisoned lock"),
        vec![special.clone(); 20]
    );
    world.release();
    world.until_finished(40);
    member.end();
    assert_eq!(handled.lock().expect("an unpoisoned lock").len(), 20);
    assert_eq!(world.committed_holes(), [(20, 0)]);
    assert_eq!(
        world.cluster.committed(&world.group, &special)[0].offset,
        20
    );
}

#[test]
fn null_keys_are_unordered_and_empty_key_is_ordered() {
    let world = World::new(2);
    let record = |partition, key: Option<&[u8]>| cluster::Record {
        partition: Some(partition),
        key: key.map(<[u8]>::to_vec),
        ..cluster::Record::default()
    };
    let (keyless, empty) = (record(0, None), record(1, Some(b"")));
    world.produce((0..50).map(|_| keyless.clone()));
    world.produce((0..50).map(|_| empty.clone()));
    world.hold(|_, offset| offset == 0);
    let member = world.member("m").start();
    world.until("all null-key records but the first", |seen| {
        count::exactly(seen.finished(), 49)
    });
    world.until("the empty key's first record", |seen| seen.starts(1, 0) > 0);
    assert_eq!(
        world.seen(|seen| seen.highest_started(1)),
        Some(0),
        "the empty key waits"
    );
    world.release();
    world.until_finished(100);
    member.end();
    world.verify(&CLEAN);
    let keys = world.seen(|seen| {
        let starts = seen
            .events()
            .iter()
            .filter(|event| event.kind == Kind::Start);
        starts
            .filter(|event| event.key.as_deref() == Some(&b""[..]))
            .count()
    });
    assert_eq!(keys, 50);
}

/// A null value must not be confused with an empty one.
#[test]
fn null_value_differs_from_empty() {
    let world = World::new(1);
    let value = |value: Option<&[u8]>| cluster::Record {
        partition: Some(0),
        key: Some(b"key".to_vec()),
        value: value.map(<[u8]>::to_vec),
        ..cluster::Record::default()
    };
    world.produce([value(None), value(Some(b"")), value(Some(b"v"))]);
    let seen: Arc<Mutex<Vec<Option<Vec<u8>>>>> = Arc::default();
    let values = Arc::clone(&seen);
    let member = world
        .member("m")
        .with(move |builder| {
            builder.handler(move |record: &Record| {
                values
                    .lock()
                    .expect("an unpoisoned lock")
                    .push(record.value().map(<[u8]>::to_vec));
            })
        })
        .start();
    world.until_finished(3);
    member.end();
    assert_eq!(
        *seen.lock().expect("an unpoisoned lock"),
        [None, Some(Vec::new()), Some(b"v".to_vec())]
    );
}

/// If a revoke waited for the deleted topic's rejected commits, the test would time out.
#[test]
fn flapping_topic_does_not_stall_others() {
    flap_topic();
}

/// A restore's requests and the topic id check have fixed timers of 10 s. Only the duration shows a wait for one of them.
#[test]
#[ignore = "costs"]
fn flapping_topic_costs_one_rebalance() {
    let took = flap_topic();
    assert!(took < Duration::from_secs(8), "{took:?}");
}

/// Deletes and creates one of three topics in turn. Returns the longest time from the deletion or the creation until the
/// other two had committed new records.
fn flap_topic() -> Duration {
    let mut longest = Duration::ZERO;
    for protocol in [Protocol::Range, Protocol::Consumer] {
        let world = World::new(2);
        let [other, flapping] = ["other", "fickle"].map(|name| world.cluster.unique(name));
        for topic in [&other, &flapping] {
            world.cluster.create_topic(topic, 2, &[]);
        }
        // Keeps records in flight when the topic is deleted, so that their commit is rejected.
        world.work(Duration::from_millis(100));
        let member = world
            .member("m")
            .protocol(protocol)
            .topics(&[&world.topic, &other, &flapping])
            .property("topic.metadata.refresh.interval.ms", "500")
            .with(|it| it.revoke_wait(WAIT_TIMEOUT * 3 / 2))
            .start();
        member.until_assigned(6);
        for (round, exists) in (1..).zip([false, true, false, true]) {
            if exists {
                world.cluster.create_topic(&flapping, 2, &[]);
            } else {
                let record = |_| (Some(0), Some("key"), "value");
                world.cluster.produce(&flapping, (0..20).map(record));
                world.cluster.delete_topic(&flapping);
            }
            let changed = Instant::now();
            member.until_assigned(if exists { 6 } else { 4 });
            for topic in [&world.topic, &other] {
                let record = |n: i32| (Some(n % 2), Some(format!("key-{n}")), "value");
                world.cluster.produce(topic, (0..4).map(record));
                wait::until("the stable topic's commit", WAIT_TIMEOUT, || {
                    let committed = world.cluster.committed(&world.group, topic);
                    count::exactly(
                        committed.iter().map(|part| part.offset).sum::<i64>(),
                        4 * round,
                    )
                    .then_some(())
                });
            }
            longest = longest.max(changed.elapsed());
        }
    }
    longest
}

/// Deletes a topic whose 20 records are committed, and recreates it with `records` new ones. If `noticed` is true, it
/// first waits until the member has detected the deletion.
fn assert_recreated_topic_is_read(
    protocol: Protocol,
    records: usize,
    noticed: bool,
    start: StartAt,
) {
    let world = World::new(1);
    let values: Arc<Mutex<Vec<String>>> = Arc::default();
    let seen = Arc::clone(&values);
    let (sender, handled) = std::sync::mpsc::channel();
    let old_id = world.cluster.topic_id(&world.topic);
    let member = world
        .member("m")
        .protocol(protocol)
        .property("topic.metadata.refresh.interval.ms", "500")
        .with(move |builder| {
            let builder = builder.start_at(start);
            builder.handler(move |record: &Record| {
                let value = String::from_utf8_lossy(record.value().unwrap_or_default());
                seen.lock()
                    .expect("an unpoisoned lock")
                    .push(value.into_owned());
                sender.send(record.clone()).expect("a receiver");
            })
        })
        .start();
    member.until_assigned(1);
    let fill = |prefix: &str, records: usize| {
        let record = |n: usize| (Some(0), Some("key"), format!("{prefix}-{n}"));
        world
            .cluster
            .produce(&world.topic, (0..records).map(record));
    };
    fill("old", 20);
    member.until_completed(20);
    member.until(
        "everything is committed and the topic id is known",
        |status| {
            let settled = |part: &keyway::PartitionStatus| !part.uncommitted && part.identified;
            status.partitions.iter().all(settled)
        },
    );
    world.cluster.delete_topic(&world.topic);
    if noticed {
        member.until("the deletion is detected", |status| {
            !status.health.is_ready()
        });
    }
    world.cluster.create_topic(&world.topic, 1, &[]);
    fill("new", records);
    let new_values = || {
        let values = values.lock().expect("an unpoisoned lock");
        let new = values.iter().filter(|value| value.starts_with("new"));
        new.cloned().collect::<Vec<_>>()
    };
    let expected: BTreeSet<_> = (0..records).map(|n| format!("new-{n}")).collect();
    let is_all = || new_values().into_iter().collect::<BTreeSet<_>>() == expected;
    let all = wait::try_until(WAIT_TIMEOUT, || is_all().then_some(()));
    assert!(
        all.is_some(),
        "{protocol:?}: {:?} {:?}\n{}",
        new_values(),
        member.status(),
        world.seen(|seen| seen.to_string())
    );
    if noticed {
        assert_eq!(new_values().len(), records, "{protocol:?}: once");
    }
    member.until("readiness", |status| status.health.is_ready());
    // The last records may have run before the member rewound to the log start. They run again, and meanwhile the
    // status may still show the end of the first pass.
    wait::until("the last record runs last", WAIT_TIMEOUT, || {
        (new_values().pop()? == format!("new-{}", records - 1)).then_some(())
    });
    let new_id = world.cluster.topic_id(&world.topic);
    member.until("the log end is reached under the new id", |status| {
        let mut partitions = status.partitions.iter();
        partitions
            .any(|part| part.topic_id == Some(new_id) && count::exactly(part.base, records as i64))
    });
    member.end();
    assert_eq!(world.committed_holes(), [(records as i64, 0)]);
    let ids = Vec::from_iter(handled.try_iter().map(|record| record.topic_id()));
    assert_eq!(ids[..20], [Some(old_id); 20], "{protocol:?}");
    assert_eq!(
        ids[ids.len() - records..],
        vec![Some(new_id); records],
        "{protocol:?}"
    );
}

/// Without its topic id, a record would have another origin than when it runs again.
#[test]
#[ignore = "brokers"]
fn partition_waits_for_its_topic_id() {
    let world = World::new(1);
    world.fill(1, 1);
    let proxy = Proxy::start(world.cluster);
    proxy.allow_overtaking();
    proxy.hold(Some(SYNC_GROUP));
    let (calls, origins) = std::sync::mpsc::channel();
    let member = world
        .member("m")
        .protocol(Protocol::Range)
        .property("bootstrap.servers", &proxy.address())
        .with(|it| it.handler(move |record: &Record| _ = calls.send(record.origin())))
        .start();
    wait::until("the join", WAIT_TIMEOUT, || proxy.has_held().then_some(()));
    let restores = || proxy.responses(OFFSET_FETCH).iter().sum::<usize>();
    let before = restores();
    proxy.hold(Some(METADATA));
    wait::until("four attempts to restore", 2 * WAIT_TIMEOUT, || {
        let has_started = member.status().completed > 0;
        (count::at_least(restores(), before + 4) || has_started).then_some(())
    });
    proxy.hold(None);
    let origin = origins.recv_timeout(WAIT_TIMEOUT).expect("a record");
    assert_eq!(origin.topic_id, Some(world.cluster.topic_id(&world.topic)));
    member.end();
}

/// Fetching must resume at the lowest incomplete offset, and not where the consumer last fetched. Otherwise none of the
/// new records would run.
#[test]
fn recreated_topic_is_read_from_start() {
    for protocol in [Protocol::Range, Protocol::Cooperative, Protocol::Consumer] {
        for start in [StartAt::Earliest, StartAt::Latest] {
            assert_recreated_topic_is_read(protocol, 10, true, start);
        }
    }
}

/// The member resumes at its old offset, which is past the end of a shorter log but valid in a longer one. If the topic
/// id were ignored, the first 20 records of the longer log would never be read.
#[test]
fn quickly_recreated_topic_is_read_from_start() {
    for protocol in [Protocol::Range, Protocol::Consumer] {
        for records in [10, 40] {
            assert_recreated_topic_is_read(protocol, records, false, StartAt::Earliest);
        }
    }
}

/// A missing topic must be recorded in the status.
#[test]
fn missing_topic_is_reported_until_created() {
    for protocol in [Protocol::Range, Protocol::Consumer] {
        let world = World::new(1);
        let later = world.cluster.unique("later");
        world.fill(10, 5);
        let member = world
            .member("m")
            .protocol(protocol)
            .topics(&[&world.topic, &later])
            .start();
        world.until_finished(10);
        let is_reported = |status: &Status| {
            let names_topic = |why: &NotReady| {
                matches!(why, NotReady::Denied { error, .. }
                if error.to_string().contains(&later))
            };
            status.health.not_ready.iter().any(names_topic)
        };
        member.until("the missing topic is reported", is_reported);
        world.cluster.create_topic(&later, 1, &[]);
        world
            .cluster
            .produce(&later, [(Some(0), Some("key"), "value")]);
        world.until_finished(11);
        member.until("readiness", |status| status.health.is_ready());
        member.end();
    }
}
