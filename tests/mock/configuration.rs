//! Configurations that the builder rejects, with their error messages.
//!
//! No test here depends on time. Some start a real librdkafka client, which validates properties.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{BuildError, Builder, ClientConfig, Keyway, Output, Record};
use keyway_tests::telemetry;

use crate::world::World;

/// Returns a configuration for a broker that librdkafka runs inside the client, which needs no address.
fn mock_client() -> ClientConfig {
    let mut client = ClientConfig::new();
    client.set("test.mock.num.brokers", "1");
    client
}

fn valid_builder() -> Builder {
    Keyway::builder(mock_client())
        .group("g")
        .topics(["t"])
        .handler(|_: &Record| ())
}

/// Returns the message of the build error.
#[track_caller]
fn build_error(builder: Builder) -> String {
    builder.build().expect_err("rejected").to_string()
}

#[test]
fn valid_config_is_accepted() {
    assert!(valid_builder().build().is_ok());
    assert!(
        valid_builder()
            .property("enable.auto.commit", "false")
            .build()
            .is_ok()
    );
}

#[test]
fn unsafe_properties_are_rejected_with_advice() {
    for (property, value) in [
        ("enable.auto.commit", "true"),
        ("auto.commit.enable", "true"),
        ("offset.store.method", "file"),
        ("isolation.level", "read_uncommitted"),
        ("auto.offset.reset", "false"),
    ] {
        let message = build_error(valid_builder().property(property, value));
        assert!(
            message.contains(property) && message.contains(value),
            "{message}"
        );
        assert!(
            message.contains("Leave it out") || message.contains("Use `"),
            "{message}"
        );
    }
}

/// `enable.auto.commit=true` is common in shared client configurations. It is accepted there, since the engine commits
/// automatically anyway.
#[test]
fn auto_commit_in_client_config_is_accepted() {
    let mut client = mock_client();
    client.set("enable.auto.commit", "true");
    client.set("auto.commit.interval.ms", "5000");
    let builder = Keyway::builder(client).group("g").topics(["t"]);
    assert!(builder.handler(|_: &Record| ()).build().is_ok());
    let taken_back = valid_builder().property("enable.auto.commit", "true");
    let taken_back = taken_back.property("enable.auto.commit", "false");
    assert!(taken_back.build().is_ok());
}

/// With each of these addresses, librdkafka would wait for a broker forever.
#[test]
fn invalid_bootstrap_servers_are_rejected() {
    let without_brokers = || {
        Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"])
            .handler(|_: &Record| ())
    };
    let message = build_error(without_brokers());
    assert!(
        message.starts_with("`bootstrap.servers` is missing"),
        "{message}"
    );
    for brokers in ["", " , "] {
        let message = build_error(without_brokers().property("bootstrap.servers", brokers));
        assert!(message.contains("`bootstrap.servers`"), "{message}");
        assert!(message.contains("`host:port`"), "{message}");
    }
    // Should the builder accept these addresses, nothing would connect to them: the client uses its built-in mock
    // broker.
    for brokers in ["http://broker.invalid:9092", "broker.invalid:port"] {
        let message = build_error(valid_builder().property("bootstrap.servers", brokers));
        assert!(message.contains("`bootstrap.servers`"), "{message}");
        assert!(
            message.contains("`host:port`") || message.contains("port"),
            "{message}"
        );
    }
}

#[test]
fn group_topic_and_handler_are_required() {
    let client = mock_client;
    let no_group = Keyway::builder(client())
        .topics(["t"])
        .handler(|_: &Record| ());
    assert!(build_error(no_group).contains("group.id"));
    let no_topic = Keyway::builder(client())
        .group("g")
        .handler(|_: &Record| ());
    assert!(build_error(no_topic).contains("no topic"));
    let no_handler = Keyway::builder(client()).group("g").topics(["t"]);
    assert!(matches!(no_handler.build(), Err(BuildError::NoHandler)));
}

