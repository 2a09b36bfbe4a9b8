//! Topics by patterns: a pattern without a match, and the choice of a topic's route.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::{Builder, DeniedWhat, Health, Keyway, NotReady, Record, Route, StartAt};
use keyway_tests::listeners::take_down;
use keyway_tests::telemetry;

use crate::health::until_health;
use crate::world::{Run, World};

fn builder(world: &World) -> Builder {
    Keyway::builder(world.client())
        .group("g")
        .start_at(StartAt::Earliest)
        .commit_interval(Duration::from_millis(100))
}

/// A pattern in Rust's syntax, whose `\d` and unnumbered groups librdkafka does not know.
const PATTERN: &str = r"(?:eu|us)-waited-\d";

/// Fails if the pattern is given to librdkafka, which refuses it, so that the member does not start.
#[test]
fn a_member_waits_for_a_topic_that_matches_and_says_so() {
    telemetry::keep();
    let world = World::of(1);
    world
        .broker
        .create_topic("eu-waited-77", 1)
        .expect("a topic");
    let run = Run::of(
        builder(&world)
            .topic_pattern(PATTERN)
            .handler(|_: &Record| ()),
    );
    let waits = |reason: &NotReady| match reason {
        NotReady::Denied { error, .. } => {
            let text = error.to_string();
            let is_told =
                text.contains("`eu-waited-77` only begin with it") && text.contains(r"-\d.*`");
            let pattern = format!("^{PATTERN}$");
            let error = format!("{error:?}");
            is_told && error.contains(&format!("{:?}", DeniedWhat::MissingTopic(pattern)))
        }
        _ => false,
    };
    until_health(&run, "the reason", |health| {
        health.not_ready.iter().any(waits)
    });
    assert_eq!(run.seen.assigned(), 0);
    world
        .broker
        .create_topic("us-waited-7", 1)
        .expect("a topic");
    world.produce_to("us-waited-7", [(0, None, "value".to_owned())]);
    run.until_done(1);
    until_health(&run, "readiness", Health::is_ready);
    run.stop();
    for words in [
        &["waited", "no topic matches", "begin with it"][..],
        &["waited", "topics=1", "us-waited-7", "a pattern matches"],
    ] {
        let lines = telemetry::logged(words);
        assert_eq!(lines.len(), 1, "{words:?}: {lines:#?}");
    }
}

/// Fails if topics are routed only by name: a topic that matches the pattern of a route then gets the default route, or
/// that of the first topic with one.
#[test]
fn a_topic_has_the_route_of_its_name_or_of_the_first_pattern_that_matches() {
    let world = World::of(1);
    let topics = ["a-1", "a-2", "a-3", "b-3", "c"];
    for topic in topics {
        world.broker.create_topic(topic, 1).expect("a topic");
        world.produce_to(topic, [(0, None, "value".to_owned())]);
    }
    let seen: Arc<Mutex<Vec<(String, &str)>>> = Arc::default();
    let route = |name: &'static str| {
        let seen = Arc::clone(&seen);
        Route::handler(move |record: &Record| {
            let mut seen = seen.lock().expect("lock");
            seen.push((record.topic().to_owned(), name));
        })
    };
    let wish = builder(&world)
        .topic("^a-.*", route("first"))
        .topic("^.*-3", route("second"))
        .topic("a-1", route("named"))
        .topics(["a-2"])
        .topic_pattern("[a-c].*")
        .route(route("default"));
    let run = Run::of(wish);
    run.until_done(topics.len());
    run.stop();
    let mut seen = seen.lock().expect("lock").clone();
    seen.sort();
    let expected = ["named", "default", "first", "second", "default"];
    let expected: Vec<_> = topics
        .map(str::to_owned)
        .into_iter()
        .zip(expected)
        .collect();
    assert_eq!(seen, expected);
}

/// Fails if the cluster is asked only once: there is no answer, and the member never joins.
#[test]
fn brokers_that_are_away_at_the_start_cost_no_more_than_their_time() {
    let world = World::filled(3);
    take_down(&world.broker);
    let wish = builder(&world).topic_pattern("t");
    let run = Run::of(wish.handler(|_: &Record| ()));
    let is_told = |reason: &NotReady| matches!(reason, NotReady::BrokersDown { .. });
    let until_told = || {
        until_health(&run, "the outage", |health| {
            health.not_ready.iter().any(is_told)
        });
    };
    until_told();
    world.broker.broker_up(1).expect("up");
    run.until_done(3);
    take_down(&world.broker);
    until_told();
    world.broker.broker_up(1).expect("up");
    until_health(&run, "readiness", Health::is_ready);
    run.stop();
}

/// Fails if there is no warning: the member waits for a named topic that is not created yet, and nobody knows why.
#[test]
fn that_no_topic_is_made_beside_a_pattern_is_said() {
    telemetry::keep();
    let world = World::filled(1);
    let wish = builder(&world)
        .topics(["^topic-of-nobody.*"])
        .property("allow.auto.create.topics", "true")
        .handler(|_: &Record| ());
    let engine = wish.build().expect("a configuration").start();
    drop(engine.expect("started"));
    let said = telemetry::logged(&["without effect", "allow.auto.create.topics"]);
    assert_eq!(said.len(), 1, "{said:#?}");
}
