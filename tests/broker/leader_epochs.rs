//! Topics that are recreated after a leader change. The new topic's leader epochs are lower, so librdkafka takes its
//! metadata for outdated.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use keyway::{
    ClientError, CommitMode, DeadLetters, Exhausted, Failure, Output, Record, Retry, StartAt,
    Status, StopReason,
};
use keyway_tests::cluster::{Cluster, Config, RESTARTABLE};
use keyway_tests::proxy::{FETCH, Proxy};
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

const OLD_RECORDS: usize = 20;

#[test]
fn recreated_input_is_read_or_stops_member() {
    let cluster = Cluster::with(RESTARTABLE);
    let mut cases = Vec::new();
    for protocol in Protocol::ALL {
        for (records, is_noticed) in [(10, true), (10, false), (40, false)] {
            cases.push((World::on(&cluster, 1, &[]), protocol, records, is_noticed));
        }
    }
    cluster.restart_node(1);
    let stops = thread::scope(|scope| {
        let runs = cases.iter().map(|(world, protocol, records, is_noticed)| {
            scope.spawn(|| recreate_input(world, *protocol, *records, *is_noticed))
        });
        let runs = Vec::from_iter(runs).into_iter();
        Vec::from_iter(runs.map(|run| run.join().expect("the case passes")))
    });
    assert!(stops.contains(&true), "librdkafka has followed every topic");
}

/// Asserts that the member reads the whole new topic, or else its successor does. Returns true in the second case.
fn recreate_input(world: &World<'_>, protocol: Protocol, records: usize, is_noticed: bool) -> bool {
    let (sender, handled) = mpsc::channel();
    let start = |name| {
        let sender = sender.clone();
        let handler = move |record: &Record| {
            let position = (record.topic_id(), record.offset());
            sender.send(position).expect("a receiver");
        };
        // Without a corrected commit, the successor would skip the new records.
        let member = world.member(name).protocol(protocol);
        member
            .with(|builder| builder.start_at(StartAt::Latest).handler(handler))
            .start()
    };
    let first = start("first");
    first.until_assigned(1);
    world.fill(OLD_RECORDS, 1);
    world.until_committed(OLD_RECORDS);
    world.cluster.delete_topic(&world.topic);
    if is_noticed {
        first.until("the deletion", |status| !status.health.is_ready());
    }
    world.cluster.create_topic(&world.topic, 1, &[]);
    world.fill(records, 1);

    let new_id = Some(world.cluster.topic_id(&world.topic));
    let is_read = |status: &Status| {
        let mut partitions = status.partitions.iter();
        partitions.any(|part| part.topic_id == new_id && count::exactly(part.base, records as i64))
    };
    first.until("the new records or a stop", |status| {
        is_read(status) || first.ended().is_some()
    });
    let has_stopped = first.ended().is_some();
    if has_stopped {
        let reason = first.join_failed();
        let StopReason::Client(ClientError::Fatal { text, .. }) = &reason else {
            panic!("{protocol}: {reason}");
        };
        assert!(
            text.contains(&world.topic) && text.contains("restart"),
            "{text}"
        );
        assert_eq!(world.committed_holes(), [(0, 0)], "{protocol}");
        start("second").until("the new records", is_read);
    }
    let new = handled.try_iter().filter(|(id, _)| *id == new_id);
    let offsets = Vec::from_iter(new.map(|(_, offset)| offset as usize));
    assert_eq!(offsets, Vec::from_iter(0..records), "{protocol}");
    has_stopped
}

