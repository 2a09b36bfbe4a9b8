//! Advice that errors have in addition to librdkafka's text.

use super::*;
use crate::kafka::{MockFault, MockRequest};

/// Returns the first error with this text in it.
fn error(member: &mut Consumer, part: &str) -> String {
    let mut found = None;
    member.until(part, |member| {
        let errors = member.events.iter().filter_map(|event| match event {
            SourceEvent::Error(error) => Some(error.to_string()),
            _ => None,
        });
        found = errors.into_iter().find(|error| error.contains(part));
        found.is_some()
    });
    found.expect("until it was found")
}

/// A broker that restarts does not have a wrong address. Managed clusters have one address for the configuration, and their
/// brokers name all others.
#[test]
fn a_broker_that_was_reached_and_goes_away_is_not_told_to_have_a_wrong_address() {
    let broker = MockBroker::start(2).expect("mock brokers");
    broker.create_topic(TOPIC, 4).expect("a topic");
    for partition in 0..4 {
        broker
            .produce(TOPIC, partition, b"k", b"v")
            .expect("produced");
    }
    let all = broker.bootstrap();
    let (first, second) = all.split_once(',').expect("two addresses");
    let mut config = properties(&broker);
    config.set("bootstrap.servers", first);
    let mut member = Consumer::open(&config);
    member.take_assignment(|_| 0);
    member.until_records(4);
    // If the first broker tells in time that the second is gone, librdkafka does not try to connect to it.
    let never = std::time::Duration::from_secs(600);
    broker.set_round_trip(1, never).expect("a broker");
    broker.broker_down(2).expect("a broker");
    let error = error(&mut member, &format!("{second}/2: Connect to "));
    assert!(!error.contains("advertised.listeners"), "{error}");
}

/// The engine lowers the default session timeout, since librdkafka refuses one above `max.poll.interval.ms`.
#[test]
fn a_session_that_the_engine_has_lowered_is_told_with_the_property_that_was_set() {
    for (chosen, is_told) in [
        (&[("max.poll.interval.ms", "5000")][..], true),
        (
            &[
                ("max.poll.interval.ms", "5000"),
                ("session.timeout.ms", "5000"),
            ],
            false,
        ),
        (&[], false),
    ] {
        let broker = broker(1);
        broker.fail_requests(MockRequest::JoinGroup, &[MockFault::InvalidSession; 8]);
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", broker.bootstrap())
            .set("group.id", "g");
        for (property, value) in chosen {
            config.set(*property, *value);
        }
        let error = error(&mut Consumer::open(&config), "group.min.session.timeout.ms");
        let told = error.contains("`max.poll.interval.ms`");
        assert_eq!(told, is_told, "{chosen:?}: {error}");
    }
}
