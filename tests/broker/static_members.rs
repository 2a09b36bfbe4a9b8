//! A static member that restarts with other topics gets the assignment of its previous process.

mod routes;

use std::sync::{Arc, Mutex};

use keyway::Record;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

/// Restarts a member of the topics `kept` and `dropped`. `topics` returns its new subscription from `kept` and a third topic.
fn restart(protocol: Protocol, topics: fn(&str, &str) -> Vec<String>) {
    let kept = World::new(2);
    let [dropped, added] = [(); 2].map(|()| {
        let mut world = World::new(2);
        world.group.clone_from(&kept.group);
        world
    });
    let handled = Arc::new(Mutex::new(Vec::new()));
    let start = |name: &'static str, instance: &str, topics: &[&str]| {
        let handled = Arc::clone(&handled);
        let handler = move |record: &Record| {
            let mut handled = handled.lock().expect("an unpoisoned lock");
            handled.push((name, record.topic().to_owned()));
        };
        kept.member(name)
            .protocol(protocol)
            .property("group.instance.id", instance)
            .topics(topics)
            .with(|builder| builder.handler(handler))
            .start()
    };
    let until_committed = |world: &World<'_>| {
        wait::until(&format!("{protocol}: all commits"), WAIT_TIMEOUT, || {
            let offsets = world.committed().into_iter().map(|it| it.offset);
            count::exactly(offsets.sum::<i64>(), world.produced().len()).then_some(())
        });
    };
    let count = |name, world: &World<'_>| {
        let handled = handled.lock().expect("an unpoisoned lock");
        handled
            .iter()
            .filter(|it| it.0 == name && it.1 == world.topic)
            .count()
    };

    let first = start("first", "pod-0", &[&kept.topic, &dropped.topic]);
    first.until_assigned(4);
    first.end();
    for world in [&kept, &dropped, &added] {
        world.fill(20, 20);
    }

    let topics = topics(&kept.topic, &added.topic);
    let second = start(
        "second",
        "pod-0",
        &Vec::from_iter(topics.iter().map(String::as_str)),
    );
    let mut subscribed = vec![&kept, &added];
    subscribed.retain(|world| topics.iter().any(|topic| topic.contains(&world.topic)));
    subscribed.iter().copied().for_each(until_committed);

    // Another member takes the dropped topic, and finds all of its records.
    let other = start("other", "pod-1", &[&dropped.topic]);
    until_committed(&dropped);
    second.end();
    other.end();
    assert_eq!(
        [count("second", &dropped), count("other", &dropped)],
        [0, 20],
        "{protocol}"
    );
    for world in subscribed {
        assert_eq!(count("second", world), 20, "{protocol}");
    }
}

fn restart_under_each_protocol(topics: fn(&str, &str) -> Vec<String>) {
    for protocol in Protocol::ALL {
        restart(protocol, topics);
    }
}

#[test]
fn removed_topic_is_not_read() {
    restart_under_each_protocol(|kept, _| vec![kept.to_owned()]);
}

#[test]
fn pattern_replaces_a_topic() {
    restart_under_each_protocol(|kept, added| vec![format!("^({kept}|{added})$")]);
}

#[test]
fn all_topics_are_replaced() {
    restart_under_each_protocol(|_, added| vec![added.to_owned()]);
}
