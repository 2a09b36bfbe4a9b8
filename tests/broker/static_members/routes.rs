//! Restarts that change a static member's routes, patterns and protocol.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::thread;

use keyway::{Engine, Keyway, Record, Route, StartAt};
use keyway_tests::cluster::{Cluster, use_default_group_timeouts};
use keyway_tests::world::Protocol::{self, Consumer, Cooperative, Range};
use keyway_tests::world::WAIT_TIMEOUT;
use keyway_tests::{count, wait};

const TOPICS: [&str; 3] = ["a", "b", "c"];
const RECORDS: usize = 10;
const DEFAULT: &str = "default";

/// The topics or patterns of the default route, and those with routes of their own.
#[derive(Clone, Copy)]
struct Routes {
    default: &'static [&'static str],
    own: &'static [&'static str],
}

/// A group over [`TOPICS`], whose names get the group's as a prefix.
struct Fixture {
    group: String,
    /// The number of calls for each topic and route.
    calls: Arc<Mutex<BTreeMap<(String, &'static str), usize>>>,
}

impl Fixture {
    fn name(&self, topic: &str) -> String {
        match topic.strip_prefix('^') {
            Some(pattern) => format!("^{}-{pattern}$", self.group),
            None => format!("{}-{topic}", self.group),
        }
    }

    fn route(&self, name: &'static str) -> Route {
        let calls = Arc::clone(&self.calls);
        Route::handler(move |record: &Record| {
            let mut calls = calls.lock().expect("an unpoisoned lock");
            *calls.entry((record.topic().to_owned(), name)).or_default() += 1;
        })
    }

    fn start(&self, protocol: Protocol, routes: Routes) -> Engine {
        let mut client = Cluster::start().client();
        client.set("group.instance.id", "pod-0");
        protocol.set(&mut client);
        let mut builder = Keyway::builder(client)
            .group(&self.group)
            .start_at(StartAt::Earliest);
        if !routes.default.is_empty() {
            let topics = routes.default.iter().map(|topic| self.name(topic));
            builder = builder.topics(topics).route(self.route(DEFAULT));
        }
        for topic in routes.own {
            builder = builder.topic(self.name(topic), self.route(topic));
        }
        builder
            .build()
            .expect("valid settings")
            .start()
            .expect("a client")
    }

    fn committed(&self, topic: &str) -> usize {
        let mut commits = Cluster::start().committed(&self.group, &self.name(topic));
        commits.pop().map_or(0, |commit| commit.offset as usize)
    }
}

fn stop(engine: &Engine) {
    engine.stop(WAIT_TIMEOUT);
    wait::until_ended(engine, WAIT_TIMEOUT).expect("a graceful stop");
}

/// Restarts a member of all topics with other routes. `expected` has each topic that it still reads, with its route.
fn restart(
    (from, to): (Protocol, Protocol),
    [before, after]: [Routes; 2],
    expected: &[(&str, &'static str)],
) {
    let cluster = Cluster::start();
    let fixture = Fixture {
        group: cluster.unique("routes"),
        calls: Arc::default(),
    };
    use_default_group_timeouts(&cluster.client(), &fixture.group);
    for topic in TOPICS {
        cluster.create_topic(&fixture.name(topic), 1, &[]);
    }
    let first = fixture.start(from, before);
    wait::until("all partitions", WAIT_TIMEOUT, || {
        count::exactly(first.status().partitions.len(), TOPICS.len()).then_some(())
    });
    stop(&first);
    for topic in TOPICS {
        let records = (0..RECORDS).map(|n| (Some(0), Some(n.to_string()), "value"));
        cluster.produce(&fixture.name(topic), records);
    }

    let second = fixture.start(to, after);
    wait::until(
        &format!("{from} to {to}: all records"),
        WAIT_TIMEOUT,
        || {
            assert_eq!(second.ended(), None, "{from} to {to}");
            count::at_least(second.status().completed, expected.len() * RECORDS).then_some(())
        },
    );
    stop(&second);
    let calls = fixture.calls.lock().expect("an unpoisoned lock").clone();
    let wanted = expected
        .iter()
        .map(|(topic, route)| ((fixture.name(topic), *route), RECORDS));
    assert_eq!(calls, BTreeMap::from_iter(wanted), "{from} to {to}");
    for topic in TOPICS {
        let is_read = expected.iter().any(|(read, _)| *read == topic);
        let offset = if is_read { RECORDS } else { 0 };
        assert_eq!(fixture.committed(topic), offset, "{from} to {to}: {topic}");
    }
}

/// Restarts under each protocol, and with each change of it that Kafka accepts in a live group.
fn restart_under_each_protocol(routes: [Routes; 2], expected: &[(&str, &'static str)]) {
    let changes = [
        (Range, Consumer),
        (Consumer, Range),
        (Consumer, Cooperative),
    ];
    thread::scope(|scope| {
        for protocols in Protocol::ALL
            .map(|same| (same, same))
            .into_iter()
            .chain(changes)
        {
            scope.spawn(move || restart(protocols, routes, expected));
        }
    });
}

#[test]
fn removed_route_without_default() {
    let routes = [&TOPICS[..], &["c", "b"]].map(|own| Routes { default: &[], own });
    restart_under_each_protocol(routes, &[("b", "b"), ("c", "c")]);
}

#[test]
fn removed_route_with_default() {
    let before = Routes {
        default: &["a"],
        own: &["b", "c"],
    };
    let after = Routes {
        default: &["b"],
        own: &["a"],
    };
    restart_under_each_protocol([before, after], &[("a", "a"), ("b", DEFAULT)]);
}

#[test]
fn narrowed_pattern_without_default() {
    let routes = [&["^[abc]"][..], &["^[ab]", "b"]].map(|own| Routes { default: &[], own });
    restart_under_each_protocol(routes, &[("a", "^[ab]"), ("b", "b")]);
}

#[test]
fn narrowed_pattern_with_default() {
    let before = Routes {
        default: &["^[abc]"],
        own: &[],
    };
    let after = Routes {
        default: &["^[ab]"],
        own: &["^[b]"],
    };
    restart_under_each_protocol([before, after], &[("a", DEFAULT), ("b", "^[b]")]);
}
