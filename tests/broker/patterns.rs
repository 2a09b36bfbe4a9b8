//! Topic patterns match the whole name, under every group protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway::{Builder, Status};
use keyway_tests::checker::Rules;
use keyway_tests::event_log::{Event, Kind};
use keyway_tests::world::{Protocol, World};

/// Returns the topics of the partitions that a member owns.
fn topics(status: &Status) -> BTreeSet<&str> {
    let partitions = status.partitions.iter();
    partitions.map(|part| &*part.partition.topic).collect()
}

/// Sets the topics of a member, and lists the topics that it has to read: each by the part of its name after that of
/// the world's topic.
type Case = (fn(Builder, &str) -> Builder, &'static [&'static str]);

const CASES: [Case; 5] = [
    (
        |builder, topic| builder.topic_pattern(&format!("{topic}|{topic}-1")),
        &["", "-1"],
    ),
    (
        |builder, topic| builder.topic_pattern(&format!(r"{topic}-\d+")),
        &["-1", "-22"],
    ),
    (
        |builder, topic| builder.topics([format!("^{topic}-1|{topic}-dead")]),
        &["-1", "-dead"],
    ),
    // The beginning of names, as librdkafka's users write it.
    (
        |builder, topic| builder.topics([format!("^{topic}-")]),
        &["-1", "-22", "-dead"],
    ),
    // Kafka's own topics match too, that of the group's commits among them.
    (
        |builder, topic| builder.topic_pattern(&format!("(?:{topic}|__.*)")),
        &[""],
    ),
];

/// Fails if librdkafka gets the patterns unchanged: under the classic protocol the first and the last match more
/// topics, and the second none.
#[test]
fn a_pattern_finds_the_same_topics_under_every_protocol() {
    let world = World::new(1);
    for end in ["-1", "-22", "-dead"] {
        let topic = format!("{}{end}", world.topic);
        world.cluster.create_topic(&topic, 1, &[]);
    }
    // Each is the only member of a group.
    let start = |protocol: Protocol, case: usize| {
        let (world, topic) = (world.another_group(), world.topic.clone());
        let member = world.member("m").protocol(protocol).topics(&[]);
        let member = member.with(move |builder| CASES[case].0(builder, &topic));
        (case, member.start(), world)
    };
    let members: Vec<_> = Protocol::ALL
        .into_iter()
        .flat_map(|protocol| (0..CASES.len()).map(move |case| (protocol, case)))
        .map(|(protocol, case)| start(protocol, case))
        .collect();
    for (case, member, _world) in members {
        let ends = CASES[case].1.iter();
        let expected: BTreeSet<_> = ends.map(|end| format!("{}{end}", world.topic)).collect();
        let expected: BTreeSet<_> = expected.iter().map(String::as_str).collect();
        member.until(&format!("{expected:?} and no other"), |status| {
            topics(status) == expected && status.health.is_ready()
        });
        member.end();
    }
}

#[test]
fn a_topic_that_goes_is_let_go_and_the_others_do_not_notice() {
    for protocol in Protocol::ALL {
        let world = World::new(1);
        let more = format!("{}-more", world.topic);
        world.cluster.create_topic(&more, 1, &[]);
        let pattern = format!("{}(-more)?", world.topic);
        let member = world.member("m").protocol(protocol).topics(&[]);
        // It must not make the topic anew.
        let member = member.property("allow.auto.create.topics", "true");
        let member = member
            .with(move |builder| builder.topic_pattern(&pattern))
            .start();
        member.until_assigned(2);
        world.cluster.delete_topic(&more);
        member.until("nothing but the other topic, and readiness", |status| {
            topics(status) == BTreeSet::from([&*world.topic]) && status.health.is_ready()
        });
        world.fill(10, 5);
        world.until_finished(10);
        // The eager protocol takes everything back at each rebalance.
        let is_eager = protocol == Protocol::Range;
        assert!(is_eager || revoked(&world) == 0, "{protocol:?}");
        // Its second life is read like any topic that appears.
        world.cluster.create_topic(&more, 1, &[]);
        world
            .cluster
            .produce(&more, [(Some(0), Some("key"), "value")]);
        world.until_finished(11);
        member.until("readiness", |status| status.health.is_ready());
        member.end();
    }
}

/// Members subscribe again for each new topic. Fails if they unsubscribe first: cooperative members then lose their
/// partitions too.
#[test]
fn topics_that_appear_cost_nothing_of_what_is_under_way() {
    for protocol in Protocol::ALL {
        let world = World::new(6);
        world.work(Duration::from_millis(2));
        let start = |name: &str| {
            let pattern = format!(r"{}(-\d)?", world.topic);
            let member = world.member(name).topics(&[]);
            // As users have it: members learn of a rebalance within this time.
            let member = member
                .property("session.timeout.ms", "20000")
                .property("heartbeat.interval.ms", "3000")
                .property("topic.metadata.refresh.interval.ms", "5000")
                .protocol(protocol);
            let member = match name {
                "a" => member.property("group.instance.id", name),
                _ => member,
            };
            member
                .with(move |builder| builder.topic_pattern(&pattern))
                .start()
        };
        let members = ["a", "b", "c"].map(start);
        for member in &members {
            member.until_assigned(2);
        }
        let before = revoked(&world);
        let mut finished = 0;
        for number in 0..2 {
            let more = format!("{}-{number}", world.topic);
            world.cluster.create_topic(&more, 3, &[]);
            let record = |n: i32| (Some(n % 3), Some(format!("key-{n}")), "value");
            world.cluster.produce(&more, (0..30).map(record));
            world.fill(3_000, 60);
            finished += 3_030;
            world.until_finished(finished);
            for member in &members {
                member.until_assigned(3 + number);
            }
        }
        let after = revoked(&world);
        // Records whose commit a rebalance has refused run again.
        world.until_committed();
        for member in members {
            member.end();
        }
        world.judge(&Rules::STRICT);
        assert_eq!(world.committed_holes(), [(1_000, 0); 6]);
        // Range takes everything back for each topic, and under the third a broker hears of the topic from one after the other.
        // Cooperative members keep theirs, but for a few that move when one of them is late to hear of the topic.
        if protocol == Protocol::Cooperative {
            assert!(after - before < 6, "{before} {after}");
        }
    }
}

/// Returns how often a partition of the world's topic was revoked.
fn revoked(world: &World<'_>) -> usize {
    let is_revoke = |event: &&Event| event.kind == Kind::Revoked && event.topic == world.topic;
    world.seen(|seen| seen.events().iter().filter(is_revoke).count())
}