#[test]
#[ignore = "brokers"]
fn paused_member_survives_recreation() {
    const LIST_OFFSETS: i16 = 2;
    let world = World::new(1);
    let proxy = Proxy::start(world.cluster);
    let member = world.member("only");
    let member = member
        .property("bootstrap.servers", &proxy.address())
        .property("socket.timeout.ms", "300000")
        .start();
    member.until_assigned(1);
    member.pause_all();
    // A fetch could otherwise succeed between the partition's restart and its pause.
    proxy.allow_overtaking();
    proxy.hold(Some(FETCH));
    world.cluster.delete_topic(&world.topic);
    world.cluster.create_topic(&world.topic, 1, &[]);
    world.fill(10, 1);
    let new_id = Some(world.cluster.topic_id(&world.topic));
    member.until("the new topic", |status| {
        status.partitions.iter().any(|part| part.topic_id == new_id)
    });
    let before = proxy.responses(LIST_OFFSETS)[0];
    member.until("more probes than a stop takes", |_| {
        count::at_least(proxy.responses(LIST_OFFSETS)[0], before + 7)
    });
    proxy.hold(None);
    member.resume_all();
    member.until_completed(10);
    member.end();
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Writes {
    AtLeastOnce,
    Transactional,
    DeadLetters,
    Standalone,
}

#[test]
#[ignore = "brokers, large"]
fn recreated_output_is_written() {
    use Writes::{AtLeastOnce, DeadLetters, Standalone, Transactional};
    let cluster = Cluster::with(Config {
        nodes: 3,
        ..Config::default()
    });
    let mut cases = Vec::new();
    for protocol in Protocol::ALL {
        for writes in [AtLeastOnce, Transactional, DeadLetters, Standalone] {
            let out = cluster.unique("out");
            cluster.create_topic_on(&out, 2);
            cases.push((out, protocol, writes));
        }
    }
    cluster.restart_node(2);
    wait::until("the restarted leader", WAIT_TIMEOUT, || {
        cluster.leader(&cases[0].0, 0)
    });
    thread::scope(|scope| {
        for (out, protocol, writes) in &cases {
            scope.spawn(|| recreate_output(&World::on(&cluster, 1, &[]), out, *protocol, *writes));
        }
    });
}

/// Recreates `out` on another node, and asserts that it gets the later outputs, once and in order.
fn recreate_output(world: &World<'_>, out: &str, protocol: Protocol, writes: Writes) {
    let to = out.to_owned();
    let member = world
        .member("only")
        .protocol(protocol)
        // A producer that sees the topic missing forgets its leader epochs.
        .property("topic.metadata.propagation.max.ms", "600000")
        .with(move |builder| {
            let dead_letters = DeadLetters::headers(to.as_str());
            let builder =
                builder.handler(move |record: &Record| Output::copy_of(record, to.as_str()));
            match writes {
                Writes::AtLeastOnce | Writes::Standalone => builder,
                Writes::Transactional => {
                    builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
                }
                Writes::DeadLetters => builder
                    .retry(Retry::every(Duration::from_secs(1)).attempts(1, Exhausted::DeadLetter))
                    .dead_letters(dead_letters)
                    .handler(|_: &Record| Err::<(), _>(Failure::give_up("invalid"))),
            }
        })
        .start();
    member.until_assigned(1);
    let write = |records: usize| {
        if writes != Writes::Standalone {
            world.fill(records, 1);
            return member.until_completed(world.produced().len());
        }
        for value in 0..records {
            // The caller of `send` handles failures.
            wait::until("a successful send", WAIT_TIMEOUT, || {
                member
                    .send([Output::to(out).value(value.to_string())])
                    .wait(WAIT_TIMEOUT)
                    .ok()
            });
        }
    };
    write(OLD_RECORDS);
    assert_eq!(world.cluster.read(out).len(), OLD_RECORDS);
    world.cluster.delete_topic(out);
    world.cluster.create_topic_on(out, 3);
    // The old leader accepts writes until it learns of the deletion, which it has once it serves a later topic.
    world.cluster.create_topic_on(&format!("{out}.later"), 2);
    write(5);
    member.end();
    let values = world
        .cluster
        .read(out)
        .into_iter()
        .flat_map(|output| output.value);
    assert_eq!(
        Vec::from_iter(values).concat(),
        b"01234",
        "{protocol}, {writes:?}"
    );
}
