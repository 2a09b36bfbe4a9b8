//! A broker rejects a producer's first writes while later ones are in flight.
//!
//! Without state for the producer, it accepts those later writes despite the gap in their sequence numbers. librdkafka then
//! reports the rejected messages as written.

use std::thread;
use std::time::Duration;

use keyway::{CommitMode, Output, Record};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::World;

const KEYS: u8 = 5;
const VERSIONS: u8 = 3;

#[derive(Clone, Copy, Debug)]
enum Mode {
    AtLeastOnce,
    Transactional,
}

#[test]
fn rejected_outputs_are_resent() {
    thread::scope(|scope| {
        for mode in [Mode::AtLeastOnce, Mode::Transactional] {
            for rejected in [0, 1, 3] {
                scope.spawn(move || assert_all_written(mode, rejected));
            }
        }
    });
}

fn assert_all_written(mode: Mode, rejected: usize) {
    let world = World::new(1);
    let topic = world.cluster.unique("out");
    world.cluster.create_topic(&topic, 1, &[]);
    world.produce((0..KEYS * VERSIONS).map(|number| {
        let (key, version) = (number % KEYS, number / KEYS);
        (Some(0), Some(key.to_string()), version.to_string())
    }));
    let proxy = Proxy::with_round_trip(world.cluster, Duration::from_millis(50));
    proxy.reject_writes(&topic, rejected);
    let to = topic.clone();
    let member = world
        .member("only")
        .property("bootstrap.servers", &proxy.address())
        .property("batch.num.messages", "1")
        .with(move |builder| {
            let builder =
                builder.handler(move |record: &Record| Output::copy_of(record, to.as_str()));
            match mode {
                Mode::AtLeastOnce => builder,
                Mode::Transactional => {
                    builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
                }
            }
        })
        .start();
    world.until_committed((KEYS * VERSIONS).into());
    assert_eq!(member.status().failed, 0, "a resend uses no attempt");
    member.end();
    assert!(proxy.has_rejected_writes());

    let (outputs, all) = (world.cluster.read(&topic), Vec::from_iter(0..VERSIONS));
    let digit = |bytes: &Option<Vec<u8>>| bytes.as_ref().expect("not null")[0] - b'0';
    for key in 0..KEYS {
        let of_key = outputs.iter().filter(|output| digit(&output.key) == key);
        let versions = Vec::from_iter(of_key.map(|output| digit(&output.value)));
        assert_eq!(versions, all, "{mode:?}, {rejected} rejected: key {key}");
    }
}