#[test]
fn invalid_pattern_is_rejected() {
    let builder = Keyway::builder(mock_client())
        .group("g")
        .topic_pattern("orders-(");
    let message = build_error(builder.handler(|_: &Record| ()));
    assert!(
        message.contains("orders-(") && message.contains("not a regular expression"),
        "{message}"
    );
}

#[test]
fn revoke_wait_is_below_half_poll_interval() {
    let builder = || valid_builder().property("max.poll.interval.ms", "20000");
    let message = build_error(builder().revoke_wait(Duration::from_secs(10)));
    assert!(
        message.contains("revoke_wait = 10000") && message.contains("max.poll.interval.ms"),
        "{message}"
    );
    assert!(
        builder()
            .revoke_wait(Duration::from_millis(9_999))
            .build()
            .is_ok()
    );
    // The default `revoke_wait` adapts to the client's `max.poll.interval.ms`.
    assert!(
        valid_builder()
            .property("max.poll.interval.ms", "6000")
            .build()
            .is_ok()
    );
}

#[test]
fn out_of_range_numbers_are_rejected() {
    for (setting, builder) in [
        ("concurrency", valid_builder().concurrency(0)),
        ("batch_max", valid_builder().batch_max(0)),
        ("memory_budget", valid_builder().memory_budget(1 << 20)),
        ("partition_buffer", valid_builder().partition_buffer(0)),
        (
            "commit_timeout",
            valid_builder().commit_timeout(Duration::from_millis(1)),
        ),
        (
            "metadata_threshold",
            valid_builder().metadata_threshold(1.5),
        ),
        ("max_window", valid_builder().max_window(0)),
    ] {
        let error = builder.build().expect_err("rejected");
        match &error {
            BuildError::OutOfRange { setting: named, .. } => assert_eq!(*named, setting),
            other => panic!("{setting}: {other}"),
        }
        assert!(error.to_string().starts_with(setting), "{error}");
    }
}

#[test]
fn unknown_property_fails_start() {
    let keyway = valid_builder()
        .property("no.such.property", "1")
        .build()
        .expect("properties are not validated yet");
    let error = keyway.start().expect_err("librdkafka rejects the property");
    assert!(error.to_string().contains("no.such.property"), "{error}");
}

#[test]
fn invalid_topic_is_rejected_with_advice() {
    for (topic, advice) in [
        ("a,b", "each topic by itself"),
        ("orders ", "write `orders`"),
        ("orders-*", "write `^orders-.*`"),
        ("", "is a variable not set"),
    ] {
        let message = build_error(valid_builder().topics([topic]));
        assert!(message.contains(advice), "{topic:?}: {message}");
    }
}

/// A client configuration may have properties of a producer. They apply to outputs, and the consumer logs no warning
/// about them.
#[test]
fn producer_properties_skip_the_consumer() {
    telemetry::keep();
    let world = World::of(1);
    world.broker.create_topic("out", 1).expect("a topic");
    world.produce(1, 1);
    let run = world.start(|builder| {
        let builder = builder.handler(|_: &Record| Output::to("out").value("v"));
        builder
            .property("sticky.partitioning.linger.ms", "77")
            // With this property librdkafka reports only failures, and the record would wait forever.
            .property("delivery.report.only.error", "true")
    });
    run.until_done(1);
    run.stop();
    let ignored = telemetry::logged(&["sticky.partitioning.linger.ms"]);
    assert_eq!(ignored, Vec::<String>::new());
}

#[test]
fn inconsistent_assignor_error_names_property() {
    let world = World::of(1);
    let join = MockRequest::JoinGroup;
    world
        .broker
        .fail_requests(join, &[MockFault::InconsistentProtocol]);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    let reason = run.end().expect_err("the join is rejected").to_string();
    assert!(
        reason.contains("`partition.assignment.strategy`"),
        "{reason}"
    );
}
